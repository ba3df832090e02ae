"""Lets the excerpts of a small dataset exceed their budget, and keeps those that an earlier ingest has chosen."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from tasks.dataset.kept import KeptFootage
from tasks.dataset.snapshot import StoredVideo
from tasks.ingest.plan import IngestPlan, PlannedVideo
from tasks.ingest.recipes import EXCERPT_BUDGET
from tasks.ingest.reuse import copied_gaps

TRAINING_FRAMES = 12_000
"""What the default training reads: its ``teacher.max_frames``."""


def with_allowances(
    plan: IngestPlan, present: Sequence[StoredVideo], kept: Mapping[tuple[str, str], KeptFootage]
) -> IngestPlan:
    """Set ``min_frames`` and ``kept_before`` of the videos to ingest.

    They share the frames that the dataset lacks by their size in bytes. A budget below the default is a hard limit.
    The same bytes and recipe always get their first excerpts again, because masks and caches know clips by number.
    """
    recipe = plan.recipe
    written = [video for video in plan.to_ingest if video.reason != "renamed"]
    replaced = {stored.video_id for video in written for stored in video.replaces}
    lacking = TRAINING_FRAMES - sum(video.num_frames for video in present if video.video_id not in replaced)
    frames_per_byte = max(0, lacking) / max(1, sum(video.wanted.num_bytes for video in written))
    if (recipe.excerpt_budget or 0) < EXCERPT_BUDGET:
        frames_per_byte = 0

    def allowed(video: PlannedVideo) -> PlannedVideo:
        reusable = [each for each in video.replaces if each.recipe == recipe or copied_gaps(each.recipe, recipe)]
        keys = [(video.wanted.video_id, recipe.hash()), *((each.video_id, each.recipe_hash) for each in reusable)]
        before = next(filter(None, map(kept.get, keys)), None)
        return replace(video, min_frames=round(frames_per_byte * video.wanted.num_bytes), kept_before=before)

    return replace(plan, videos=tuple(allowed(video) if video.action == "ingest" else video for video in plan.videos))

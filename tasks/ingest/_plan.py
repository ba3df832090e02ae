"""Plan what an ingest does to each video, and why, before any frame is decoded.

A video is identified by its bytes and the recipe:

===============================================  ========  ==================================================
the dataset has                                  action    reason
===============================================  ========  ==================================================
the same bytes, the same recipe                  skip      unchanged
both, but from a source that is gone             ingest    renamed: its rows are copied under the new name
both, but from another source that still exists  skip      copy of that source
the same bytes, another recipe                   ingest    recipe changed: the fields that differ
other bytes from this source                     ingest    bytes changed
a rejection of these bytes                       skip      rejected before: reason, number of attempts
nothing of the kind                              ingest    new
===============================================  ========  ==================================================

Rejections because of the footage are final. Footage that could not be read is tried again, and what may be the
machine's fault, such as a timeout, a few times (``tasks/errors.py``). A stored video whose source is gone stays, unless
the policy says to remove it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Literal

from tasks.dataset import Recipe, StoredVideo, recipe_difference
from tasks.dataset.rejections import RecordedRejection
from tasks.errors import Rejection, is_tried_again
from tasks.footage import FootageItem
from tasks.ingest_options import IngestPolicy

Reason = Literal[
    "new",
    "bytes_changed",
    "recipe_changed",
    "tried_again",
    "unchanged",
    "renamed",
    "copy",
    "duplicate",
    "rejected_before",
]

GONE_AND_KEPT = "gone from source: kept; --prune removes it"


@dataclass(frozen=True, kw_only=True)
class WantedVideo:
    """Footage that was found and hashed.

    num_bytes: its size; 0 if unknown. stamp: from ``tasks.footage.stamp_of``, to notice later changes.
    """

    item: FootageItem
    video_id: str
    num_bytes: int = 0
    stamp: str | None = None


@dataclass(frozen=True, kw_only=True)
class PlannedVideo:
    """The plan for one piece of footage.

    explanation: the reason with its details, for people.
    replaces: stored videos that disappear when this one appears. If one has the same bytes, its data is copied as far
    as
        the recipe allows.
    """

    wanted: WantedVideo
    action: Literal["ingest", "skip"]
    reason: Reason
    explanation: str
    replaces: tuple[StoredVideo, ...] = ()

    @property
    def item(self) -> FootageItem:
        """The footage."""
        return self.wanted.item

    @property
    def source(self) -> str:
        """URI of the footage."""
        return self.wanted.item.uri

    @property
    def clip(self) -> str:
        """Name under which the video is stored."""
        return self.wanted.item.clip


@dataclass(frozen=True, kw_only=True)
class IngestPlan:
    """The plan for all footage.

    rejections: footage that could not be read. gone: stored videos whose source no longer exists.
    ignored_files: number of files that are not footage by their names, per extension.
    made_at: time of the plan; later records of its videos come from an earlier attempt to carry it out.
    """

    recipe: Recipe
    videos: tuple[PlannedVideo, ...]
    rejections: tuple[Rejection, ...] = ()
    gone: tuple[StoredVideo, ...] = ()
    policy: IngestPolicy = field(default_factory=IngestPolicy)
    ignored_files: Mapping[str, int] = field(default_factory=dict)
    made_at: datetime = field(default_factory=lambda: datetime.now(UTC), compare=False)

    @property
    def to_ingest(self) -> tuple[PlannedVideo, ...]:
        """Videos that will be written."""
        return tuple(video for video in self.videos if video.action == "ingest")

    @property
    def to_skip(self) -> tuple[PlannedVideo, ...]:
        """Videos that will not be written."""
        return tuple(video for video in self.videos if video.action == "skip")


def plan_ingest(
    wanted: Sequence[WantedVideo],
    present: Sequence[StoredVideo],
    rejected: Sequence[RecordedRejection],
    recipe: Recipe,
    *,
    rejections: Sequence[Rejection] = (),
    missing: Collection[str] = (),
    policy: IngestPolicy | None = None,
) -> IngestPlan:
    """Decide what to do about every wanted video, in their order.

    present: videos of the dataset. rejected: its earlier rejections, newest first. rejections: of this run.
    missing: sources of stored videos that no longer exist.
    """
    policy = policy or IngestPolicy()
    planner = _Planner(wanted, present, rejected, recipe, missing, policy)
    wanted_ids = {video.video_id for video in wanted}
    return IngestPlan(
        recipe=recipe,
        videos=tuple(map(planner.plan, wanted)),
        rejections=tuple(rejections),
        gone=tuple(video for video in present if video.source in missing and video.video_id not in wanted_ids),
        policy=policy,
    )


class _Planner:
    """Look-up tables for one plan."""

    def __init__(
        self,
        wanted: Sequence[WantedVideo],
        present: Sequence[StoredVideo],
        rejected: Sequence[RecordedRejection],
        recipe: Recipe,
        missing: Collection[str],
        policy: IngestPolicy,
    ) -> None:
        self._recipe, self._policy = recipe, policy
        self._here = {(video.item.uri, video.video_id) for video in wanted}
        self._wanted_ids = {video.video_id for video in wanted}
        self._left = {video.item.uri for video in wanted} | set(missing)
        self._by_id = {video.video_id: video for video in present}
        self._by_source = _grouped((video.source, video) for video in present)
        self._rejected = {
            rejection.video_id: rejection
            for rejection in reversed(rejected)
            if rejection.recipe_hash in (None, recipe.hash())
        }
        self._planned: dict[str, str] = {}

    def plan(self, wanted: WantedVideo) -> PlannedVideo:
        """Decide about one video, given those before it."""
        if first := self._planned.get(wanted.video_id):
            return _skip(wanted, "duplicate", f"same bytes as {first}")
        stored = self._by_id.get(wanted.video_id)
        planned = self._plan_stored(wanted, stored) if stored else self._plan_unknown(wanted)
        if planned.reason != "copy":  # its original may come later in this run
            self._planned[wanted.video_id] = wanted.item.uri
        return planned

    def _plan_stored(self, wanted: WantedVideo, stored: StoredVideo) -> PlannedVideo:
        """Plan a video whose bytes the dataset has."""
        is_moved, is_same = stored.source != wanted.item.uri, stored.recipe == self._recipe
        is_copy = (stored.source, wanted.video_id) in self._here or (is_same and stored.source not in self._left)
        if is_moved and is_copy:
            return _skip(wanted, "copy", f"copy: the dataset has the same bytes from {stored.source}")
        if is_same and is_moved:
            return _ingest(wanted, "renamed", f"renamed: was {stored.source}", [stored])
        if is_same:
            return _skip(wanted, "unchanged", "unchanged")
        changed = ", ".join(recipe_difference(stored.recipe, self._recipe))
        return self._unless_rejected(_ingest(wanted, "recipe_changed", f"recipe changed: {changed}", [stored]))

    def _plan_unknown(self, wanted: WantedVideo) -> PlannedVideo:
        """Plan a video whose bytes the dataset does not have."""
        held = self._by_source.get(wanted.item.uri)
        if held is None:
            return self._unless_rejected(_ingest(wanted, "new", "new"))
        # a video whose bytes now have another wanted source stays; the others are replaced
        replaces = [video for video in held if video.video_id not in self._wanted_ids]
        return self._unless_rejected(_ingest(wanted, "bytes_changed", "bytes changed", replaces))

    def _unless_rejected(self, planned: PlannedVideo) -> PlannedVideo:
        rejection = self._rejected.get(planned.wanted.video_id)
        if rejection is None:
            return planned
        attempts = f"{rejection.attempts} attempt{'s' if rejection.attempts != 1 else ''}"
        if not tries_again(rejection, self._policy):
            return _skip(planned.wanted, "rejected_before", f"rejected before: {rejection.reason}, {attempts}")
        explanation = f"tried again after {rejection.reason}, {attempts}"
        return _ingest(planned.wanted, "tried_again", explanation, planned.replaces)


def tries_again(rejection: RecordedRejection, policy: IngestPolicy) -> bool:
    """Return whether footage with this rejection is tried again."""
    by_itself = is_tried_again(rejection.reason, rejection.attempts, policy.max_attempts)
    return by_itself or rejection.is_obsolete or rejection.reason in policy.retry


def _ingest(
    wanted: WantedVideo, reason: Reason, explanation: str, replaces: Iterable[StoredVideo] = ()
) -> PlannedVideo:
    return PlannedVideo(
        wanted=wanted, action="ingest", reason=reason, explanation=explanation, replaces=tuple(replaces)
    )


def _skip(wanted: WantedVideo, reason: Reason, explanation: str) -> PlannedVideo:
    return PlannedVideo(wanted=wanted, action="skip", reason=reason, explanation=explanation)


def _grouped(pairs: Iterable[tuple[str, StoredVideo]]) -> Mapping[str, list[StoredVideo]]:
    groups: dict[str, list[StoredVideo]] = {}
    for key, video in pairs:
        groups.setdefault(key, []).append(video)
    return groups

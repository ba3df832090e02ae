"""Plan what an ingest does to each video, and why, before any frame is decoded.

A stored video is identified by the hash of its bytes and by its recipe:

===============================================  ========  ==================================================
the dataset has                                  action    reason
===============================================  ========  ==================================================
the same bytes, the same recipe                  skip      unchanged
both, but from a source that is gone             ingest    renamed: its rows are copied under the new name
both, but from another source that still exists  skip      copy of that source
the same bytes, another recipe                   ingest    recipe changed: the fields that differ
other bytes from this source                     ingest    bytes changed: see ``reuse.py``
a rejection of these bytes                       skip      rejected before: reason, number of attempts
nothing of the kind                              ingest    new
===============================================  ========  ==================================================

A rejection caused by the content of the footage is final. Unreadable footage is always retried, and failures that the
machine may have caused, such as a timeout, are retried a few times (``tasks/base/errors.py``). A stored video whose
source is missing, or has become another recording, is kept, unless the policy says to prune it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Literal

from tasks.base.errors import Rejection
from tasks.base.options import IngestPolicy
from tasks.base.text import plural
from tasks.dataset.kept import KeptFootage
from tasks.dataset.recipe import Recipe, recipe_difference
from tasks.dataset.rejections import RecordedRejection
from tasks.dataset.snapshot import StoredVideo
from tasks.footage.search import FootageItem
from tasks.ingest.excerpts import Excerpts
from tasks.ingest.recipes import recipe_for

Reason = Literal[
    "new",
    "bytes_changed",
    "recipe_changed",
    "tried_again",
    "unchanged",
    "damaged",
    "renamed",
    "copy",
    "duplicate",
    "rejected_before",
]

GONE_AND_KEPT = "gone from source: kept; --prune removes it"


@dataclass(frozen=True, kw_only=True)
class WantedVideo:
    """Footage that was found and hashed.

    Attributes:
        num_bytes: Its size; 0 if unknown.
        stamp: The result of ``tasks.footage.identity.stamp_of``, used to detect later modifications.
    """

    item: FootageItem
    video_id: str
    num_bytes: int = 0
    stamp: str | None = None


@dataclass(frozen=True, kw_only=True)
class PlannedVideo:
    """The plan for one source.

    Attributes:
        explanation: The reason and its details, for display.
        replaces: Stored videos that are removed in the commit that adds this one. If one of them has the same bytes,
            its data is reused as far as the recipe allows. One with other bytes stays if a worker finds that it is
            another recording.
        excerpts: What is kept of a long video, once a worker has scanned it.
        min_frames: Its share of the frames that a small dataset lacks; excerpts may exceed their budget up to this.
        kept_before: What an earlier ingest has kept of these bytes, or else of the video that they replace.
    """

    wanted: WantedVideo
    action: Literal["ingest", "skip"]
    reason: Reason
    explanation: str
    replaces: tuple[StoredVideo, ...] = ()
    excerpts: Excerpts | None = None
    min_frames: int = 0
    kept_before: KeptFootage | None = None

    @property
    def item(self) -> FootageItem:
        """The footage."""
        return self.wanted.item

    @property
    def video_id(self) -> str:
        """SHA-256 of the footage."""
        return self.wanted.video_id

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

    Attributes:
        rejections: Footage that could not be read.
        gone: Stored videos whose source no longer exists.
        ignored_files: The number of files without a video or image extension, by extension.
        made_at: When the plan was made. Later records of its videos stem from a previous attempt to execute it.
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
    """Decide what to do with each wanted video, in order.

    Args:
        wanted: The footage that was found and hashed.
        present: The videos in the dataset.
        rejected: The dataset's earlier rejections, newest first.
        recipe: The recipe for new rows.
        rejections: The sources that this run could not read.
        missing: Sources of stored videos that no longer exist.
        policy: How to handle rejected, missing and duplicate footage.
    """
    policy = policy or IngestPolicy()
    planner = _Planner(wanted, present, rejected, recipe, missing, policy)
    wanted_ids = {video.video_id for video in wanted}
    videos = tuple(map(planner.plan, wanted))
    vacated = {*missing, *(video.source for video in videos if video.reason == "unchanged")}
    return IngestPlan(
        recipe=recipe,
        videos=videos,
        rejections=tuple(rejections),
        gone=tuple(video for video in present if video.source in vacated and video.video_id not in wanted_ids),
        policy=policy,
    )


class _Planner:
    """Plans videos one at a time, using indices of the dataset and its rejections."""

    def __init__(
        self,
        wanted: Sequence[WantedVideo],
        present: Sequence[StoredVideo],
        rejected: Sequence[RecordedRejection],
        recipe: Recipe,
        missing: Collection[str],
        policy: IngestPolicy,
    ) -> None:
        self._recipe = recipe
        self._policy = policy
        self._found = {(video.item.uri, video.video_id) for video in wanted}
        self._wanted_ids = {video.video_id for video in wanted}
        self._checked = {video.item.uri for video in wanted} | set(missing)
        self._by_id = {video.video_id: video for video in present}
        oldest_first = sorted(present, key=lambda video: video.published_ms)
        self._latest_by_source = {video.source: video for video in oldest_first}
        self._rejected = {
            rejection.video_id: rejection
            for rejection in reversed(rejected)
            if rejection.recipe_hash in (None, recipe.hash())
        }
        self._planned: dict[str, str] = {}

    def plan(self, wanted: WantedVideo) -> PlannedVideo:
        """Plan one video, taking the videos planned before it into account."""
        if first := self._planned.get(wanted.video_id):
            return _skip(wanted, "duplicate", f"same bytes as {first}")
        stored = self._by_id.get(wanted.video_id)
        planned = self._plan_stored(wanted, stored) if stored else self._plan_unknown(wanted)
        if planned.reason != "copy":  # its original may come later in this run
            self._planned[wanted.video_id] = wanted.item.uri
        return planned

    def _plan_stored(self, wanted: WantedVideo, stored: StoredVideo) -> PlannedVideo:
        """Plan a video whose bytes are already in the dataset."""
        recipe = recipe_for(wanted.item.uri, self._recipe)
        is_moved = stored.source != wanted.item.uri
        is_same = stored.recipe == recipe
        is_copy = (stored.source, wanted.video_id) in self._found or (is_same and stored.source not in self._checked)
        if is_moved and is_copy:
            return _skip(wanted, "copy", f"copy: the dataset has the same bytes from {stored.source}")
        if is_same and is_moved:
            return _ingest(wanted, "renamed", f"renamed: was {stored.source}", [stored])
        if is_same:
            return _skip(wanted, "unchanged", "unchanged")
        changed = ", ".join(recipe_difference(stored.recipe, recipe))
        return self._unless_rejected(_ingest(wanted, "recipe_changed", f"recipe changed: {changed}", [stored]))

    def _plan_unknown(self, wanted: WantedVideo) -> PlannedVideo:
        """Plan a video whose bytes are not in the dataset."""
        latest = self._latest_by_source.get(wanted.item.uri)
        if latest is None:
            return self._unless_rejected(_ingest(wanted, "new", "new"))
        # Only the latest can be the same recording. A stored video whose bytes were found at another source is kept.
        replaces = [] if latest.video_id in self._wanted_ids else [latest]
        return self._unless_rejected(_ingest(wanted, "bytes_changed", "bytes changed", replaces))

    def _unless_rejected(self, planned: PlannedVideo) -> PlannedVideo:
        rejection = self._rejected.get(planned.video_id)
        if rejection is None:
            return planned
        attempts = plural(rejection.attempts, "attempt")
        if not rejection.is_tried_again(self._policy):
            return _skip(planned.wanted, "rejected_before", f"rejected before: {rejection.reason}, {attempts}")
        explanation = f"tried again after {rejection.reason}, {attempts}"
        return _ingest(planned.wanted, "tried_again", explanation, planned.replaces)


def _ingest(
    wanted: WantedVideo, reason: Reason, explanation: str, replaces: Iterable[StoredVideo] = ()
) -> PlannedVideo:
    return PlannedVideo(
        wanted=wanted, action="ingest", reason=reason, explanation=explanation, replaces=tuple(replaces)
    )


def _skip(wanted: WantedVideo, reason: Reason, explanation: str) -> PlannedVideo:
    return PlannedVideo(wanted=wanted, action="skip", reason=reason, explanation=explanation)

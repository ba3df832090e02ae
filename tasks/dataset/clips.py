"""Per-clip statistics in the table ``<dataset>/clips``: the amount of motion, and near-duplicates.

A clip's row is written before its frames are published, so every clip that can be trained on has one. A row does not
imply that the clip is still in the dataset: the frames table decides that. Clips of schema version 1 have no row.
``clip`` and ``source`` are the names at first ingest; after a rename, only ``frames`` has the new ones.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property
from math import hypot
from typing import Any

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from tasks.base.credentials import conceal
from tasks.dataset.catalog import present_ids
from tasks.dataset.fingerprint import NUM_BYTES, FingerprintBuilder, near_duplicates
from tasks.dataset.flow_codec import num_clamped_components
from tasks.dataset.snapshot import ClipKey
from tasks.dataset.tables import CLIPS_TABLE, merge_rows, read_table, table_uri
from tasks.dataset.writer import FrameRow, VideoLabel

CLIPS_SCHEMA = pa.schema(
    [
        ("video_id", pa.string()),
        ("recipe_hash", pa.string()),
        ("shot", pa.int32()),
        ("clip", pa.string()),
        ("source", pa.string()),
        ("first_frame", pa.int32()),
        ("num_frames", pa.int32()),
        ("seconds", pa.float64()),
        ("mean_motion", pa.float64()),
        ("too_short", pa.bool_()),
        ("is_static", pa.bool_()),
        ("fingerprint", pa.binary()),
        ("kept", pa.bool_()),
        ("like_video_id", pa.string()),
        ("like_shot", pa.int32()),
        ("like_source", pa.string()),
        ("like_distance", pa.int32()),
        ("num_damaged", pa.int32()),  # null in rows of releases before 0.2.0
        ("start_seconds", pa.float64()),  # this and the next two are null in rows of releases before 0.5.0
        ("footage_seconds", pa.float64()),
        ("replaced_id", pa.string()),
    ]
)

_SAME_CLIP = "old.video_id = new.video_id and old.recipe_hash = new.recipe_hash and old.shot = new.shot"

STATIC_MOTION = 1e-4
"""Mean motion below which a clip counts as static: a tenth of a pixel per frame at 480x854.

Still images encoded as video, even with sensor noise, stay at or below it. Calm real footage is over ten times higher.
"""

_EVERY = 4  # the mean of optical flow is taken over every fourth row and column


@dataclass(frozen=True, kw_only=True)
class ClipFacts:
    """Measurements of one clip.

    Attributes:
        first_frame: index of the clip's first frame in the video, or among the frames of its excerpts.
        seconds: time from the first to the last frame.
        mean_motion: displacement per frame as a fraction of the frame's diagonal, averaged over all pixels and frames;
            None without optical flow.
        too_short: no frame has optical flow over every gap.
        is_static: ``mean_motion`` is below STATIC_MOTION.
        fingerprint: perceptual hash (``fingerprint.py``); None for a clip without contrast.
        num_damaged: frames with missing data that the decoder concealed.
        start_seconds: time of the first frame in the video.
        footage_seconds: length of the whole video without its pauses, if only excerpts of it may have been kept.
        replaced_id: the video that this one replaced as a longer or re-encoded version of the same recording.
    """

    video_id: str
    recipe_hash: str
    shot: int
    clip: str
    source: str
    first_frame: int
    num_frames: int
    seconds: float
    mean_motion: float | None
    too_short: bool
    is_static: bool
    fingerprint: bytes | None
    num_damaged: int = 0
    start_seconds: float | None = None
    footage_seconds: float | None = None
    replaced_id: str | None = None


def frames_of_all_gaps(gaps: Sequence[int]) -> int:
    """Return the length of the shortest clip in which some frame has optical flow over every one of ``gaps``."""
    return max((0, *gaps)) - min((0, *gaps)) + 1


class ClipObserver:
    """Measures a clip while its rows are produced, without keeping frames.

    ``num_clamped`` counts the optical flow components that exceeded the storable range.
    """

    def __init__(self, label: VideoLabel, first_frame: int = 0) -> None:
        self.label = label
        self._first_frame = first_frame
        self._fingerprint = FingerprintBuilder()
        self._motion = 0.0
        self._num_flows = 0
        self._times: tuple[float, float] = (0.0, 0.0)
        self._num_damaged = 0
        self.num_frames = 0
        self.num_clamped = 0

    @property
    def gap(self) -> int:
        """The frame gap over which motion is measured: the shortest, forward if there are both; 0 without any."""
        return next(iter(self.label.recipe.gaps), 0)

    def see(
        self, row: FrameRow, image: NDArray[np.uint8], flow: NDArray[np.float32] | None, *, is_damaged: bool = False
    ) -> None:
        """Add the next row, with its RGB ``image`` [H, W, 3] and its optical ``flow`` [2, H, W] over ``gap``."""
        if flow is not None:
            lengths = np.hypot(*flow[:, ::_EVERY, ::_EVERY])
            self._motion += float(lengths.mean(dtype=np.float64)) / abs(self.gap) / hypot(row.width, row.height)
            self._num_flows += 1
        self._fingerprint.add(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY))
        self._times = (self._times[0] if self.num_frames else row.time_seconds, row.time_seconds)
        self.num_frames += 1
        self._num_damaged += is_damaged
        self.num_clamped += sum(num_clamped_components(data) for data in row.flows.values() if data is not None)

    def facts(self) -> ClipFacts:
        """Return the measurements after the last row."""
        recipe = self.label.recipe
        motion = self._motion / self._num_flows if self._num_flows else None
        return ClipFacts(
            video_id=self.label.video_id,
            recipe_hash=recipe.hash(),
            shot=self.label.shot,
            clip=self.label.clip,
            source=self.label.source,
            first_frame=self._first_frame,
            num_frames=self.num_frames,
            seconds=self._times[1] - self._times[0],
            mean_motion=motion,
            too_short=self.num_frames < frames_of_all_gaps(recipe.gaps),
            is_static=motion is not None and motion < STATIC_MOTION,
            fingerprint=self._fingerprint.finish(),
            num_damaged=self._num_damaged,
            start_seconds=self._times[0],
        )


@dataclass(frozen=True, kw_only=True)
class Likeness:
    """The clip that another one is a near-duplicate of, and the Hamming distance between their fingerprints."""

    video_id: str
    shot: int
    source: str
    distance: int


@dataclass(frozen=True, kw_only=True)
class JudgedClip:
    """A clip after the near-duplicate search: its nearest match (``like``), and whether its frames are published."""

    facts: ClipFacts
    like: Likeness | None = None
    kept: bool = True


def read_clips(uri: str, columns: Sequence[str] = CLIPS_SCHEMA.names) -> pa.Table:
    """Return the rows of all clips that were ever ingested, with all columns or some."""
    return read_table(table_uri(uri, CLIPS_TABLE), pa.schema(map(CLIPS_SCHEMA.field, columns)))


def record_clips(uri: str, clips: Sequence[JudgedClip]) -> None:
    """Write the rows of clips that have none yet. Safe with any number of concurrent writers."""
    if clips:
        rows = pa.Table.from_pylist([_row(clip) for clip in clips], schema=CLIPS_SCHEMA)
        merge_rows(table_uri(uri, CLIPS_TABLE), rows, _SAME_CLIP, lambda merger: merger.when_not_matched_insert_all())


class ClipHistory:
    """Finds near-duplicates among the clips in the table and those passed to ``judge`` since construction."""

    def __init__(self, uri: str) -> None:
        clips = read_clips(uri, ["fingerprint", "video_id", "shot", "source", "kept"])
        clips = clips.filter(pc.equal(pc.binary_length(clips["fingerprint"]), NUM_BYTES))
        fingerprints, *facts = (column.to_pylist() for column in clips.columns)
        self._fingerprints = _matrix(fingerprints)
        self._clips = [(video, shot, conceal(at), kept) for video, shot, at, kept in zip(*facts, strict=True)]
        self._uri = uri
        self._judged: set[str] = set()  # videos with a clip that is kept

    def judge(self, facts: ClipFacts, *, replaced: Collection[str] = (), skip: bool = False) -> JudgedClip:
        """Find the clip that this one is a near-duplicate of, and remember this one for later calls.

        Other shots of the same video, and earlier content of the same source, do not count as duplicates.

        Args:
            facts: the new clip.
            replaced: ids of the videos that it replaces.
            skip: drop the clip if the dataset has a near-duplicate, or is about to get one.
        """
        like, is_there = self._nearest(facts.fingerprint, facts.video_id, facts.source, replaced)
        judged = JudgedClip(facts=facts, like=like, kept=not (skip and is_there))
        self._remember(facts.fingerprint, facts.video_id, facts.shot, facts.source, judged.kept)
        return judged

    def original_of(self, fingerprint: bytes, video_id: str, source: str, replaced: Collection[str]) -> str | None:
        """Return the source of a near-duplicate of a recording that is kept; without one, remember this recording."""
        like, is_there = self._nearest(fingerprint, video_id, source, replaced)
        if like and is_there:
            return like.source
        self._remember(fingerprint, video_id, 0, source, True)
        return None

    def _remember(self, fingerprint: bytes | None, video_id: str, shot: int, source: str, is_kept: bool) -> None:
        if is_kept:
            self._judged.add(video_id)
        if fingerprint is not None:
            self._clips.append((video_id, shot, source, is_kept))
            self._fingerprints = np.concatenate([self._fingerprints, _matrix([fingerprint])], axis=1)

    def _nearest(
        self, fingerprint: bytes | None, own_id: str, own_source: str, replaced: Collection[str]
    ) -> tuple[Likeness | None, bool]:
        """Return the nearest clip of another video and whether it is in the dataset, preferring clips that are."""
        nearest = None
        found = [] if fingerprint is None else near_duplicates(self._fingerprints, fingerprint)
        for number, distance in found:
            video_id, shot, source, is_kept = self._clips[number]
            if video_id == own_id or source == own_source:
                continue
            like = Likeness(video_id=video_id, shot=shot, source=source, distance=distance)
            if is_kept and video_id not in replaced and (video_id in self._judged or video_id in self._present):
                return like, True
            nearest = nearest or like
        return nearest, False

    @cached_property
    def _present(self) -> set[str]:
        """Ids of the videos in the dataset, read when the first near-duplicate is found."""
        return present_ids(self._uri)


def describe_clips(clips: Sequence[JudgedClip]) -> str:
    """Summarise the clips of a video, such as ``5 shots, 1 static, 1 like /footage/b.mp4``."""
    facts = [clip.facts for clip in clips]
    alike = sorted({clip.like.source for clip in clips if clip.like is not None})
    counts = {
        "shots": len(clips) if len(clips) > 1 else 0,
        "too short": sum(fact.too_short for fact in facts),
        "static": sum(fact.is_static for fact in facts),
        f"like {', '.join(alike)}": sum(clip.like is not None for clip in clips),
        "left out": sum(not clip.kept for clip in clips),
        "damaged frames": sum(fact.num_damaged for fact in facts),
    }
    return ", ".join(f"{number} {kind}" for kind, number in counts.items() if number)


def mean_motion(uri: str) -> dict[ClipKey, float | None]:
    """Return ``ClipFacts.mean_motion`` of all clips that were ever ingested."""
    return fact_by_clip(uri, "mean_motion")


def fact_by_clip(uri: str, name: str) -> dict[ClipKey, Any]:
    """Return one of the ``ClipFacts`` of all clips that were ever ingested."""
    names = ["video_id", "recipe_hash", "shot", name]
    columns = (column.to_pylist() for column in read_clips(uri, names).columns)
    return {(video, recipe, shot): value for video, recipe, shot, value in zip(*columns, strict=True)}


def _row(clip: JudgedClip) -> dict[str, object]:
    like = {f"like_{name}": value for name, value in vars(clip.like).items()} if clip.like else {}
    return {**vars(clip.facts), **like, "kept": clip.kept}


def _matrix(fingerprints: Sequence[bytes]) -> NDArray[np.uint64]:
    """Return fingerprints as columns, [4, N]."""
    return np.ascontiguousarray(np.frombuffer(b"".join(fingerprints), np.uint64).reshape(-1, NUM_BYTES // 8).T)

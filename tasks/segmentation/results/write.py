"""Writes a clip's masks, object label maps and overlay video, and collects the summary for its page.

One thread draws the overlays a few frames ahead, while the caller's thread encodes the PNG files and the video.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from functools import cache, partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
from torch import Tensor

from model.foreground.choose import Grouping
from model.masks.ids import Extent, narrowed, object_extents
from model.masks.shapes import Ids, Image, Mask
from model.threads import prefetched
from model.video.predictor import FramePrediction
from tasks.decoding.channel import MAX_AUDIO_TRACKS, VideoInfo
from tasks.footage.frames import DecodeOptions, Frame, iterate_audio, probe
from tasks.footage.search import FootageItem, FootageKind, is_davis_sequence
from tasks.footage.times import Clock, capture_clock, playback_clock
from tasks.prediction.clips import FRAMES_AHEAD
from tasks.segmentation.objects import OBJECT_FOLDER, FoundObject, FrameMeasures, ObjectTally
from tasks.segmentation.provenance import MaskModel, MaskProvenance
from tasks.segmentation.results.page import ObjectCard, ObjectCards, PageRow, PageRows
from tasks.segmentation.results.png import MaskFolder, png_bytes
from tasks.training.adaptation import AdaptationRecord
from tasks.visualisation.pages import curve, render
from tasks.visualisation.pictures import OBJECT_PALETTE, objects_overlay
from tasks.visualisation.video import Codec, VideoWriter, convert_timecode

_FRAME_RATES = (24.0, 1000.0)  # the default for footage without a frame rate, and the maximum of VideoWriter

MASK_FOLDER = "masks"
_JUMP = 0.5
"""Area change between consecutive masks, as a fraction of the larger one, that normal motion does not reach."""


@contextmanager
def open_video(
    path: Path,
    item: FootageItem,
    decode: DecodeOptions,
    codec: Codec = "h264",
    *,
    header: VideoInfo | None = None,
    keep_timecode: bool = False,
    fast: bool = False,
) -> Iterator[VideoWriter]:
    """Open an output video with the frame rate, pixel aspect ratio and audio of the footage.

    ``header`` is the footage's, if the caller has probed it already.
    """
    header = header or probe(item, decode.limits())
    fps = frame_rate(header, decode)
    timecode = convert_timecode(header.timecode, header.frame_rate or fps, fps) if keep_timecode else None
    with ExitStack() as stack:
        tracks = range(min(header.num_audio_tracks, MAX_AUDIO_TRACKS))
        audio = [stack.enter_context(closing(iterate_audio(item, track))) for track in tracks]
        yield stack.enter_context(
            VideoWriter(
                path, fps=fps, codec=codec, pixel_aspect=header.pixel_aspect, audio=audio, timecode=timecode, fast=fast
            )
        )


def frame_rate(header: VideoInfo, decode: DecodeOptions) -> float:
    """Return the nominal frame rate of an output video. Every frame still keeps its own timestamp."""
    default, highest = _FRAME_RATES
    return min(decode.fps or header.frame_rate or default, highest)


@dataclass(frozen=True, kw_only=True, eq=False)
class DrawnFrame:
    """A frame with its masks and its overlay.

    Attributes:
        overlay: Returns it, and draws it if that has not been done.
        segments: Returns their probabilities, [k, h, w]; ``grouping`` selects the foreground among them.
        first: Whether it is the first frame of a chunk.
        confidence, kinds: Those of each object of the chunk.
    """

    frame: Frame
    mask: Mask
    ids: Ids
    extents: Mapping[int, Extent]
    overlay: Callable[[], Image]
    segments: Callable[[], Tensor]
    grouping: Grouping
    first: bool
    confidence: Mapping[int, float | None]
    kinds: Mapping[int, tuple[str, float]] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class ClipSummary:
    """The result of one clip.

    Attributes:
        size: Height and width.
        pieces: The first frame and the foreground selection of each chunk (a shot, or a minute of a long shot).
        shares: Foreground fraction of each frame.
        adaptation: How the model was adapted to this clip, if it was.
        crf: Settings of the dense CRF that refined the masks, if any.
        doubt: A warning that says why the masks may be wrong and what to try.
        files: File names of the frames; empty for a video.
        damaged: Indices of frames in which the decoder concealed lost data.
        cards: The largest objects with thumbnails, used only for the page.
        counts: Number of objects in each frame, used only for the page.
        formats: The export formats besides PNG, each with the ids of the objects that it shows; empty means all.
        assumed_frame_rate: The rate by which the frames were timed, if the user stated it or the footage has none.
        notices: What the user should know about the frame rate and the audio of the output videos.
        removals: What the track filter removed, if that was too little for a warning; used only for the page.
        tables_only: Whether ``masks/`` and the overlay were left out.
    """

    name: str
    source: str
    kind: FootageKind
    num_frames: int
    size: tuple[int, int]
    pieces: tuple[tuple[int, Grouping], ...]
    shares: tuple[float, ...]
    rows: tuple[PageRow, ...]
    seconds: float = 0.0
    adaptation: AdaptationRecord | None = None
    crf: str | None = None
    doubt: str | None = None
    files: tuple[str, ...] = ()
    damaged: tuple[int, ...] = ()
    objects: tuple[FoundObject, ...] = ()
    cards: tuple[ObjectCard, ...] = ()
    counts: tuple[int, ...] = ()
    formats: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    assumed_frame_rate: float | None = None
    notices: tuple[str, ...] = ()
    removals: tuple[str, ...] = ()
    tables_only: bool = False

    @property
    def foreground(self) -> tuple[int, ...]:
        """Indices of the foreground segments in the first chunk."""
        return self.pieces[0][1].segments

    @property
    def rule(self) -> str:
        """The label-free rule that selected the foreground segments."""
        return self.pieces[0][1].rule

    @property
    def num_empty_frames(self) -> int:
        """Number of frames without foreground."""
        return sum(share == 0 for share in self.shares)

    @property
    def mean_share(self) -> float:
        """Mean foreground fraction of a frame."""
        return sum(self.shares) / len(self.shares)

    @property
    def poster(self) -> str:
        """The overlay of a frame in the middle of the clip, as a data URI."""
        return self.rows[len(self.rows) // 2].tiles["foreground"]

    def without_pictures(self) -> ClipSummary:
        """Return the summary without any image but the poster."""
        middle = self.rows[len(self.rows) // 2]
        return replace(self, rows=(replace(middle, tiles={"foreground": self.poster}),), cards=(), counts=())

    @property
    def mask_warnings(self) -> dict[str, float]:
        """Warnings about the masks, each with the fraction of frames that it affects."""
        cuts = {first for first, _ in self.pieces}
        steps = [pair for frame, pair in enumerate(pairwise(self.shares), 1) if frame not in cuts]
        counts = {
            "damaged": len(self.damaged),
            "empty": self.num_empty_frames if self.mean_share else 0,
            "masks jump": sum(abs(before - after) > _JUMP * max(before, after) for before, after in steps),
        }
        total = self.num_frames
        return {f"{sign} in {n} of {total} frames": round(n / total, 4) for sign, n in counts.items() if n}

    def to_html(
        self,
        model: MaskModel,
        supervised_model: str | None = None,
        review: Mapping[str, Any] | None = None,
        labelled_frames: int | None = None,
    ) -> str:
        """Render the clip's page. It links to the overlay and the masks, and embeds its other images.

        ``review`` is that field of ``result.json``.
        """
        peak = max(self.counts, default=0)
        return render(
            "clip.html",
            title=self.name,
            clip=self,
            model=model,
            supervised_model=supervised_model,
            review=review or {},
            labelled_frames=labelled_frames,
            curve=curve(self.shares, label="foreground fraction of each frame"),
            peak=peak,
            count_curve=curve([count / max(1, peak) for count in self.counts], label="objects over time", pool=max),
            columns=tuple(self.rows[0].tiles),
        )


def draw_frames(frames: Iterable[tuple[Frame, FramePrediction]], *, tables_only: bool = False) -> Iterator[DrawnFrame]:
    """Add the overlay to every predicted frame. With ``tables_only``, it is drawn only if the page asks for it."""
    chunk = None
    for frame, found in frames:
        extents = object_extents(found.ids)
        numbered = max(found.confidence, default=1) > 1
        overlay = cache(
            partial(objects_overlay, frame.image, found.ids, numbered=numbered, extents=extents, kinds=found.kinds)
        )
        if not tables_only:
            overlay()
        yield DrawnFrame(
            frame=frame,
            mask=found.mask,
            ids=found.ids,
            extents=extents,
            overlay=overlay,
            segments=partial(found.chunk.segments.__getitem__, found.place),
            grouping=found.chunk.grouping,
            first=found.chunk is not chunk,
            confidence=found.confidence,
            kinds=found.kinds,
        )
        chunk = found.chunk


def write_clip(
    item: FootageItem,
    frames: Iterator[DrawnFrame],
    folder: Path,
    decode: DecodeOptions,
    *,
    provenance: MaskProvenance | None = None,
    on_frame: Callable[[int], None] = lambda done: None,
    tables_only: bool = False,
) -> ClipSummary:
    """Write overlay, masks and label maps into the existing ``folder``; with ``tables_only``, only the label maps.

    ``provenance`` is embedded in every PNG file. ``on_frame`` is called with the number of frames written so far.
    """
    clock = capture_clock(item, decode.limits())
    tally = _ClipTally(item, clock or playback_clock)
    masks = None if tables_only else MaskFolder(folder / MASK_FOLDER)
    label_maps = MaskFolder(folder / OBJECT_FOLDER, OBJECT_PALETTE)
    with ExitStack() as stack:
        header = None if item.kind == "image" else probe(item, decode.limits())
        video = None
        if header and masks:
            video = stack.enter_context(open_video(folder / "overlay.mp4", item, decode, header=header, fast=True))
        measures = stack.enter_context(closing(FrameMeasures(folder)))
        for done, each in enumerate(stack.enter_context(prefetched(frames, FRAMES_AHEAD)), 1):
            frame = each.frame
            text = provenance.of_frame(frame.index) if provenance else None
            label_maps.write(frame.index, narrowed(each.ids), text)
            measures.add(frame.time_seconds, each.ids)
            if masks:
                masks.write(frame.index, each.mask * np.uint8(255), text)
            if video:
                video.write(each.overlay(), frame.time_seconds)
            elif masks:
                (folder / "overlay.png").write_bytes(png_bytes(each.overlay()))
            tally.add(each)
            on_frame(done)
    summary = replace(tally.summary(video.audio_notices if video else ()), tables_only=tables_only)
    if header and header.is_rate_assumed and clock is None:
        return _with_assumed_rate(summary, header.frame_rate, decode)
    return summary


def _with_assumed_rate(summary: ClipSummary, frame_rate: float | None, decode: DecodeOptions) -> ClipSummary:
    """Return the summary of footage that has no frame rate."""
    notice = None if is_davis_sequence(summary.source) else decode.limits().frame_rate_notice(frame_rate)
    notices = filter(None, (notice and f"{notice}, or pass --frame-rate", *summary.notices))
    return replace(summary, assumed_frame_rate=frame_rate, notices=tuple(notices))


class _ClipTally:
    """Accumulates the summary of a clip, frame by frame."""

    def __init__(self, item: FootageItem, clock: Clock) -> None:
        self._item = item
        self._clock = clock
        self._size = (0, 0)
        self._shares = list[float]()
        self._counts = list[int]()
        self._pieces = list[tuple[int, Grouping]]()
        self._files = list[str]()
        self._damaged = list[int]()
        self._confidence = dict[int, float | None]()
        self._kinds = dict[int, tuple[str, float]]()
        self._latest: Mapping[int, float | None] = {}
        self._objects = ObjectTally()
        self._cards = ObjectCards()
        self._rows = PageRows()

    def add(self, each: DrawnFrame) -> None:
        frame = each.frame
        self._size = (each.mask.shape[0], each.mask.shape[1])
        self._shares.append(float(np.count_nonzero(each.mask) / each.mask.size))
        self._counts.append(len(each.extents))
        if each.first:
            self._pieces.append((frame.index, each.grouping))
        if self._item.kind != "video":
            self._files.append(frame.source_name)
        if frame.is_damaged:
            self._damaged.append(frame.index)
        if each.confidence is not self._latest:  # it changes only with the chunk, and may have hundreds of entries
            self._confidence |= each.confidence
            self._kinds |= each.kinds
            self._latest = each.confidence
        self._objects.add(frame.index, each.extents, each.ids.size)
        self._cards.offer(self._clock(frame), each.extents, each.overlay)
        self._rows.offer(frame, self._clock(frame), each.segments, each.overlay)

    def summary(self, notices: tuple[str, ...]) -> ClipSummary:
        """Return the summary. It has no cards if the foreground was not split into instances."""
        objects = self._objects.objects(self._confidence, self._kinds)
        return ClipSummary(
            name=self._item.clip,
            source=self._item.uri,
            kind=self._item.kind,
            num_frames=len(self._shares),
            size=self._size,
            pieces=tuple(self._pieces),
            shares=tuple(self._shares),
            rows=self._rows.rows(),
            damaged=tuple(self._damaged),
            files=tuple(self._files),
            objects=objects,
            cards=self._cards.cards(objects) if self._confidence else (),
            counts=tuple(self._counts),
            notices=notices,
        )

"""Writes a clip's masks, object label maps and overlay video, and collects the summary for its page.

One thread draws the overlays a few frames ahead, while the caller's thread encodes the PNG files and the video.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from torch import Tensor

from model.foreground.choose import Grouping
from model.masks.ids import Extent, narrowed, object_extents
from model.masks.shapes import Ids, Image
from model.threads import prefetched
from model.video.predictor import FramePrediction
from tasks.footage.frames import DecodeOptions, Frame, probe
from tasks.footage.search import FootageItem, FootageKind, is_davis_sequence
from tasks.footage.times import Clock, capture_clock, playback_clock
from tasks.prediction.clips import FRAMES_AHEAD
from tasks.segmentation.measures import FrameMeasures
from tasks.segmentation.objects import OBJECT_FOLDER, FoundObject, ObjectTally
from tasks.segmentation.provenance import MaskModel, MaskProvenance
from tasks.segmentation.results.object_cards import ObjectCard, ObjectCards
from tasks.segmentation.results.png import compress_plane, plane_png_bytes, png_bytes
from tasks.segmentation.results.videos import open_video
from tasks.training.adaptation import AdaptationRecord
from tasks.visualisation.pages import curve, jpeg_data_uri, render
from tasks.visualisation.pictures import OBJECT_PALETTE, objects_overlay, resized, segments_picture

MASK_FOLDER = "masks"
_MIN_PAGE_ROWS = 6  # the page of a long clip shows between this and twice as many frames
_PICTURE_HEIGHT = 200
_JUMP = 0.5
"""Area change between consecutive masks, as a fraction of the larger one, that normal motion does not reach."""


@dataclass(frozen=True, kw_only=True, eq=False)
class SegmentedFrame:
    """A frame with the probabilities [k, h, w] of its segments, and the foreground among them.

    ``first`` marks the first frame of a chunk. ``confidence`` is that of each object of the chunk.
    """

    frame: Frame
    probabilities: Tensor
    grouping: Grouping
    first: bool
    confidence: Mapping[int, float | None]
    extents: Mapping[int, Extent] | None = None
    """Those of its objects, if they were measured for the overlay."""
    repeats_last: bool = False
    """Whether its mask and its label map are those of the previous frame, as in an empty scene."""


DrawnFrame = tuple[SegmentedFrame, NDArray[np.bool_], Ids, Image]
"""A frame with its foreground mask, its object label map and its overlay."""


@dataclass(frozen=True, kw_only=True)
class PageRow:
    """The images of one frame on the clip's page, as data URIs by column title."""

    frame: int
    seconds: float
    tiles: dict[str, str]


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
        self, model: MaskModel, supervised_model: str | None = None, review: Mapping[str, Any] | None = None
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
            curve=curve(self.shares, label="foreground fraction of each frame"),
            peak=peak,
            count_curve=curve([count / max(1, peak) for count in self.counts], label="objects over time", pool=max),
            columns=tuple(self.rows[0].tiles),
        )


def write_clip(
    item: FootageItem,
    frames: Iterable[tuple[Frame, FramePrediction]],
    folder: Path,
    decode: DecodeOptions,
    *,
    provenance: MaskProvenance | None = None,
    on_frame: Callable[[int], None] | None = None,
    fast: bool = False,
) -> ClipSummary:
    """Write overlay, masks and object label maps into the existing ``folder``.

    ``provenance`` is embedded in every PNG file. ``on_frame`` is called with the number of frames written so far.
    ``fast`` is passed to the overlay's ``VideoWriter``.
    """
    return write_drawn(item, _draw(frames), folder, decode, provenance=provenance, on_frame=on_frame, fast=fast)


def write_drawn(
    item: FootageItem,
    frames: Iterator[DrawnFrame],
    folder: Path,
    decode: DecodeOptions,
    *,
    provenance: MaskProvenance | None = None,
    on_frame: Callable[[int], None] | None = None,
    fast: bool = False,
) -> ClipSummary:
    """Like ``write_clip``, for frames whose overlays are already drawn."""
    shares = list[float]()
    pieces = list[tuple[int, Grouping]]()
    files = list[str]()
    damaged = list[int]()
    clock = capture_clock(item, decode.limits())
    rows = _PageRows(clock or playback_clock)
    masks = _MaskFiles(folder, provenance, clock or playback_clock)
    size = (0, 0)
    with ExitStack() as stack:
        header = None if item.kind == "image" else probe(item, decode.limits())
        video = None
        if header:
            video = stack.enter_context(open_video(folder / "overlay.mp4", item, decode, header=header, fast=fast))
        measures = stack.enter_context(FrameMeasures(folder))
        for each, mask, ids, picture in stack.enter_context(prefetched(frames, FRAMES_AHEAD)):
            frame = each.frame
            size = mask.shape
            masks.write(each, mask, ids, picture)
            measures.add(frame.time_seconds, ids)
            if video is None:
                (folder / "overlay.png").write_bytes(png_bytes(picture))
            else:
                video.write(picture, frame.time_seconds)
            shares.append(float(np.count_nonzero(mask) / mask.size))
            files += [frame.source_name] if item.kind != "video" else []
            damaged += [frame.index] if frame.is_damaged else []
            pieces += [(frame.index, each.grouping)] if each.first else []
            rows.offer(each, picture)
            if on_frame:
                on_frame(len(shares))
    summary = ClipSummary(
        name=item.clip,
        source=item.uri,
        kind=item.kind,
        num_frames=len(shares),
        size=(size[0], size[1]),
        pieces=tuple(pieces),
        shares=tuple(shares),
        rows=rows.rows,
        damaged=tuple(damaged),
        files=tuple(files),
        objects=masks.objects,
        cards=masks.cards,
        counts=tuple(masks.counts),
        notices=video.audio_notices if video else (),
    )
    if header and header.is_rate_assumed and clock is None:
        return _with_assumed_rate(summary, header.frame_rate, decode)
    return summary


def _with_assumed_rate(summary: ClipSummary, frame_rate: float | None, decode: DecodeOptions) -> ClipSummary:
    """Return the summary of footage that has no frame rate."""
    notice = None if is_davis_sequence(summary.source) else decode.limits().frame_rate_notice(frame_rate)
    notices = filter(None, (notice and f"{notice}, or pass --frame-rate", *summary.notices))
    return replace(summary, assumed_frame_rate=frame_rate, notices=tuple(notices))


class _MaskFiles:
    """Writes the mask and label map of each frame, and accumulates statistics of the objects."""

    def __init__(self, folder: Path, provenance: MaskProvenance | None, clock: Clock) -> None:
        self._clock = clock
        self._masks = folder / MASK_FOLDER
        self._objects = folder / OBJECT_FOLDER
        self._provenance = provenance
        self._tally = ObjectTally()
        self._cards = ObjectCards()
        self._confidence = dict[int, float | None]()
        self._latest: Mapping[int, float | None] = {}
        self._pixels: tuple[bytes, bytes] | None = None
        self.counts: list[int] = []
        for place in (self._masks, self._objects):
            place.mkdir(exist_ok=True)

    @property
    def objects(self) -> tuple[FoundObject, ...]:
        """The objects that were written so far."""
        return self._tally.objects(self._confidence)

    @property
    def cards(self) -> tuple[ObjectCard, ...]:
        """The objects' cards for the page; empty if the foreground was not split into instances."""
        return self._cards.cards(self.objects) if self._confidence else ()

    def write(self, each: SegmentedFrame, mask: NDArray[np.bool_], ids: Ids, picture: Image) -> None:
        """Write the PNG files of a frame. ``picture`` is its overlay."""
        number = each.frame.index
        text = self._provenance.of_frame(number) if self._provenance else None
        ids = narrowed(ids)
        if not (each.repeats_last and self._pixels):
            self._pixels = compress_plane(mask * np.uint8(255)), compress_plane(ids)
        (self._masks / f"{number:05d}.png").write_bytes(plane_png_bytes(mask.view(np.uint8), self._pixels[0], text))
        palette = OBJECT_PALETTE if ids.dtype == np.uint8 else None
        (self._objects / f"{number:05d}.png").write_bytes(plane_png_bytes(ids, self._pixels[1], text, palette))
        extents = self._tally.add(number, ids, each.extents)
        self._cards.offer(self._clock(each.frame), extents, picture)
        self.counts.append(len(extents))
        if each.confidence is not self._latest:  # it changes only with the chunk, and may have hundreds of entries
            self._confidence |= each.confidence
            self._latest = each.confidence


def _draw(frames: Iterable[tuple[Frame, FramePrediction]]) -> Iterator[DrawnFrame]:
    """Add the overlay to every frame."""
    chunk = None
    last = None
    extents = dict[int, Extent]()
    for frame, found in frames:
        repeats = last is not None and _are_equal(last[0], found.mask) and _are_equal(last[1], found.ids)
        last = (found.mask, found.ids)
        extents = extents if repeats else object_extents(found.ids)
        each = SegmentedFrame(
            frame=frame,
            probabilities=found.segments,
            grouping=found.chunk.grouping,
            first=found.chunk is not chunk,
            confidence=found.confidence,
            extents=extents,
            repeats_last=repeats,
        )
        chunk = found.chunk
        numbered = max(found.confidence, default=1) > 1
        picture = objects_overlay(frame.image, found.ids, numbered=numbered, extents=each.extents)
        yield each, found.mask, found.ids, picture


def _are_equal(first: np.ndarray, second: np.ndarray) -> bool:
    """Compare two planes; a few of their rows show most differences."""
    return np.array_equal(first[::16], second[::16]) and np.array_equal(first, second)


class _PageRows:
    """Samples frames for the page evenly from a clip of unknown length."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._rows: dict[int, Callable[[], PageRow]] = {}
        self._stride = 1

    @property
    def rows(self) -> tuple[PageRow, ...]:
        """The rows in the order of their frames."""
        return tuple(draw() for draw in self._rows.values())

    def offer(self, each: SegmentedFrame, picture: Image) -> None:
        """Keep the frame if its index is a multiple of the stride, which doubles when there are too many rows."""
        if each.frame.index % self._stride:
            return
        self._rows[each.frame.index] = _page_row(each, picture, self._clock(each.frame))
        if len(self._rows) >= 2 * _MIN_PAGE_ROWS:
            self._stride *= 2
            self._rows = {index: row for index, row in self._rows.items() if index % self._stride == 0}


def _page_row(each: SegmentedFrame, picture: Image, seconds: float) -> Callable[[], PageRow]:
    """Keep small copies, and draw the row later: most rows that are offered do not stay."""
    frame = each.frame
    small, overlay = (resized(image, height=_PICTURE_HEIGHT) for image in (frame.image, picture))
    return partial(_drawn_row, frame.index, seconds, small, each.probabilities.numpy(), overlay)


def _drawn_row(index: int, seconds: float, frame: Image, probabilities: np.ndarray, overlay: Image) -> PageRow:
    tiles = {"frame": frame, "segments": segments_picture(probabilities, frame=frame), "foreground": overlay}
    uris = {name: jpeg_data_uri(tile, height=_PICTURE_HEIGHT) for name, tile in tiles.items()}
    return PageRow(frame=index, seconds=seconds, tiles=uris)

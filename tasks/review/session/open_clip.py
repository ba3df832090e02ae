"""A clip that is open in a session: turns user input into corrections and owns the clip's background work."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, TypeVar

import cv2
import numpy as np

from model.masks.ids import narrowed
from model.masks.run_length import run_lengths
from model.masks.shapes import Ids, Image, Mask, Pixel, touching_object
from tasks.base.errors import InputError
from tasks.review.click import ClickContext
from tasks.review.clip import ClipReview
from tasks.review.corrections import (
    Click,
    Correction,
    PixelEdit,
    Prompt,
    Split,
    Stroke,
    new_id,
    object_names,
    parse_correction,
    prompts_for,
    removed_objects,
)
from tasks.review.propagation import is_refined
from tasks.review.session.monitor import MaskMonitor
from tasks.review.session.priority import PRIORITY
from tasks.review.session.worker import EditWorker
from tasks.segmentation.objects import read_measures
from tasks.segmentation.results.finished import cuts_of
from tasks.segmentation.upgrade import frame_times

_Edit = TypeVar("_Edit", bound=PixelEdit)

_REDRAW_SECONDS = 0.1  # background work stays paused after a click while the page fetches and draws the mask
_MAX_TRACK_GAP = 24  # frames; an object that has been missing for longer is not continued
_MIN_OVERLAP = 0.3  # fraction of a region that must lie where the object was
_WIDE_IDS = 1 << 31  # flag in the run count
_MAX_DISPLAY_SIDE = 1280  # a browser without a GPU has to paint an id map in a few milliseconds


@dataclass
class Job:
    """A background job, with its progress in 0..1 and its error message if it failed."""

    progress: float = 0.0
    error: str = ""
    is_done: bool = False


class OpenClip:
    """One clip of a session. Raises InputError if its corrections cannot be read."""

    def __init__(self, folder: Path) -> None:
        self.clip = ClipReview(folder)
        self.monitor = MaskMonitor(self.clip, cuts_of(folder))
        self.save_job: Job | None = None
        self.proxy_job: Job | None = None
        self.worker: EditWorker | None = None
        self._worker_lock = threading.Lock()
        self._click_lock = threading.Lock()

    @cached_property
    def times(self) -> list[float]:
        """The timestamp of each frame, in seconds from the first."""
        if stored := read_measures(self.clip.folder):
            return stored[0]
        return frame_times(self.clip.folder, self.clip.num_frames)

    def start_worker(self) -> EditWorker:
        """Return the clip's worker, starting one if none is running."""
        with self._worker_lock:
            if self.worker is None or not self.worker.keep_open():
                self.worker = EditWorker(self.clip)
            return self.worker

    def resume_propagation(self) -> None:
        """Propagate edits that are unfinished after a restart, an undo or a redo."""
        if self.clip.next_to_propagate():
            self.start_worker().wake()
        elif self.worker:
            self.worker.error = ""  # the edit that failed was undone

    def undo(self) -> bool:
        """Undo the last correction; return whether there was one."""
        changed = self.clip.undo()
        self.resume_propagation()
        return changed

    def redo(self) -> bool:
        """Restore the correction that was undone last; return whether there was one."""
        changed = self.clip.redo()
        self.resume_propagation()
        return changed

    def objects(self) -> list[tuple[int, str]]:
        """Return the id and the name, which may be empty, of each object."""
        names = object_names(self.clip.corrections)
        painted = {each.object for each in self.clip.corrections if isinstance(each, PixelEdit)}
        split_off = {each.into for each in self.clip.corrections if isinstance(each, Split)}
        ids = {*self.monitor.overview.spans, *painted, *split_off} - removed_objects(self.clip.corrections) - {0}
        return [(object_id, names.get(object_id, "")) for object_id in sorted(ids)]

    def click(
        self, frame: int, point: Pixel, target: int | None, image: Image | bytes, *, on_mask: bool | None = None
    ) -> Click | Prompt | None:
        """Apply a click and return its correction, or None if it changes nothing.

        Args:
            frame: The clicked frame.
            point: The click position (x, y) in mask pixels.
            target: The selected object, as in ``ClickContext``.
            image: The frame at any resolution, as an array or as the bytes of an image file.
            on_mask: Whether the page showed a mask at that position.
        """
        with PRIORITY.held(_REDRAW_SECONDS), self._click_lock:  # each click builds on the previous one
            click = self._context(frame, point, target)
            if click.is_needless(on_mask=on_mask):
                return None
            return self._paint(*self.start_worker().interpret(click, image))

    def prefetch_click(self, frame: int, point: Pixel, target: int | None, image: Image | bytes) -> bool:
        """Precompute part of a click while the pointer hovers there; return False if more remains to be done."""
        with PRIORITY.held():
            click = self._context(frame, point, target)
            return click.is_needless() or self.start_worker().prefetch(click, image)

    def correct(self, fields: Mapping[str, Any]) -> Correction | None:
        """Apply any correction except a click, given its fields without ``id``; return None if it changes nothing.

        ``"object": "new"`` creates an object. A stroke without an object extends the one it touches, or creates one.

        Raises:
            InputError: If the fields are not a valid correction of this clip.
        """
        complete = {**fields, "id": new_id()}
        if complete.get("do") == "part":
            complete["into"] = self.clip.new_object()
        is_unassigned = complete.get("do") == "stroke" and complete.get("object") is None
        if is_unassigned or complete.get("object") == "new":
            complete["object"] = self.clip.new_object()
        correction = parse_correction(complete)
        if isinstance(correction, Click | Prompt):
            raise InputError("a click needs the image of its frame: post it to the click route")
        if isinstance(correction, Stroke):
            mask = _stroke_mask(correction, self.clip.size)
            if is_unassigned and (touched := touching_object(mask, self.clip.ids(correction.frame))):
                correction = correction.model_copy(update={"object": touched})
            return self._paint(correction, mask)
        if isinstance(correction, Split):
            self._require_two_parts(correction)
        return correction if self.clip.correct(correction) else None

    def _require_two_parts(self, split: Split) -> None:
        frames = sorted(self.monitor.possible_frames(split.object), key=lambda frame: abs(frame - split.frame))
        parts = {
            f"before frame {split.frame}": [frame for frame in frames if frame < split.frame],
            f"from frame {split.frame} on": [frame for frame in frames if frame >= split.frame],
        }
        for when, part in parts.items():
            if not any(split.object in self.clip.ids(frame) for frame in part):
                raise InputError(
                    f"nothing to split: object {split.object} is not visible {when}; "
                    "go to the first frame in which its mask is on another object"
                )

    def _paint(self, edit: _Edit, mask: Mask) -> _Edit | None:
        if not self.clip.paint(edit, mask):
            return None
        self.start_worker().wake()
        return edit

    def _context(self, frame: int, point: Pixel, target: int | None) -> ClickContext:
        clip = self.clip
        x, y = point
        height, width = self.clip.size
        if not (x < width and y < height):
            raise InputError(f"pixel {x}, {y}: the frame has {width} columns and {height} rows")
        return ClickContext(
            frame=frame,
            point=point,
            target=target,
            ids=clip.ids(frame),
            corrections=clip.corrections,
            new_object=clip.new_object,
            former_owner=lambda region: self._predicted_owner(frame, region) or self._interrupted_track(frame, region),
            is_refined=lambda object_id: is_refined(frame, clip.keyframes(prompts_for(object_id, clip.corrections))),
        )

    def _predicted_owner(self, frame: int, region: Mask) -> int | None:
        """Return the object that was predicted in a region, if it is still visible elsewhere in the frame."""
        counts = np.bincount(self.clip.predicted_ids(frame)[region], minlength=2)
        object_id = int(counts[1:].argmax()) + 1
        is_visible = (self.clip.ids(frame)[~region] == object_id).any()
        return object_id if is_visible and counts[object_id] > _MIN_OVERLAP * counts.sum() else None

    def _interrupted_track(self, frame: int, region: Mask) -> int | None:
        """Return an object that is missing in this frame but overlaps the region in a nearby frame."""
        candidates = []
        for object_id, spans in self.monitor.overview.spans.items():
            nearest = min((max(first, min(frame, last)) for first, last in spans), key=lambda at: abs(at - frame))
            if 0 < abs(nearest - frame) <= _MAX_TRACK_GAP:
                candidates.append((abs(nearest - frame), nearest, object_id))
        for _, nearest, object_id in sorted(candidates):
            mask = self.clip.ids(nearest) == object_id
            if (mask & region).sum() > _MIN_OVERLAP * min(mask.sum(), region.sum()):
                return object_id
        return None


def _stroke_mask(stroke: Stroke, size: tuple[int, int]) -> Mask:
    """Rasterise a stroke of a round brush."""
    canvas = np.zeros(size, np.uint8)
    points = np.array(stroke.points, np.int32).reshape(-1, 1, 2)
    cv2.polylines(canvas, [points], False, 1, max(1, round(2 * stroke.radius)))
    for end in (stroke.points[0], stroke.points[-1]):
        cv2.circle(canvas, end, round(stroke.radius), 1, cv2.FILLED)
    return canvas.astype(bool)


def display_stride(size: tuple[int, int]) -> int:
    """Return the stride, in both directions, at which id maps of this size are subsampled for the browser."""
    return -(-max(size) // _MAX_DISPLAY_SIDE)


def encode_runs(ids: Ids) -> bytes:
    """Return an id map as runs, for which the browser needs no decoder.

    These are the run count (uint32), each run's row-major start (uint32) and its id, padded to four bytes.
    The ids are uint8, or uint16 if the highest bit of the run count is set.
    """
    stride = display_stride((ids.shape[0], ids.shape[1]))
    values, lengths = run_lengths(ids[::stride, ::stride])
    values = narrowed(values)
    starts = (lengths.cumsum() - lengths).astype("<u4")
    header = np.array([len(starts) | (_WIDE_IDS if values.itemsize == 2 else 0)], "<u4")
    return header.tobytes() + starts.tobytes() + values.tobytes() + bytes(-values.nbytes % 4)

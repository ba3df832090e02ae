"""The computation behind one clip's edits: interpreting clicks, and propagating edits in a background thread."""

from __future__ import annotations

import logging
import os
import tempfile
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice

import cv2
import numpy as np

from model.errors import GwmError, WeightsError
from model.masks.regions import PackedRegion
from model.masks.resize import resize_linear
from model.masks.shapes import Image, Mask
from model.memory import return_free_memory
from model.sam2.network import Sam2
from tasks.base.errors import FootageError, InputError
from tasks.base.text import plural
from tasks.decoding.images import decode_image
from tasks.footage.frames import DecodeOptions, iterate_frames
from tasks.review.click import ClickContext
from tasks.review.clip import ClipReview
from tasks.review.corrections import Click, PixelEdit, Prompt
from tasks.review.local_edits import LabelFreeClicks
from tasks.review.propagation import propagate_edit, propagate_prompt
from tasks.review.segmenter import FrameSegmenter
from tasks.review.session.priority import PRIORITY, lower_thread_priority
from tasks.segmentation.results.relink import footage_of
from tasks.visualisation.pictures import jpeg_bytes
from tasks.weights.features import load_sam2

_logger = logging.getLogger(__name__)

_MAX_SIDE = 960  # of the frames used for propagation
_MAX_PRELOADED_FRAMES = 250  # longer clips are decoded only after the first edit, since decoding makes playback stutter
_PUBLISH_BATCH = 12  # propagated frames per revision; the page fetches masks again after each revision
_CLICK_THREAD = ThreadPoolExecutor(1, "review click")  # only one, as every computing thread keeps memory of its own
_JPEG_QUALITY = 92


def failure_message(error: Exception) -> str:
    """Log why background work failed, and return the message for the page, without a code such as ``not_found``."""
    _logger.log(logging.DEBUG if isinstance(error, GwmError) else logging.ERROR, "review", exc_info=error)
    return error.detail if isinstance(error, FootageError) else str(error)


class FrameStore:
    """An append-only list of frames, as JPEG in a temporary file. One thread may append while others read."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile(prefix="gwm_review_")  # noqa: SIM115
        weakref.finalize(self, self._file.close)
        self._offsets = [0]

    def __len__(self) -> int:
        return len(self._offsets) - 1

    def append(self, image: Image) -> None:
        """Store the next frame."""
        self._file.write(jpeg_bytes(image, quality=_JPEG_QUALITY))
        self._file.flush()
        self._offsets.append(self._file.tell())

    def read(self, frame: int, size: tuple[int, int] | None = None) -> Image:
        """Return a frame, resized to ``size`` (height, width) if that is given."""
        if frame >= len(self):
            raise InputError(
                f"the footage has {plural(len(self), 'frame')}, but there are more masks: segment it again"
            )
        start, end = self._offsets[frame : frame + 2]
        encoded = np.frombuffer(os.pread(self._file.fileno(), end - start, start), np.uint8)
        image = np.asarray(cv2.imdecode(encoded, cv2.IMREAD_COLOR_RGB))
        return resize_linear(image, size) if size else image


class EditWorker:
    """Interprets the clicks on one clip, and propagates its edits one after another.

    Attributes:
        stage: "prepare" while the clip is decoded, "search" while an edit is propagated, otherwise empty.
        progress: Of that stage, in 0..1.
        error: Why propagation failed, or empty.
        download: Progress of the SAM 2 download, or None.
        fallback: Which network of the clicks is unavailable and why, or empty.
    """

    def __init__(self, clip: ClipReview) -> None:
        self.clip = clip
        self.stage = ""
        self.progress = 0.0
        self.error = ""
        self.download: float | None = None
        self._frames: FrameStore | None = None
        self.fallback = ""
        self._label_free = LabelFreeClicks(partial(self._fall_back, "DINOv2"))
        self._network = _CLICK_THREAD.submit(self._load_network)
        self._current: tuple[int, Image, FrameSegmenter | None] | None = None
        self._has_work = threading.Event()
        self._is_closing = threading.Event()
        self._lock = threading.Lock()
        self._has_ended = False
        self._is_stopped = False
        self._thread = threading.Thread(target=self._run, name=f"review {clip.name}", daemon=True)
        self._thread.start()

    @property
    def is_busy(self) -> bool:
        """Whether an edit is waiting for propagation or being propagated."""
        return not self.error and self.clip.next_to_propagate() is not None

    def interpret(self, click: ClickContext, image: Image | bytes) -> tuple[Click | Prompt, Mask]:
        """Return the correction for a click and its mask. ``image`` is the frame at any size, decoded or encoded."""
        return _CLICK_THREAD.submit(self._interpret, click, image).result()

    def prefetch(self, click: ClickContext, image: Image | bytes) -> bool:
        """Run one slow step of ``interpret`` in advance; return whether it was the last."""

        def step() -> bool:
            _, segmenter = self._select_frame(click.frame, image)
            return segmenter.prefetch(click.as_prompt) if segmenter else bool(self._interpret(click, image))

        return _CLICK_THREAD.submit(step).result()

    def wake(self) -> None:
        """Propagate new edits, and retry after an error."""
        self.error = ""
        self._has_work.set()

    def close_when_idle(self) -> None:
        """End the thread once all edits have been propagated."""
        self._is_closing.set()
        self._has_work.set()

    def keep_open(self) -> bool:
        """Cancel ``close_when_idle``; return False if the thread has already ended."""
        with self._lock:
            self._is_closing.clear()
            return not self._has_ended

    def stop(self) -> None:
        """End the thread now: a process that exits while torch computes is aborted. The next worker does the rest."""
        self._is_stopped = True
        self.close_when_idle()
        self._thread.join()

    def _interpret(self, click: ClickContext, image: Image | bytes) -> tuple[Click | Prompt, Mask]:
        decoded, segmenter = self._select_frame(click.frame, image)
        if segmenter:
            return click.as_prompt(segmenter)
        return click.as_local_edit(partial(self._label_free.region, decoded, click.ids, click.point))

    def _select_frame(self, frame: int, image: Image | bytes) -> tuple[Image, FrameSegmenter | None]:
        current = self._current
        if current is None or current[0] != frame:
            current = self._current = None  # free the old embeddings before computing new ones
            return_free_memory()
            if isinstance(image, bytes):
                image = decode_image(image, "the frame image").image
            image = resize_linear(image, self.clip.size)
            network = self._network.result()
            current = self._current = (frame, image, FrameSegmenter(network, image) if network else None)
        return current[1:]

    def _load_network(self) -> Sam2 | None:
        def on_bytes(received: int, total: int | None) -> None:
            self.download = received / total if total else 0.0

        try:
            return load_sam2(on_bytes)
        except WeightsError as error:
            self._fall_back("SAM 2", error)
            return None
        finally:
            self.download = None

    def _fall_back(self, network: str, error: WeightsError) -> None:
        message = f"{network} is unavailable, so clicks correct less: {error}"
        _logger.warning("%s", message)
        self.fallback = self.fallback or message

    def _run(self) -> None:
        lower_thread_priority()
        while True:
            self._has_work.clear()
            try:
                if self.clip.num_frames <= _MAX_PRELOADED_FRAMES:
                    self._decoded_frames()
                while edit := self.clip.next_to_propagate():
                    frames = self._decoded_frames()
                    self.stage = "search"
                    self.progress = 0.0
                    if isinstance(edit, Prompt):
                        self._propagate_prompt(edit, frames)
                    else:
                        self._propagate_local_edit(edit, frames)
                    return_free_memory()
            except Exception as error:  # the page displays it, and the next edit retries
                self.error = f"cannot propagate edits to other frames: {failure_message(error)}"
            self.stage = ""
            with self._lock:
                self._has_ended = self._is_stopped or self._is_closing.is_set()
            if self._has_ended:  # free everything, since the user may go through thousands of clips
                self._frames = None
                self._current = None
                self._label_free = LabelFreeClicks()
                return
            self._has_work.wait()

    def _decoded_frames(self) -> FrameStore:
        if self._frames is None:
            self.stage = "prepare"
            self.progress = 0.0
            frames = FrameStore()
            options = DecodeOptions(max_side=min(_MAX_SIDE, max(self.clip.size)))
            for frame in islice(iterate_frames(footage_of(self.clip.folder), options), self.clip.num_frames):
                frames.append(frame.image)
                self._report(len(frames) / self.clip.num_frames)
            frames.read(self.clip.num_frames - 1)  # raises if the footage has become shorter than the masks
            self._frames = frames
        return self._frames

    def _report(self, progress: float) -> None:
        self.progress = progress
        self._pause()

    def _pause(self) -> None:
        """Wait for interactive requests; raises InputError once the worker is stopped."""
        if self._is_stopped:
            raise InputError("the review has ended")
        PRIORITY.wait()

    def _propagate_prompt(self, prompt: Prompt, frames: FrameStore) -> None:
        if (network := self._network.result()) is None:
            raise InputError("a click needs SAM 2, which is unavailable: restart gwm review with it, or undo the click")

        def image(frame: int) -> Image:
            self._pause()
            return frames.read(frame)

        for keyframe, regions, progress in propagate_prompt(self.clip, prompt, network.pausing(self._pause), image):
            if self.clip.next_to_propagate() is not prompt:
                return  # undone, or superseded by another click
            self.clip.add_propagated(prompt, regions, is_complete=False, keyframes=[keyframe])
            return_free_memory()
            self._report(progress)
        self.clip.add_propagated(prompt, {}, is_complete=True)

    def _propagate_local_edit(self, edit: PixelEdit, frames: FrameStore) -> None:
        clip = self.clip
        batch = dict[int, PackedRegion]()
        ids = partial(clip.ids, before=edit)
        read = partial(frames.read, size=clip.size)
        masks = propagate_edit(
            read, len(frames), edit.frame, clip.edit_mask(edit), edit.object, ids, clip.locked_frames
        )
        for count, (frame, mask) in enumerate(masks, 1):
            if region := PackedRegion.of(mask):
                batch[frame] = region
            if len(batch) == _PUBLISH_BATCH:
                if not clip.add_propagated(edit, batch, is_complete=False):
                    return  # undone
                batch = {}
            self._report(count / clip.num_frames)
        clip.add_propagated(edit, batch, is_complete=True)

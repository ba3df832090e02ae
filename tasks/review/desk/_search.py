"""Finds in all frames of a clip what a person corrected in one, in a thread of its own."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial

from model.errors import GwmError
from model.sam2 import Sam2
from tasks.compute import return_free_memory
from tasks.decoding.images import decode_image
from tasks.errors import InputError
from tasks.footage import DecodeOptions, iterate_frames
from tasks.review.corrections import Click, ClipReview, Outline, Painted
from tasks.review.desk._right_of_way import RIGHT_OF_WAY, step_back
from tasks.review.nearby import ClipLook
from tasks.review.outlines import Outliner, Pointing, follow_outline, load_sam2
from tasks.review.pixels import Mask, Region, sized
from tasks.segmentation import footage_of
from tasks.visualisation.pictures import Picture

_logger = logging.getLogger(__name__)

_SIDE = 960  # pixels of the longer side of a frame that is looked at
_SHORT = 250  # frames that are read before any correction: a longer clip would stutter while it plays
_AT_ONCE = 12  # frames that appear together: each time the page asks for them
_ANSWERS = ThreadPoolExecutor(1, "review click")  # every thread that computes keeps memory of its own


class ClipSearch:
    """Reads clicks, and looks through the clip for each correction in turn.

    stage, share: what it does, and how much of that is done; ``problem`` says why it gave up. download: share of
    the network's weights that is here, while they are fetched.
    """

    def __init__(self, clip: ClipReview) -> None:
        self.clip = clip
        self.stage, self.share, self.problem = "", 0.0, ""
        self._look = ClipLook(self._frames, clip.num_frames)
        self.download: float | None = None
        self._network = _ANSWERS.submit(self._load)
        self._shown: tuple[int, Picture, Outliner | None] | None = None
        self._has_work, self._is_over = threading.Event(), threading.Event()
        self._lock, self._has_ended, self._is_stopped = threading.Lock(), False, False
        self._thread = threading.Thread(target=self._run, name=f"review {clip.name}", daemon=True)
        self._thread.start()

    @property
    def is_busy(self) -> bool:
        """Whether a correction was not looked for everywhere yet."""
        return not self.problem and self.clip.next_unspread() is not None

    def read(self, pointing: Pointing, picture: Picture | bytes) -> tuple[Click | Outline, Mask]:
        """Return what a click means. picture: its frame, at any size, or a file of it."""
        return _ANSWERS.submit(self._read, pointing, picture).result()

    def expect(self, pointing: Pointing, picture: Picture | bytes) -> bool:
        """Do a part of what takes long of ``read``; return whether that was the last."""

        def rehearse() -> bool:
            _, outliner = self._show(pointing.frame, picture)
            return outliner.rehearse(pointing.as_outline) if outliner else bool(self._read(pointing, picture))

        return _ANSWERS.submit(rehearse).result()

    def _read(self, pointing: Pointing, picture: Picture | bytes) -> tuple[Click | Outline, Mask]:
        shown, outliner = self._show(pointing.frame, picture)
        if outliner:
            return pointing.as_outline(outliner)
        return pointing.as_region(lambda to: self._look.region(shown, pointing.ids, pointing.point, to, pointing.frame))

    def _show(self, frame: int, picture: Picture | bytes) -> tuple[Picture, Outliner | None]:
        known = self._shown
        if known is None or known[0] != frame:
            known = self._shown = None  # its memory is needed
            return_free_memory()
            if isinstance(picture, bytes):
                picture = decode_image(picture, "the picture").image
            picture, network = sized(picture, self.clip.size), self._network.result()
            known = self._shown = (frame, picture, Outliner(network, picture) if network else None)
        return known[1:]

    def look_again(self) -> None:
        """Begin with what was corrected since."""
        self.problem = ""
        self._has_work.set()

    def close(self) -> None:
        """End as soon as nothing is left to look for."""
        self._is_over.set()
        self._has_work.set()

    def stop(self) -> None:
        """End now, since a process that ends while torch computes is aborted. The next search does what is left."""
        self._is_stopped = True
        self.close()
        self._thread.join()

    def go_on(self) -> bool:
        """Do not end after all; return False when it has ended already."""
        with self._lock:
            self._is_over.clear()
            return not self._has_ended

    def _load(self) -> Sam2 | None:
        def tell(done: int, total: int | None) -> None:
            self.download = done / total if total else 0.0

        network = load_sam2(tell)
        self.download = None
        return network

    def _run(self) -> None:
        step_back()
        prepare = cache(partial(self._during, "prepare", self._look.prepare))
        while True:
            self._has_work.clear()
            try:
                if self.clip.num_frames <= _SHORT:
                    prepare()
                while done := self.clip.next_unspread():
                    prepare()
                    self._during("search", partial(self._spread, done))
            except Exception as error:  # the page tells it, and the next correction is tried again
                _logger.log(logging.DEBUG if isinstance(error, GwmError) else logging.ERROR, "search", exc_info=True)
                self.stage, self.problem = "", f"can not look for it in other frames: {error}"
            with self._lock:
                self._has_ended = self._is_stopped or self._is_over.is_set()
            if self._has_ended:  # somebody may go through thousands of clips
                self._look, self._shown = ClipLook(self._frames, self.clip.num_frames), None
                return
            self._has_work.wait()

    def _during(self, stage: str, work: Callable[..., object]) -> None:
        self.stage, self.share = stage, 0.0
        work(on_progress=self._tell)
        self.stage = ""

    def _tell(self, share: float) -> None:
        self.share = share
        self._give_way()

    def _give_way(self) -> None:
        if self._is_stopped:
            raise InputError("the review has ended")
        RIGHT_OF_WAY.give()

    def _picture(self, frame: int) -> Picture:
        self._give_way()
        return self._look.pictures.read(frame)

    def _spread(self, done: Painted, on_progress: Callable[[float], None]) -> None:
        if not isinstance(done, Outline):
            self._carry(done, on_progress)
        elif network := self._network.result():
            self._follow(done, network, on_progress)
        else:
            raise InputError("a click was read by SAM 2, which is not at hand: start gwm review with it, or undo that")
        return_free_memory()

    def _follow(self, done: Outline, network: Sam2, on_progress: Callable[[float], None]) -> None:
        for key_frame, found, share in follow_outline(self.clip, done, network.pausing(self._give_way), self._picture):
            if self.clip.next_unspread() is not done:
                return  # it was undone, or a click has followed that says more
            self.clip.spread(done, found, is_all=False, key_frames=[key_frame])
            return_free_memory()
            on_progress(share)
        self.clip.spread(done, {}, is_all=True)

    def _carry(self, done: Painted, on_progress: Callable[[float], None]) -> None:
        found: dict[int, Region] = {}
        changed, confirmed = {done.frame: self.clip.region(done)}, self.clip.touched["confirmed_frames"]
        ids = partial(self.clip.ids, before=done)
        for frame, mask in self._look.spread(changed, done.object, ids, confirmed, on_progress):
            if region := Region.of(mask):
                found[frame] = region
            if len(found) == _AT_ONCE:
                if not self.clip.spread(done, found, is_all=False):
                    return  # it was undone
                found = {}
        self.clip.spread(done, found, is_all=True)

    def _frames(self) -> Iterator[Picture]:
        options = DecodeOptions(max_side=min(_SIDE, max(self.clip.size)))
        return (frame.image for frame in iterate_frames(footage_of(self.clip.folder), options))

"""All clips of a folder of results, and the threads that work on them while a person looks at one after another."""

from __future__ import annotations

import logging
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from model.errors import GwmError
from tasks.errors import InputError
from tasks.footage import natural_key
from tasks.review.desk._film import write_film
from tasks.review.desk._open_clip import Job, OpenClip
from tasks.review.desk._right_of_way import step_back
from tasks.segmentation import ResultFolder, footage_of
from tasks.storage import location

_logger = logging.getLogger(__name__)

_MEASURED_AT_ONCE = 50  # frames: then somebody may look at another clip
_PAUSE_SECONDS = 0.1


@dataclass(frozen=True)
class Glance:
    """What the list of clips shows of one. num_doubts: None while it is still looked through."""

    num_doubts: int | None
    is_corrected: bool
    is_saved: bool

    @classmethod
    def of(cls, opened: OpenClip) -> Glance:
        overview, clip = opened.watch.overview, opened.clip
        return cls(len(overview.doubts) if overview.share == 1 else None, bool(clip.corrections), clip.is_saved)


class Desk:
    """Gives clips by their place in a list, so that no name of a file is part of a request.

    Use it as a context manager: at its end it waits for what is being saved. Raises InputError for a folder without
    results.
    """

    def __init__(self, folder: Path, first: Sequence[str] = ()) -> None:
        """first: names of the clips that come before the others."""
        names = ResultFolder(location(folder)).clips()
        if not names:
            raise InputError(f"{folder} has no results of gwm segment: run `gwm segment VIDEO --out {folder}` first")
        wanted = set(first)
        self.names = sorted(names, key=lambda name: (name not in wanted, natural_key(name)))
        self.folder = folder
        self._open: dict[int, OpenClip] = {}
        self._glances: dict[int, Glance] = {}
        self._asked_for = {0}
        self._shown = 0
        self._lock, self._is_over = threading.Lock(), threading.Event()
        self._jobs = ThreadPoolExecutor(1, "review job")
        self._measuring = threading.Thread(target=self._measure, name="review measure", daemon=True)

    def __enter__(self) -> Desk:
        self._films = tempfile.TemporaryDirectory(prefix="gwm_review_")
        self._measuring.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._is_over.set()
        self._jobs.shutdown()
        for each in self._open.values():
            if each.search:
                each.search.stop()
        self._measuring.join()
        self._films.cleanup()

    def clip(self, number: int) -> OpenClip:
        """Return a clip; raises InputError when there is none of that number."""
        if not 0 <= number < len(self.names):
            raise InputError(f"clip {number}: there are clips 0 to {len(self.names) - 1}")
        with self._lock:
            self._asked_for.add(number)
            return self._opened(number)

    def glance(self, number: int) -> Glance | None:
        """Return what is known of a clip without opening it."""
        opened = self._open.get(number)
        return Glance.of(opened) if opened else self._glances.get(number)

    def _opened(self, number: int) -> OpenClip:
        if number not in self._open:
            self._open[number] = OpenClip(self.folder / self.names[number])
        return self._open[number]

    def show(self, number: int) -> OpenClip:
        """Return a clip that a person looks at from now on: what is to be done for it comes first."""
        shown = self.clip(number)
        if number != self._shown:
            left = self._open.get(self._shown)
            if left and left.search:
                left.search.close()
            self._shown = number
        shown.catch_up()
        return shown

    def unsaved(self) -> list[str]:
        """Return the names of clips whose masks do not have all corrections yet."""
        glances = ((name, self.glance(number)) for number, name in enumerate(self.names))
        return [name for name, known in glances if known and not known.is_saved]

    def save(self, number: int) -> Job:
        """Write the masks of a clip with its corrections, as soon as those were looked for in all frames."""
        opened = self.clip(number)
        opened.catch_up()

        def save(on_frame: Callable[[int], None]) -> None:
            while opened.search and opened.search.is_busy:
                time.sleep(_PAUSE_SECONDS)
            opened.clip.save(on_frame)

        if opened.saving is None or opened.saving.is_done:
            opened.saving = self._submit(save, opened.clip.num_frames)
        return opened.saving

    def film(self, number: int) -> Path:
        """Return the file of a copy that every browser plays, which is there once ``filming`` of the clip is done."""
        opened, path = self.clip(number), Path(self._films.name) / f"{number}.mp4"
        if opened.filming is None or opened.filming.problem:
            opened.filming = self._submit(
                lambda on_frame: write_film(footage_of(opened.clip.folder), path, on_frame),
                opened.clip.num_frames,
                is_needed=False,
            )
        return path

    def _submit(self, work: Callable[[Callable[[int], None]], None], num_frames: int, *, is_needed: bool = True) -> Job:
        """Do a piece of work after those before it. is_needed: also when the desk is closed meanwhile."""
        job = Job()

        def on_frame(done: int) -> None:
            job.share = done / num_frames
            if self._is_over.is_set() and not is_needed:
                raise InputError("the review has ended")

        def run() -> None:
            try:
                work(on_frame)
            except Exception as error:  # the page tells it
                _logger.log(logging.DEBUG if isinstance(error, GwmError) else logging.ERROR, "job", exc_info=True)
                job.problem = str(error)
            job.is_done = True

        self._jobs.submit(run)
        return job

    def _measure(self) -> None:
        """Look through the clip that is shown, then through the others in turn."""
        step_back()
        others = iter(range(len(self.names)))
        other = next(others, None)
        while not self._is_over.is_set():
            if self._look_at(self._shown):
                continue
            if other is None:
                self._is_over.wait(_PAUSE_SECONDS)
            elif not self._look_at(other):
                self._put_away(other)
                other = next(others, None)

    def _look_at(self, number: int) -> bool:
        """Measure some frames of a clip; return whether there were any. What is damaged is told to whoever opens it."""
        try:
            with self._lock:
                opened = self._opened(number)
            return opened.watch.update(_MEASURED_AT_ONCE)
        except (GwmError, OSError, ValueError):
            return False

    def _put_away(self, number: int) -> None:
        """Keep of a clip that nobody asked for what the list of clips shows: there may be thousands."""
        with self._lock:
            if number not in self._asked_for and (opened := self._open.pop(number, None)):
                self._glances[number] = Glance.of(opened)

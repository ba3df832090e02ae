"""All clips of a results folder, and the background threads that work on them during a review."""

from __future__ import annotations

import json
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from model.errors import GwmError
from tasks.base.errors import InputError
from tasks.footage.files import natural_key
from tasks.footage.frames import DecodeOptions, iterate_frames, probe
from tasks.review.session.open_clip import Job, OpenClip
from tasks.review.session.priority import lower_thread_priority
from tasks.review.session.worker import failure_message
from tasks.segmentation.results.relink import footage_of
from tasks.segmentation.results.result_folder import RESULT_FILE, ResultFolder
from tasks.segmentation.results.write import frame_rate
from tasks.storage.location import location
from tasks.visualisation.video import VideoWriter

_MEASURE_BATCH = 50  # frames; between batches the thread checks whether the user has switched clips
_POLL_SECONDS = 0.1
_MAX_PROXY_SIDE = 1280  # large enough to judge mask boundaries, small enough to encode while the user waits
_KEYFRAME_INTERVAL = 12  # keeps stepping backwards as fast as stepping forwards


@dataclass(frozen=True)
class ClipStatus:
    """What the clip menu shows. ``num_warnings`` is None while the masks are being measured."""

    num_warnings: int | None
    is_corrected: bool
    is_saved: bool
    is_reviewed: bool

    @classmethod
    def of(cls, opened: OpenClip) -> ClipStatus:
        """Return the present status of a clip."""
        overview = opened.monitor.overview
        clip = opened.clip
        num_warnings = len(overview.warnings) if overview.progress == 1 else None
        return cls(num_warnings, bool(clip.corrections), clip.is_saved, clip.is_reviewed)


class ReviewSession:
    """A context manager over the clips of a results folder; on exit it waits for saves in progress.

    Clips are addressed by index, so that no file name is ever part of a request.

    Args:
        folder: The output folder of ``gwm segment``.
        first: Names of clips to list before the others.

    Raises:
        InputError: If the folder has no results.
    """

    def __init__(self, folder: Path, first: Sequence[str] = ()) -> None:
        names = ResultFolder(location(folder)).clips()
        if not names:
            raise InputError(f"{folder} has no results of gwm segment: run `gwm segment VIDEO --out {folder}` first")
        wanted = set(first)
        self.names = sorted(names, key=lambda name: (name not in wanted, natural_key(name)))
        self.folder = folder
        self._open: dict[int, OpenClip] = {}
        self._statuses: dict[int, ClipStatus] = {}
        self._requested = {0}
        self._shown = 0
        self._lock = threading.Lock()
        self._is_closed = threading.Event()
        self._jobs = ThreadPoolExecutor(1, "review job")
        self._measuring = threading.Thread(target=self._measure_all, name="review measure", daemon=True)

    def __enter__(self) -> ReviewSession:
        self._proxy_folder = tempfile.TemporaryDirectory(prefix="gwm_review_")
        self._measuring.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._is_closed.set()
        self._jobs.shutdown()
        for each in self._open.values():
            if each.worker:
                each.worker.stop()
        self._measuring.join()
        self._proxy_folder.cleanup()

    def clip(self, index: int) -> OpenClip:
        """Return a clip, opening it if necessary; raises InputError if the index is out of range."""
        if not 0 <= index < len(self.names):
            raise InputError(f"clip {index}: there are clips 0 to {len(self.names) - 1}")
        with self._lock:
            self._requested.add(index)
            return self._opened(index)

    def status(self, index: int) -> ClipStatus | None:
        """Return the status of a clip without opening it; None if the background thread has not reached it yet."""
        opened = self._open.get(index)
        return ClipStatus.of(opened) if opened else self._statuses.get(index)

    def show(self, index: int) -> OpenClip:
        """Return a clip and make it the current one, whose background work comes first."""
        shown = self.clip(index)
        if index != self._shown:
            previous = self._open.get(self._shown)
            if previous and previous.worker:
                previous.worker.close_when_idle()
            self._shown = index
        shown.resume_propagation()
        return shown

    def unsaved(self) -> list[str]:
        """Return the names of the clips with unsaved corrections."""
        statuses = ((name, self.status(index)) for index, name in enumerate(self.names))
        return [name for name, status in statuses if status and not status.is_saved]

    def save(self, index: int) -> Job:
        """Save a clip in the background, as soon as its edits have been propagated."""
        opened = self.clip(index)
        opened.resume_propagation()

        def save(on_frame: Callable[[int], None]) -> None:
            while opened.clip.next_to_propagate():
                if opened.worker and opened.worker.error:  # the files would never get the rest of that edit
                    raise InputError(f"not saved: {opened.worker.error}")
                time.sleep(_POLL_SECONDS)
            opened.clip.save(on_frame)

        opened.save_job = self._submit(save, opened.clip.num_frames)
        return opened.save_job

    def proxy_video(self, index: int) -> Path:
        """Start transcoding a clip to H.264 and return the path, which exists once the clip's ``proxy_job`` is done."""
        opened = self.clip(index)
        path = Path(self._proxy_folder.name) / f"{index}.mp4"
        if opened.proxy_job is None or opened.proxy_job.error:
            opened.proxy_job = self._submit(
                lambda on_frame: write_proxy_video(opened.clip.folder, path, on_frame),
                opened.clip.num_frames,
                cancel_on_exit=True,
            )
        return path

    def _opened(self, index: int) -> OpenClip:
        if index not in self._open:
            self._open[index] = OpenClip(self.folder / self.names[index])
        return self._open[index]

    def _submit(
        self, work: Callable[[Callable[[int], None]], None], num_frames: int, *, cancel_on_exit: bool = False
    ) -> Job:
        """Queue a job. ``work`` gets a callback to which it reports the number of finished frames."""
        job = Job()

        def on_frame(count: int) -> None:
            job.progress = count / num_frames
            if cancel_on_exit and self._is_closed.is_set():
                raise InputError("the review has ended")

        def run() -> None:
            try:
                work(on_frame)
            except Exception as error:  # the page displays it
                job.error = failure_message(error)
            job.is_done = True

        self._jobs.submit(run)
        return job

    def _measure_all(self) -> None:
        """Keep the current clip measured, and measure the others in turn when it needs nothing."""
        lower_thread_priority()
        other = 0
        while not self._is_closed.is_set():
            if self._measure_batch(self._shown):
                continue
            if other < len(self.names):
                if not self._measure_batch(other):
                    self._release(other)
                    other += 1
            elif not any(map(self._measure_batch, list(self._open))):  # edits may still propagate
                self._is_closed.wait(_POLL_SECONDS)

    def _measure_batch(self, index: int) -> bool:
        """Measure some frames of a clip; return whether any needed it. Errors are reported when the user opens it."""
        try:
            with self._lock:
                opened = self._opened(index)
            return opened.monitor.update(_MEASURE_BATCH)
        except (GwmError, OSError, ValueError):
            return False

    def _release(self, index: int) -> None:
        """Keep only the status of a clip that the user has not opened: a folder may have thousands."""
        with self._lock:
            if index not in self._requested and (opened := self._open.pop(index, None)):
                self._statuses[index] = ClipStatus.of(opened)


def write_proxy_video(result: Path, path: Path, on_frame: Callable[[int], None]) -> None:
    """Transcode the footage of a result folder to H.264, with the frame timestamps that the result has."""
    assumed_rate = json.loads((result / RESULT_FILE).read_bytes()).get("assumed_frame_rate")
    item = footage_of(result)
    decode = DecodeOptions(max_side=_MAX_PROXY_SIDE, assumed_frame_rate=assumed_rate)
    header = probe(item, decode.limits())
    partial = path.with_suffix(".partial")
    rate = frame_rate(header, decode)
    aspect = header.pixel_aspect
    with VideoWriter(partial, fps=rate, pixel_aspect=aspect, keyframe_every=_KEYFRAME_INTERVAL) as writer:
        for frame in iterate_frames(item, decode):
            writer.write(frame.image, frame.time_seconds)
            on_frame(frame.index + 1)
    partial.rename(path)

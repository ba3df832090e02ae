"""The times at which the images of a folder or a TIFF stack were taken.

They are used for measurements and durations only. The clip still plays at a video's rate, since it may span months.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise, takewhile

from tasks.base.limits import IMAGE_FRAME_RATE, DecodeLimits
from tasks.footage.files import extension, list_images
from tasks.footage.frames import Frame
from tasks.footage.images import ImageDecoder
from tasks.footage.search import FootageItem, FootageKind

_SAME_SECOND = 0.5  # between photos whose times are equal, since most cameras write whole seconds

Clock = Callable[[Frame], float]
"""Returns the seconds from a clip's first frame to a frame."""


def playback_clock(frame: Frame) -> float:
    """Return when a frame is shown."""
    return frame.time_seconds


def is_image_sequence(kind: FootageKind, uri: str) -> bool:
    """Return whether a clip's format has no frame rate."""
    return kind == "frames" or (kind == "video" and extension(uri) in (".tif", ".tiff"))


def capture_clock(item: FootageItem, limits: DecodeLimits) -> Clock | None:
    """Return the clock by which a sequence was recorded; None if its files have none, or the user states a rate."""
    times = _capture_times(item, limits)
    return None if times is None else lambda frame: times(_position(frame))


def frame_durations(item: FootageItem, limits: DecodeLimits, num_frames: int) -> tuple[float, ...] | None:
    """Return the seconds that each frame of a sequence stands for; None without a ``capture_clock``.

    That is the shorter of the steps to its neighbours, so that the pause between two bursts counts for no frame.
    """
    if num_frames < 2 or (times := _capture_times(item, limits)) is None:
        return None
    steps = [times(later) - times(later - 1) or _SAME_SECOND for later in range(1, num_frames)]
    return tuple(map(min, pairwise([steps[0], *steps, steps[-1]])))


def _capture_times(item: FootageItem, limits: DecodeLimits) -> Callable[[int], float] | None:
    """Return a function from the position of an image to its seconds since the first."""
    if limits.frame_rate is not None or not is_image_sequence(item.kind, item.uri):
        return None
    with ImageDecoder() as decoder:
        if item.kind == "video":
            interval = decoder.seconds("interval", item.uri, item.within)
            return None if interval is None else lambda position: interval * position
        images = list_images(item.uri, item.within)
        asked = (decoder.seconds("time", uri, item.within) for uri in images)
        times = list(filter(None, takewhile(bool, asked)))
    if len(times) < len(images) or not are_frame_times(times):
        return None
    return lambda position: times[position] - times[0]


def are_frame_times(times: Sequence[float]) -> bool:
    """Return whether times are in order, and fine enough to tell at least half of the neighbours apart."""
    steps = [later - earlier for earlier, later in pairwise(times)]
    return min(steps, default=0) >= 0 and 2 * sum(step > 0 for step in steps) >= len(steps)


def _position(frame: Frame) -> int:
    """Unlike ``Frame.index``, it also counts the frames that were skipped."""
    return round(frame.time_seconds * IMAGE_FRAME_RATE)

"""From what a person changes in one frame to the same thing in all others.

The change is carried along the optical flow, forward and back, for as long as it can be followed. This is for strokes,
and for clicks that outline nothing; ``outlines`` is for those that do.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from threading import Event

from tasks.review.nearby._clicks import ClickReader
from tasks.review.pixels import Ids, Mask, Pictures, area, carried, iou, parts
from tasks.visualisation.pictures import Picture

_RENEWED = 4  # frames that a mask is carried to from the same one: step by step, what moves slowly would stay behind
_SAME = 0.5  # IoU
_LOST = 0.2  # of the size it had: what has shrunk further is no longer followed


class ClipLook:
    """What the pictures of a clip look like: tells what a click means, and finds the same thing in other frames."""

    def __init__(self, frames: Callable[[], Iterable[Picture]], num_frames: int) -> None:
        """``frames``: gives all of them, RGB [H, W, 3], each time it is called."""
        self._frames, self._num_frames = frames, num_frames
        self.pictures, self._ready = Pictures(), Event()
        self._clicks = ClickReader()

    def prepare(self, on_progress: Callable[[float], None] = lambda share: None) -> None:
        """Read the whole clip, which takes seconds; ``spread`` waits for it. on_progress: gets the share done."""
        self.pictures = Pictures()
        for frame in self._frames():
            self.pictures.append(frame)
            on_progress(len(self.pictures) / self._num_frames)
        self._ready.set()

    def region(self, picture: Picture, ids: Ids, point: tuple[int, int], target: int, frame: int) -> Mask:
        """Return the pixels that a click at ``point``, its column and row, gives to object ``target``; 0: to none.

        They belong to the object, or the background, that was clicked on.
        """
        return self._clicks.region(picture, ids, point, target)

    def spread(
        self,
        changed: Mapping[int, Mask],
        target: int,
        ids: Callable[[int], Ids],
        fixed: Collection[int] = (),
        on_progress: Callable[[float], None] = lambda share: None,
    ) -> Iterator[tuple[int, Mask]]:
        """Yield, for other frames, the pixels that become ``target`` as well.

        changed: what a person gave to it, by frame. ids: returns the objects of a frame as they are. fixed: frames
        that a person has confirmed, which stay as they are.
        """
        self._ready.wait()
        done = set(changed) | set(fixed)
        for frame, region in changed.items():
            for gap in (1, -1):
                for other, mask in self._followed(region, frame, gap, target, ids):
                    if other in done:
                        break
                    done.add(other)
                    found = mask & (ids(other) != target)
                    if found.any():
                        yield other, found
                    on_progress(len(done) / self._num_frames)
        on_progress(1.0)

    def _followed(
        self, region: Mask, frame: int, gap: int, target: int, ids: Callable[[int], Ids]
    ) -> Iterator[tuple[int, Mask]]:
        """Yield where a region lies in the frames after it, or before it."""
        source, least = self.pictures.read(frame, region.shape), _LOST * area(region)
        for other in range(frame + gap, self._num_frames if gap > 0 else -1, gap):
            picture = self.pictures.read(other, region.shape)
            found = carried(region, source, picture)
            if area(found) <= least:
                return
            if not target:  # what goes has an outline already, which is better than that of the optical flow
                whole = parts(ids(other) > 0, found, lambda size, common: common > _SAME * size)
                found = whole if iou(whole, found) > _SAME else found
            if (other - frame) % _RENEWED == 0:
                source, region = picture, found
            yield other, found

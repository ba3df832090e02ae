"""Propagate a brush stroke or a label-free click forwards and backwards by optical flow, until the region is lost."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator

from model.masks.propagation import propagate_mask
from model.masks.shapes import Ids, Image, Mask, area, iou, select_components

_SOURCE_INTERVAL = 4  # frames warped from the same source: warping frame by frame would round slow motion to zero
_MIN_SNAP_OVERLAP = 0.5
_MIN_AREA_FRACTION = 0.2  # of the edited region; below this it counts as lost


def propagate_edit(
    read: Callable[[int], Image],
    num_frames: int,
    frame: int,
    region: Mask,
    target: int,
    ids: Callable[[int], Ids],
    locked: Collection[int] = (),
) -> Iterator[tuple[int, Mask]]:
    """Yield other frames with the pixels that change to ``target`` in them.

    Args:
        read: Returns a frame at the size of the masks.
        num_frames: The length of the clip.
        frame: The edited frame.
        region: The pixels that the user assigned to ``target`` there.
        target: An object id, or 0 for the background.
        ids: Returns the id map of a frame before this edit.
        locked: Frames at which propagation stops.
    """
    min_area = _MIN_AREA_FRACTION * area(region)
    for direction in (range(frame + 1, num_frames), range(frame - 1, -1, -1)):
        source = read(frame)
        source_mask = region
        for other in direction:
            image = read(other)
            mask = propagate_mask(source_mask, source, image)
            if other in locked or area(mask) <= min_area:
                break
            current = ids(other)
            if not target:  # snap an erasure to predicted components, whose boundaries beat those of the warped mask
                whole = select_components(current > 0, mask, lambda size, overlap: overlap > _MIN_SNAP_OVERLAP * size)
                mask = whole if iou(whole, mask) > _MIN_SNAP_OVERLAP else mask
            if (other - frame) % _SOURCE_INTERVAL == 0:
                source = image
                source_mask = mask
            yield other, mask & (current != target)

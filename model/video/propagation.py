"""Makes the masks of the frames that the networks skip, from the analysed frames around them.

Each object moves along its track. A pixel then has several explanations: the moved object, the analysed frame as it
was, and the plate. Its probability is their mean, weighted by how well each predicts its colour. A pixel that none
predicts, such as one of a swinging leg, belongs to an object if it is near one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Float

from model.masks.boxes import boxes_of
from model.masks.regions import Region, regions_in
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Ids, Image
from model.video.background import mean_difference
from model.video.spool import ProbabilitySpool

Soft = Float[np.ndarray, "h w"]
Velocities = Mapping[int, Float[np.ndarray, " 2"]]
"""Columns and rows per second, by id."""

# Fitted to the masks of the networks in the same frames.
_LIKELIHOODS = ((1 + (np.arange(256) / 6) ** 2) ** -1.5).astype(np.float32)  # by the error in grey levels
_PLATE_WEIGHT = 0.3
_UNEXPLAINED_WEIGHT = 0.01
_NEAR_GAIN = 4.0
_NEAR_PX = 7

_MARGIN_PX = 4  # moves with an object, which explains the edge of its shadow
_MARGIN = np.ones((2 * _MARGIN_PX + 1,) * 2, np.uint8)
_RIM = np.ones((5, 5), np.uint8)


class Propagated(NamedTuple):
    """The masks of a skipped frame."""

    probability: Soft
    ids: Ids


@dataclass(frozen=True, eq=False)
class Analysed:
    """A frame that the networks have seen."""

    image: Image
    probability: Soft
    objects: Mapping[int, Region]
    plate: Image
    """The latest colour of each pixel outside the objects."""
    velocities: Velocities
    """Of the objects that the previous analysed frame also shows."""

    @classmethod
    def after(
        cls, previous: Analysed | None, seconds: float, image: Image, probability: Soft, objects: Mapping[int, Region]
    ) -> Analysed:
        """Return a frame that comes ``seconds`` after the previous analysed one."""
        is_object = np.zeros(probability.shape, np.uint8)
        for region in objects.values():
            is_object[region.box] |= region.mask
        is_object = cv2.dilate(is_object, _RIM)
        plate = image.copy()
        velocities = {}
        if previous and previous.image.shape == image.shape:
            cv2.copyTo(previous.plate, is_object, plate)
            for number in objects.keys() & previous.objects.keys():
                steps = [_step_px(previous.objects[number], objects[number], probability.shape), np.zeros(2)]
                steps += [previous.velocities[number] * seconds] if number in previous.velocities else []
                velocities[number] = min(steps, key=partial(_error, previous.image, image, objects[number])) / seconds
        return cls(image.copy(), probability * is_object, objects, plate, velocities)

    @cached_property
    def dilated_objects(self) -> dict[int, Region]:
        """Each object with its margin."""
        grown = {}
        for number, region in self.objects.items():
            padded = np.pad(region.mask.view(np.uint8), _MARGIN_PX)
            whole = Region(region.left - _MARGIN_PX, region.top - _MARGIN_PX, cv2.dilate(padded, _MARGIN).view(bool))
            grown[number] = whole.moved(np.zeros(2), self.probability.shape)
        return grown


def _step_px(first: Region, second: Region, size: tuple[int, ...]) -> Float[np.ndarray, " 2"]:
    """Return how far the centroid has moved; where the frame's border cuts the object, how far its free edge has."""
    boxes = boxes_of([first, second]).reshape(2, 2, 2)
    is_free = ((boxes > 1) & (boxes < np.array(size[::-1]) - 1)).all(0)
    return np.where(is_free.all(0), second.centre - first.centre, ((boxes[1] - boxes[0]) * is_free).sum(0))


def _error(before: Image, image: Image, region: Region, step_px: Float[np.ndarray, " 2"]) -> float:
    """Return how badly a step explains an object's pixels. Its centroid also moves when it is divided anew."""
    left, top, width, height = region.xywh
    centre = left + (width - 1) / 2 - step_px[0], top + (height - 1) / 2 - step_px[1]
    expected = cv2.getRectSubPix(before, (width, height), centre)
    return cv2.norm(image[region.box], expected, cv2.NORM_L1, region.mask.view(np.uint8))


class _Source(NamedTuple):
    frame: Analysed
    velocities: Velocities
    seconds: float
    """From that frame to the skipped one."""
    weight: float

    def offset_px(self, number: int) -> Float[np.ndarray, " 2"]:
        return np.rint(self.velocities[number] * self.seconds) if number in self.velocities else np.zeros(2)

    def moved(self, plate: Image) -> tuple[Image, Soft, dict[int, Region]]:
        """Return the expected frame, its foreground and its objects."""
        frame = self.frame
        size = plate.shape[:2]
        image = plate.copy()
        probability = np.zeros(size, np.float32)
        objects = {}
        for number, region in frame.objects.items():
            offset = self.offset_px(number)
            if (target := frame.dilated_objects[number].moved(offset, size)).mask.size:
                origin = target.moved(-offset, size).box
                is_own = (target.mask & (frame.probability[origin] >= probability[target.box])).view(np.uint8)
                cv2.copyTo(frame.image[origin], is_own, image[target.box])
                cv2.copyTo(frame.probability[origin], is_own, probability[target.box])
                objects[number] = region.moved(offset, size)
        return image, probability, objects


def extrapolated(last: Analysed, image: Image, seconds: float) -> tuple[Soft, dict[int, Region]]:
    """Return the foreground and the objects of a frame that comes ``seconds`` after the last analysed one."""
    numbers = dict(enumerate(last.objects, 1))  # the ids of a stream outgrow an id map
    probability, ids = _propagated(image, [_Source(last, last.velocities, seconds, 1.0)], numbers)
    return probability, {numbers[label]: region for label, region in regions_in(ids).items()}


def interpolated(before: Analysed, after: Analysed, image: Image, seconds: float, interval: float) -> Propagated:
    """Return the masks of a frame that comes ``seconds`` after the first of two, which are ``interval`` apart."""
    sources = [
        _Source(before, {**before.velocities, **after.velocities}, seconds, 1 - seconds / interval),
        _Source(after, after.velocities, seconds - interval, seconds / interval),
    ]
    numbers = {number: number for number in (*before.objects, *after.objects)}
    return _propagated(image, sorted(sources, key=lambda each: -each.weight), numbers)


def _propagated(image: Image, sources: Sequence[_Source], numbers: Mapping[int, int]) -> Propagated:
    """Combine the sources, of which the first is the nearest in time. ``numbers`` has each object's id by its label."""
    result = Propagated(np.zeros(image.shape[:2], np.float32), np.zeros(image.shape[:2], np.uint16))
    if not numbers:
        return result
    plate = sources[0].frame.plate
    images, probabilities, objects = zip(*(source.moved(plate) for source in sources), strict=True)
    _paint([{label: each[n] for label, n in numbers.items() if n in each} for each in objects], result.ids)
    left, top, width, height = cv2.boundingRect((result.ids > 0).view(np.uint8))
    window = np.s_[max(0, top - _NEAR_PX) : top + height + _NEAR_PX, max(0, left - _NEAR_PX) : left + width + _NEAR_PX]

    def likelihood(expected: Image, weight: float) -> Soft:
        error = cv2.blur(mean_difference(image[window], expected[window]), (3, 3))
        return np.asarray(cv2.LUT(error, _LIKELIHOODS * np.float32(weight)))

    prior = sum(source.weight * each[window] for source, each in zip(sources, probabilities, strict=True))
    total = np.clip(cv2.blur(prior, (_NEAR_PX, _NEAR_PX)) * _NEAR_GAIN, prior, 1) * _UNEXPLAINED_WEIGHT
    weights = likelihood(plate, _PLATE_WEIGHT) + _UNEXPLAINED_WEIGHT
    for source, *moved in zip(sources, images, probabilities, strict=True):
        for expected, probability in (moved, (source.frame.image, source.frame.probability)):
            own = likelihood(expected, source.weight)
            cv2.accumulateProduct(own, probability[window], total)
            weights += own
    ids = result.ids[window]
    _grow(ids, _RIM)
    _grow(ids, _MARGIN)
    np.divide(total * (ids > 0), weights, out=result.probability[window])
    ids *= result.probability[window] > 0.5
    return result


def _paint(objects: Sequence[Mapping[int, Region]], ids: Ids) -> None:
    """Paint the objects of the nearest source over the other's, without those that only have another id there."""
    nearest, *others = objects
    for number, region in nearest.items():
        ids[region.box][region.mask] = number
    if others:  # else an object would get a fringe from one that it hides
        _grow(ids, _RIM)
    for number, region in (item for each in others for item in each.items()):
        is_free = region.mask & (ids[region.box] == 0)
        if number in nearest or 2 * np.count_nonzero(is_free) > region.area:
            ids[region.box][is_free] = number


def _grow(ids: Ids, reach: np.ndarray) -> None:
    cv2.copyTo(cv2.dilate(ids, reach), (ids == 0).view(np.uint8), ids)


def in_all_frames(
    analysed: Iterable[tuple[int, Soft, Ids]], image_at: Callable[[int], Image]
) -> tuple[ProbabilitySpool, RunLengthIds]:
    """Return the masks and ids of a chunk, given those of its analysed frames, which include the first and the last."""
    masks = ProbabilitySpool()
    ids = RunLengthIds()
    for found in _filled(analysed, image_at):
        masks.extend([torch.from_numpy(found.probability)])
        ids.append(found.ids)
    return masks, ids


def _filled(analysed: Iterable[tuple[int, Soft, Ids]], image_at: Callable[[int], Image]) -> Iterator[Propagated]:
    before = None
    start = -1
    for frame, probability, ids in analysed:
        after = Analysed.after(before, float(frame - start), image_at(frame), probability, regions_in(ids))
        for skipped in range(start + 1, frame):
            assert before
            yield interpolated(before, after, image_at(skipped), float(skipped - start), float(frame - start))
        yield Propagated(probability, ids)
        before = after
        start = frame

"""Turns the frames that people have labelled into keyframes, and lets them overrule the pseudo-labels of the others.

The first round learns from the labelled frames. Its network then knows what the user takes for an object, so in later
rounds its tracks are the pseudo-labels. A track that passes a labelled frame is what the labels say, in all its frames.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Literal, NamedTuple

import numpy as np
import torch
from jaxtyping import Float

from model.masks.boxes import Box, Boxes
from model.masks.regions import components, regions_in
from model.masks.resize import resize_linear
from model.masks.shapes import Mask
from model.methods.detector import FrameDetector, tone_of
from model.metrics.detection import IOU_THRESHOLDS, BoxCounts, match_detections
from model.video.chunk import MAX_BURST_FRAMES
from model.video.detection import BoxTrack, find_tracks, trusting
from model.video.objects import find_objects, painted
from model.video.tracking.multi_object import MultiObjectTracking
from tasks.dataset.annotations import AnnotatedFrame, boxes_px, by_excerpt, match_annotations, read_annotations
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.dataset.snapshot import DatasetPin
from tasks.dataset.windows import Window, spread
from tasks.training.detector.labels import MAX_LABELS, WEIGHT_UNIT, CutOut, LabelledFrame, cut_out
from tasks.training.detector.motion import read_footage
from tasks.training.detector.tracks import is_apart, window_of

_MIN_FILLED = 0.4  # of a box; with less, the network has not seen the object, and an ellipse stands in
_MIN_SPANNED = 0.5  # of each side of the box, likewise
_MIN_OBJECT_SCORE = 0.5
_MIN_UNKNOWN_SCORE = 0.25
_UNSURE_BACKGROUND = 0.3  # the weight of what no label and no track covers, in a frame without labels

_TRACKED_RATE = 10.0  # frames per second
_TRACKING = trusting(MultiObjectTracking())
_MAX_STEP = 3
_MAX_FRAMES = 1000
_MAX_EXCERPTS = 150

Verdict = Literal["object", "unknown", "background"]


def training_labels(pins: Sequence[DatasetPin]) -> dict[Window, list[AnnotatedFrame]]:
    """Return the labelled frames that are not held out, by their excerpts. Of very many, a sample is taken."""
    excerpts = dict[Window, list[AnnotatedFrame]]()
    for pin in (pin for pin in pins if not pin.uri.startswith("scenes:")):
        frames = [each for each in read_annotations(open_dataset(pin.uri, pin.version)) if not each.is_held_out]
        excerpts |= by_excerpt(pin.uri, spread(frames, _MAX_FRAMES))
    videos = spread([window for window in excerpts if len(window.frames) > 1], _MAX_EXCERPTS)
    return {window: own for window, own in excerpts.items() if len(window.frames) == 1 or window in videos}


class _Object(NamedTuple):
    box: Box
    outline: Mask | None = None
    """Within the box, at any resolution."""


class AnnotatedWindow:
    """A window of footage, at a low frame rate, with those of its frames that are labelled. There may be none."""

    def __init__(self, window: Window, max_pixels: int, annotated: Sequence[AnnotatedFrame] = ()) -> None:
        reader = FrameReader.of_clip(window.dataset, window.clip)
        seconds = reader.read_seconds(0, window.frames[-1]) - reader.read_seconds(0, window.frames[0])
        num_needed = max(_TRACKED_RATE * seconds, 2 * MAX_BURST_FRAMES)
        step = int(np.clip(round(len(window.frames) / num_needed), 1, _MAX_STEP))
        frames = sorted({*window.frames[::step], *(each.index for each in annotated)})
        self._offsets = [window.frames.index(frame) for frame in frames]
        self._footage = read_footage(window, max_pixels, frames)
        self._annotated = [replace(each, index=frames.index(each.index)) for each in annotated]

    def labelled(self, network: FrameDetector) -> tuple[list[LabelledFrame], list[list[CutOut]]]:
        """Return the labelled frames, and cut-outs of their objects. The network outlines those that are only a box."""
        keyframes = []
        for each in self._annotated:
            probability = find_objects(network, [self._footage.pair(each.index)])[0].probability
            boxes, is_ignored = self._boxes(each)
            objects = [
                _Object(box, it.mask()) for box, it in zip(boxes, each.objects, strict=True) if not it.is_ignored
            ]
            weights = np.ones(probability.shape)
            keyframes.append(self._keyframe(each.index, probability, objects, boxes[is_ignored], weights))
        return keyframes, [[it] for keyframe in keyframes for it in _cut_outs(keyframe)]

    def tracked(self, network: FrameDetector, count: int, stride: int) -> list[LabelledFrame]:
        """Return about every ``stride``-th of the first ``count`` frames, with the network's tracks as their labels."""
        _, probabilities, tracks = find_tracks(network, self._footage, _TRACKING)
        verdicts = self._verdicts(tracks)
        keyframes = []
        for frame in {offset // stride: n for n, offset in enumerate(self._offsets) if offset < count}.values():
            boxes = {verdict: list[Box]() for verdict in ("object", "unknown", "background")}
            for track, verdict in zip(tracks, verdicts, strict=True):
                boxes[verdict] += [track.boxes[frame]] if frame in track.boxes else []
            weights = np.full(self._footage.size, _UNSURE_BACKGROUND)
            for box in boxes["background"]:
                weights[window_of(box)] = 1
            probability = probabilities.group(frame).numpy()
            objects = list(map(_Object, boxes["object"]))
            keyframes.append(self._keyframe(frame, probability, objects, boxes["unknown"], weights))
        return keyframes

    def counts(self, network: FrameDetector, thresholds: Iterable[float]) -> list[BoxCounts]:
        """Score the labelled frames as the model would segment them with each threshold."""
        _, probabilities, tracks = find_tracks(network, self._footage, _TRACKING)

        def at(threshold: float, each: AnnotatedFrame) -> BoxCounts:
            kept = (it.boxes[each.index] for it in tracks if it.score > threshold and each.index in it.boxes)
            ids = painted(probabilities.group(each.index).numpy(), dict(enumerate(kept, 1)))
            return match_annotations(each.objects, ids)[1].counts()

        return [sum((at(threshold, each) for each in self._annotated), BoxCounts()) for threshold in thresholds]

    def _boxes(self, frame: AnnotatedFrame) -> tuple[Boxes, np.ndarray]:
        return boxes_px(frame.objects, self._footage.size), np.array([each.is_ignored for each in frame.objects], bool)

    def _verdicts(self, tracks: Sequence[BoxTrack]) -> list[Verdict]:
        """Judge each track by the labelled frames that it passes, and else by its score."""
        votes = [list[Verdict]() for _ in tracks]
        for each in self._annotated:
            present = [number for number, track in enumerate(tracks) if each.index in track.boxes]
            found = np.reshape([tracks[number].boxes[each.index] for number in present], (-1, 4))
            match = match_detections(*self._boxes(each), found)
            for number, iou, is_counted in zip(present, match.iou, match.is_counted, strict=True):
                is_object = is_counted and iou >= IOU_THRESHOLDS[1]
                votes[number].append("object" if is_object else "background" if is_counted and iou < 0.1 else "unknown")

        def verdict(track: BoxTrack, own: Sequence[Verdict]) -> Verdict:
            if own:
                return own[0] if len(set(own)) == 1 else "unknown"
            if track.score > _MIN_OBJECT_SCORE:
                return "object"
            return "unknown" if track.score > _MIN_UNKNOWN_SCORE else "background"

        return list(map(verdict, tracks, votes))

    def _keyframe(
        self,
        frame: int,
        probability: Float[np.ndarray, "H W"],
        objects: Sequence[_Object],
        ignored: Iterable[Box],
        weights: Float[np.ndarray, "H W"],
    ) -> LabelledFrame:
        image, plate = self._footage.pair(frame)
        for box in (*ignored, *(each.box for each in objects[MAX_LABELS:])):
            weights[window_of(box, 1)] = 0
        boxes = np.reshape([each.box for each in objects[:MAX_LABELS]], (-1, 4))
        ids = paint_objects(objects[:MAX_LABELS], probability)
        for box in boxes:
            weights[window_of(box, 2)] = 1
        return LabelledFrame(
            planes=np.dstack([image, plate, ids, np.rint(WEIGHT_UNIT * weights).astype(np.uint8)]),
            tone=tone_of(torch.from_numpy(image.copy())[None])[0].numpy(),
            objects=boxes.reshape(-1, 2, 2).mean(1),
            clutter=np.zeros((0, 2)),
            boxes=boxes,
        )


def paint_objects(objects: Sequence[_Object], probability: Float[np.ndarray, "H W"]) -> np.ndarray:
    """Return the ids of the objects, from 1. A pixel of several belongs to the one with the nearest centre."""
    ids = np.zeros(probability.shape, np.uint8)
    nearest = np.full(probability.shape, np.inf)
    for number, (box, outline) in enumerate(objects, 1):
        window = window_of(box)
        if not (seen := probability[window]).size:
            continue
        down, across = (np.linspace(-1, 1, 2 * side + 1)[1::2] for side in seen.shape)
        distance = np.square(across) + np.square(down[:, None])
        outline = _outline(seen > 0.5) if outline is None else outline
        mask = distance <= 1 if outline is None else resize_linear(outline.astype(np.float32), seen.shape) >= 0.5
        is_own = mask & (distance < nearest[window])
        ids[window][is_own] = number
        nearest[window][is_own] = distance[is_own]
    return ids


def _outline(foreground: Mask) -> Mask | None:
    """Return the largest component of a box's foreground, cropped, so that it is stretched to touch all four sides."""
    largest = max(components(foreground, 1)[1], key=lambda each: each.area, default=None)
    if largest is None or np.divide(largest.mask.shape, foreground.shape).min() < _MIN_SPANNED:
        return None
    return largest.mask if largest.mask.mean() >= _MIN_FILLED else None


def _cut_outs(keyframe: LabelledFrame) -> Iterator[CutOut]:
    image, ids = keyframe.planes[..., :3], np.ascontiguousarray(keyframe.planes[..., 6])
    for region in regions_in(ids).values():
        if region.is_inside(ids.shape) and is_apart(region, ids):
            yield cut_out(image, region)

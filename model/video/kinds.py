"""Gives each track a kind: that of the nearest prototype, in DINOv2's embedding of a few crops."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Float

from model.masks.boxes import Box, boxes_of
from model.masks.regions import regions_in
from model.masks.resize import resize_area
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Ids, Image
from model.networks.frozen_vit import PatchFeatures
from model.video.spool import FrameSpool

UNKNOWN = "unknown"
MAX_KINDS = 200
MAX_CROPS = 3
"""Of a track."""

_CONTEXT = 1.1  # a crop shows this many times the longer side of its box
_PADDING = (124, 116, 104)  # the mean colour of the network's training images
_MIN_SIMILARITY = 0.3  # tracks of a named kind mostly have 0.45 or more
_TEMPERATURE = 0.05
_BATCH = 16

_FRAMES_PER_CROP = 12  # a track gets further crops only within this budget
_KEPT_EVERY = 4
_NUM_FIRST_KEPT = 10  # in a burst of stills, an object may appear only once


class Kind(NamedTuple):
    """The name of a track's class or ``UNKNOWN``, and the confidence in it from 0 to 1."""

    name: str
    confidence: float


@dataclass(frozen=True, kw_only=True)
class KindPrototypes:
    """What a model has learned about the kinds in its labels.

    Attributes:
        vectors: the mean embedding of each of ``names``, as the hexadecimal digits of float16 values.
        side_px: of the crops.
        labels: a hash of the labels, of which ``num_frames`` frames name an object.
        names_all: whether every labelled object has a kind.
        is_detected: whether the model's detector has learned from the same labels.
    """

    names: tuple[str, ...]
    vectors: str
    side_px: int
    labels: str
    num_frames: int
    names_all: bool
    is_detected: bool = False


def crop_around(image: Image, box: Box, side_px: int) -> Image:
    """Return a square around a box, which is given in pixels of the image."""
    half = _CONTEXT * max(*(box[2:] - box[:2]), 2) / 2
    centre = (box[:2] + box[2:]) / 2
    left, top, right, bottom = np.rint([*(centre - half), *(centre + half)]).astype(int)
    inside = image[max(0, top) : bottom, max(0, left) : right]
    margins = max(0, -top), max(0, bottom - len(image)), max(0, -left), max(0, right - image.shape[1])
    square = cv2.copyMakeBorder(inside, *margins, cv2.BORDER_CONSTANT, value=_PADDING)
    if len(square) > side_px:
        return resize_area(square, (side_px, side_px))
    return np.asarray(cv2.resize(square, (side_px, side_px), interpolation=cv2.INTER_CUBIC))


def embed_tracks(features: PatchFeatures, crops: Sequence[Sequence[Image]]) -> Float[np.ndarray, "n c"]:
    """Return a unit vector for the crops of each track."""
    images = torch.from_numpy(np.stack([crop for own in crops for crop in own])).permute(0, 3, 1, 2)
    vectors = torch.cat([features.embed(batch) for batch in images.split(_BATCH)]).cpu()
    means = torch.stack([own.mean(0) for own in vectors.split(list(map(len, crops)))])
    return torch.nn.functional.normalize(means, dim=1).numpy()


def packed_vectors(embeddings: Iterable[Float[np.ndarray, "_ c"]]) -> str:
    """Return ``KindPrototypes.vectors``, given the embeddings of the tracks of each kind."""
    means = np.stack([own.mean(0) for own in embeddings])
    return (means / np.linalg.norm(means, axis=1, keepdims=True)).astype("<f2").tobytes().hex()


@dataclass(frozen=True, eq=False)
class KindClassifier:
    """Prototypes, and a function that loads DINOv2 when it is first needed."""

    prototypes: KindPrototypes
    features: Callable[[], PatchFeatures]

    @cached_property
    def _vectors(self) -> Float[np.ndarray, "k c"]:
        values = np.frombuffer(bytes.fromhex(self.prototypes.vectors), "<f2")
        return values.reshape(len(self.prototypes.names), -1).astype(np.float32)

    def crop(self, image: Image, box: Box, size: tuple[int, ...]) -> Image:
        """Return the crop of a box that is given in pixels of the image at ``size`` (rows, columns)."""
        return crop_around(image, box * np.tile(np.divide(image.shape[1::-1], size[1::-1]), 2), self.prototypes.side_px)

    def classify(self, crops: Mapping[int, Sequence[Image]]) -> dict[int, Kind]:
        """Return the kind of each track. Being unknown competes with the kinds, at a fixed similarity."""
        if not crops:
            return {}
        similarity = embed_tracks(self.features(), list(crops.values())) @ self._vectors.T
        logits = np.pad(similarity, ((0, 0), (0, 1)), constant_values=_MIN_SIMILARITY) / _TEMPERATURE
        names = (*self.prototypes.names, UNKNOWN)
        rows = zip(crops, torch.from_numpy(logits).softmax(1).numpy(), strict=True)
        return {track: Kind(names[row.argmax()], round(float(row.max()), 3)) for track, row in rows}


class KindSampler:
    """Keeps some frames of a chunk while a pipeline reads them, to classify its tracks afterwards."""

    def __init__(self, classifier: KindClassifier) -> None:
        self._classifier = classifier
        self._images = FrameSpool(as_jpeg=False)
        self._frames = list[int]()

    def keeping(self, images: Iterable[Image]) -> Iterator[Image]:
        """Pass the frames on."""
        for frame, image in enumerate(images):
            if frame < _NUM_FIRST_KEPT or not frame % _KEPT_EVERY:
                self._images.append(image)
                self._frames.append(frame)
            yield image

    def classify(self, ids: Ids | RunLengthIds) -> dict[int, Kind]:
        """Return the kind of each track in the chunk's label maps that any kept frame shows."""
        size = ids[0].shape
        views = defaultdict[int, list[tuple[int, int, Box]]](list)
        for place, frame in enumerate(self._frames):
            regions = regions_in(ids[frame])
            for (track, region), box in zip(regions.items(), boxes_of(regions.values()), strict=True):
                views[track].append((region.area, place, box))
        count = int(np.clip(len(ids) // (_FRAMES_PER_CROP * max(1, len(views))), 1, MAX_CROPS))
        crops = {}
        for track, own in views.items():  # the largest view of each part of its life
            parts = (own[len(own) * part // count : len(own) * (part + 1) // count] for part in range(count))
            best = (max(part, key=lambda view: view[0]) for part in parts if part)
            crops[track] = [self._classifier.crop(self._images[place], box, size) for _, place, box in best]
        return self._classifier.classify(crops)


class StreamKinds:
    """Classifies the objects of a stream when they appear, and again as they stay in view."""

    def __init__(self, classifier: KindClassifier) -> None:
        self._classifier = classifier
        self._ages = dict[int, int]()
        self._crops = dict[int, list[Image]]()
        self._kinds = dict[int, Kind]()

    def update(self, image: Image, boxes: Mapping[int, Box], alive: Iterable[int]) -> dict[int, Kind]:
        """Return the kinds of the objects in a frame, given their boxes in its pixels, and the ids that may return."""
        kept = {*alive, *boxes}
        self._ages = {track: self._ages.get(track, 0) + (track in boxes) for track in kept}
        self._crops = {track: self._crops.get(track, []) for track in kept}
        due = [track for track in boxes if self._ages[track] == 1 + _FRAMES_PER_CROP * len(self._crops[track]) ** 2]
        due = [track for track in due if len(self._crops[track]) < MAX_CROPS]
        for track in due:
            self._crops[track].append(self._classifier.crop(image, boxes[track], image.shape))
        self._kinds = {track: kind for track, kind in self._kinds.items() if track in kept}
        self._kinds |= self._classifier.classify({track: self._crops[track] for track in due})
        return {track: self._kinds[track] for track in boxes}

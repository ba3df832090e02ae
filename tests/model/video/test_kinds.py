"""Kinds, with the mean colour of a crop in place of DINOv2's embedding."""

from unittest.mock import Mock

import numpy as np

from model.networks.frozen_vit import PatchFeatures
from model.video.kinds import UNKNOWN, KindClassifier, KindPrototypes, KindSampler, StreamKinds, packed_vectors

COLOURS = Mock(PatchFeatures, embed=lambda crops: crops.float().mean((2, 3)))
PROTOTYPES = KindPrototypes(
    names=("red", "green"),
    vectors=packed_vectors(np.eye(3)[:2, None]),
    side_px=8,
    labels="",
    num_frames=1,
    names_all=True,
)
CLASSIFIER = KindClassifier(PROTOTYPES, lambda: COLOURS)
BOXES = {number: np.array([20.0 * number, 10, 20 * number + 10, 20]) for number in (1, 2, 3)}


def frame():
    """Return a red, a green and a blue square, and their ids."""
    ids = np.zeros((30, 100), np.uint8)
    for number in BOXES:
        ids[10:20, 20 * number : 20 * number + 10] = number
    return (255 * np.eye(4, 3, -1, np.uint8))[ids], ids


def test_a_track_that_resembles_no_kind_is_unknown():
    image, ids = frame()
    sampler = KindSampler(CLASSIFIER)
    assert len(list(sampler.keeping([image.repeat(2, 0).repeat(2, 1)] * 40))) == 40  # larger than the label maps
    kinds = sampler.classify(np.stack([ids] * 40))
    assert [kinds[number].name for number in BOXES] == ["red", "green", UNKNOWN]
    assert min(each.confidence for each in kinds.values()) > 0.9


def test_a_stream_forgets_the_kind_of_an_ended_track():
    image, _ = frame()
    stream = StreamKinds(CLASSIFIER)
    assert stream.update(image, {7: BOXES[1]}, [])[7].name == "red"
    assert stream.update(image, {}, [7]) == {}
    assert stream.update(image, {7: BOXES[2]}, [])[7].name == "red"
    stream.update(image, {}, [])
    assert stream.update(image, {7: BOXES[2]}, [])[7].name == "green"

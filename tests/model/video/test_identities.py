"""Object ids across the chunks of a clip: linking, filtering and numbering."""

from __future__ import annotations

from dataclasses import astuple, replace

import numpy as np
import pytest
import torch
from torch.nn import functional as F

from model.masks.ids import label_mask
from model.masks.run_length import RunLengthIds
from model.video.keyframes import Keyframes
from model.video.tracking.appearance import InstanceEmbedding, with_appearance
from model.video.tracking.identities import ChunkTracks, ClipIdentities, TrackFilter, assign
from tests.model.video.support import SIZE

LOOKS = torch.eye(64)[:4]


def squares(*lefts: int, num_frames: int = 12) -> torch.Tensor:
    """Return which square, from 1, each pixel of each frame shows. All move to the right by one pixel per frame."""
    truth = torch.zeros(num_frames, *SIZE, dtype=torch.long)
    for frame in range(num_frames):
        for number, left in enumerate(lefts, 1):
            truth[frame, 20:36, left + frame : left + frame + 12] = number
    return truth


def tracked(identities: ClipIdentities, truth: torch.Tensor, looks: torch.Tensor | None = None) -> dict[int, set[int]]:
    """Add the exact tracks of the next chunk, and return the clip ids on each square, whose features are ``looks``."""
    network = InstanceEmbedding(64, 64)
    network.load_state_dict({"layer.weight": torch.eye(64), "layer.bias": torch.zeros(64)})
    keyframes = None
    if looks is not None:
        indices = list(range(0, len(truth), 3))
        features = F.interpolate(looks[truth[indices]].movedim(-1, 1), (32, 56))
        rois = torch.tensor([0.0, 0.0, 1.0, 1.0]).repeat(len(indices), 1)
        keyframes = Keyframes(indices=indices, rois=rois, features=features, objectness=features[:, 0], size=SIZE)
    confidence = dict.fromkeys(set(truth.unique().tolist()) - {0}, 1.0)
    tracks = ChunkTracks(ids=RunLengthIds(truth.byte().numpy()), confidence=confidence, embeddings={})
    tracks = with_appearance(tracks, keyframes, network)
    assert all(0.9 < value <= 1 for value in identities.add_chunk(tracks).values())
    ids = torch.from_numpy(np.stack([identities.relabel(local)[0] for local in tracks.ids]))
    return {number: set(ids[truth == number].tolist()) for number in truth.unique().tolist()}


def fresh(frame_rate: float = 10.0, **limits: float) -> ClipIdentities:
    return ClipIdentities(TrackFilter(**limits), frame_rate)


def test_ids_hold_in_the_next_chunk() -> None:
    identities = fresh()
    truth = squares(5, 50, num_frames=24)
    assert tracked(identities, truth[:12]) == tracked(identities, truth[12:]) == {0: {0}, 1: {1}, 2: {2}}


def test_touching_squares_of_unlike_appearance_stay_apart_and_are_reidentified_after_an_absence() -> None:
    identities = fresh()
    both = squares(20, 32)
    first = tracked(identities, both, LOOKS)
    tracked(identities, squares(50) * 2, LOOKS)
    assert tracked(identities, both, LOOKS) == first
    assert len(set.union(*first.values())) == 3


def test_features_of_another_backbone_are_ignored() -> None:
    assert tracked(fresh(), squares(20, 32), torch.eye(768)[:4]) == {0: {0}, 1: {1}, 2: {2}}


@pytest.mark.parametrize("num_frames", [1, 12])
def test_an_empty_foreground_has_no_objects(num_frames: int) -> None:
    assert tracked(fresh(), torch.zeros(num_frames, *SIZE, dtype=torch.long), LOOKS) == {0: {0}}


def test_features_become_unit_vectors() -> None:
    vectors = InstanceEmbedding(8, 4)(torch.randn(2, 8, 3, 5))
    assert torch.allclose(vectors.norm(dim=1), torch.ones(2, 3, 5))


def test_the_assignment_is_optimal_where_a_greedy_one_is_not() -> None:
    assert assign(torch.tensor([[0.9, 0.8], [0.7, 0.0], [0.0, 0.0]])) == {0: 1, 1: 0}
    assert assign(torch.tensor([[0.0, 0.8], [0.0, 0.0]])) == {0: 1}
    assert assign(torch.zeros(0, 2)) == {}


def ids_of(*rows: str) -> np.ndarray:
    return np.array([[int(value) for value in row] for row in rows], np.uint8)


def tracks_of(*rows: str, confidence: dict[int, float] | None = None) -> ChunkTracks:
    """One row of ids per frame. Every id has an appearance of its own."""
    ids = ids_of(*rows)[:, None]
    embeddings = {int(number): torch.eye(10)[number] for number in np.unique(ids) if number}
    return ChunkTracks(ids=ids, confidence=confidence or dict.fromkeys(embeddings, 1.0), embeddings=embeddings)


@pytest.mark.parametrize(
    ("area", "num_visible", "num_frames", "passes"),
    [(2, 5, 100, True), (1, 5, 100, False), (2, 4, 100, False), (2, 4, 4, False)],
)
def test_small_and_short_tracks_are_removed(area: int, num_visible: int, num_frames: int, passes: bool) -> None:
    rows = [("1" * area * (frame < num_visible)).ljust(10, "0") for frame in range(num_frames)]
    assert bool(fresh(min_area_fraction=0.15, min_seconds=0.5).add_chunk(tracks_of(*rows))) is passes


@pytest.mark.parametrize(("rows", "passes"), [("1100", True), ("1000", False)])
def test_half_of_a_chunk_is_enough_by_default_and_where_the_shot_goes_on(rows: str, passes: bool) -> None:
    tracks = tracks_of(*rows)
    assert bool(ClipIdentities(TrackFilter(), 25.0).add_chunk(tracks)) is passes
    assert bool(fresh(min_seconds=60.0).add_chunk(replace(tracks, may_continue=True))) is passes


def test_objects_are_numbered_as_they_appear_and_keep_their_ids() -> None:
    identities = fresh(min_seconds=0.2)
    first = tracks_of("97700", "97702", "97700", confidence={9: 0.5, 7: 0.8, 2: 0.1})
    assert identities.add_chunk(first) == {1: 0.8, 2: 0.5}
    ids, keep = identities.relabel(first.ids[1])
    assert (ids.tolist(), keep.tolist()) == ([[2, 1, 1, 0, 0]], [[True, True, True, True, False]])
    later = tracks_of("03330", "03330", "03009", confidence={3: 1.0, 9: 0.6})
    assert identities.add_chunk(later) == {3: 1.0, 2: 0.6}  # 9 is short here, but known
    ids, keep = identities.relabel(later.ids[2])
    assert (ids.tolist(), keep.all()) == ([[0, 3, 0, 0, 2]], True)


def test_a_removed_track_that_touches_an_object_joins_it() -> None:
    identities = fresh(min_area_fraction=0.2)
    tracks = tracks_of("0111200300")
    identities.add_chunk(tracks)
    assert identities.relabel(tracks.ids[0])[0].tolist() == [[0, 1, 1, 1, 1, 0, 0, 0, 0, 0]]


def test_a_full_resolution_mask_is_divided_among_the_nearest_objects() -> None:
    mask = np.ones((40, 80), bool)
    mask[:, :4] = False
    labelled = label_mask(mask, ids_of("0100", "0102"))
    assert np.array_equal(labelled > 0, mask)
    assert set(labelled[:, 5:45].ravel()) == {1}
    assert set(labelled[25:, 70:].ravel()) == {2}
    assert np.array_equal(label_mask(mask, ids_of("0300")), mask * np.uint8(3))
    assert not label_mask(mask, ids_of("0000")).any()
    assert not label_mask(np.zeros((8, 8), bool), ids_of("12")).any()


def test_removed_tracks_are_counted_by_limit_unless_they_join_an_object():
    ids = np.zeros((10, 20, 50), np.uint8)
    ids[:, :10, :10] = 1  # stays
    ids[:2, :10, 10:15] = 2  # short, but touches the first
    ids[:2, :10, 20:25] = 3  # short
    ids[:, 15, 40:42] = 4  # small
    identities = fresh(min_area_fraction=0.01, min_seconds=0.5)
    for _ in range(2):
        identities.add_chunk(ChunkTracks(ids=ids, confidence={}, embeddings={}))
        for frame in ids:
            identities.renumber(frame)
    assert astuple(identities.removed) == pytest.approx((2, 2, 2 * 20 / 1000, 2 * 100 / 1000, 2 * 1220 / 1000))


@pytest.mark.parametrize(
    ("options", "zoom", "is_kept"), [({}, 1.0, False), ({}, 4.0, True), ({"min_area_fraction": 3e-4}, 4.0, False)]
)
def test_only_the_default_size_limit_shrinks_when_small_objects_raised_the_resolution(options, zoom, is_kept):
    ids = np.zeros((10, 200, 200), np.uint8)
    ids[:, :2, :2] = 1  # a ten-thousandth of the frame
    assert (
        bool(fresh(**options).add_chunk(ChunkTracks(ids=ids, confidence={1: 1.0}, embeddings={}, zoom=zoom))) is is_kept
    )

"""Registration, the following plate, the parallax test, paused objects, and the parts of large objects."""

from __future__ import annotations

from dataclasses import replace

import cv2
import numpy as np
import pytest
import torch

from model.masks.run_length import RunLengthIds
from model.masks.soft import WHOLE_FRAME
from model.video.camera import CameraEstimation
from model.video.cues.small_objects import independence, with_small_objects
from model.video.follower import CameraFollower
from model.video.keyframes import Keyframes
from model.video.plate import RunningPlate
from model.video.realtime import Stream
from model.video.registration import MAX_ERROR_PX, register, transformed, warp_plane
from model.video.tracking.appearance import InstanceEmbedding, with_appearance
from model.video.tracking.identities import ChunkTracks, ClipIdentities, TrackFilter
from recipes.cameras.material import Material
from recipes.cameras.scene import CameraScene
from tasks.prediction.networks import bundled_foreground, bundled_instances
from tasks.weights.bundled import FOLLOWING_NETWORK
from tests.model.video.support import GROUND, SIZE, shifted
from tests.model.video.test_objectness import square


def texture(seed):
    noise = np.random.default_rng(seed).integers(0, 256, (40, 60, 3), np.uint8)
    return cv2.resize(noise, (300, 200), interpolation=cv2.INTER_CUBIC)


def test_registration_recovers_a_homography_despite_a_caption():
    truth = np.array([[1.01, 0.008, 4], [-0.01, 1.005, -2], [2e-5, -1e-5, 1]])
    before = texture(0)
    after = cv2.warpPerspective(before, truth, (300, 200), borderMode=cv2.BORDER_REFLECT)
    after[160:] = before[160:]
    step = register(before, after)
    points = np.array([[20.0, 20], [280, 20], [20, 150], [280, 150]])
    assert transformed(points, step.homography) == pytest.approx(transformed(points, truth), abs=0.15)
    assert step.error_px < 0.2


@pytest.mark.parametrize("size", [(32, 32), (200, 300), (32, 2800)])
def test_blank_frames_are_reported_as_unregistered(size):
    blank = np.zeros((*size, 3), np.uint8)
    assert register(blank, blank).error_px == MAX_ERROR_PX


def test_repeated_warping_neither_erases_nor_amplifies_a_plate():
    plane = np.tile(np.sin(np.arange(200, dtype=np.float32) / 3), (8, 1))
    for step in [0.5, -0.5] * 100:
        plane = warp_plane(plane, np.array([[1, 0, step], [0, 1, 0], [0, 0, 1]]), keeps_detail=True)
    assert 0.8 < plane[:, 50:150].max() < 1.01


def test_a_plate_also_moves_by_an_affine_transform():
    plate = RunningPlate(GROUND)
    plate.move(np.array([[1.0, 0, 5], [0, 1, 0]]), shifted(GROUND, 5))
    assert np.array_equal(plate.image(), shifted(GROUND, 5))


def test_rendered_cameras_move_as_their_steps_say():
    errors = []
    for seed in range(7):
        scene = CameraScene(seed, Material(photos=[texture(0)]), is_moving=True)
        first = scene.frame(3)
        steps = register(first.image, scene.frame(5).image, first.ids > 0), scene.camera_step(3, 5)
        found, stated = (transformed(np.array([[80.0, 64]]), step.homography) for step in steps)
        errors.append(np.linalg.norm(found - stated))
    assert np.median(errors) < 0.5


def test_parallax_explains_a_near_post_but_not_an_object_that_crosses_the_epipolar_lines():
    """The camera travels sideways past three depths."""
    frames = []
    for time in range(5):
        frame = shifted(texture(0), time)
        frame[140:] = shifted(texture(1), 3 * time)[140:]
        frame[:40] = shifted(texture(1), 2 * time)[:40]
        frame[110:140, 50 + 3 * time : 74 + 3 * time] = texture(2)[:30, :24]
        frame[70 + 2 * time : 100 + 2 * time, 200:224] = texture(3)[:30, :24]
        frames.append(frame)
    ids = np.zeros((200, 300), np.uint16)
    ids[110:140, 50:74] = 1
    ids[70:100, 200:224] = 2
    scores = independence(frames, list(map(register, frames, frames[1:])), ids, {1, 2})
    assert scores[1] < 0.3 < 1.5 < scores[2]


@pytest.mark.slow
def test_a_stream_tracks_a_small_object_during_a_pan():
    following = bundled_foreground("cpu", FOLLOWING_NETWORK)
    stream = Stream(bundled_foreground(), 10.0, instances=bundled_instances(), following=following)
    for time in range(24):
        frame = cv2.ellipse(shifted(GROUND, -3.0 * time), (40 + 3 * time, 60), (5, 11), 0, 0, 360, (230, 30, 30), -1)
        found = stream.update(frame)
    assert found.is_camera_moving
    assert not found.is_unreliable
    (region,) = found.objects.values()
    assert region.centre / found.probability.shape[::-1] == pytest.approx((109 / 212, 60 / 120), abs=0.02)


def test_a_small_object_replaces_its_blurred_copy_but_not_a_large_mask_around_it():
    large = square(60, side=40)
    small = square(12, top=22, side=12)
    assert torch.equal(with_small_objects(square(10) + large, small + square(70, side=8)), small + large)


DRIVES = square(8, side=24)
PARKED = square(68, side=24)


def two_cars():
    """Return keyframes of two objects whose patches are so alike that they would match each other."""
    features = torch.randn(64, 16, 28, generator=torch.Generator().manual_seed(0))
    features[:, 5:11, 17:23] = features[:, 5:11, 2:8] + 0.4 * features[:, 5:11, 17:23]
    return Keyframes(
        indices=[0, 3, 6, 9],
        rois=WHOLE_FRAME.repeat(4, 1),
        features=features.expand(4, -1, -1, -1),
        objectness=(DRIVES + PARKED)[::4, ::4].expand(4, -1, -1),
        size=SIZE,
    )


def test_an_object_keeps_its_id_in_a_chunk_whose_rois_do_not_show_it():
    tracks = ChunkTracks(ids=RunLengthIds([DRIVES.byte().numpy()] * 10), confidence={1: 1.0}, embeddings={})
    elsewhere = replace(two_cars(), rois=torch.tensor([0.5, 0, 1, 1]).repeat(4, 1))
    identities = ClipIdentities(TrackFilter(), 24.0)
    network = InstanceEmbedding(64)
    for keyframes in (two_cars(), elsewhere):
        assert list(identities.add_chunk(with_appearance(tracks, keyframes, network))) == [1]


@pytest.mark.parametrize(
    ("lefts", "side", "is_alike", "count"),
    [
        ((40, 40), 24, True, 1),
        ((40, 40), 24, False, 2),
        ((70, 70), 24, True, 2),
        ((40, 70), 24, True, 2),
        ((40, 40), 4, True, 2),
    ],
    ids=["part", "companion", "distant", "parting", "small"],
)
def test_large_tracks_are_joined_if_they_look_alike_where_they_meet(lefts, side, is_alike, count):
    whole = square(40 - side, side=side)
    others = [square(left, side=side) for left in lefts for _ in range(5)]
    features = torch.eye(64)[:, torch.where(others[0][::4, ::4].bool() & (not is_alike), 1, 0)]
    network = InstanceEmbedding(64)
    network.load_state_dict({"layer.weight": torch.eye(64), "layer.bias": torch.zeros(64)})
    ids = RunLengthIds((whole + 2 * other).byte().numpy() for other in others)
    tracks = ChunkTracks(ids=ids, confidence={1: 1.0, 2: 1.0}, embeddings={})
    joined = with_appearance(tracks, replace(two_cars(), features=features.expand(4, -1, -1, -1)), network)
    assert len(joined.confidence) == len(joined.embeddings) == len(np.unique(joined.ids[4])) - 1 == count
    assert len(with_appearance(tracks, None, network).confidence) == 2


@pytest.mark.parametrize(("num_pieces", "count"), [(4, 1), (7, 7)], ids=["caterpillar", "crowd"])
def test_a_row_of_small_pieces_in_a_photo_is_joined_if_they_are_few(num_pieces, count):
    ids = sum(number * square(16 * number - 16, top=16, side=16) for number in range(1, num_pieces + 1))
    tracks = ChunkTracks(
        ids=ids.byte().numpy()[None], confidence=dict.fromkeys(range(1, num_pieces + 1), 1.0), embeddings={}
    )
    features = torch.ones(1, 64, 16, 28)
    keyframes = Keyframes(indices=[0], rois=WHOLE_FRAME[None], features=features, objectness=features[:, 0], size=SIZE)
    assert len(with_appearance(tracks, keyframes, InstanceEmbedding(64)).confidence) == count


@pytest.mark.parametrize(("speed_px", "is_following"), [(0.5, False), (2.0, True)])
def test_a_slow_camera_counts_as_moving_but_its_plate_is_not_warped_in_every_frame(speed_px, is_following):
    image = texture(0)[:192, :288].copy()
    follower = CameraFollower(RunningPlate(image), image, CameraEstimation())
    for frame in range(1, 26):
        shift = np.array([[1, 0, speed_px * frame], [0, 1, 0]])
        follower.align(cv2.warpAffine(image, shift, (288, 192), borderMode=cv2.BORDER_REFLECT), 0.04)
    assert follower.is_moving
    assert follower.is_following == is_following

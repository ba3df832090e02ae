"""The recordings and targets on which the bundled detector network is trained."""

from __future__ import annotations

from types import SimpleNamespace

import cv2
import numpy as np
import pytest

from model.masks.ids import object_extents
from model.networks.foreground_network import CELL_PX
from model.video.registration import register
from recipes.cameras.material import Material, animated_cut_out
from recipes.cameras.recording import Recording, Replay, _filmed_flags
from recipes.cameras.scene import FILMED, CameraScene
from recipes.detector_episodes import DetectorEpisode

NOISE = cv2.GaussianBlur(np.random.default_rng(0).random((300, 400, 3), np.float32), (0, 0), 2)
MATERIAL = Material(photos=[cv2.normalize(NOISE, None, 0, 255, cv2.NORM_MINMAX).astype(np.uint8)])

pytestmark = pytest.mark.slow


def replay(seed: int, **style) -> Replay:
    rng = np.random.default_rng(seed)
    return Replay(Recording.of(CameraScene(seed, MATERIAL, **style), rng, with_past=False), rng)


def test_the_populations_range_from_a_few_pixels_to_dozens_of_objects():
    def objects(seed, population):
        return object_extents(CameraScene(seed, MATERIAL, population=population).frame(8).ids).values()

    assert max(len(objects(seed, "dense")) for seed in range(6)) > 30
    assert min(each.area for seed in range(6) for each in objects(seed, "tiny")) < 10


@pytest.mark.parametrize("seed", range(4))
def test_each_object_lies_in_its_box_also_in_a_mirrored_replay(seed):
    frame = replay(seed, population="dense").frame(5)
    for number, extent in object_extents(frame.ids).items():
        own = np.array([extent.left, extent.top, extent.right, extent.bottom])
        assert ((own - frame.boxes[number]) * (1, 1, -1, -1) >= -1).all()


def test_the_camera_steps_of_a_replay_agree_with_a_registration_of_its_frames():
    errors_px = []
    for seed in range(6):
        scene = replay(seed, is_moving=True, population="tiny")
        found = register(scene.frame(3).image, scene.frame(5).image)
        errors_px.append(np.abs((found.homography - scene.camera_step(3, 5).homography) @ (80, 64, 1))[:2].max())
    assert np.median(errors_px) < 1.5


def test_every_object_that_has_moved_gets_one_centre():
    episode = DetectorEpisode(replay(1, population="dense"), np.random.default_rng(0))
    for _ in range(6):
        _, masks, *_, targets = episode.sample()
        episode.advance(masks, np.zeros(targets.shape[1:], np.float32))
    visible = [each for each in object_extents(episode._frame.ids * (masks > 0)).values() if each.area > CELL_PX**2]
    assert len(visible) > 3
    assert np.count_nonzero(targets[1] > 0.999) == pytest.approx(len(visible), rel=0.35)


def test_a_photo_gives_a_cut_out_only_if_its_object_is_whole_and_alone():
    rng = np.random.default_rng(0)
    ids = cv2.circle(np.zeros((300, 400), np.uint8), (200, 150), 50, 1, -1)
    frames = animated_cut_out(rng, MATERIAL.photos[0], ids)
    assert [(each[..., 3] > 127).sum() for each in frames] == pytest.approx([ids.sum()] * len(frames), rel=0.2)
    assert not np.array_equal(frames[0], frames[3])
    assert animated_cut_out(rng, MATERIAL.photos[0], np.roll(ids, 170, 1)) is None
    assert animated_cut_out(rng, MATERIAL.photos[0], cv2.circle(ids, (60, 60), 30, 2, -1)) is None


def test_a_pseudo_label_counts_only_near_what_has_changed():
    ids = np.zeros((60, 100), np.uint8)
    ids[10:50, 5:25] = ids[10:50, 50:90] = FILMED
    first = np.zeros((60, 100, 3), np.uint8)
    second = first.copy()
    second[10:50, 50:60] = 100
    before, after, returned = _filmed_flags([first, second, first], [SimpleNamespace(ids=ids)] * 3)
    assert np.array_equal(before, ids == FILMED)  # both are waiting
    assert after[30, [15, 55, 63, 80]].tolist() == [1, 0, 0, 8]
    assert np.array_equal(returned, after)


def test_smoke_and_shade_change_the_image_and_not_the_labels():
    scenes = (CameraScene(seed, MATERIAL, is_hard=True) for seed in range(100))
    seed, scene = next((seed, each) for seed, each in enumerate(scenes) if len(each._plumes) == 2 and each.figures)
    clear = CameraScene(seed, MATERIAL, is_hard=True)
    clear._plumes = []
    pairs = [(scene.frame(index), clear.frame(index)) for index in range(scene.num_frames)]
    assert all(np.array_equal(own.ids, other.ids) for own, other in pairs)
    assert max(cv2.absdiff(own.image, other.image)[own.ids == 0].max() for own, other in pairs) > 20

"""The camera estimate on views of a texture whose position in every frame is known."""

from __future__ import annotations

import cv2
import numpy as np
import pytest

from model.video.camera import CameraEstimation

RATE = 12.0
ROWS = 120
COLUMNS = 212


def texture(rows, columns, blur, low=0, high=255, seed=0):
    noise = cv2.GaussianBlur(np.random.default_rng(seed).random((rows, columns, 3), np.float32), (0, 0), blur)
    return cv2.normalize(noise, None, low, high, cv2.NORM_MINMAX).astype(np.uint8)


SCENE = texture(ROWS + 40, COLUMNS + 340, 2.5)


def views(lefts, tops=None):
    corners = zip(lefts, np.zeros(len(lefts)) if tops is None else tops, strict=True)
    shifts = (np.float32([[1, 0, -20 - left], [0, 1, -20 - top]]) for left, top in corners)
    return [cv2.warpAffine(SCENE, shift, (COLUMNS, ROWS)) for shift in shifts]


def is_static(frames) -> list[bool]:
    stretches = CameraEstimation().estimate(frames, RATE).stretches
    assert [index for stretch in stretches for index in stretch.frames] == list(range(len(frames)))
    return [stretch.is_static for stretch in stretches for _ in stretch.frames]


@pytest.mark.parametrize("count", [2, 3, 11, 40])
@pytest.mark.parametrize("speed_px", [0, 0.4, 1, 7])
def test_a_camera_is_static_unless_it_travels(count, speed_px):
    if 0 < speed_px * count < 5:
        speed_px = 2
    assert set(is_static(views(speed_px * np.arange(count)))) == {speed_px == 0}


def test_a_single_frame_is_one_stretch():
    assert is_static(views([0])) == [False]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_strong_shake_is_static_and_is_measured(seed):
    """Frames lie up to 5 % of the width apart."""
    lefts, tops = np.random.default_rng(seed).uniform(-4, 4, (2, 48))
    camera = CameraEstimation().estimate(views(lefts, tops), RATE)
    assert sum(len(stretch.frames) for stretch in camera.stretches if stretch.is_static) >= 42
    shifts = np.array(list(camera.shifts()))
    starts = [stretch.frames.start for stretch in camera.stretches]
    errors = np.delete(shifts + np.diff([lefts, tops], prepend=0).T, starts, 0)
    assert np.abs(errors).max() < 0.7


@pytest.mark.slow
@pytest.mark.parametrize(("before", "during", "after"), [(24, 8, 24), (0, 30, 24), (30, 20, 0)])
@pytest.mark.parametrize("speed_px", [1.5, 6])
def test_a_pan_is_told_from_the_rests_around_it(before, during, after, speed_px):
    speeds = np.array([0] * before + [speed_px] * during + [0] * after)
    found = np.array(is_static(views(speeds.cumsum())))
    is_pan = speeds > 0
    assert not found[is_pan][:-1].any()
    assert np.count_nonzero(~found & ~is_pan) <= 6  # the camera is sampled in every third frame


def test_waves_in_most_of_the_view_do_not_move_the_camera():
    frames = views([0] * 24)
    waves = texture(ROWS, COLUMNS + 100, 1.2, seed=1)
    for time, frame in enumerate(frames):
        frame[:] = 100 + frame // 4  # the waves have the stronger corners
        frame[40:] = 0.5 * waves[40:, 3 * time : 3 * time + COLUMNS] + 0.5 * texture(80, COLUMNS, 1.2, seed=time + 2)
    assert all(is_static(frames))


def test_an_object_that_the_camera_follows_does_not_make_it_static():
    frames = views(8 * np.arange(36))
    for time, frame in enumerate(frames):
        frame[40:80, 70 + time % 5 : 130 + time % 5] = texture(40, 60, 1.2, seed=1)
    assert not any(is_static(frames))


def queue(still: np.ndarray) -> list[np.ndarray]:
    """Return frames whose patches all travel at their own speeds, except for the pixels ``still``."""
    frames = views([0] * 24)
    speeds = np.random.default_rng(0).uniform(0.3, 1.2, (ROWS // 20, 4)) * [-1, 1, -1, 1]
    for time, frame in enumerate(frames):
        for (row, column), speed in np.ndenumerate(speeds):
            patch = np.s_[20 * row : 20 * row + 20, column * COLUMNS // 4 : (column + 1) * COLUMNS // 4]
            frame[patch] = np.where(still[patch][..., None], frame[patch], views([100 + speed * time])[0][patch])
    return frames


@pytest.mark.slow
def test_a_minority_that_surrounds_what_moves_is_the_background_but_a_bonnet_is_not():
    verges, bonnet = np.zeros((2, ROWS, COLUMNS), bool)
    verges[:, :26] = verges[:, -26:] = bonnet[-16:] = True
    assert all(is_static(queue(verges)))
    assert not any(is_static(queue(bonnet)))


def test_a_scene_that_changes_gradually_stays_one_stretch():
    first, last = views([0, 300])
    frames = [cv2.addWeighted(first, 1 - part, last, part, 0) for part in np.linspace(0, 1, 90)]
    assert [stretch.is_static for stretch in CameraEstimation().estimate(frames, RATE).stretches] == [True]


def test_captions_do_not_make_a_fast_pan_static():
    frames = [cv2.blur(each, (9, 1)) for each in views(np.r_[[0] * 4, np.arange(1, 37)] * 9)]
    caption = texture(16, COLUMNS, 1.0, seed=2)
    for frame in frames[4:]:
        frame[:16] = frame[-16:] = caption
    assert not any(is_static(frames))


@pytest.mark.parametrize(("contrast", "is_plain"), [(0, True), (40, False)])
def test_a_plain_floor_has_one_plate_unless_its_specks_show_that_the_camera_moves(contrast, is_plain):
    specks = cv2.GaussianBlur(np.float32(np.random.default_rng(0).random(SCENE.shape[:2]) > 0.985), (0, 0), 1.2)
    floor = cv2.cvtColor((20 + contrast * specks / specks.max()).astype(np.uint8), cv2.COLOR_GRAY2RGB)
    frames = [floor[:ROWS, 3 * time : 3 * time + COLUMNS].copy() for time in range(30)]
    assert set(is_static(frames)) == {is_plain}

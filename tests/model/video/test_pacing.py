"""Which frames the networks analyse, and the masks of the others, on drawn discs whose masks are known."""

import cv2
import numpy as np
import pytest

from model.masks.regions import regions_in
from model.video.pacing import EVERY_FRAME, Pacer, Pacing, unchanged_since
from model.video.propagation import Analysed, extrapolated, in_all_frames

RATE = 25
SIZE = (128, 320)
GROUND = cv2.blur(np.random.default_rng(0).integers(60, 160, (*SIZE, 3), np.uint8), (5, 5))
GROUND[100:] //= 4  # a scene without contrast counts as hazy
COLOURS = {1: (230, 40, 40), 2: (30, 40, 230)}


def scene(time, *discs):
    """Return a noisy frame and its ids. A disc is a column, a row and a radius; None is absent."""
    image = GROUND + np.random.default_rng(time).integers(0, 4, GROUND.shape, np.uint8)
    ids = np.zeros(SIZE, np.uint16)
    for number, disc in enumerate(discs, 1):
        if disc:
            cv2.circle(image, disc[:2], disc[2], COLOURS[number], -1)
            cv2.circle(ids, disc[:2], disc[2], number, -1)
    return image, ids


def analysed(scenes, pacing=None, camera_px=0.0, rate=RATE):
    pacer = Pacer(pacing or Pacing())
    frames = []
    for time, (image, ids) in enumerate(scenes):
        if pacer.is_due(image, 1 / rate):
            pacer.observe(ids > 0, camera_px)
            frames.append(time)
    return frames


def walk(speed_px, radius=10, count=20):
    return [scene(time, (20 + speed_px * time, 60, radius)) for time in range(count)]


def iou(first, second):
    return (first & second).sum() / (first | second).sum()


@pytest.mark.parametrize("disc", [None, (100, 60, 10)], ids=["empty", "an object rests"])
def test_a_quiet_scene_is_analysed_once_per_second(disc):
    assert analysed(scene(time, disc) for time in range(80)) == [0, 1, 26, 51, 76]


@pytest.mark.parametrize(("speed_px", "radius", "stride"), [(1, 10, 5), (5, 10, 2), (5, 30, 5), (12, 10, 1)])
def test_the_stride_follows_the_speed_of_an_object_for_its_size(speed_px, radius, stride):
    assert set(np.diff(analysed(walk(speed_px, radius))[1:])) == {stride}


def test_slow_objects_in_sparse_footage_are_analysed_in_every_second_frame():
    assert set(np.diff(analysed(walk(1), rate=5)[1:])) == {2}


@pytest.mark.parametrize("start", range(11, 16))
def test_a_brief_fast_ball_beside_a_slow_object_is_analysed_in_all_of_its_frames(start):
    flight = range(start, start + 6)
    balls = [(100 + 30 * (time - start), 20, 4) if time in flight else None for time in range(25)]
    assert set(flight) <= set(analysed(scene(time, (20 + time, 100, 10), ball) for time, ball in enumerate(balls)))


@pytest.mark.parametrize("options", [{"camera_px": 2.0}, {"pacing": EVERY_FRAME}], ids=["shake", "setting"])
def test_every_frame_is_analysed(options):
    assert analysed(walk(1), **options) == list(range(20))


def test_a_dark_scene_is_not_quiet_while_a_faint_object_moves():
    dark = [((scene(0, (20 + time, 60, 10))[0] // 16), ids) for time, (_, ids) in enumerate(walk(1))]
    assert set(np.diff(analysed(dark)[1:])) == {5}


def test_a_frame_of_another_size_is_analysed():
    image, ids = scene(0)
    assert analysed([(image, ids)] * 4 + [(image[:64], ids[:64])] * 4) == [0, 1, 4, 5]


def test_a_run_of_equal_images_ends_when_an_object_moves():
    columns = [None, None, 50, 50, 50, 53, None]
    images = [scene(time, column and (column, 60, 10))[0] for time, column in enumerate(columns)]
    assert list(unchanged_since(images)) == [0, 0, 2, 2, 2, 5, 6]


def filled(scenes, frames):
    known = [(frame, (scenes[frame][1] > 0).astype(np.float32), scenes[frame][1]) for frame in frames]
    return in_all_frames(known, lambda frame: scenes[frame][0])


def test_skipped_frames_get_the_masks_and_ids_of_passing_objects():
    scenes = [scene(time, (60 + 4 * time, 50, 12), (150 - 3 * time, 76, 12)) for time in range(21)]
    masks, ids = filled(scenes, range(0, 21, 5))
    for (_, truth), soft, found in zip(scenes, masks.groups(), ids, strict=True):
        assert min(iou(found == number, truth == number) for number in COLOURS) > 0.95
        assert np.array_equal(soft.numpy() > 0.5, found > 0)


def test_the_image_corrects_an_object_that_leaves_its_straight_path():
    scenes = [scene(time, (60 + 3 * time, 60 + swerve, 12)) for time, swerve in enumerate([0, 0, 3, 0, 0])]
    straight = scene(2, (66, 60, 12))[1] > 0
    truth = scenes[2][1] > 0
    assert iou(filled(scenes, [0, 4])[1][2] > 0, truth) > 0.85 > 0.75 > iou(straight, truth)


def test_an_object_has_no_mask_before_it_appears():
    scenes = [scene(time, (60, 60, 12) if time > 2 else None) for time in range(6)]
    assert [bool(each.any()) for each in filled(scenes, [0, 5])[1]] == [False] * 3 + [True] * 3


def test_an_object_that_changes_its_id_is_one_object_in_every_frame():
    scenes = walk(2, count=5)
    scenes[4] = scenes[4][0], 2 * scenes[4][1]
    assert [list(regions_in(each)) for each in filled(scenes, [0, 4])[1]] == [[1], [1], [1], [2], [2]]


def test_a_stream_moves_its_objects_on_whatever_their_ids():
    scenes = walk(3)
    last = None
    for image, ids in (scenes[4], scenes[8]):
        last = Analysed.after(last, 4 / RATE, image, (ids > 0).astype(np.float32), {10**6: regions_in(ids)[1]})
    probability, objects = extrapolated(last, scenes[11][0], 3 / RATE)
    assert list(objects) == [10**6]
    assert iou(probability > 0.5, scenes[11][1] > 0) > 0.95

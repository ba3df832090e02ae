"""The bundled detector on drawn pedestrians, and the atlas and targets that it works with."""

import cv2
import numpy as np
import pytest
import torch

import gwm
from model.losses.instances import instance_targets
from model.masks.regions import components
from model.masks.resize import resize_linear
from model.masks.shapes import iou
from model.masks.upsampling import paint_regions
from model.video.foreground import ForegroundDetector, FrameForeground
from model.video.realtime import Stream
from model.video.tracking.atlas import _extents, pack, tiles_of
from model.video.tracking.detection import detect
from recipes.cameras.crowds import drawn_kinds
from tasks.prediction.networks import bundled_foreground, bundled_instances

PHOTO = resize_linear(np.random.default_rng(0).integers(90, 160, (14, 25, 3), np.uint8), (224, 400))


def abreast(count: int, height: int):
    """Return a frame and the ids of pedestrians whose shoulders overlap."""
    image = PHOTO.copy()
    ids = np.zeros(PHOTO.shape[:2], np.uint8)
    for number, sprite in enumerate(drawn_kinds([PHOTO], 4)[0].sprites[:count], 1):
        scaled = resize_linear(sprite, (height, sprite.shape[1] * height // len(sprite)))
        rows, columns = np.nonzero(scaled[..., 3] > 127)
        place = rows + 10 + number, columns + 60 + int(0.24 * height * number - columns.mean())
        image[place] = scaled[rows, columns, :3]
        ids[place] = number
    return image, ids


@pytest.mark.parametrize("height", [50, 170])
@pytest.mark.parametrize(("count", "has_rail"), [(1, True), (2, False), (3, False)])
def test_each_pedestrian_is_one_object_whatever_the_components(count: int, height: int, has_rail: bool) -> None:
    image, truth = abreast(count, height)
    truth[height // 2 : height // 2 + has_rail * height // 16] = 0
    found = detect(image, truth > 0, bundled_instances(), 0.0)
    ids = np.zeros_like(truth)
    assert len(found.parts) != count
    objects = found.divide(dict(enumerate(np.array(sorted(found.boxes[found.scores > 0.55].tolist())), 1)))
    assert np.array_equal(paint_regions(objects, ids), truth > 0)
    assert len(objects) == count
    assert all(iou(ids == number, truth == number) > 0.7 for number in objects)


def test_the_mean_with_the_mirror_image_is_symmetric() -> None:
    image, truth = abreast(3, 100)
    atlas = pack(tiles_of(image, components(truth > 0, 1)[1]))
    pixels = np.ascontiguousarray(atlas.pixels[:, ::-1])
    planes = np.stack([atlas.coverage, np.zeros_like(atlas.coverage)])
    planes[1][atlas.places[0]] = 1
    extents = np.dstack([_extents(planes[..., ::-1]), atlas.extents[:, ::-1, -1]])
    own, mirrored = (
        bundled_instances().with_mirror(*map(torch.from_numpy, inputs)) for inputs in (atlas[:2], (pixels, extents))
    )
    assert torch.allclose(own.centre_logits, mirrored.centre_logits.flip(1), atol=1e-3)
    assert torch.allclose(own.distances_px, mirrored.distances_px.flip(2)[[2, 1, 0, 3]], rtol=1e-3)


@pytest.mark.parametrize("density", [0.0, 0.002, 0.4, 1.0])
def test_every_pixel_of_any_mask_gets_one_object(density: float) -> None:
    mask = np.random.default_rng(0).random((48, 64)) < density
    found = detect(PHOTO[:48, :64], mask, bundled_instances(), 0.0)
    assert sum(each.area for each in found.divide(dict(enumerate(found.boxes))).values()) == mask.sum()
    assert np.isfinite(found.appearances).all()


def test_a_near_and_a_distant_object_get_tiles_of_similar_size() -> None:
    mask = np.zeros(PHOTO.shape[:2], bool)
    mask[10:210, 10:110] = mask[10:50, 300:320] = True
    atlas = pack(tiles_of(PHOTO, components(mask, 1)[1]))
    assert [atlas.coverage[place].shape for place in atlas.places] == [(12, 6), (10, 5)]
    assert atlas.coverage.sum() == 72 + 50
    assert np.exp(atlas.extents[atlas.places[1]][2, 1, :8:2] + 1) - 0.5 == pytest.approx([2, 4, 3, 8], abs=1e-4)


def test_the_target_peaks_on_the_visible_part_and_its_box_includes_the_hidden_one() -> None:
    ids = np.zeros((8, 8), np.uint8)
    ids[1:4, 2:5] = 1
    _, heat, weights, *distances = instance_targets(ids, ids < 2, np.array([[0.0] * 4, [2, 1, 5, 7]]))
    assert np.argwhere(heat == 1).tolist() == [[2, 3]]
    assert [each[2, 3] for each in distances] == [6, 6, 6, 18]
    assert np.array_equal(weights > 0, ids > 0)


@pytest.mark.parametrize(
    ("left", "side", "level", "speed", "count"),
    [(50, 20, 0.6, 0, 0), (50, 20, 0.6, 2, 1), (50, 6, 0.9, 0, 1), (0, 6, 0.9, 0, 0)],
)
def test_a_faint_object_or_a_speck_at_the_border_must_move(monkeypatch, left, side, level, speed, count) -> None:
    stream = Stream(bundled_foreground(), 10.0)
    soft = np.zeros(PHOTO.shape[:2], np.float32)
    soft[50 : 50 + side, left : left + side] = level
    found = (FrameForeground(probability=np.roll(soft, speed * time, 1), shift_px=np.zeros(2)) for time in range(4))
    monkeypatch.setattr(ForegroundDetector, "update", lambda *_, stride: next(found))
    assert [len(stream.update(PHOTO).objects) for _ in range(4)][-1] == count


@pytest.mark.parametrize(("level", "count"), [(0.9, 0), (0.995, 1)])
def test_in_haze_an_object_must_be_sure_even_if_it_moves(monkeypatch, level, count) -> None:
    stream = Stream(bundled_foreground(), 10.0)
    soft = np.zeros(PHOTO.shape[:2], np.float32)
    soft[50:70, 50:70] = level
    found = (FrameForeground(probability=np.roll(soft, 3 * t, 1), shift_px=np.zeros(2), is_hazy=True) for t in range(4))
    monkeypatch.setattr(ForegroundDetector, "update", lambda *_, stride: next(found))
    assert [len(stream.update(PHOTO).objects) for _ in range(4)][-1] == count


def faint_passage(*, has_post: bool):
    """Yield the frames and masks of a blurred ellipse that is 16 levels darker than its surroundings."""
    rng = np.random.default_rng(0)
    for time in range(30):
        truth = cv2.ellipse(np.zeros(PHOTO.shape[:2], np.uint8), (4 * time - 30, 120), (26, 12), 0, 0, 360, 1, -1)
        image = 100 + PHOTO / 4 - 16 * cv2.GaussianBlur(truth.astype(np.float32), (0, 0), 2)[..., None]
        image[:, 350:360] *= 0.2 if has_post else 1
        yield (image + rng.normal(0, 1.5, image.shape)).astype(np.uint8), truth > 0


@pytest.mark.parametrize("has_post", [False, True])
def test_the_bundled_model_finds_faint_objects_also_beside_strong_edges(has_post: bool) -> None:
    stream = gwm.Predictor.from_pretrained("realtime").stream(25)
    scores = [iou(stream.update(image).mask, truth) for image, truth in faint_passage(has_post=has_post)]
    assert scores[-1] > 0.6

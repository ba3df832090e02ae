"""The detector network finds tiny objects and divides dense ones, in clips that its renderer has not drawn."""

from __future__ import annotations

import cv2
import numpy as np
import pytest

from model.masks.boxes import box_iou, boxes_of
from model.masks.regions import regions_in
from model.networks.foreground_network import CELL_PX
from model.video import presets
from model.video.predictor import VideoPredictor
from model.video.tracking.detection import detect
from model.video.tracking.identities import assign
from tasks.prediction.networks import bundled_instances
from tasks.prediction.spec import PredictorSpec

SIZE = (224, 400)


def clip(centres: np.ndarray, radius_px: int, velocities_px: np.ndarray, num_frames: int = 32):
    """Return the frames and ids of shaded discs that cross a mottled ground."""
    rng = np.random.default_rng(0)
    colours = rng.uniform(10, 90, centres.shape[:1])[:, None] + rng.uniform(0, 60, (len(centres), 3))
    ground = 185 + 150 * cv2.GaussianBlur(rng.normal(size=SIZE), (0, 0), 4)
    frames, truth = [], []
    for time in range(num_frames):
        image = np.dstack([ground.astype(np.uint8)] * 3)
        ids = np.zeros(SIZE, np.uint8)
        for number, (centre, colour) in enumerate(zip(centres + time * velocities_px, colours, strict=True), 1):
            point = np.rint(16 * centre).astype(int).tolist()
            cv2.circle(image, point, 16 * radius_px, (colour / 2).tolist(), -1, cv2.LINE_AA, 4)
            cv2.circle(image, point, 11 * radius_px, colour.tolist(), -1, cv2.LINE_AA, 4)
            cv2.circle(ids, point, 16 * radius_px, number, -1, cv2.LINE_8, 4)
        frames.append((image + rng.normal(0, 1.5, image.shape)).clip(0, 255).astype(np.uint8))
        truth.append(ids)
    return frames, truth


def f1(found: np.ndarray, truth: np.ndarray) -> float:
    iou = box_iou(*(boxes_of(list(regions_in(each).values())) for each in (truth, found)))
    return 2 * len(assign(iou * (iou > 0.3))) / sum(iou.shape)


GRID = np.mgrid[30:330:32, 30:200:28].reshape(2, -1).T
CLIPS = {
    "tiny": lambda: clip(np.array([[60.0, 80]]), 3, np.array([[3, 0.5]])),
    "dense": lambda: clip(GRID, 10, np.random.default_rng(1).normal((1.2, 0), 0.3, GRID.shape)),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", CLIPS)
def test_each_object_gets_its_own_id(name):
    frames, truth = CLIPS[name]()
    networks = PredictorSpec(preset=presets.NO_FEATURES_QUICK).load().predictor.networks
    found = [each.ids for each in VideoPredictor(presets.NO_FEATURES_QUICK, networks).predict(frames, 20.0)]
    assert np.mean([f1(found[time], truth[time]) for time in range(12, 20)]) > 0.8


def cells_for(boxes: list[tuple[int, int, int, int]]) -> np.ndarray:
    """Return the output of a perfect detector, for boxes whose sides are odd multiples of a cell."""
    cells = np.full((6, SIZE[0] // CELL_PX, SIZE[1] // CELL_PX), -9, np.float32)
    y, x = (np.indices(cells.shape[1:]) + 0.5) * CELL_PX
    for left, top, right, bottom in boxes:
        distances_px = np.stack([x - left, y - top, right - x, bottom - y])
        inside = (distances_px > 0).all(0)
        cells[0, inside] = 6 - np.hypot(x - (left + right) / 2, y - (top + bottom) / 2)[inside]
        cells[1, inside] = 6
        cells[2:, inside] = 2 * np.log(distances_px[:, inside] / 12)
    return cells


def test_the_cells_divide_a_crowd_and_leave_a_large_object_to_the_instance_network():
    small = [(left, 20, left + 20, 40) for left in range(20, 200, 20)]
    mask = np.zeros(SIZE, bool)
    mask[20:40, 20:200] = mask[80:220, 240:380] = True
    cells = cells_for([*small, (240, 80, 380, 148), (240, 148, 380, 216)])
    image = np.full((*SIZE, 3), 90, np.uint8)
    found = detect(image, mask, bundled_instances(), 0.0, cells=cells)
    is_small = found.boxes[:, 3] < 50
    objects = found.divide(dict(enumerate(found.boxes[is_small])))
    assert np.array(sorted(boxes_of(list(objects.values())).tolist())) == pytest.approx(np.array(small), abs=1)
    mask[:50] = False
    assert found.boxes[~is_small] == pytest.approx(detect(image, mask, bundled_instances(), 0.0).boxes)

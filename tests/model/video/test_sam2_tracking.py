"""SAM 2 tracking: its bookkeeping with a network that segments by colour, and real SAM 2 on real footage."""

from __future__ import annotations

from dataclasses import replace

import cv2
import numpy as np
import pytest
import torch
from torch.nn import functional as F

from model.errors import InputError
from model.masks.shapes import iou
from model.sam2.image import Features, Outlines
from model.sam2.network import Memory, Sam2
from model.video import presets
from model.video.chunk import ChunkResult, Networks
from model.video.pipelines import Default
from model.video.predictor import VideoPredictor
from model.video.spool import ProbabilitySpool
from model.video.tracking.identities import ChunkTracks
from model.video.tracking.sam2 import Sam2Tracking
from tasks.weights.features import read_sam2
from tests.shared import SHARED, shared_or_skip
from tests.tasks.support.moving_square import ColourMethod

COLOURS = np.array([(40, 40, 40), (255, 0, 0), (0, 255, 0), (0, 0, 255)], np.uint8)


class ColourSam2(Sam2):
    """An object is a pure colour. A point selects its colour, and a box all colours in it."""

    def __init__(self) -> None:
        self.device = torch.device("cpu")
        self.num_encoded = 0

    def encode(self, picture):
        self.num_encoded += 1
        colours = (F.avg_pool2d(picture.permute(2, 0, 1).float(), 4) > 127).float().permute(1, 2, 0)
        return Features(F.pad(colours, (0, 29)), torch.zeros(1, 1, 64), torch.zeros(1, 1, 256))

    def outline(self, features, points, before=None):
        x, y = (min(111, int(112 * at)) for at in points[0][:2])
        seen = features.fine[y, x] if before is None else features.fine[before > 0].mean(0) > 0.1
        return self._outlines(features, F.pad(seen.float(), (0, 224)))

    def remember(self, features, mask, pointer=None):
        seen = features.fine[mask[::4, ::4] > 0.5].mean(0) > 0.1
        return Memory(torch.zeros(1, 1, 64), F.pad(seen.float(), (0, 224)))

    def find(self, features, given, recent=()):
        return self._outlines(features, given[0].pointer)

    def _outlines(self, features, pointer):
        logits = 20 * (features.fine @ pointer[:32]).clamp(max=1) - 10
        return Outlines(logits.repeat(4, 1, 1), torch.full((4,), 0.95), pointer.repeat(4, 1), float(logits.max()))


def run(stage, network, frames, rough, *, is_static=False):
    """Run the stage on the label-free id maps ``rough``; return the chunk and its id maps."""
    confidence = dict.fromkeys(range(1, int(rough.max()) + 1), 0.9)
    before = ChunkResult(
        segments=ProbabilitySpool(torch.from_numpy(rough > 0).float()),
        tracks=ChunkTracks(ids=rough, confidence=confidence, embeddings={}),
        has_static_camera=is_static,
    )
    chunk = stage.track(before, list(frames), 24.0, Networks(segmenter=ColourMethod(), sam2=network), float)
    return chunk, np.stack(list(chunk.tracks.ids))


def touching_squares(num_frames):
    truth = np.zeros((num_frames, 72, 128), np.uint8)
    for time, ids in enumerate(truth):
        ids[20:50, 10 + time : 40 + time] = 1
        ids[24:46, 40 + time : 62 + time] = 2
    return truth


def with_shadow(truth):
    return ((truth > 0) | np.roll(truth > 0, 8, 1)).astype(np.uint8)


@pytest.mark.slow
@pytest.mark.parametrize("num_frames", [1, 8])
def test_objects_that_touch_are_separated_and_lose_their_shadow(num_frames):
    truth = touching_squares(num_frames)
    chunk, ids = run(Sam2Tracking(), ColourSam2(), COLOURS[truth], with_shadow(truth))
    assert chunk.sharp_frames
    assert set(chunk.tracks.confidence) == {1, 2}
    assert min(iou(found == n, true == n) for found, true in zip(ids, truth, strict=True) for n in (1, 2)) > 0.85


@pytest.mark.slow
def test_ids_continue_through_windows_and_a_late_object_gets_a_new_one(monkeypatch):
    monkeypatch.setattr("model.video.tracking.sam2._PROBES_PER_WINDOW", 2)
    truth = touching_squares(10)
    truth[6:, 52:70, 90:120] = 3
    _, ids = run(Sam2Tracking(probe_seconds=3 / 24), ColourSam2(), COLOURS[truth], (truth > 0).astype(np.uint8))
    assert min(iou(ids[t] == n, truth[t] == n) for n in (1, 2, 3) for t in (0, 3, 6, 9) if n in truth[t]) > 0.85


def test_an_object_that_is_too_small_keeps_its_label_free_mask():
    truth = touching_squares(4)
    rough = with_shadow(truth)
    rough[:, 60:64, 110:114] = 2
    chunk, ids = run(Sam2Tracking(), ColourSam2(), COLOURS[truth], rough)
    assert np.array_equal(ids == max(chunk.tracks.confidence), rough == 2)


@pytest.mark.parametrize("num_objects", [0, 3, 12])
def test_small_objects_before_a_static_camera_stay_as_they_are_and_take_no_time(num_objects):
    rough = np.zeros((4, 72, 128), np.uint8)
    network = ColourSam2()
    for number in range(num_objects):
        rough[:, 30:36, 10 * number : 10 * number + 6] = number + 1
    chunk, ids = run(Sam2Tracking(), network, COLOURS[rough.clip(max=1)], rough, is_static=True)
    assert np.array_equal(ids, rough)
    assert (network.num_encoded, chunk.sharp_frames) == (0, ())


def test_a_subject_before_a_static_camera_is_tracked_despite_fragments_around_it():
    truth = (touching_squares(4) == 1).astype(np.uint8)
    rough = with_shadow(truth)
    for number in range(10):
        rough[:, 66:68, 12 * number : 12 * number + 2] = number + 2
    chunk, ids = run(Sam2Tracking(), ColourSam2(), COLOURS[truth], rough, is_static=True)
    assert chunk.sharp_frames
    assert iou(ids[2] == 1, truth[2] > 0) > 0.9


def test_a_missing_network_is_named():
    truth = touching_squares(1)
    with pytest.raises(InputError, match=r"set Networks\.sam2"):
        run(Sam2Tracking(), None, COLOURS[truth], truth)


@pytest.mark.slow
def test_the_main_subject_keeps_one_id_although_sam2_tells_its_parts_apart(monkeypatch):
    truth = touching_squares(2)
    whole = ChunkResult(
        segments=ProbabilitySpool(torch.from_numpy(truth > 0).float()),
        tracks=ChunkTracks(ids=truth.clip(max=1), confidence={1: 0.9}, embeddings={}),
    )
    monkeypatch.setattr(Default, "segment", lambda self, images, *others: list(images) and whole)
    networks = Networks(segmenter=ColourMethod(), sam2=ColourSam2())
    for preset, expected in ((presets.DEFAULT, {1, 2}), (presets.SUBJECT, {1})):
        predictor = VideoPredictor(replace(preset, sam2=Sam2Tracking()), networks)
        tracks = predictor.segment_chunk(list(COLOURS[truth])).tracks
        assert set(tracks.confidence) == set(np.unique(list(tracks.ids))) - {0} == expected


@pytest.mark.slow
@pytest.mark.shared
def test_a_blob_around_a_car_and_its_shadow_becomes_the_car(sam2_weights):
    root = shared_or_skip(SHARED / "data/davis16_more")
    frames = [cv2.imread(f"{root}/JPEGImages/480p/car-shadow/{n:05d}.jpg", cv2.IMREAD_COLOR_RGB) for n in range(3)]
    truth = np.stack([cv2.imread(f"{root}/Annotations/480p/car-shadow/{n:05d}.png", 0) > 0 for n in range(3)])
    rough = (truth | np.roll(truth, 25, 1)).astype(np.uint8)
    stage = Sam2Tracking(output_side_px=854)
    _, ids = run(stage, read_sam2(sam2_weights, "cpu"), frames, rough)
    for found, before, true in zip(ids, rough, truth, strict=True):
        assert iou(before > 0, true) < 0.87 < 0.94 < iou(found > 0, true)

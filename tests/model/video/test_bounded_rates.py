"""The expensive networks run on few frames, and the other frames still get their masks."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import patch

import numpy as np
import pytest
import torch

from benchmarks.long_recording import traffic
from model.methods.gwm_cue import GwmCueConfig
from model.networks.frozen_vit import PatchFeatures
from model.networks.mask_refiner import MaskRefiner
from model.optical_flow.dis import DisEstimator
from model.optical_flow.warp import inverted
from model.video import presets
from model.video.camera import CameraMotion
from model.video.chunk import Observer
from model.video.cues.objectness import ObjectnessPrior
from model.video.cues.trained import TrainedCue
from model.video.flow import ChunkFlow, FlowConfig, batches_with_flow
from model.video.pipelines import Default
from model.video.predictor import VideoPredictor
from model.video.spool import ProbabilitySpool
from model.video.steps.base import Estimate, Facts
from model.weights import load_state_dict
from tasks.prediction.networks import bundled_foreground
from tasks.registry.model_files import load_motion_model
from tasks.weights.bundled import MASK_REFINER
from tests.model.methods.test_dino import DINO, attached
from tests.model.video.support import GROUND, chunk_of, context_of, networks_of, shifted
from tests.model.video.test_objectness import Colours, square


def test_inverted_flow_leads_back_from_where_an_object_has_arrived():
    flow = torch.zeros(1, 2, 20, 40)
    flow[0, 0, 5:10, 10:15] = 8
    back = inverted(flow)[0, 0]
    assert back[5:10, 18:23].numpy() == pytest.approx(-8, abs=0.2)
    assert not back[:, 23:].any()


@pytest.mark.parametrize("stride", [2, 3, 6])
def test_skipped_frames_follow_a_jerking_camera(stride):
    steps = [3, -2, 0, 4, -3, 1, 2, -4]
    flow = ChunkFlow()
    frames = [shifted(GROUND, float(columns)) for columns in np.cumsum([0, *steps])]
    for batch in batches_with_flow(frames, DisEstimator(), FlowConfig(side_px=212, static_side_px=160), stride):
        flow.extend(batch.flows)
    assert np.flatnonzero(flow.is_computed).tolist() == list(range(0, 9, stride))
    for gap, fields in ((1, flow.by_gap[1][:-1]), (-1, flow.by_gap[-1][1:])):
        assert [gap * float(each[0].median()) * 212 / flow.size[1] for each in fields] == pytest.approx(steps, abs=0.2)


@pytest.mark.slow
def test_a_long_static_chunk_needs_appearance_in_24_frames():
    frames, truth = map(np.stack, zip(*traffic(49, 3, speed_px=3), strict=True))
    config = presets.QUICK.with_settings(refinement=None).with_max_pixels(144 * 256)
    parts = {"segmenter": load_motion_model().method, "flow_estimator": DisEstimator("light")}
    predictor = VideoPredictor(config, networks_of(**parts, objectness=Colours, foreground=bundled_foreground()))
    with patch.object(Colours, "segment", autospec=True, side_effect=Colours.segment) as network:
        ids = np.stack([each.ids for each in predictor.predict(list(frames), 6.0)])
    assert (network.call_count, ids.max()) == (24, 3)
    assert np.logical_and(ids, truth).sum() > 0.68 * np.logical_or(ids, truth).sum()


@pytest.mark.parametrize(("digit", "num_passes"), [("0", 3), ("1", 5)])
def test_a_trained_model_shares_the_keyframes_of_the_same_backbone(digit, num_passes):
    bundled = attached(GwmCueConfig(dino=replace(DINO, features_sha256=64 * "0"))).eval()
    model = attached(GwmCueConfig(dino=replace(DINO, features_sha256=64 * digit), num_patches=16)).eval()
    chunk = chunk_of([GROUND] * 13)
    seeds = square(30).expand(13, -1, -1)
    step = ObjectnessPrior(keyframe_seconds=0.5, min_keyframes=1)
    networks = networks_of(bundled_cue=lambda: bundled)
    alone, shared = (
        step.around(chunk, seeds, replace(networks, cue=cue), Observer().on_progress) for cue in (None, model)
    )
    torch.testing.assert_close(shared.features, alone.features, atol=5e-3, rtol=0)
    torch.testing.assert_close(shared.objectness, alone.objectness, atol=1e-3, rtol=0)
    with patch.object(PatchFeatures, "tokens", autospec=True, side_effect=PatchFeatures.tokens) as backbone:
        TrainedCue().correct(chunk, ProbabilitySpool(seeds), model, shared)
    assert backbone.call_count == num_passes


def test_the_folded_refiner_gives_the_same_logits():
    torch.manual_seed(0)
    network = MaskRefiner().eval()
    inputs = 255 * torch.rand(2, 3, 48, 80), torch.rand(2, 48, 80), torch.rand(2, 3, 48, 80)
    network.load_state_dict(load_state_dict(MASK_REFINER))
    torch.testing.assert_close(network.folded()(*inputs), network(*inputs), atol=1e-3, rtol=0)


@pytest.mark.parametrize("size", [(1080, 1920), (1081, 1443), (120, 160)])
def test_a_frame_that_was_shrunk_early_reaches_the_stream_unchanged(size):
    pipeline = presets.REALTIME.pipeline
    image = np.random.default_rng(0).integers(256, size=(*size, 3), dtype=np.uint8)
    resize = pipeline.stream.detection.resize
    small = pipeline.shrink(image)
    assert len(small) <= 540
    np.testing.assert_array_equal(resize(small), resize(image))


@pytest.mark.slow
@pytest.mark.parametrize(("has_model", "expected"), [(True, 1 / 3), (False, 1 / 2)])
def test_a_users_model_is_averaged_with_the_bundled_head(has_model, expected):
    dino = replace(DINO, features_sha256=64 * "0")
    bundled, model = (attached(GwmCueConfig(dino=dino, num_segments=count)).eval() for count in (2, 5))
    for weight in (*bundled.parameters(), *model.parameters()):
        weight.detach().zero_()  # odds of 1:1 and 1:4, whose geometric mean is 1:2
    networks = networks_of(bundled_cue=lambda: bundled, cue=model if has_model else None)
    chunk = replace(chunk_of([GROUND] * 4), camera=CameraMotion.moving([GROUND] * 4))
    _, complete, *_ = Default()._plan(Facts(has_strong_motion=True, camera_travels=True))
    seeds = Estimate(camera=chunk.camera, coarse=square(30).expand(4, -1, -1))
    keyframes = complete(seeds, context_of(chunk, networks)).keyframes
    assert keyframes.objectness.numpy() == pytest.approx(expected)

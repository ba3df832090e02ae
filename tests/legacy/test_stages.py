"""The examples that the guide of b47bc6c gave for changing a threshold and for adding a stage."""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np
import pytest
import torch

from model.errors import InputError
from model.masks.soft import resize_mask
from model.optical_flow.dis import DisEstimator
from model.video import (
    ChunkResult,
    ChunkTracks,
    Cue,
    FlowConfig,
    Networks,
    Pipeline,
    PredictorConfig,
    ProbabilitySpool,
    VideoPredictor,
    presets,
)
from model.video._chunk import Chunk, Stage
from model.video._flow import ChunkFlow, batches_with_flow
from model.video.camera import CameraEstimation
from model.video.stages.fusion import Fusion
from model.video.stages.motion_segmentation import MotionSegmentation
from model.video.stages.motion_verification import MotionVerification
from model.video.stages.objectness import ObjectnessPrior
from model.video.stages.pause_filling import PauseFilling
from model.video.stages.propagation import Propagation
from model.video.stages.sam2_tracking import Sam2Tracking
from model.video.stages.tracking import InstanceTracking
from model.video.tracking.multi_object import MultiObjectTracking
from tasks.registry import load_motion_model
from tests.tasks.support.moving_square import square_clip


@dataclass(frozen=True, kw_only=True)
class Bright(Pipeline):
    def segment(self, images, frame_rate, networks, observer):
        frames = list(images)
        camera = CameraEstimation().estimate(frames, frame_rate)
        masks = ProbabilitySpool(torch.from_numpy(frame.mean(2) >= 128).float() for frame in frames)
        return ChunkResult(segments=masks, tracks=MultiObjectTracking().track(masks, camera, frame_rate))


@dataclass(frozen=True, kw_only=True)
class Horizon(Stage):
    fraction: float = 0.2

    def run(self, chunk: Chunk) -> None:
        masks = torch.stack(list(chunk.foregrounds()))
        masks[:, : round(self.fraction * masks.shape[1])] = 0
        chunk.set_foreground(masks)


@dataclass(frozen=True, kw_only=True)
class Red(Stage):
    def observe(self, chunk: Chunk, batch) -> None:
        chunk.kept["red"].update(batch.every(1))

    def run(self, chunk: Chunk) -> None:
        masks = np.stack([chunk.kept["red"][frame][..., 0] > 128 for frame in range(chunk.num_frames)])
        chunk.cues["red"] = Cue(torch.from_numpy(masks).float(), 10.0)


def squares_found(config: PredictorConfig) -> list[bool]:
    """Segment a white square at the top, a white one at the bottom and a red one; return which of them get an id."""
    frames = [np.zeros((64, 96, 3), np.uint8) for _ in range(12)]
    for index, frame in enumerate(frames):
        frame[2:18, index : index + 16] = 255
        frame[40:56, index : index + 16] = 255
        frame[40:56, 60 + index : 76 + index, 0] = 255
    last = list(VideoPredictor(config, Networks(segmenter=load_motion_model().method)).predict(frames))[-1]
    ids = last.ids[[10, 48, 48], [19, 19, 79]]
    assert len(set(ids[ids > 0])) == np.count_nonzero(ids)
    return (ids > 0).tolist()


def test_a_users_stage_edits_the_foreground_or_adds_a_cue() -> None:
    config = PredictorConfig(name="bright", pipeline=Bright())
    assert squares_found(config) == [True, True, False]
    cut = config.with_stage(Horizon()).with_stage(Horizon(fraction=0.5))
    assert cut.stages == (Horizon(fraction=0.5),)
    assert squares_found(cut) == [False, True, False]
    assert squares_found(config.with_stage(Red())) == [True, True, True]


@pytest.mark.slow
def test_a_users_stage_runs_in_a_shipped_preset() -> None:
    from tasks.prediction import build_predictor
    from tasks.weights.optical_flow import build_estimator
    from tests.tasks.support.two_squares import pictures

    def areas(config: PredictorConfig) -> int:
        predictor = build_predictor(config, load_motion_model(), build_estimator(config.flow.estimator))
        return sum(each.mask.sum() for each in predictor.predict(pictures(12)[0]))

    assert areas(presets.NO_FEATURES_QUICK.with_stage(Horizon(fraction=0.0))) > 0
    assert areas(presets.NO_FEATURES_QUICK.with_stage(Horizon(fraction=1.0))) == 0


def test_a_built_in_stage_replaces_the_settings_of_its_step() -> None:
    config = presets.DEFAULT.with_stage(Fusion(threshold=0.5)).with_stage(Propagation(weight_factor=0.25))
    config = config.with_stage(MotionVerification(window_frames=12)).with_stage(Sam2Tracking(probe_stride=6))
    config = config.with_stage(ObjectnessPrior(keyframe_stride=12, input_size=(140, 280)))
    pipeline = config.pipeline
    assert (pipeline.fusion.threshold, pipeline.fusion.appearance_factor) == (0.5, 0.25)
    assert (pipeline.motion.window_seconds, config.sam2.probe_seconds) == (0.5, 0.25)
    assert (pipeline.objectness.keyframe_seconds, pipeline.objectness.num_patches) == (0.5, 200)
    assert pipeline.fusion in config.stages


def test_a_stage_that_a_preset_cannot_run_is_refused() -> None:
    with pytest.raises(InputError, match="trained-method has no stage Fusion: expected one of ImageSegmentation"):
        presets.TRAINED_METHOD.with_stage(Fusion())
    with pytest.raises(InputError, match="takes no stage"):
        presets.REALTIME.with_stage(Horizon())


def test_stationary_objects_give_the_resting_presets() -> None:
    assert presets.with_stationary_objects(presets.QUICK) == presets.QUICK_RESTING
    resting = presets.with_stationary_objects(presets.DEFAULT)
    assert replace(resting.pipeline, refinement=None) == replace(presets.DEFAULT_RESTING.pipeline, refinement=None)


def test_a_config_is_built_from_a_list_of_stages():
    stages = (MotionSegmentation(window_seconds=2.0), PauseFilling(max_frames=48), InstanceTracking(), Horizon())
    config = PredictorConfig(name="own", stages=stages, flow=FlowConfig(side_px=200))
    pipeline = config.pipeline
    assert (pipeline.motion.window_seconds, pipeline.pauses.max_frames, config.flow.side_px) == (2, 48, 200)
    assert (pipeline.subtracts_background, config.refinement, config.stages[-1]) == (False, None, Horizon())
    assert replace(presets.DEFAULT, stages=presets.DEFAULT.stages) == presets.DEFAULT
    assert replace(presets.DEFAULT, refinement=None) == presets.DEFAULT.with_settings(refinement=None)


def test_settings_are_read_in_their_earlier_units():
    prior = ObjectnessPrior(keyframe_stride=6)
    assert (prior.keyframe_stride, prior.input_size, prior.single_image_size) == (6, (252, 448), (378, 672))
    assert (Fusion().max_probability, FlowConfig().gaps, MotionVerification().time_lapse_stride) == (0.98, (1, -1), 4)


def test_the_methods_of_stages_take_their_earlier_arguments():
    frames, truth = square_clip(8, height=144, width=192, step_px=3)
    networks = Networks(segmenter=load_motion_model().method)
    batch = next(batches_with_flow(frames, DisEstimator("ultrafast"), FlowConfig()))
    (flow := ChunkFlow()).extend(batch.flows, batch.images)
    masks = MotionSegmentation().segment(networks, batch).probabilities[:, 1]
    cleaned = torch.stack(list(MotionSegmentation().remove_noise(iter(masks), flow)))
    found = torch.stack([resize_mask(each, flow.size) > 0.5 for each in cleaned])
    soft = resize_mask(cleaned[2], (144, 192)).numpy()
    assert soft[truth[2]].mean() > 0.5 > 5 * soft[~truth[2]].mean()
    indices = list(range(len(found)))
    ids, clusters = InstanceTracking().track(found, torch.zeros(found.shape, dtype=torch.long), indices, flow)
    assert (ids[2].unique().tolist(), clusters) == ([0, 1], {1: 0})
    pauses = PauseFilling().find_pauses(torch.tensor([0.1] * 30 + [0.0] * 10 + [0.1] * 30))
    assert (bool(pauses[35]), bool(pauses[10])) == (True, False)


def test_a_stage_gets_the_optical_flow_and_can_set_the_tracks():
    @dataclass(frozen=True, kw_only=True)
    class OneTrack(Stage):
        def run(self, chunk: Chunk) -> None:
            assert len(chunk.flow) == chunk.num_frames
            ids = (torch.stack(list(chunk.foregrounds())) > 0.5).byte().numpy()
            chunk.tracks = ChunkTracks(ids=ids, confidence={1: 0.75}, embeddings={})

    frames = [np.full((64, 96, 3), 255, np.uint8)] * 12
    config = PredictorConfig(name="own", pipeline=Bright()).with_stage(OneTrack())
    found = next(VideoPredictor(config, Networks(segmenter=load_motion_model().method)).predict(frames))
    assert found.confidence == {1: 0.75}

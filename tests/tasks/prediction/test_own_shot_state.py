"""A user's pipeline may keep a state between the chunks of a shot, also if it is not causal."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import torch

from model.video.camera import CameraEstimation
from model.video.chunk import ChunkResult, Networks, Pipeline
from model.video.predictor import VideoPredictor
from model.video.presets import PredictorConfig
from model.video.spool import ProbabilitySpool
from model.video.tracking.multi_object import MultiObjectTracking
from tasks.prediction.clips import memory_clip, segment_chunks
from tasks.registry.model_files import load_motion_model


@dataclass(frozen=True, kw_only=True)
class Counting(Pipeline):
    def segment(self, images, frame_rate, networks, observer, warning=None):
        frames = list(images)
        masks = ProbabilitySpool(torch.zeros(frame.shape[:2]) for frame in frames)
        tracks = MultiObjectTracking().track(masks, CameraEstimation().estimate(frames, frame_rate), frame_rate)
        return ChunkResult(segments=masks, tracks=tracks, warning=warning)

    def start_shot(self):
        numbers = iter("123")
        return lambda *arguments: self.segment(*arguments, warning=next(numbers))


def test_the_chunks_of_a_shot_pass_through_one_function(monkeypatch):
    monkeypatch.setattr("tasks.prediction.clips.MAX_CHUNK_FRAMES", 3)
    frames = [np.full((32, 96, 3), 100, np.uint8) for _ in range(6)]
    for number, frame in enumerate(frames):
        frame[10:20, 10 + 4 * number : 20 + 4 * number] = 250
    config = PredictorConfig(name="counting", pipeline=Counting())
    predictor = VideoPredictor(config, Networks(segmenter=load_motion_model().method))
    assert [each.result.warning for each in segment_chunks(predictor, memory_clip(frames, 10.0))] == ["1", "2"]

"""Predictors and chunks with known content."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import torch

from model.foreground import ClipEvidence
from model.optical_flow.dis import DisEstimator
from model.video import Chunk, FlowConfig, FrameBatch, Networks, VideoPredictor, presets
from model.video._flow import ChunkFlow
from tasks.registry import load_motion_model
from tests.tasks.support.moving_square import ColourMethod

SIZE = (64, 112)


def predictor_of(method=None, estimator=None, *, roles=None, **config) -> VideoPredictor:
    """Return the predictor of a trained method; ``config`` changes its preset."""
    networks = Networks(segmenter=method or ColourMethod(), flow_estimator=estimator, roles=roles)
    return VideoPredictor(replace(presets.TRAINED_METHOD, **config), networks)


def motion_masks(frames) -> np.ndarray:
    """Return the masks of the three motion stages, with flow for every frame and without refinement."""
    config = replace(presets.MOTION_MODEL, stages=presets.MOTION_MODEL.stages[:3], flow=FlowConfig(side_px=854))
    networks = Networks(segmenter=load_motion_model().method, flow_estimator=DisEstimator("light"))
    return np.stack([each.mask for each in VideoPredictor(config, networks).predict(frames)])


def chunk_of(masks, speed: float = 1.0, **networks) -> Chunk:
    """Return a chunk with this foreground, in which the whole image moves to the right."""
    field, flow = torch.zeros(2, *SIZE), ChunkFlow()
    field[0] = speed
    flow.extend([{1: field, -1: -field}] * len(masks))
    parts = Networks(segmenter=ColourMethod(), **networks)
    chunk = Chunk(networks=parts, flow_config=FlowConfig(), flow=flow, evidence=ClipEvidence(2))
    chunk.set_foreground(masks)
    return chunk


def run_stages(chunk: Chunk, frames, *stages) -> torch.Tensor:
    """Return the foreground after the stages."""
    for stage in stages:
        stage.observe(chunk, FrameBatch(start=0, images=frames, flows=[{}] * len(frames)))
    for stage in stages:
        stage.run(chunk)
    return torch.stack(list(chunk.foregrounds()))

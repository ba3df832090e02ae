"""Predictors and chunks with known content."""

from __future__ import annotations

from dataclasses import dataclass

import cv2
import numpy as np
import torch

from model.optical_flow.dis import DisEstimator
from model.video import presets
from model.video.camera import CameraEstimation, CameraMotion
from model.video.chunk import Chunk, Networks, Observer
from model.video.cues.background_subtraction import BackgroundSubtraction
from model.video.cues.motion import MovingPixels
from model.video.flow import ChunkFlow, FlowConfig
from model.video.pipelines import Default
from model.video.predictor import VideoPredictor
from model.video.steps.base import Context, Scene
from tasks.registry.model_files import load_motion_model
from tasks.synthetic.random_scenes import random_scene
from tests.tasks.support.moving_square import ColourMethod

SIZE = (64, 112)
RATE = 24.0


def predictor_of(method=None, estimator=None, *, roles=None, **settings) -> VideoPredictor:
    """Return the predictor of a trained method; ``settings`` change its pipeline."""
    networks = Networks(segmenter=method or ColourMethod(), flow_estimator=estimator, roles=roles)
    return VideoPredictor(presets.TRAINED_METHOD.with_settings(**settings), networks)


def networks_of(**parts) -> Networks:
    return Networks(**{"segmenter": ColourMethod(), **parts})


def motion_masks(frames) -> np.ndarray:
    """Return the masks of the motion network and of pause filling, with flow for every frame."""
    config = presets.MOTION_MODEL.with_settings(flow=FlowConfig(side_px=854))
    networks = Networks(segmenter=load_motion_model().method, flow_estimator=DisEstimator("light"))
    return np.stack([each.mask for each in VideoPredictor(config, networks).predict(frames)])


def chunk_of(frames, speed: float = 1.0, camera: CameraMotion | None = None) -> Chunk:
    """Return a chunk whose optical flow says that the whole image moves to the right."""
    frames = [np.asarray(frame, np.uint8) for frame in frames]
    field = torch.zeros(2, *SIZE)
    flow = ChunkFlow()
    field[0] = speed
    flow.extend([{1: field, -1: -field}] * len(frames))
    return Chunk(images=frames, frame_rate=RATE, camera=camera or CameraMotion.moving(frames), flow=flow)


@dataclass(frozen=True, kw_only=True)
class Measured(Default):
    """The default pipeline with given measurements."""

    given: tuple[Chunk, MovingPixels]

    def _scenes(self, *_):
        chunk, motion = self.given
        yield Scene(chunk=chunk, whole=chunk, motion=motion)


def context_of(chunk: Chunk, networks: Networks) -> Context:
    """Return what a step gets for a chunk in which nothing moves."""
    motion = MovingPixels(masks=torch.zeros(len(chunk), *SIZE), is_strong=False)
    return Context(scene=Scene(chunk=chunk, whole=chunk, motion=motion), networks=networks)


def subtracted(frames, prior, network):
    """Return the result of background subtraction with an estimated camera; None if that moves."""
    step = BackgroundSubtraction()
    chunk = chunk_of(frames, camera=CameraEstimation().estimate([step.detection.resize(each) for each in frames], RATE))
    prior = torch.zeros(len(frames), 8, 8) if prior is None else prior
    return step.complete(chunk, step.find(chunk, network), prior, network, float) if chunk.camera.is_static else None


def student_masks(frames, networks: Networks) -> torch.Tensor:
    config = presets.FIRST_STUDENT
    return torch.stack(list(config.pipeline.segment(frames, RATE, networks, Observer()).segments.groups()))


def shifted(image, columns, rows=0.0):
    shift = np.float32([[1, 0, columns], [0, 1, rows]])
    return cv2.warpAffine(image, shift, image.shape[1::-1], borderMode=cv2.BORDER_REFLECT)


GROUND, THING = (random_scene(seed, (120, 212), num_objects=0, draft=True).frame(0) for seed in (3, 5))


def frame_and_mask(time: int, moved_px: float):
    """Draw a disc of another material before the ground, and grain that changes with each frame."""
    shift = np.array([[1, 0, moved_px], [0, 1, 0]], np.float32)
    disc = cv2.circle(np.zeros(GROUND.shape[:2], np.float32), (90, 60), 28, 1.0, -1)
    moved, mask = (cv2.warpAffine(picture, shift, GROUND.shape[1::-1]) for picture in (THING, disc))
    grain = np.random.default_rng(time).normal(0, 3, GROUND.shape)
    picture = GROUND + mask[..., None] * (moved.astype(np.float32) - GROUND) + grain
    return picture.clip(0, 255).astype(np.uint8), mask > 0.5

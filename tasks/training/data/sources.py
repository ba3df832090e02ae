"""Sources of frame pairs: dataset versions, or synthetic scenes that are rendered during training.

``scenes:2500`` in place of a dataset's URI means the scenes of the seeds 0 to 2499. Unlike a dataset, they come with
exact masks, so a method that needs masks can train on them without human labels.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn import functional as F

from model.methods import build_method
from model.optical_flow.dis import DisEstimator
from model.optical_flow.estimator import clip_flows
from model.types import FramePair, PairPart
from tasks.base.errors import ConfigError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import ClipIndex, FrameReader
from tasks.dataset.snapshot import DatasetPin
from tasks.experiment.config import DataConfig, ExperimentConfig
from tasks.synthetic.random_scenes import random_scene, recorded
from tasks.synthetic.scene import Scene
from tasks.training.data.loader import PairReader
from tasks.training.data.selection import training_clips

_SCENES = re.compile(r"scenes:(\d+)")
_RENDERER_VERSION = 3
"""Increment when the same seeds give different scenes, so that no run is resumed on other data."""

_NUM_FRAMES = 3
_GAPS = (1, -1, 2, -2)
_PAIRS = [(time, gap) for time in range(_NUM_FRAMES) for gap in _GAPS if 0 <= time + gap < _NUM_FRAMES]
_FRAME_SIZE = (256, 448)  # rows and columns; optical flow is kept at half of it, which the motion network sees
_DEFAULT_SCENES = "scenes:3000"  # for the motion network (pipelines/experiments/motion.yaml)
_ENLARGED = 2  # upscaling before optical flow, to the frame size at which inference computes it


def pin_dataset(uri: str, version: int | None = None) -> DatasetPin:
    """Fix the version of a dataset, the newest for None; rendered scenes have the version of their renderer."""
    if uri.startswith("scenes:"):
        if not _SCENES.fullmatch(uri) or uri == "scenes:0":
            raise ConfigError(f"{uri}: expected the number of scenes to render, such as scenes:2500")
        return DatasetPin(uri=uri, version=_RENDERER_VERSION)
    return open_dataset(uri, version).pin


def scenes_for(experiment: ExperimentConfig) -> str:
    """Return the default rendered scenes for a method that trains on masks; raises ConfigError for other methods."""
    if "mask" in build_method(experiment.method).reads:
        return _DEFAULT_SCENES
    raise ConfigError(f"{experiment.name} learns from footage: name a dataset that gwm ingest wrote, by --dataset")


def open_pairs(pins: Sequence[DatasetPin], config: DataConfig) -> PairReader:
    """Open the clips that are trained on; raises ConfigError for scenes and datasets together."""
    scenes = [_SCENES.fullmatch(pin.uri) for pin in pins]
    if not any(scenes):
        return FrameReader(*(training_clips(open_dataset(pin.uri, pin.version), config) for pin in pins))
    if scenes[0] is None or len(pins) > 1:
        raise ConfigError(f"{' and '.join(pin.uri for pin in pins)}: rendered scenes are trained on alone")
    return SceneReader(int(scenes[0][1]))


class SceneReader:
    """Frame pairs of synthetic scenes. Each scene is rendered on first use and cached, at 1 MB per scene.

    The cache is preallocated, and takes no physical memory until it is filled. Allocating small arrays between the
    large temporary frames would fragment the heap and cost several times as much.
    """

    def __init__(self, num_scenes: int) -> None:
        self.clips = (ClipIndex(num_frames=_NUM_FRAMES, gaps=_GAPS),) * num_scenes
        self._estimator = DisEstimator()
        height, width = _FRAME_SIZE
        self._flows = torch.empty(num_scenes, len(_PAIRS), 2, height // 2, width // 2, dtype=torch.half)
        self._masks = torch.empty(num_scenes, _NUM_FRAMES, height, width, dtype=torch.bool)
        self._rendered: set[int] = set()

    def require_gaps(self, gaps: tuple[int, ...]) -> None:
        """Raise ConfigError for gaps that the short scenes do not have."""
        if not set(gaps) <= set(_GAPS):
            raise ConfigError(f"data.gaps={gaps}: rendered scenes have {_GAPS}")

    def read_pair(self, clip: int, frame: int, gap: int, parts: Sequence[PairPart] = ("image", "flow")) -> FramePair:
        """Return ``parts`` of a frame and the one ``gap`` later; the scene's number is its seed."""
        if clip not in self._rendered:
            self._render(clip)
        readers = {
            "image": lambda: _tensor(_scene(clip).frame(frame)),
            "later_image": lambda: _tensor(_scene(clip).frame(frame + gap)),
            "flow": lambda: self._flows[clip, _PAIRS.index((frame, gap))].float(),
            "flow_back": lambda: self._flows[clip, _PAIRS.index((frame + gap, -gap))].float(),
            "mask": lambda: self._masks[clip, frame],
        }
        return FramePair(gap=gap, **{part: readers[part]() for part in parts})

    def _render(self, clip: int) -> None:
        scene = _scene(clip)
        size = (_ENLARGED * _FRAME_SIZE[1], _ENLARGED * _FRAME_SIZE[0])
        frames = [scene.frame(time) for time in range(_NUM_FRAMES)]
        if clip % 2:  # half of the scenes get the noise and compression of real video
            frames = recorded(frames, clip)
        enlarged = [_tensor(cv2.resize(frame, size)) for frame in frames]
        shrink = 2 * _ENLARGED
        for time, by_gap in enumerate(clip_flows(self._estimator, enlarged, _GAPS)):
            self._masks[clip, time] = torch.from_numpy(scene.masks(time).any(0))
            for gap, flow in by_gap.items():
                if flow is not None:
                    self._flows[clip, _PAIRS.index((time, gap))] = F.avg_pool2d(flow, shrink).div(shrink)
        self._rendered.add(clip)


def _scene(seed: int) -> Scene:
    return random_scene(seed, _FRAME_SIZE, num_frames=_NUM_FRAMES, draft=True)


def _tensor(picture: NDArray[np.uint8]) -> Tensor:
    return torch.from_numpy(picture).permute(2, 0, 1)

"""Earlier signatures and members of names that still exist. An ``Overload`` gets the present function first."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model._legacy.stages import with_stage
from model.methods.base import Method, Segmenter
from model.networks.detector_network import instances_in
from model.networks.foreground_network import CELL_PX
from model.objective import MotionMasks, Objective
from model.types import Segmentation
from model.video import FRAME_RATE, FrameBatch, Networks, PredictorConfig, ProbabilitySpool, presets
from model.video._chunk import ChunkMasks
from model.video._flow import ChunkFlow

_DISTANCE_UNIT_PX = 1024.0  # a spool stores values up to 1
_STATIC_CAMERA_SPEED = 0.001  # of the frame's width per frame
_PRESET_OF_STAGE = {
    "StudentSegmentation": presets.LEGACY_REALTIME,
    "ImageSegmentation": presets.TRAINED_METHOD,
    "ObjectnessPrior": presets.DEFAULT,
    "ColourSelfTraining": presets.NO_FEATURES,
    "MotionSegmentation": presets.NO_FEATURES_QUICK,
}
"""The first of these stages that a list has selects the pipeline."""
_WITHOUT_SETTINGS = ("InstanceTracking", "MultiObjectTracking", "PauseFilling")  # in some pipelines


def predictor_config(
    present: Callable[..., None], config: PredictorConfig, *, stages: Sequence[Any] = (), **given: Any
) -> None:
    """Initialise a config from a list of stages, and from the settings that now belong to its pipeline."""
    if given.pop("max_side_px", None) is not None:
        warnings.warn("max_side_px has no effect any more and can be left out", DeprecationWarning, stacklevel=3)
    moved: dict[str, Any] = {name: given.pop(name) for name in ("flow", "refinement") if name in given}
    names = [type(stage).__name__ for stage in stages]
    chosen = next((preset.pipeline for name, preset in _PRESET_OF_STAGE.items() if name in names), None)
    if chosen and not isinstance(given.get("pipeline"), type(chosen)):
        moved = {"refinement": getattr(given.get("pipeline"), "refinement", None)} | moved
        given["pipeline"] = chosen
    built = PredictorConfig(**given).with_settings(**moved)
    if chosen and hasattr(built.pipeline, "subtracts_background"):
        built = built.with_settings(subtracts_background="BackgroundSubtraction" in names)
    known = {type(each).__name__ for each in built.stages}  # type: ignore[attr-defined]
    for stage, name in zip(stages, names, strict=True):
        built = with_stage(built, stage) if name in known or name not in _WITHOUT_SETTINGS else built
    present(config, **vars(built))


def segment_batch(present: Any, motion: Any, networks: Networks, batch: FrameBatch) -> Segmentation:
    """Return the motion network's output for a batch."""
    segmentation: Segmentation = motion._segment_batch(batch, networks)
    return segmentation


def remove_noise(present: Any, motion: Any, masks: Iterable[Tensor], flow: ChunkFlow) -> Iterator[Float[Tensor, "h w"]]:
    """Yield the masks without the regions that fail the consistency check, which needs a static camera."""
    speeds = [float(each.norm(dim=0).median()) / flow.size[1] for each in flow.by_gap[1] if each is not None]
    if not speeds or np.median(speeds) >= _STATIC_CAMERA_SPEED:
        return iter(masks)
    return iter(present(motion, torch.stack(list(masks)), flow, round(motion.window_seconds * FRAME_RATE)))


def find_pauses(present: Any, filling: Any, area: Float[Tensor, " t"]) -> Any:
    """Return which frames belong to a pause, at the frame rate that the earlier settings assumed."""
    return present(filling, area, FRAME_RATE)


def assign_ids(present: Any, tracking: Any, foreground: Tensor, clusters: Tensor, indices: list[int], flow: Any) -> Any:
    """Return the id of each foreground pixel, and the cluster of each id."""
    return tracking.assign_ids(foreground, clusters, indices, flow)


class MotionGuided(Objective):
    """Adds the loss on the masks of a frozen motion network to a method."""

    def __init__(self, method: Method, motion: Segmenter, weight: float) -> None:
        super().__init__(method, [MotionMasks(motion, weight, is_only_loss=not method.has_own_loss)])

    @property
    def method(self) -> Method:
        """The trained method."""
        return self._method


@dataclass(frozen=True, kw_only=True, eq=False)
class Change(ChunkMasks):
    """The foreground of a chunk according to background subtraction."""

    boxes: ProbabilitySpool = field(default_factory=ProbabilitySpool)

    def distances_px(self, frame: int) -> Float[np.ndarray, "4 h w"] | None:
        """Return the distances from each cell to the sides of its object's box, if the mask comes from the plate."""
        if frame in self.sharp_frames and len(self.boxes):
            return _DISTANCE_UNIT_PX * self.boxes[frame].numpy()
        return None if (cells := self.cells_at(frame)) is None else _distances_in(cells)


def detection(present: Callable[..., None], found: Any, *, distances_px: np.ndarray, **given: Any) -> None:
    """Initialise a ``Detection`` with the caller's boxes."""
    present(found, **given)
    object.__setattr__(found, "_distances_px", distances_px)


@property  # type: ignore[misc]
def distances_px(found: Any) -> Any:
    """From each cell of a ``Detection`` to the sides of its object's box; 0 where no detector has run."""
    nothing = np.zeros((4, *(side // CELL_PX for side in found.probability.shape)), np.float32)
    return getattr(found, "_distances_px", nothing if found.cells is None else _distances_in(found.cells))


def _distances_in(cells: Float[np.ndarray, "6 h w"]) -> Float[np.ndarray, "4 h w"]:
    return instances_in(torch.from_numpy(cells))[2].numpy()

"""Training samples from a single clip outside any dataset, with optical flow computed on demand.

The frame pairs are drawn before decoding starts, as training would draw them from a dataset of this clip alone. So only
their optical flow is computed, and memory does not grow with the length of the clip.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

import numpy as np
import torch
from torch import Tensor

from model.masks.resize import downscale
from model.masks.shapes import Image
from model.methods.base import Method
from model.optical_flow.estimator import OpticalFlowEstimator
from model.types import FramePair, PairPart
from tasks.dataset.frames import ClipIndex
from tasks.experiment.config import ExperimentConfig
from tasks.training.data.loader import mirrored
from tasks.training.data.sampling import SampleKey, distinct_samples, plan_sampling


def choose_pairs(num_frames: int, config: ExperimentConfig, max_pairs: int) -> tuple[SampleKey, ...]:
    """Draw up to ``max_pairs`` distinct frame pairs of a clip, with the gap probabilities used in training.

    Raises DatasetError for a clip that is too short for every gap.
    """
    plan = plan_sampling(
        seed=config.optimisation.seed,
        clips=[ClipIndex(num_frames=num_frames)],
        gaps=config.data.gaps,
        gap_sampling=config.data.gap_sampling,
        flip=config.data.horizontal_flip,
    )
    return distinct_samples(plan, max_pairs)


def clip_samples(
    frames: Iterable[Image],
    pairs: Iterable[SampleKey],
    method: Method,
    estimator: OpticalFlowEstimator | None,
    *,
    max_side: int,
    is_usable: Callable[[FramePair], bool],
) -> list[dict[str, Tensor]]:
    """Return the prepared samples of those ``pairs`` that lie within the clip and pass ``is_usable``.

    Args:
        estimator: required if the method reads optical flow.
        max_side: frames are first downscaled to this longer side.

    Raises:
        InputError: if the frames are too small for the estimator.
    """
    read = _frame_pairs(frames, pairs, estimator, max_side, method.reads)
    made = (mirrored(pair) if key.flip else pair for key, pair in read)
    return [method.prepare(pair) for pair in made if is_usable(pair)]


def _frame_pairs(
    frames: Iterable[Image],
    pairs: Iterable[SampleKey],
    estimator: OpticalFlowEstimator | None,
    max_side: int,
    parts: Sequence[PairPart],
) -> Iterator[tuple[SampleKey, FramePair]]:
    """Yield each pair as soon as both frames are decoded, keeping only frames that a pending pair needs."""
    flow_parts = [part for part in parts if part in ("flow", "flow_back")]
    waiting = list(pairs)
    images: dict[int, Tensor] = {}
    encoded: dict[int, object] = {}
    for index, frame in enumerate(frames):
        if not any(index in _ends(key) for key in waiting):
            continue
        images[index] = _tensor(frame, max_side)
        encoded[index] = estimator.encode(images[index]) if estimator and flow_parts else None
        ready = [key for key in waiting if index == max(_ends(key))]
        waiting = [key for key in waiting if index != max(_ends(key))]
        for key in ready:
            both = {"image": images[key.frame], "later_image": images[key.frame + key.gap]}
            if estimator and flow_parts:
                first = encoded[key.frame]
                later = encoded[key.frame + key.gap]
                ends = [(first, later) if part == "flow" else (later, first) for part in flow_parts]
                both |= zip(flow_parts, estimator.flow(ends).float().cpu(), strict=True)
            yield key, FramePair(gap=key.gap, **both)
        needed = {end for key in waiting for end in _ends(key)}
        for seen in [seen for seen in images if seen not in needed]:
            del images[seen], encoded[seen]
        if not waiting:
            return  # before the next frame is decoded


def _ends(key: SampleKey) -> tuple[int, int]:
    return key.frame, key.frame + key.gap


def _tensor(frame: Image, max_side: int) -> Tensor:
    reduced = downscale(frame, max_side)
    # decoded frames may be read-only views, which torch warns about
    return torch.from_numpy(np.require(reduced, requirements=["C", "W"])).permute(2, 0, 1).contiguous()

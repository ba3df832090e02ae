"""Test-time adaptation: fine-tune a trained model for a few steps on the clip that is about to be segmented.

GWM, section 4.3 and Table 4: 20 steps of the training loss per test video, with the training's settings and no labels.
The authors released no code. Where the paper is silent, training simply continues, with three exceptions:

- The learning rate is that of the last step, but at least a tenth of the peak rate. At the peak rate the loss rises.
- Batch normalisation keeps its training statistics, because those of a single clip degrade the masks badly before any
  weight has changed. GWM's MaskFormer has no such layers.
- A mask loss anchors some models to their initial foreground (``anchor_term``). A segment means "object" only because
  of the variety of the training clips, or because of a teacher. One clip has neither, so the segment would drift to
  whatever moves alike in it.

The frame pairs are drawn before decoding starts, as training would draw them from a dataset of this clip alone. So only
their optical flow is computed, and memory does not grow with the length of the clip.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor, nn

from model.foreground.choose import group_mask
from model.masks.resize import downscale
from model.masks.shapes import Image
from model.methods.base import Method
from model.objective import MaskTerm, Objective, TeacherMasks
from model.optical_flow.estimator import OpticalFlowEstimator
from model.types import FramePair, PairPart
from tasks.base.errors import DatasetError, InputError
from tasks.base.text import plural
from tasks.dataset.frames import ClipIndex
from tasks.experiment.config import ExperimentConfig, OptimisationConfig
from tasks.footage.frames import DecodeOptions, iterate_frames, probe
from tasks.footage.search import FootageItem
from tasks.registry.model_files import LoadedModel
from tasks.training.data.loader import mirrored
from tasks.training.data.sampling import SampleKey, distinct_samples, plan_sampling
from tasks.training.loop.step import build_optimiser, learning_rate_at, train_step

NO_MOTION_PX = 0.1
"""Optical flow below this is estimator noise; in pixels of the downscaled frame."""

FLAT_LEVELS = 2
"""A frame is blank if its brightest and darkest values (0..255) differ by no more than this."""

MIN_RATE_FRACTION = 0.1
"""Lower bound of the default learning rate, as a fraction of the training's peak rate."""

_MIN_MOVING_FRACTION = 0.01  # of the pixels, so that a single outlier vector does not count as motion
_LOSS_BATCHES = 2  # batches over which the loss before and after adaptation is averaged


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


@dataclass(frozen=True, kw_only=True)
class AdaptationOptions:
    """How a model is adapted to a clip.

    Attributes:
        num_steps: number of updates (paper: 20).
        learning_rate: None uses ``adaptation_rate``.
        max_pairs: frame pairs held in memory, 1 to 4 MB each.
        max_side: frames are downscaled to this longer side before optical flow; 854 is DAVIS at 480p, as in training.
    """

    num_steps: int = 20
    learning_rate: float | None = None
    max_pairs: int = 96
    max_side: int = 854

    @property
    def sentence(self) -> str:
        """A description to show beside the model's name in reports."""
        rate = f" at rate {self.learning_rate:.1e}" if self.learning_rate else ""
        return f"adapted to each sequence in {plural(self.num_steps, 'step')}{rate}"

    def __post_init__(self) -> None:
        if self.num_steps < 1 or self.max_pairs < 1 or self.max_side < 32:
            raise InputError(
                f"AdaptationOptions(num_steps={self.num_steps}, max_pairs={self.max_pairs}, max_side={self.max_side}): "
                "expected at least 1 step, 1 pair and 32 pixels"
            )
        if self.learning_rate is not None and not self.learning_rate > 0:
            raise InputError(f"AdaptationOptions(learning_rate={self.learning_rate}): expected a rate above 0, or none")


@dataclass(frozen=True, kw_only=True)
class AdaptationRecord:
    """What the adaptation to one clip did.

    Attributes:
        loss_before, loss_after: the training loss on the same frame pairs.
        skipped: why the model was not adapted; None if it was.
    """

    num_steps: int
    learning_rate: float
    num_pairs: int = 0
    loss_before: float | None = None
    loss_after: float | None = None
    skipped: str | None = None

    @property
    def sentence(self) -> str:
        """The record as one line for the user."""
        if self.skipped is not None:
            return f"not adapted: {self.skipped}"
        return (
            f"adapted in {plural(self.num_steps, 'step')} at rate {self.learning_rate:.1e} on "
            f"{plural(self.num_pairs, 'frame pair')}: loss {self.loss_before:.4g} before, {self.loss_after:.4g} after"
        )


class ClipAdapter:
    """Adapts copies of one model to clips; each clip starts from the same weights."""

    def __init__(
        self,
        model: LoadedModel,
        estimator: OpticalFlowEstimator | None,
        options: AdaptationOptions | None = None,
        *,
        device: str = "cpu",
    ) -> None:
        """Raise InputError for a method without a loss of its own, and without an estimator where it is needed."""
        if not model.method.has_own_loss:
            raise InputError(
                f"{type(model.method).__name__} learns nothing from a single clip: leave the adaptation out"
            )
        if model.experiment.method.predictor == "cue":
            raise InputError("a model of the preset gwm is not adapted, because its pipeline self-trains on each clip")
        if estimator is None and "flow" in model.method.reads:
            raise InputError("adaptation needs optical flow and got no estimator: choose one, such as dis")
        self.options = options or AdaptationOptions()
        self._method = model.method
        self._experiment = model.experiment
        self._estimator = estimator
        self._anchor = anchor_term(model)
        self._device = device

    def adapt(self, item: FootageItem, decode: DecodeOptions | None = None) -> tuple[Method, AdaptationRecord]:
        """Return the model adapted to a clip, and a record. If the clip is unusable, the model is returned unchanged.

        Raises FootageError for footage that can not be read.
        """
        config = self._experiment.optimisation
        samples, skipped = self._samples(item, decode or DecodeOptions())
        rate = self.options.learning_rate or adaptation_rate(config)
        if skipped is not None:
            return self._method, AdaptationRecord(num_steps=0, learning_rate=rate, skipped=skipped)
        adapted = adapt_method(
            self._method,
            samples,
            config,
            self.options.num_steps,
            learning_rate=rate,
            anchor=self._anchor,
            device=self._device,
        )
        before, after = (
            mean_loss(method, samples, batch_size=config.global_batch_size, device=self._device)
            for method in (self._method, adapted)
        )
        record = AdaptationRecord(
            num_steps=self.options.num_steps,
            learning_rate=rate,
            num_pairs=len(samples),
            loss_before=before,
            loss_after=after,
        )
        return adapted, record

    def _samples(self, item: FootageItem, decode: DecodeOptions) -> tuple[list[dict[str, Tensor]], str | None]:
        """Return the clip's samples, or why there are none."""
        num_frames = probe(item).num_frames if decode.fps is None else None
        if num_frames is None:
            num_frames = sum(1 for _ in iterate_frames(item, decode))
        usable = _PairFilter()
        try:
            samples = clip_samples(
                (frame.image for frame in iterate_frames(item, decode)),
                choose_pairs(num_frames, self._experiment, self.options.max_pairs),
                self._method,
                self._estimator,
                max_side=self.options.max_side,
                is_usable=usable,
            )
        except DatasetError:
            return [], f"{num_frames} frame{'s' if num_frames != 1 else ''} make no pair at the gaps of the training"
        except InputError as error:  # frames too small for the estimator
            return [], str(error)
        return samples, None if samples else usable.explain()


def adapt_method(
    method: Method,
    samples: Sequence[Mapping[str, Tensor]],
    config: OptimisationConfig,
    num_steps: int,
    *,
    learning_rate: float,
    anchor: MaskTerm | None = None,
    device: str = "cpu",
) -> Method:
    """Return a copy of ``method`` after ``num_steps`` updates on ``samples``; ``method`` itself stays as it is.

    The result depends on the arguments only: batches and all other draws follow from the seed of the configuration. A
    step whose loss is not finite changes nothing. Frozen parameters are shared with ``method``. The pseudo-labels of
    ``anchor`` are the masks before the first update.
    """
    frozen = {id(parameter): parameter for parameter in method.parameters() if not parameter.requires_grad}
    adapted = copy.deepcopy(method, frozen).to(memory_format=torch.channels_last).to(device)
    if anchor:
        samples = [{**each, anchor.name: _foreground(adapted.eval(), each, anchor, device)} for each in samples]
    objective = Objective(adapted, [anchor] if anchor else [])
    schedule = {"warmup_steps": 0, "decay_power": 0.0, "decay_horizon_steps": None}
    config = config.model_copy(update={"learning_rate": learning_rate, **schedule})
    optimiser = build_optimiser(adapted.train(), config)
    for layer in adapted.modules():
        if isinstance(layer, nn.modules.batchnorm._BatchNorm):
            layer.eval()
    for step in range(config.num_steps, config.num_steps + num_steps):
        words = np.random.Philox(np.random.SeedSequence((config.seed, step))).random_raw(config.global_batch_size)
        batch = _stacked([samples[int(word % len(samples))] for word in words.tolist()])
        train_step(objective, batch, optimiser, config, step=step, rank=0, device=torch.device(device))
    return adapted.eval()


def anchor_term(model: LoadedModel) -> MaskTerm | None:
    """Return the mask loss that the method asks for, or that replaces the training's teacher; otherwise None."""
    roles = model.roles
    weight = model.method.anchor_weight or model.experiment.teacher.mask_weight
    if not (weight and roles and model.method.has_stable_roles):
        return None
    most = max(roles.num_foreground)
    return TeacherMasks(weight, [segment for segment, count in enumerate(roles.num_foreground) if count == most])


@torch.no_grad()
def _foreground(method: Method, sample: Mapping[str, Tensor], anchor: MaskTerm, device: str) -> Tensor:
    masks = method.training_loss({name: value[None].to(device) for name, value in sample.items()}).masks
    assert masks is not None  # the method has stable roles
    return (group_mask(masks[0], tuple(anchor.segments)) > 0.5).half().cpu()


def adaptation_rate(config: OptimisationConfig) -> float:
    """Return the training's final learning rate, but at least a tenth of its peak rate."""
    return max(learning_rate_at(config.num_steps - 1, config), MIN_RATE_FRACTION * config.learning_rate)


@torch.no_grad()
def mean_loss(
    method: Method, samples: Sequence[Mapping[str, Tensor]], *, batch_size: int, device: str = "cpu"
) -> float:
    """Return the mean training loss over evenly spaced samples, two batches at most."""
    wanted = np.unique(np.linspace(0, len(samples) - 1, min(len(samples), _LOSS_BATCHES * batch_size)).round())
    chosen = [samples[int(index)] for index in wanted]
    total = 0.0
    for start in range(0, len(chosen), batch_size):
        batch = _stacked(chosen[start : start + batch_size])
        on_device = {name: value.to(device) for name, value in batch.items()}
        total += float(method.training_loss(on_device).total) * min(batch_size, len(chosen) - start)
    return total / len(chosen)


class _PairFilter:
    """Rejects blank and static frame pairs, and counts them to explain why a clip has no samples."""

    def __init__(self) -> None:
        self.num_flat = 0
        self.num_still = 0

    def __call__(self, pair: FramePair) -> bool:
        flat = int(pair.image.max()) - int(pair.image.min()) <= FLAT_LEVELS
        length_px = pair.flow.nan_to_num(0.0).square().sum(0).sqrt()
        # without optical flow, assume that there is motion
        moves = length_px.numel() == 0 or bool((length_px > NO_MOTION_PX).float().mean() > _MIN_MOVING_FRACTION)
        self.num_flat += flat
        self.num_still += not flat and not moves
        return not flat and moves

    def explain(self) -> str:
        if self.num_flat + self.num_still == 0:
            return "the clip ended before its first frame pair"
        if self.num_flat:
            return f"of the sampled frames, {self.num_flat} are of one flat colour and {self.num_still} do not move"
        return f"nothing moves in the {self.num_still} sampled frame pairs"


def _stacked(samples: Sequence[Mapping[str, Tensor]]) -> dict[str, Tensor]:
    return {name: torch.stack([sample[name] for sample in samples]) for name in samples[0]}

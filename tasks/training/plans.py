"""The plan of a training: its stored inputs, samples, loss terms, initial weights, and what the gate judges it by.

The loop, the gate and the flows read a ``TrainingPlan``, so that they need not tell the kinds of training apart.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from torch import Tensor

from model.methods import build_method
from model.methods.base import Method
from model.methods.detector import Detector, DetectorConfig
from model.methods.gwm_cue import GwmCueConfig
from model.objective import FootageLabels, MaskTerm, MotionMasks, TeacherMasks
from model.weights import load_state_dict
from tasks.base.errors import ConfigError
from tasks.base.text import plural
from tasks.dataset.catalog import open_dataset
from tasks.dataset.keyframes import CACHED_PARTS, split_keyframes
from tasks.dataset.snapshot import DatasetPin
from tasks.dataset.windows import WindowSample
from tasks.experiment.config import ExperimentConfig
from tasks.registry.model_files import ModelFiles, load_motion_model, read_model_files, same_architecture
from tasks.registry.registry import realtime_files
from tasks.training.data.loader import KeyframeReader, PairReader
from tasks.training.data.selection import labelled_windows
from tasks.training.data.sources import open_pairs
from tasks.training.data.teachers import TEACHERS, producer_key, teacher_key
from tasks.training.detector.annotated import training_labels
from tasks.training.detector.labels import Teachers
from tasks.training.detector.rounds import NO_OBJECTS, DetectorRounds, has_labels
from tasks.weights.bundled import DETECTOR_NETWORK, GWM_MODEL

Pins = Sequence[DatasetPin]

_MIN_KEYFRAMES = 30  # about ten seconds
_LOGIT_SCALE = 0.25  # of the bundled head at the start of a training

# A detector that trains for longer on little footage learns its teacher's errors.
_MIN_DETECTOR_STEPS = 300
_STEPS_PER_LABELLED_FRAME = 10
_STEPS_PER_KEYFRAME = 6

_REFERENCE_BATCH = 8  # of teacher.steps_per_keyframe


@dataclass(frozen=True, kw_only=True)
class TrainingPlan:
    """What an experiment needs around the training loop."""

    experiment: ExperimentConfig
    sample: WindowSample | None = None
    """The windows of a run that has chosen them already."""
    pairs: Callable[[Pins], PairReader]
    """Opens the frame pairs that are trained on."""
    episodes: Callable[[Pins, Method], DetectorRounds] | None = None
    """Replaces ``pairs`` for a method that makes its own samples from runs of frames."""
    teacher: str | None = None
    """The preset whose pseudo-labels are stored before the training, for a sample of ``max_frames`` frames."""
    head_labels: str | None = None
    """The key of pseudo-labels that replace the teacher's in the windows that have them."""
    max_frames: int = 0
    producer: str | None = None
    """The key of the cached keyframes, if the pairs come from them."""
    bundled: Callable[[], ModelFiles | None] = lambda: None
    """Returns the model that a training without an initial model starts from."""
    starting_state: Callable[[Method, Mapping[str, Tensor]], Mapping[str, Tensor]] = lambda method, state: state
    """Fits the weights of the bundled or initial model to the method."""
    teacher_term: Callable[[float], MaskTerm] = TeacherMasks
    """Returns the loss on the teacher's pseudo-labels, given its weight."""
    baseline: Callable[[], ModelFiles | None] = lambda: None
    """Returns the bundled model that a user would run without this training; None is the default pipeline."""
    must_beat_no_model: bool = False
    """Whether the first model of a name is rejected if it is worse than ``baseline``."""
    warning: Callable[[Pins], str | None] = lambda pins: None
    """Returns why the training will gain little on these datasets."""
    obstacle: Callable[[Pins], str | None] = lambda pins: None
    """Returns why the training would fail on these datasets, once they have their pseudo-labels."""

    @property
    def splits(self) -> bool:
        """Whether the last fifth of each training window is held out."""
        return bool(self.producer) or self.experiment.method.predictor == "objects"

    def windows(self, pins: Pins) -> WindowSample:
        """Return the windows that get pseudo-labels."""
        return self.sample or labelled_windows(pins, self.experiment.data, self.max_frames)

    def num_keyframes(self, pins: Pins) -> int:
        """Return the number of cached keyframes that are trained on."""
        return sum(len(split_keyframes(each)[0]) for each in self.windows(pins).training) if self.splits else 0

    def num_steps(self, pins: Pins) -> int:
        """Return the experiment's steps, or more if they grow with the footage. A larger batch needs fewer.

        A detector learns a few labelled frames, or little footage, in fewer steps.
        """
        num_keyframes = self.num_keyframes(pins)
        num_samples = _REFERENCE_BATCH * self.experiment.teacher.steps_per_keyframe * num_keyframes
        grown = round(num_samples / self.experiment.optimisation.global_batch_size)
        least = self.experiment.optimisation.num_steps
        if (labels := self.experiment.labels).fraction:
            least = min(least, _MIN_DETECTOR_STEPS + _STEPS_PER_LABELLED_FRAME * labels.num_frames)
        elif self.episodes:
            least = min(least, _MIN_DETECTOR_STEPS + _STEPS_PER_KEYFRAME * num_keyframes)
        return max(least, grown)

    def mask_terms(self, method: Method) -> list[MaskTerm]:
        """Return the terms that are added to the method's own loss; raises ConfigError if there is no loss at all."""
        terms: list[MaskTerm] = []
        if weight := self.experiment.optimisation.motion_mask_weight:
            terms.append(MotionMasks(load_motion_model().method, weight, is_only_loss=not method.has_own_loss))
        if weight := self.experiment.teacher.mask_weight:
            terms.append(self.teacher_term(weight))
        if not (terms or method.has_own_loss or self.teacher):
            raise ConfigError(
                f"optimisation.motion_mask_weight=0: {type(method).__name__} has no loss besides the motion "
                "pseudo-labels; expected a weight above 0, such as 1"
            )
        return terms


def plan_training(
    experiment: ExperimentConfig, sample: WindowSample | None = None, head_labels: str | None = None
) -> TrainingPlan:
    """Return the plan of an experiment; raises ConfigError for settings that exclude each other."""
    plan = TrainingPlan(
        experiment=experiment,
        sample=sample,
        head_labels=head_labels,
        pairs=lambda pins: open_pairs(pins, experiment.data),
        warning=lambda pins: _flow_warning(experiment, pins),
    )
    if experiment.labels.fraction and not learns_from_labels(experiment):
        raise ConfigError(
            f"labels.fraction={experiment.labels.fraction:g}: expected 0, because only the presets detector and "
            "realtime learn from labels"
        )
    if experiment.teacher.mask_weight:
        plan = _on_keyframes(plan)
    return _BY_METHOD.get(experiment.method.name, lambda plan, _: plan)(plan, experiment.method)


def learns_from_labels(experiment: ExperimentConfig) -> bool:
    """Return whether a training can use the frames that people have labelled."""
    return isinstance(experiment.method, DetectorConfig)


def _on_keyframes(plan: TrainingPlan) -> TrainingPlan:
    method = plan.experiment.method
    teacher = plan.experiment.teacher
    _require_label_free(teacher.preset)
    if missing := set(build_method(method).reads) - set(CACHED_PARTS):
        raise ConfigError(
            f"teacher.mask_weight={teacher.mask_weight}: expected 0, because the method {method.name} reads "
            f"{', '.join(sorted(missing))}, which cached keyframes lack; use a preset on DINOv2"
        )
    producer = producer_key(teacher.preset, method.frozen_tokens)
    plan = replace(plan, teacher=teacher.preset, max_frames=teacher.max_frames, producer=producer)
    return replace(plan, pairs=lambda pins: KeyframeReader(plan.windows(pins).training, producer))


def _require_label_free(teacher: str) -> None:
    label_free = [name for name, preset in TEACHERS.items() if not preset.supervised_model]
    if teacher not in label_free:
        raise ConfigError(f"teacher.preset={teacher}: expected one of {', '.join(label_free)}")


def _detector(plan: TrainingPlan, config: DetectorConfig) -> TrainingPlan:
    _require_own_loss(plan.experiment, "detector")
    teacher = plan.experiment.teacher
    plan = replace(plan, teacher=teacher.preset, max_frames=teacher.max_frames, must_beat_no_model=True)
    teachers = Teachers(teacher_key(teacher.preset), plan.head_labels)
    if config.for_streams:
        plan = replace(plan, baseline=realtime_files)

    def rounds(pins: Pins, method: Method) -> DetectorRounds:
        assert isinstance(method, Detector)
        fraction = plan.experiment.labels.fraction
        return DetectorRounds(method, plan.windows(pins), teachers, training_labels(pins) if fraction else {}, fraction)

    def obstacle(pins: Pins) -> str | None:
        return None if has_labels(plan.windows(pins), teachers, config) else NO_OBJECTS

    return replace(plan, episodes=rounds, obstacle=obstacle, bundled=realtime_files, starting_state=_detector_state)


def _detector_state(method: Method, state: Mapping[str, Tensor]) -> Mapping[str, Tensor]:
    """Widen the network of a detector. A model of another kind stands for the bundled network."""
    assert isinstance(method, Detector)
    prefix = "network."
    own = {name.removeprefix(prefix): value for name, value in state.items() if name.startswith(prefix)}
    weights = method.network.state_from(own if "threshold" in state else load_state_dict(DETECTOR_NETWORK))
    return method.state_dict() | {prefix + name: value for name, value in weights.items()}


def _require_own_loss(experiment: ExperimentConfig, kind: str) -> None:
    for key, value, expected in (
        ("optimisation.motion_mask_weight", experiment.optimisation.motion_mask_weight, "0"),
        ("teacher.mask_weight", experiment.teacher.mask_weight, "0"),
        ("refinement.enabled", experiment.refinement.enabled, "false"),
    ):
        if value:
            raise ConfigError(f"{key}={str(value).lower()}: expected {expected}, since a {kind} has its teacher")


def _cue(plan: TrainingPlan, config: GwmCueConfig) -> TrainingPlan:
    if not plan.teacher:
        raise ConfigError("teacher.mask_weight=0: expected more; the preset gwm_dinov2 trains GWM's loss alone")

    def bundled() -> ModelFiles | None:
        head = read_model_files(str(GWM_MODEL)) if config.starts_from_bundled else None
        dino = replace(config.dino, decoder="upsampling") if config.dino.decoder == "linear" else config.dino
        plain = plan.experiment.model_copy(update={"method": replace(config, dino=dino, learns_from_footage=False)})
        return head if head and same_architecture(head.experiment, plain) else None

    if config.learns_from_footage:
        plan = replace(plan, teacher_term=FootageLabels)
    if config.dino.decoder == "linear":
        plan = replace(plan, starting_state=_linear_state)
    return replace(plan, bundled=bundled, must_beat_no_model=True, warning=partial(_little_footage_warning, plan))


def _linear_state(method: Method, state: Mapping[str, Tensor]) -> Mapping[str, Tensor]:
    """Keep the linear layer of the bundled head, which was trained to work without the convolutions too.

    That head is confident that an unknown object is background, and a saturated softmax passes no gradient. Scaling the
    layer down keeps its segments, and lets the footage overrule them. A linear model is returned unchanged.
    """
    linear = {name: value for name, value in state.items() if not name.startswith("network.detail.")}
    if len(linear) == len(state):
        return state
    return linear | {name: _LOGIT_SCALE * value for name, value in linear.items() if name.startswith("network.embed.")}


def _little_footage_warning(plan: TrainingPlan, pins: Pins) -> str | None:
    if (count := plan.num_keyframes(pins)) >= _MIN_KEYFRAMES:
        return None
    return (
        f"the training has only {plural(count, 'keyframe')}, so the model may be worse than the default pipeline on "
        "other footage: add videos, or store more of long ones with --keep-everything"
    )


_BY_METHOD: dict[str, Callable[[TrainingPlan, Any], TrainingPlan]] = {
    "gwm_cue": _cue,
    "detector": _detector,
}


def _flow_warning(experiment: ExperimentConfig, pins: Pins) -> str | None:
    if "flow" not in build_method(experiment.method).reads:
        return None
    for pin in (pin for pin in pins if not pin.uri.startswith("scenes:")):
        if any(video.recipe.flow_estimator.startswith("dis") for video in open_dataset(pin.uri, pin.version).videos):
            return f"{pin.uri} has DIS flow; to reproduce a paper, ingest the footage with --estimator raft-large"
    return None

"""The settings of a training that follow from its champion, its datasets and its hardware."""

from __future__ import annotations

from collections.abc import Sequence

from model.methods import build_method
from model.methods.detector import DetectorConfig
from tasks.dataset.catalog import open_dataset
from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot
from tasks.experiment.config import ExperimentConfig
from tasks.experiment.presets import Override
from tasks.registry.model_files import same_architecture
from tasks.registry.runs import flatten
from tasks.training.data.selection import held_out, percent_to_hold_out
from tasks.training.data.teachers import unpinned_teacher
from tasks.training.detector.annotated import training_labels
from tasks.training.driver.upgrade import settings_to_pass_on, was_sized_for_gpus
from tasks.training.plans import learns_from_labels, plan_training

_FRACTION = "labels.fraction"
_LABELLED_FRACTION = 0.5
_RATE = "optimisation.learning_rate"
_LABELLED_RATE = 6e-3  # few steps must move the network further than pseudo-labels do
_MIN_OBJECTS_FOR_RATE = 80  # with fewer, the network forgets more than it learns
_BATCH = "optimisation.global_batch_size"


def cpu_batch_size(config: ExperimentConfig, preset: ExperimentConfig, overrides: Sequence[Override]) -> int | None:
    """Return the preset's batch for a detector whose user has chosen none, now or when its training was started."""
    default = preset.optimisation.global_batch_size
    is_default = config.optimisation.global_batch_size == default or was_sized_for_gpus(config)
    is_chosen = any(_BATCH in flatten({key: value}) for key, value in overrides)
    return default if isinstance(config.method, DetectorConfig) and is_default and not is_chosen else None


def inherited_overrides(trained: ExperimentConfig, preset: ExperimentConfig) -> list[Override]:
    """Return the overrides that turn a preset into a model's stored experiment, except for steps that grow."""
    stored = settings_to_pass_on(trained, preset)
    shipped = flatten(preset.model_dump(mode="json"))
    if trained.teacher.steps_per_keyframe:
        stored.pop("optimisation.num_steps", None)
    if isinstance(trained.method, DetectorConfig):  # these follow the present hardware and request
        del stored[_BATCH], stored["teacher.steps_per_keyframe"], stored["method.learns_from_head"]
    stored.pop("labels.num_frames", None)
    if not trained.labels.fraction:  # its dataset may have got labels since
        stored.pop(_FRACTION, None)
    if "teacher.preset" in stored:  # an alias may name a better teacher by now
        stored["teacher.preset"] = unpinned_teacher(str(stored["teacher.preset"]))
    return [Override(key, value) for key, value in stored.items() if value != shipped.get(key)]


def hold_out(wanted: ExperimentConfig, champion: ExperimentConfig | None, snapshot: DatasetSnapshot) -> list[Override]:
    """Return the override that holds videos out for the gate: the champion's, so that they stay held out.

    A training with a teacher needs none, because it always holds out windows. Nothing is held out if no video
    would be left to train on.
    """
    if plan_training(wanted).teacher or wanted.data.held_out_percent:
        return []
    percent = (champion.data.held_out_percent if champion else 0) or percent_to_hold_out(snapshot)
    if len(held_out(snapshot, percent).videos) == len(snapshot.videos):
        percent = 0
    return [Override("data.held_out_percent", percent)]


def label_overrides(
    wanted: ExperimentConfig,
    overrides: Sequence[Override],
    pins: Sequence[DatasetPin],
    earlier: Sequence[ExperimentConfig],
) -> list[Override]:
    """Return the overrides by which a training uses its datasets' labels, unless ``overrides`` turn that off.

    A model is not label-free either if one of the ``earlier`` ones that it starts or learns from was not.
    """
    chosen = {name for key, value in overrides for name in flatten({key: value})}
    fraction = wanted.labels.fraction if _FRACTION in chosen else _LABELLED_FRACTION * learns_from_labels(wanted)
    frames = [each for own in training_labels(pins).values() for each in own] if fraction else []
    count = len(frames)
    num_frames = max([count, *(each.labels.num_frames for each in earlier)])
    is_rich = sum(len(each.objects) for each in frames) >= _MIN_OBJECTS_FOR_RATE
    rate = [Override(_RATE, _LABELLED_RATE)] if is_rich and _RATE not in chosen else []
    return [Override(_FRACTION, fraction if count else 0.0), Override("labels.num_frames", num_frames), *rate]


def stored_gap_overrides(wanted: ExperimentConfig, pins: Sequence[DatasetPin]) -> list[Override]:
    """Return the override that trains on the stored gaps of excerpts, if these lack the gaps of a paper's preset."""
    stored = [open_dataset(pin.uri, pin.version) for pin in pins if not pin.uri.startswith("scenes:")]
    recipes = {video.recipe for snapshot in stored for video in snapshot.videos}
    lacks_gaps = any(each.excerpt_budget and each.gaps and set(wanted.data.gaps) - set(each.gaps) for each in recipes)
    reads_pairs = lacks_gaps and not plan_training(wanted).teacher and "flow" in build_method(wanted.method).reads
    return [Override("data.gaps_from", "recipe")] if reads_pairs else []


def can_fine_tune(trained: ExperimentConfig, wanted: ExperimentConfig) -> bool:
    """Return whether a training can start from a model: if both have the same architecture, or it widens a detector."""
    if isinstance(trained.method, DetectorConfig) and isinstance(wanted.method, DetectorConfig):
        return trained.method.width <= wanted.method.width
    return same_architecture(trained, wanted)

"""The settings with which a retraining continues the champion's training."""

from __future__ import annotations

from collections.abc import Sequence

from model.methods import build_method
from model.methods.detector import DetectorConfig
from model.methods.realtime import StudentConfig
from tasks.dataset.catalog import open_dataset
from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot
from tasks.experiment.config import ExperimentConfig
from tasks.experiment.presets import Override
from tasks.registry.model_files import same_architecture
from tasks.registry.runs import flatten
from tasks.training.data.selection import held_out, percent_to_hold_out
from tasks.training.data.teachers import unpinned_teacher
from tasks.training.plans import plan_training
from tasks.training.state.interrupted import unfinished_config
from tasks.training.state.run_folder import Training

# Decides whose batch follows the hardware. The workers then size it themselves, by ``TrainingJob.sized_for``.
#
# Release 0.6.0 wrote the size into the experiment instead, and widened the network.

_BATCH = "optimisation.global_batch_size"
_LEGACY_KEYS = (_BATCH, "teacher.steps_per_keyframe", "method.width")


def cpu_batch_size(config: ExperimentConfig, preset: ExperimentConfig, overrides: Sequence[Override]) -> int | None:
    """Return the preset's batch for a detector whose user has chosen none, now or when its training was started."""
    default = preset.optimisation.global_batch_size
    is_default = config.optimisation.global_batch_size == default or has_legacy_size(config)
    is_chosen = any(_BATCH in flatten({key: value}) for key, value in overrides)
    return default if isinstance(config.method, DetectorConfig) and is_default and not is_chosen else None


def has_legacy_size(config: ExperimentConfig) -> bool:
    """Return whether release 0.6.0 has sized this detector for GPUs: 24 samples and 3 steps per keyframe for each."""
    num_gpus, rest = divmod(config.optimisation.global_batch_size, 24)
    return isinstance(config.method, DetectorConfig) and not rest and config.teacher.steps_per_keyframe == 3 * num_gpus


def legacy_size_overrides(wanted: Training, runs_root: str) -> list[Override]:
    """Return the overrides that continue the same training if release 0.6.0 has left it unfinished on GPUs."""
    if not isinstance(wanted.experiment.method, DetectorConfig):
        return []
    free_keys = {"num_steps", *(key.rpartition(".")[2] for key in _LEGACY_KEYS)}
    started = unfinished_config(runs_root, wanted, free_keys)
    if started is None or not has_legacy_size(started):
        return []
    values = flatten(started.model_dump(mode="json"))
    return [Override(key, values[key]) for key in _LEGACY_KEYS]


# The settings with which a retraining continues the champion's training.


def inherited_overrides(trained: ExperimentConfig, preset: ExperimentConfig) -> list[Override]:
    """Return the overrides that turn a preset into a model's stored experiment, except for steps that grow.

    Of a student, only the teacher is passed on to the detector that today's preset trains.
    """
    if isinstance(trained.method, StudentConfig):
        teacher = unpinned_teacher(trained.method.teacher)
        return [Override("teacher.preset", teacher)] if teacher != preset.teacher.preset else []
    stored, shipped = (flatten(each.model_dump(mode="json")) for each in (trained, preset))
    if trained.teacher.steps_per_keyframe:
        del stored["optimisation.num_steps"]
    if isinstance(trained.method, DetectorConfig):  # these follow the present hardware and request
        del stored["optimisation.global_batch_size"], stored["teacher.steps_per_keyframe"]
        del stored["method.learns_from_head"]
    if has_legacy_size(trained) and stored["method.width"] == 2:  # chosen by the GPU, not by the user
        del stored["method.width"]
    if stored.get("method.learns_from_footage") is False:  # of an earlier release, which only copied its teacher
        del stored["method.learns_from_footage"]
    if (stored.get("method.dino.decoder"), shipped.get("method.dino.decoder")) == ("upsampling", "linear"):
        del stored["method.dino.decoder"]  # a former default, whose frozen convolutions hide the objects of a new field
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

"""Turns the settings that an earlier release has chosen for a training into those with which it continues today."""

from __future__ import annotations

import re
from collections.abc import Iterator, Set
from typing import Any

from model.methods.detector import DetectorConfig
from model.methods.realtime import StudentConfig
from tasks.experiment.config import ExperimentConfig
from tasks.experiment.presets import Override
from tasks.registry.runs import flatten
from tasks.training.state.checkpoint import latest_checkpoint
from tasks.training.state.interrupted import runs_named
from tasks.training.state.run_folder import RunFolder, Training

_GPU_SIZE_KEYS = ("optimisation.global_batch_size", "teacher.steps_per_keyframe", "method.width")


def was_sized_for_gpus(config: ExperimentConfig) -> bool:
    """Return whether release 0.6.0 has sized this detector for GPUs: 24 samples and 3 steps per keyframe for each."""
    num_gpus, rest = divmod(config.optimisation.global_batch_size, 24)
    return isinstance(config.method, DetectorConfig) and not rest and config.teacher.steps_per_keyframe == 3 * num_gpus


def settings_to_pass_on(trained: ExperimentConfig, preset: ExperimentConfig) -> dict[str, Any]:
    """Return a model's settings by their keys, without those that only its release has chosen.

    Of a student, only the teacher is passed on to the detector that today's preset trains.
    """
    if isinstance(trained.method, StudentConfig):
        return {"teacher.preset": trained.method.teacher}
    stored, shipped = (flatten(each.model_dump(mode="json")) for each in (trained, preset))
    if was_sized_for_gpus(trained) and stored["method.width"] == 2:
        del stored["method.width"]
    if stored.get("method.learns_from_footage") is False:  # 0.4.0 only copied its teacher
        del stored["method.learns_from_footage"]
    if (stored.get("method.dino.decoder"), shipped.get("method.dino.decoder")) == ("upsampling", "linear"):
        del stored["method.dino.decoder"]  # a former default, whose frozen convolutions hide the objects of a new field
    return stored


def unfinished_gpu_size(wanted: Training, runs_root: str) -> list[Override]:
    """Return the overrides that continue the same training if release 0.6.0 has left it unfinished on GPUs."""
    if isinstance(wanted.experiment.method, DetectorConfig):
        for folder, started in _unfinished(wanted, runs_root, {"optimisation.num_steps", *_GPU_SIZE_KEYS}):
            if was_sized_for_gpus(started.experiment) and latest_checkpoint(folder.checkpoints):
                values = flatten(started.experiment.model_dump(mode="json"))
                return [Override(key, values[key]) for key in _GPU_SIZE_KEYS]
    return []


def unfinished_steps(wanted: Training, runs_root: str) -> int | None:
    """Return the steps of the same training if an earlier release has left it unfinished.

    Release 0.6.0 gave little footage all steps of the preset. Those before it recorded no dataset's content, drew
    another sample of a large dataset, and did not count the steps in samples.
    """
    for _, started in _unfinished(wanted, runs_root, {"optimisation.num_steps"}):
        num_steps = started.experiment.optimisation.num_steps
        if not started.datasets[0].content or num_steps == wanted.experiment.optimisation.num_steps:
            return num_steps
    return None


def _unfinished(wanted: Training, runs_root: str, free_keys: Set[str]) -> Iterator[tuple[RunFolder, Training]]:
    """Yield the unfinished runs that differ from ``wanted`` only in these settings."""
    for folder, started in runs_named(runs_root, f"(.*-)?{re.escape(wanted.experiment.name)}"):
        # That hash is filled in when a run starts.
        changed = {key.removeprefix("experiment.") for key in started.changes(wanted) if "features_sha256" not in key}
        if changed <= free_keys and not folder.read("result") and folder.has_same_footage(started):
            yield folder, started

"""Decides whose batch follows the hardware. The workers then size it themselves, by ``TrainingJob.sized_for``.

Release 0.6.0 wrote the size into the experiment instead, and widened the network.
"""

from __future__ import annotations

from collections.abc import Sequence

from model.methods.detector import DetectorConfig
from tasks.experiment.config import ExperimentConfig
from tasks.experiment.presets import Override
from tasks.registry.runs import flatten
from tasks.training.state.interrupted import unfinished_config
from tasks.training.state.run_folder import Training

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

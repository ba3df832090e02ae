"""Continues the training of legacy students, whose preset ``realtime`` now trains another network."""

from __future__ import annotations

from collections.abc import Sequence

from model.methods import StudentConfig
from tasks.dataset import DatasetPin
from tasks.experiment import ExperimentConfig, resolve_experiment
from tasks.former import tell
from tasks.registry import read_experiment, resolve_model
from tasks.settings import Settings
from tasks.storage import location
from tasks.training.driver._train import default_training_id
from tasks.training.state import Training, find_run_folder, latest_checkpoint

_PRESET = (  # of b47bc6c
    "method={name: realtime, max_pixels: 61440}",
    "data={gaps: [1], cache_mb: 0}",
    "optimisation={optimiser: muon, num_steps: 1800, learning_rate: 0.012, gradient_clip_norm: 2.0, warmup_steps: 30, "
    "precision: auto}",
    "recording={checkpoint_every_steps: 250, pictures_every_steps: 1800}",
)


def legacy_overrides(
    preset: ExperimentConfig,
    overrides: Sequence[str],
    datasets: Sequence[DatasetPin],
    initial_model: str | None,
    settings: Settings,
) -> list[str]:
    """Return ``overrides``, after those that restore the earlier preset if the call continues a legacy student.

    It does if ``initial_model`` is one, or if an earlier release left the same call unfinished.
    """
    if not preset.method.is_causal:
        return list(overrides)
    restored = [*_PRESET, *overrides]
    if initial_model is not None:
        method = read_experiment(location(resolve_model(initial_model, settings))).method
        is_continued = isinstance(method, StudentConfig) and not method.is_causal
    else:
        legacy, first = resolve_experiment({"name": preset.name}, restored), datasets[0]
        name = default_training_id(legacy, first.uri, first.version, None, datasets[1:])
        run = find_run_folder(settings.runs_root, name, Training(experiment=legacy, datasets=tuple(datasets)))
        is_continued = run.read("result") is None and latest_checkpoint(run.checkpoints) is not None
    if is_continued:
        tell("continuing a student of an earlier release; a new training would fine-tune the bundled realtime model")
    return restored if is_continued else list(overrides)

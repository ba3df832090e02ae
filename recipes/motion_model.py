"""Training script of the motion network: three stages on rendered scenes, then a weight average of the last two."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from tasks.base.settings import Settings
from tasks.experiment.config import ExperimentConfig, resolve_experiment
from tasks.registry.model_files import load_model, save_model
from tasks.storage.location import Location
from tasks.training.driver.train import TrainingResult, train


@dataclass(frozen=True)
class Stage:
    """One training run, on the scenes that ``random_scene`` renders for the seeds 0 to ``num_scenes - 1``."""

    num_scenes: int
    num_steps: int
    learning_rate: float
    warmup_steps: int


STAGES = (Stage(1600, 2200, 2e-3, 100), Stage(600, 600, 1e-3, 30), Stage(500, 600, 1e-3, 30))
SHORT_STAGES = (Stage(4, 10, 2e-3, 0), Stage(3, 5, 1e-3, 0), Stage(2, 5, 1e-3, 0))


def train_motion_model(
    preset: ExperimentConfig, stages: Sequence[Stage], out: Location, settings: Settings
) -> list[TrainingResult]:
    """Train each stage from the weights of the previous one, and save the mean of the last two models in ``out``."""
    results: list[TrainingResult] = []
    for stage in stages:
        schedule = [
            f"optimisation.{key}={getattr(stage, key)}" for key in ("num_steps", "learning_rate", "warmup_steps")
        ]
        experiment = resolve_experiment(preset.model_dump(mode="json"), schedule)
        previous = results[-1].model_uri if results else None
        results.append(train(experiment, f"scenes:{stage.num_scenes}", None, settings, initial_model=previous))
    before, last = (load_model(result.model_uri) for result in results[-2:])
    earlier = before.method.state_dict()
    for name, tensor in last.method.state_dict().items():
        if tensor.is_floating_point():  # not the batch counters of batch normalisation
            tensor.lerp_(earlier[name], 0.5)
    save_model(out, last.method, experiment=last.experiment, provenance=last.provenance)
    return results

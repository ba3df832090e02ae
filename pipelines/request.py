"""What ``gwm train``, ``gwm retrain`` and ``gwm refine`` ask for."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass

from pipelines.runtime.preset import AUTO, MethodName
from tasks.experiment.presets import Override

_DEFAULT_METHOD: MethodName = "gwm"


@dataclass(frozen=True, kw_only=True)
class Retraining:
    """The registered name whose ``champion`` is challenged. With ``anew``, training does not start from it.

    ``lost_champion`` takes the place of a champion whose files are missing or damaged.
    """

    name: str
    champion: str | None = None
    lost_champion: str | None = None
    anew: bool = False


@dataclass(frozen=True, kw_only=True)
class TrainingRequest:
    """A call of one of the three commands.

    Attributes:
        datasets: with their versions. None is that of the training that is resumed, or else the latest.
        preset: ``AUTO`` is the champion's in a retraining, or else the default of ``method``.
        refined_model: run the refinement stages of this model's own config, in place of a preset.
        training_id: resume this training; by default, the same request resumes the same training.
        workers: replaces ``GWM_TRAIN_WORKERS``.
    """

    datasets: Sequence[tuple[str, int | None]]
    preset: str = AUTO
    method: MethodName = _DEFAULT_METHOD
    overrides: Sequence[str | Override] = ()
    initial_model: str | None = None
    refined_model: str | None = None
    retraining: Retraining | None = None
    training_id: str | None = None
    register_as: str | None = None
    workers: int | None = None

    @property
    def wants_best_masks(self) -> bool:
        """Whether the user named no preset, method or model, and so expects no worse masks than without one."""
        return self.preset == AUTO and self.method == _DEFAULT_METHOD and self.refined_model is None


def training_id_prefix(model: str) -> str:
    """Return the prefix of this model's retraining ids: a hash, as model names allow characters that ids do not."""
    return f"retrain-{hashlib.sha256(model.encode()).hexdigest()[:12]}-"

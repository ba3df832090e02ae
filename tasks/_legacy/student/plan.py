"""The plan of a student's training."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, cast

from torch import Tensor

from model.methods import Method, Student, StudentConfig
from model.weights import load_state_dict
from tasks._legacy.student.fine_tuning import FineTuning
from tasks._legacy.student.material import student_warning, window_material
from tasks._legacy.student.reader import PseudoLabelReader
from tasks.registry import realtime_files
from tasks.training.plans import Pins, TrainingPlan, _require_own_loss
from tasks.weights import INSTANCE_NETWORK


def student_plan(plan: TrainingPlan, config: StudentConfig) -> TrainingPlan:
    """Add the samples, the teacher and the baseline of a student."""
    experiment = plan.experiment
    _require_own_loss(experiment, "student")

    def episodes(pins: Pins, method: Method) -> FineTuning:
        assert isinstance(method, Student)
        return FineTuning(method, window_material(plan.windows(pins).training, config))

    plan = replace(plan, teacher=config.teacher, max_frames=config.labelled_frames)
    plan = replace(plan, warning=lambda pins: student_warning(experiment, pins, plan.sample))
    plan = replace(plan, baseline=realtime_files)
    if config.is_causal:
        plan = replace(plan, bundled=realtime_files)
        return replace(plan, episodes=cast(Any, episodes), starting_state=_student_state, must_beat_no_model=True)
    return replace(plan, pairs=lambda pins: PseudoLabelReader(plan.windows(pins).training, config))


def _student_state(method: Method, state: Mapping[str, Tensor]) -> Mapping[str, Tensor]:
    """Add the bundled instance network to weights that have none, or drop theirs if the student has none."""
    prefix = "instances."
    known = {**{prefix + name: value for name, value in load_state_dict(INSTANCE_NETWORK).items()}, **state}
    own = {name: known.get(name, value) for name, value in method.state_dict().items() if name.startswith(prefix)}
    return {name: value for name, value in state.items() if not name.startswith(prefix)} | own

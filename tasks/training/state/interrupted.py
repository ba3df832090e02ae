"""Finds the dataset versions of an interrupted training, so that it resumes although its datasets have grown."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress

from tasks.base.errors import GwmError, StorageError
from tasks.dataset.snapshot import DatasetPin
from tasks.experiment.config import ExperimentConfig
from tasks.registry.registry import absolute_reference
from tasks.storage.location import location
from tasks.training.state.checkpoint import latest_checkpoint
from tasks.training.state.preemption import is_stop_requested
from tasks.training.state.run_folder import SECOND_STAGE, RunFolder, Training

Pins = tuple[DatasetPin, ...]
StagesOf = Callable[[Pins], Sequence[ExperimentConfig]]
"""Returns the stages that a call would train on some dataset versions."""

_Runs = list[tuple[RunFolder, Training]]


def recorded_pins(runs_root: str, training_id: str) -> Pins:
    """Return the dataset versions that the training with this id was started with; none if it is new."""
    started = RunFolder(root=location(runs_root) / training_id.partition(SECOND_STAGE)[0]).begun()
    return started.datasets if started else ()


def interrupted_pins(
    runs_root: str,
    name: str,
    uris: Sequence[str],
    stages_of: StagesOf,
    initial_model: str | None,
    *,
    awaits_decision: bool = False,
) -> Pins:
    """Return the dataset versions of the newest training of a call if it was interrupted, otherwise none.

    A training without a checkpoint has nothing to lose, and one that ended in an error such as divergence would fail
    again. Neither counts as interrupted.

    Args:
        name: the part of the generated training ids that precedes the dataset version.
        uris: the normalised URIs of the call's datasets.
        awaits_decision: a finished training counts too, because the call ends only with the promotion gate.
    """
    runs = runs_named(runs_root, re.escape(name))
    candidates = [(run, started) for run, started in runs if [pin.uri for pin in started.datasets] == list(uris)]
    if not awaits_decision and all(run.read("result") for run, _ in candidates):
        return ()
    candidates.sort(key=lambda each: [pin.version for pin in each[1].datasets], reverse=True)
    tried = set[Pins]()
    for run, started in candidates:
        pins = started.datasets
        if pins in tried or not run.has_same_footage(started):
            continue
        tried.add(pins)
        if stages := _started_stages(runs, stages_of(pins), pins, initial_model):
            last = stages[-1]
            if last.read("result") is not None:
                return pins if awaits_decision else ()
            has_progress = len(stages) > 1 or latest_checkpoint(last.checkpoints) is not None
            return pins if has_progress and not _has_failed(last) else ()
    return ()


def runs_named(runs_root: str, pattern: str) -> _Runs:
    """Return the runs whose generated id has a name that matches a regular expression, with their records."""
    generated = re.compile(rf"{pattern}-v\d+-[0-9a-f]{{12}}({SECOND_STAGE}.*)?")
    runs = []
    for folder in location(runs_root).list_folders():
        run = RunFolder(root=folder)
        with suppress(GwmError, ValueError):  # a damaged record must not block other runs
            if generated.fullmatch(folder.name) and (started := run.begun()):
                runs.append((run, started))
    return runs


def _started_stages(runs: _Runs, stages: Sequence[ExperimentConfig], pins: Pins, model: str | None) -> list[RunFolder]:
    """Return the runs of the stages that were started. Each stage starts from the model of the one before it."""
    found = []
    for stage in stages:
        wanted = Training(experiment=stage, datasets=pins, initial_model=model and absolute_reference(model))
        run = next((run for run, started in runs if not started.differences(wanted)), None)
        if run is None:
            break
        found.append(run)
        model = run.model.uri
    return found


def _has_failed(run: RunFolder) -> bool:
    attempt = (run.read("owner") or {}).get("attempt", "")
    error = None if is_stop_requested(run, attempt) else run.failure_of(attempt)
    return error is not None and not isinstance(error, StorageError)

"""Flow ``compare-methods``: train methods on one dataset with the same budget, and score them on one benchmark.

Each method is a row of a table that ``ablate.py`` runs, so a later run reuses finished trainings and scores.
"""

from __future__ import annotations

from pathlib import PurePosixPath
from typing import Any

from prefect import flow

from pipelines.ablate import run_table
from pipelines.evaluate import BenchmarkName, find_model
from pipelines.runtime.environment import EXPERIMENTS, load_settings
from pipelines.training_steps import pin_version, train_preset
from tasks.base.errors import ConfigError
from tasks.base.local_paths import without_folder
from tasks.base.text import plural
from tasks.evaluation.ablation import AblationRequest, AblationRow, AblationTable
from tasks.evaluation.evaluate import describe_model
from tasks.experiment.config import available_presets
from tasks.experiment.presets import Override
from tasks.storage.location import location

SMALL_PRESETS = {"gwm": "gwm_unet_davis16", "amd": "amd_davis16", "imas": "imas_davis16"}
"""The preset that a bare method name stands for; each is sized for two CPU cores."""

TRIAL_STEPS = 10  # timed for each method, to convert a budget in minutes into steps


@flow(name="compare-methods")
def compare_methods(
    methods: list[str],
    root: str,
    benchmark: BenchmarkName = "davis16",
    dataset: str | None = None,
    steps: int | None = None,
    minutes: float | None = None,
    overrides: list[str] | None = None,
    sequences: list[str] | None = None,
    out: str | None = None,
    json_file: str | None = None,
) -> dict[str, Any]:
    """Train and score several methods, reusing earlier trainings and scores.

    Args:
        methods: Method names, presets, or references of trained models.
        root: Folder of the benchmark.
        benchmark: Benchmark to score on.
        dataset: Training dataset.
        steps: Budget of each training in steps; give either this or minutes.
        minutes: Budget of each training in minutes.
        overrides: Overrides for all presets.
        sequences: Names of the sequences to score; all by default.
        out: Folder for the page and the scores; by default below GWM_HOME.
        json_file: Where to write a copy of the table.

    Raises:
        AblationError: A row failed. It is raised after all other rows have run, and holds the table.
    """
    table = comparison_table(list(dict.fromkeys(methods)), dataset, steps, minutes, overrides or [])
    request = AblationRequest(
        table=table,
        experiment="",  # every row has its own
        benchmark=benchmark,
        root=root,
        dataset=dataset,
        sequences=tuple(sequences) if sequences else None,
        overrides=tuple(overrides or ()),
    )
    return run_table(request, location(out or load_settings().home_path / "comparisons"), json_file)


def comparison_table(
    methods: list[str], dataset: str | None, steps: int | None, minutes: float | None, overrides: list[str]
) -> AblationTable:
    """Return a row for each method; raises ConfigError if one needs training and the dataset or budget is missing."""
    presets = {name: preset for name in methods if (preset := preset_of(name)) is not None}
    rows = []
    for name in methods:
        if name not in presets:
            rows.append(AblationRow(name=short_name(name, methods), model=find_model(name)))
            continue
        if dataset is None or (steps is None) == (minutes is None):
            raise ConfigError(f"{name} will be trained: give a dataset, and either steps or minutes")
        fitting = steps or steps_within(minutes or 0, seconds_per_step(presets[name], overrides, dataset))
        rows.append(AblationRow(name=name, experiment=presets[name], sets=(f"optimisation.num_steps={fitting}",)))
    budget = plural(steps, "step") if steps else f"about {minutes} minutes"
    trained = ", ".join(f"{name} by preset {preset}" for name, preset in presets.items())
    return AblationTable(
        name="comparison",
        title="Methods side by side",
        rows=tuple(rows),
        note=f"trained for {budget} each: {trained}" if presets else "",
    )


def short_name(method: str, methods: list[str]) -> str:
    """Name a model without its local folders: ``.../<id>/model`` by its id. Namesakes get their place in the list."""

    def shortened(name: str) -> str:
        path = PurePosixPath(name)
        return path.parent.name if path.name == "model" else without_folder(name)

    name = shortened(method)
    return name if [*map(shortened, methods)].count(name) == 1 else f"{name} ({methods.index(method) + 1})"


def preset_of(name: str) -> str | None:
    """Return the preset that is trained for a name; None for the reference of a finished model."""
    if name in SMALL_PRESETS:
        return SMALL_PRESETS[name]
    return name if name in available_presets(EXPERIMENTS) else None


def seconds_per_step(preset: str, overrides: list[str], dataset: str) -> float:
    """Time a short trial training, whose result later calls reuse."""
    trial: list[str | Override] = [*overrides, Override("optimisation.num_steps", TRIAL_STEPS)]
    trained = train_preset(preset, trial, dataset, pin_version(dataset, None))
    return (describe_model(trained.model_uri).training_seconds or 1.0) / TRIAL_STEPS


def steps_within(minutes: float, seconds: float) -> int:
    """Return how many steps of ``seconds`` each fit into ``minutes``, at least one."""
    return max(1, int(60 * minutes / seconds))

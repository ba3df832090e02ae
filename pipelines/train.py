"""Flows ``train-gwm`` and ``refine-model``: train a preset, or refine a model, on a dataset version.

``train-gwm`` trains every method; the deployments ``train-amd`` and ``train-imas`` call it with another ``method``.
The steps of both flows are the Prefect tasks in ``training_steps.py``.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from prefect import flow

from pipelines import training_steps as steps
from pipelines.evaluate import BenchmarkName, evaluate_model, require_benchmark
from pipelines.reports.training import report_training
from pipelines.request import TrainingRequest
from pipelines.runtime.parameters import Natural, PresetOrAuto
from pipelines.runtime.preset import AUTO, MethodName
from pipelines.runtime.progress import log_step
from pipelines.segment import pin_model_version
from tasks.base.errors import ConfigError
from tasks.base.text import plural


@flow(name="train-gwm")
def train_gwm(
    dataset: str,
    experiment: PresetOrAuto | None = None,
    version: Natural | None = None,
    overrides: list[str] | None = None,
    register_as: str | None = None,
    training_id: str | None = None,
    initial_model: str | None = None,
    joint: list[str] | None = None,
    joint_versions: list[Natural] | None = None,
    benchmark: BenchmarkName | None = None,
    root: str | None = None,
    method: MethodName = "gwm",
    workers: Natural | None = None,
) -> dict[str, Any]:
    """Train a preset on a dataset version, and register the model in MLflow if a name is given.

    Args:
        dataset: Path or URI of the dataset.
        experiment: The preset; by default both ``gwm`` and ``detector``, of which the better model is kept.
        version: Dataset version; by default the latest, or that of the training that is resumed.
        overrides: Changes to the preset, such as ``optimisation.num_steps=500``.
        register_as: Name in MLflow's model registry. The first model of a name becomes its champion if it is
            shown to be no worse than the bundled weights.
        training_id: Resume this training. By default, the same parameters resume the same training.
        initial_model: Reference of a model to fine-tune; by default the bundled weights, or none.
        joint: Further datasets to train on. If their frame gaps differ, override ``data.gaps_from=recipe``.
        joint_versions: Their versions; by default the latest.
        benchmark: Score the finished model on this benchmark, such as ``reviewed``. Training never sees its labels.
        root: Folder of the benchmark.
        method: Whose preset is chosen if ``experiment`` names none.
        workers: Number of training workers, each with a GPU if there are any; by default ``GWM_TRAIN_WORKERS``.

    Returns:
        Ids, model references, the final metrics and, with a benchmark, the ``scores`` of ``evaluate_model``.
    """
    require_benchmark(benchmark, root)
    request = TrainingRequest(
        datasets=[(dataset, version), *paired(joint or [], joint_versions)],
        preset=experiment or AUTO,
        method=method,
        overrides=overrides or (),
        initial_model=initial_model,
        training_id=training_id,
        register_as=register_as,
        workers=workers,
    )
    result = _train(request)
    if benchmark and root:
        result["scores"] = evaluate_model(result["registered"] or result["model"], benchmark, root)
        log_step(f"scored {result['scores']['headline']:.3f} on {benchmark}")  # a subflow has a log of its own
    return result


@flow(name="refine-model")
def refine_model(
    model: str,
    dataset: str,
    version: Natural | None = None,
    overrides: list[str] | None = None,
    register_as: str | None = None,
    workers: Natural | None = None,
) -> dict[str, Any]:
    """Refine a trained model so that its masks follow image edges, and register the result if a name is given.

    Args:
        model: Reference of the model.
        dataset: Path or URI of the dataset.
        version: Dataset version; by default the latest, or that of the refinement that is resumed.
        overrides: Changes to the settings of the model's training, such as ``refinement.weight=3``.
        register_as: Name in MLflow's model registry.
        workers: Number of training workers, each with a GPU if there are any; by default ``GWM_TRAIN_WORKERS``.

    Returns:
        The same as ``train_gwm``.
    """
    request = TrainingRequest(
        datasets=[(dataset, version)],
        refined_model=pin_model_version(model),
        overrides=overrides or (),
        register_as=register_as,
        workers=workers,
    )
    return _train(request)


def _train(request: TrainingRequest) -> dict[str, Any]:
    """Run the steps of a training or a refinement, and report its result."""
    run = steps.resolve_request(request)
    with steps.exclusive(run):
        labels = steps.label_footage(run)
        model = steps.train_models(run, labels)
        comparison = steps.compare_with_baseline(run, model)
        decision = steps.decide_promotion(run, model, comparison)
        if decision and decision.promoted and decision.evidence:
            steps.compare_on_streams(decision.model, run.datasets[0].uri, run.datasets[0].version, wait_for=[decision])
    return report_training(labels, model, comparison, decision)


def paired(datasets: list[str], versions: list[int] | None) -> list[tuple[str, int | None]]:
    """Pair datasets with their versions; raises ConfigError unless all or none are given."""
    if versions is not None and len(versions) != len(datasets):
        raise ConfigError(
            f"{plural(len(versions), 'version')} for {plural(len(datasets), 'dataset')}: expected one for each, "
            "in the same order, or none"
        )
    wanted: Sequence[int | None] = versions if versions is not None else [None] * len(datasets)
    return list(zip(datasets, wanted, strict=True))

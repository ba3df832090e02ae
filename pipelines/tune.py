"""Flow ``tune-model``: choose hyperparameters without labels, and save a model that uses them."""

from __future__ import annotations

from typing import Annotated, Any

from prefect import flow, task

from pipelines.evaluate import FeatureSourceName, find_model
from pipelines.runtime.environment import load_settings
from pipelines.runtime.parameters import Preset, one_of
from pipelines.runtime.progress import Progress, publish_table
from pipelines.runtime.retries import retried
from pipelines.training_steps import pin_version, train_preset
from tasks.base.errors import ConfigError
from tasks.compute.allocation import select_device
from tasks.evaluation.tuning import (
    NUM_SEGMENTS,
    PARAMETERS,
    TunedOption,
    best_option,
    correlation,
    options_of_segments,
    save_tuned,
    score_options,
)
from tasks.experiment.presets import Override
from tasks.storage.location import location
from tasks.weights.features import MergingFeatures


@flow(name="tune-model")
def tune_model(
    parameters: list[Annotated[str, one_of(PARAMETERS)]],
    dataset: str,
    model: str | None = None,
    experiment: Preset | None = None,
    segments: list[int] | None = None,
    overrides: list[str] | None = None,
    features: FeatureSourceName = "colour",
    feature_weights: str | None = None,
    feature_sha256: str | None = None,
    out: str | None = None,
) -> dict[str, Any]:
    """Choose hyperparameters by motion-appearance alignment, and save a model that uses them.

    Args:
        parameters: Names of the hyperparameters to tune; ``gwm tune --help`` lists them.
        dataset: Footage to measure the alignment on, and to train on.
        model: Reference of a trained model; give either this or experiment.
        experiment: Preset to train.
        segments: Numbers of segments to try, with one training each; 3, 4 and 5 by default.
        overrides: Overrides of the preset.
        features: Appearance features: colour, decoder, motion, or dino (which needs weights).
        feature_weights: DINO weights.
        feature_sha256: SHA-256 of those weights.
        out: Folder for the model; by default below GWM_HOME.
    """
    require_known(parameters, model, experiment)
    version = pin_version(dataset, None)
    by = MergingFeatures(name=features, weights=feature_weights, sha256=feature_sha256)

    def trained(*sets: Override) -> str:
        return train_preset(str(experiment), [*(overrides or []), *sets], dataset, version).model_uri

    if NUM_SEGMENTS not in parameters:
        folder = trained() if model is None else find_model(model)
        return publish_choice(score_model(folder, dataset, version, by), parameters, folder, out)
    folders = {}
    scored = {}
    for count in segments or [3, 4, 5]:
        folders[count] = trained(Override("method.num_segments", count))
        scored[count] = score_model(folders[count], dataset, version, by)
    by_count = options_of_segments(scored)
    best = int(best_option(by_count, NUM_SEGMENTS).value)
    return publish_choice([*by_count, *scored[best]], parameters, folders[best], out)


def require_known(parameters: list[str], model: str | None, experiment: str | None) -> None:
    """Raise ConfigError for parameters that do not exist or can not be tuned on what is given."""
    unknown = [name for name in parameters if name not in PARAMETERS]
    if unknown or not parameters:
        raise ConfigError(f"parameters {', '.join(unknown) or '(none)'}: expected some of {', '.join(PARAMETERS)}")
    if (model is None) == (experiment is None):
        raise ConfigError("give either a finished model or a preset to train")
    if NUM_SEGMENTS in parameters and experiment is None:
        raise ConfigError(f"{NUM_SEGMENTS} can not be changed in a finished model: give a preset to train")


@task(**retried(10))
def score_model(folder: str, dataset: str, version: int, by: MergingFeatures) -> list[TunedOption]:
    """Return the candidate values of a model's hyperparameters, each with its alignment."""
    with Progress("measure alignment", key="tune") as progress:
        return score_options(folder, dataset, version, by, device=select_device(load_settings()), on_progress=progress)


@task(**retried(2, 10))
def publish_choice(options: list[TunedOption], parameters: list[str], folder: str, out: str | None) -> dict[str, Any]:
    """Save the tuned model, and attach the table of candidates to the flow run."""
    shown = [option for name in parameters for option in options if option.parameter == name]
    chosen = {name: best_option(options, name) for name in parameters}
    rows = [
        {
            "parameter": option.parameter,
            "value": str(option.value),
            "alignment": option.alignment,
            "J (decides nothing)": option.j,
            "chosen": "yes" if option is chosen[option.parameter] else "",
        }
        for option in shown
    ]
    publish_table(rows, key="tuning", description="Options by the alignment of motion and appearance")
    target = out or str(load_settings().home_path / "tuned" / location(folder).parent.name)
    return {
        "rows": rows,
        "chosen": {name: option.value for name, option in chosen.items()},
        "correlation": correlation(shown),
        "model": save_tuned(folder, target, options, parameters),
    }

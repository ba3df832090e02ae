"""Settings chosen without labels, from the command's arguments to a model that has them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pipelines.tune import require_known, tune_model
from tasks.base.errors import ConfigError
from tasks.registry.model_files import load_model
from tests.tasks.support.training_data import write_dataset


@pytest.mark.usefixtures("prefect_server")
def test_a_model_is_trained_for_each_number_of_segments(tmp_path: Path) -> None:
    result = tune_model(
        ["num_segments", "object_channel"],
        write_dataset(tmp_path / "dataset", num_frames=(5, 4)),
        experiment="debug",
        segments=[2, 3],
        overrides=["optimisation.num_steps=2"],
        out=str(tmp_path / "tuned"),
    )
    by_count = [row for row in result["rows"] if row["parameter"] == "num_segments"]
    assert [row["value"] for row in by_count] == ["2", "3"]
    assert [row["chosen"] for row in result["rows"]].count("yes") == 2
    assert result["correlation"] is None  # this dataset has no annotations
    model = load_model(result["model"])
    assert model.method.num_segments == result["chosen"]["num_segments"]
    assert model.roles is not None
    assert (model.roles.object_segment, model.roles.rule) == (result["chosen"]["object_channel"], "fixed")


@pytest.mark.parametrize(
    ("parameters", "given", "message"),
    [
        (["segments"], {"model": "m"}, "parameters segments: expected some of num_segments"),
        ([], {"model": "m"}, r"parameters \(none\)"),
        (["merging"], {}, "either a finished model or a preset"),
        (["merging"], {"model": "m", "experiment": "debug"}, "either a finished model or a preset"),
        (["num_segments"], {"model": "m"}, "can not be changed in a finished model"),
    ],
)
def test_what_can_not_be_tuned_is_told(parameters: list[str], given: dict[str, Any], message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        require_known(parameters, **{"model": None, "experiment": None, **given})

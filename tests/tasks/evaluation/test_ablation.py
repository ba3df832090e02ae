"""The paper's tables as data, and what running one comes to; nothing is trained here."""

from __future__ import annotations

import json
import pickle
import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tasks.base.errors import AblationError, ConfigError, DatasetError, ModelNotFoundError
from tasks.dataset.catalog import open_dataset
from tasks.evaluation.ablation import (
    AblationPlan,
    AblationRequest,
    AblationRow,
    AblationTable,
    ablation_tables,
    find_table,
    plan_ablation,
    why_unfit,
)
from tasks.evaluation.comparison import row_record, table_document, table_page, table_rows
from tasks.experiment.config import ExperimentConfig, resolve_experiment
from tasks.storage.location import location
from tasks.training.state.job import generated_id
from tasks.weights.features import MergingFeatures
from tests.tasks.support.moving_square import square_clip, write_davis
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import write_dataset

TABLES = ablation_tables()


def resolve(experiment: str, overrides: Sequence[str]) -> ExperimentConfig:
    return resolve_experiment({"name": experiment}, overrides)


@pytest.fixture
def planned(tmp_path: Path) -> Any:
    """Plans a table for a small dataset and a small benchmark in the layout of DAVIS."""
    write_davis(tmp_path / "davis", {"camel": square_clip(5), "cows": square_clip(5)})
    common = {
        "experiment": "base",
        "benchmark": "davis16",
        "root": str(tmp_path / "davis"),
        "dataset": write_dataset(tmp_path / "dataset", num_frames=(5, 4)),
    }

    def plan(table: str | AblationTable, **changes: Any) -> AblationPlan:
        found = find_table(table) if isinstance(table, str) else table
        request = AblationRequest(**{**common, "table": found, **changes})
        return plan_ablation(request, resolve, location(tmp_path))

    return plan


@pytest.mark.parametrize("name", list(TABLES))
def test_every_row_is_an_experiment_of_its_own(name: str) -> None:
    table = TABLES[name]
    told_apart = {
        (resolve("base", [*table.sets, *row.sets]).fingerprint(), row.estimator, row.baseline, row.adapt_steps, row.crf)
        for row in table.rows
    }
    assert len(told_apart) == len(table.rows) == len({row.name for row in table.rows})
    printed = [j for row in table.rows for j in row.paper.values()]
    assert all(10 < values[0] <= values[-1] < 90 for values in printed)  # J, then the oracle's
    assert bool(printed) == ("Table" in table.source)


def test_rows_tell_what_looks_alike_by_pretrained_features() -> None:
    """As the papers of IMAS and RCF do: a network's own features can not tell."""
    tables = (TABLES["imas"], TABLES["rcf"])
    refined = [resolve("base", [*table.sets, *row.sets]).refinement for table in tables for row in table.rows]
    constrained = [(config.features, config.feature_weights) for config in refined if config.constraint != "none"]
    assert constrained == [("dino", "dino-vit-s8-timm")] * 4


def test_rows_are_chosen_in_the_tables_order(planned: Any) -> None:
    plan = planned("motion-models-x-objectives", rows=("quadratic-blended", "constant-mixture"))
    assert [row.row.name for row in plan.rows] == ["constant-mixture", "quadratic-blended"]
    with pytest.raises(ConfigError, match="rows cubic are not in table motion-models: expected some of constant"):
        planned("motion-models", rows=("cubic",))
    with pytest.raises(ConfigError, match="no ablation table 'gaps': expected one of motion-models"):
        planned("gaps")
    with pytest.raises(ConfigError, match=r"--set 'method.objective=blended': table objectives sets"):
        planned("objectives", overrides=("method.objective=blended",))


@pytest.mark.slow
def test_a_row_is_known_by_what_decides_its_numbers(planned: Any) -> None:
    by_segments = planned("segments")
    by_model = planned("motion-models")
    k4 = by_segments.rows[2]
    quadratic = by_model.rows[2]
    assert (k4.row.name, quadratic.row.name) == ("k4", "quadratic")
    assert k4.scores == quadratic.scores  # the same training and the same evaluation: done once
    assert len({row.scores for row in by_segments.rows}) == 4
    assert generated_id(resolve("base", k4.overrides), [open_dataset(str(k4.dataset)).pin], None) in k4.scores
    for changes in (
        {"sequences": ("camel",)},
        {"merging": MergingFeatures(name="colour")},
        {"overrides": ("optimisation.seed=7",)},
    ):
        assert planned("segments", **changes).rows[2].scores != k4.scores


def test_a_rebuilt_dataset_does_not_get_the_scores_of_the_old_one(planned: Any, tmp_path: Path) -> None:
    before = planned("segments").rows[0]
    shutil.rmtree(tmp_path / "dataset")
    write_dataset(tmp_path / "dataset", num_frames=(5, 4, 6))
    after = planned("segments").rows[0]
    assert (after.dataset, after.version) == (before.dataset, before.version)
    assert after.scores != before.scores


def test_datasets_that_can_not_be_compared_are_told(planned: Any, tmp_path: Path) -> None:
    plan = planned("flow-sources")
    assert [row.row.name for row in plan.rows if row.rejection is None] == ["dis"]
    reference = open_dataset(plan.request.dataset)
    arflow = AblationRow(name="arflow", estimator="arflow")

    def why(row: AblationRow, sequences: Sequence[str] = (), num_videos: int = 2, **recipe: Any) -> str | None:
        videos = [replace(video, recipe=video.recipe.model_copy(update=recipe)) for video in reference.videos]
        given = replace(reference, uri="other", videos=tuple(videos[:num_videos]))
        return why_unfit(row, given, reference, sequences)

    other_flow = {"flow_estimator": "arflow", "flow_weights_sha256": "0" * 64}
    assert why(arflow, **other_flow) is None
    assert "expected arflow: gwm ingest" in str(why(arflow))
    assert "differ in max_side" in str(why(arflow, **other_flow, max_side=64))
    assert "hold different videos" in str(why(arflow, num_videos=1, **other_flow))
    unseen = AblationRow(name="zero-shot", unseen=True)
    assert why(unseen, ["camel", "cows"]) is None
    assert "holds 1 of the 2 sequences that are scored, such as clip_1" in str(why(unseen, ["camel", "clip_1"]))
    with pytest.raises(DatasetError):
        planned("flow-sources", datasets={"pwc": str(tmp_path / "none")})


def test_baselines_need_no_dataset_and_trainings_do(planned: Any) -> None:
    plan = planned("dino-clustering", dataset=None)
    assert [(row.dataset, row.rejection) for row in plan.rows] == [(None, None)] * 3
    with pytest.raises(ConfigError, match="give the dataset with --dataset"):
        planned("segments", dataset=None)


def test_rows_may_have_a_preset_of_their_own_or_a_finished_model(planned: Any, tmp_path: Path) -> None:
    rows = (
        AblationRow(name="first", experiment="other"),
        AblationRow(name="second"),
        AblationRow(name="third", model=saved_model(tmp_path / "model")),
    )
    plan = planned(AblationTable(name="comparison", title="", rows=rows), overrides=("optimisation.seed=7",))
    assert [row.experiment for row in plan.rows] == ["other", "base", "base"]
    assert [row.dataset is None for row in plan.rows] == [False, False, True]
    assert location(plan.rows[0].scores).name.startswith("other-v0-")
    with pytest.raises(ModelNotFoundError):
        planned(AblationTable(name="comparison", title="", rows=(AblationRow(name="gone", model=str(tmp_path)),)))


def test_ours_stands_beside_the_papers(planned: Any) -> None:
    plan = planned("segments", rows=("k2", "k4"))
    k2, k4 = plan.rows
    location(k4.scores).write_bytes(json.dumps(evaluation()).encode())
    records = [row_record(plan, k2, "failed", "TrainingError: a | b"), row_record(plan, k4, "reused")]
    failed, shown = table_rows(records)
    assert (shown["J label-free"], shown["J ground truth per frame"], shown["J oracle per frame"]) == (0.6, 0.5, 0.7)
    assert (shown["J paper"], shown["oracle paper"], shown["outcome"]) == (0.795, 0.815, "reused")
    assert (failed["J label-free"], failed["J paper"]) == (None, 0.745)
    assert failed["outcome"] == "failed: TrainingError: a | b"

    document = json.loads(json.dumps(table_document(plan, records)))
    assert "our J covers 2 sequences of davis16, the paper's all" in document["notes"]
    assert "checkpoint of k4: last step" in document["notes"]
    assert document["rows"][1]["paper"] == {"J": 0.795, "oracle J": 0.815}
    assert document["rows"][1]["overrides"] == ["method.motion_model=quadratic", "method.num_segments=4"]
    drawn = {"annotation": "data:annotation", "label-free foreground": "data:foreground"}
    page = table_page(document, {"k4": {"camel": drawn}})
    assert all(text in page for text in ("79.5", "TrainingError: a | b", "camel, cows", "2.00 M", "1.5 min"))
    assert (page.count("data:annotation"), page.count("data:foreground")) == (1, 1)


def test_a_table_names_no_local_folder(planned: Any, tmp_path: Path) -> None:
    plan = planned("segments", rows=("k2", "k4"), overrides=(f"refinement.feature_weights={tmp_path}/dino.pth",))
    k2, k4 = plan.rows
    location(k4.scores).write_bytes(json.dumps(evaluation()).encode())
    records = [row_record(plan, k2, "failed", f"{k2.dataset} is damaged"), row_record(plan, k4, "reused")]
    document = table_document(plan, records)
    assert tmp_path.name not in json.dumps(document) + table_page(document, {})
    failed, reused = document["rows"]
    assert (document["root"], failed["dataset"], failed["reason"]) == ("davis", "dataset", ".../dataset is damaged")
    assert (reused["model"], reused["overrides"][0]) == ("models:/birds/1", "refinement.feature_weights=dino.pth")


def evaluation() -> dict[str, Any]:
    """The part of an evaluation's JSON that a table reads, with scores that it must leave out."""
    label = {"measure": "J", "protocol": "gwm"}
    chosen = {"label-free": 0.6, "ground-truth-per-frame": 0.5, "oracle-per-frame": 0.7}
    scores = [{**label, "foreground": name, "value": value} for name, value in chosen.items()]
    others = [{**score, **other, "value": 0.1} for score in scores for other in ({"measure": "F"}, {"protocol": "rcf"})]
    return {
        "headline": scores[0],
        "scores": others + scores,
        "checkpoint": "last step",
        "seconds_per_frame": 0.25,
        "model": {"reference": "models:/birds/1", "num_parameters": 2_000_000, "training_seconds": 90.0},
    }


def test_the_error_of_a_table_carries_it_between_processes() -> None:
    error = pickle.loads(pickle.dumps(AblationError("1 of 2 rows failed", [{"row": "k2"}])))
    assert (str(error), error.table) == ("1 of 2 rows failed", [{"row": "k2"}])

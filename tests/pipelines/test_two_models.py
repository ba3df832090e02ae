"""The default training gives a head and a detector, of which the gate keeps one."""

from pathlib import Path

import numpy as np
import pytest

import gwm
from pipelines.resolve import Retraining, TrainingRequest, resolve
from pipelines.runtime.environment import EXPERIMENTS, load_settings
from pipelines.train import train_gwm
from tasks.base.options import RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.dataset.pseudo_labels import write_pseudo_labels
from tasks.experiment.config import load_experiment
from tasks.promotion.decide import is_no_worse
from tasks.promotion.ledger import read_decisions
from tasks.registry.model_files import load_model, read_description
from tasks.registry.registry import resolve_model
from tasks.registry.runs import open_run
from tasks.registry.versions import list_models
from tasks.storage.location import location
from tasks.training.data.teachers import teacher_key
from tasks.training.plans import plan_training
from tasks.weights.bundled import GWM_MODEL
from tests.tasks.ingest.test_excerpts import ingest
from tests.tasks.support import passing_ball
from tests.tasks.support.training_data import write_dataset
from tests.tasks.training.detector.test_detector import RADII, balls


def presets_of(dataset, champion=None, **fields):
    retraining = champion and Retraining(name="cats", champion=champion)
    run = resolve(TrainingRequest(datasets=[(dataset, None)], retraining=retraining, **fields), load_settings())
    return [each.stages[0] for each in (run, run.rival) if each]


@pytest.mark.usefixtures("pretrained_weights")
def test_both_are_trained_unless_the_request_fits_only_one(tmp_path, monkeypatch):
    monkeypatch.setattr("pipelines.resolve.find_version", lambda *_: None)
    monkeypatch.setattr("pipelines.resolve.is_no_model", lambda *_: False)
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,))
    for fields, names in (
        ({}, ["gwm", "detector"]),
        ({"champion": str(GWM_MODEL)}, ["gwm", "detector"]),
        ({"preset": "gwm"}, ["gwm"]),
        ({"initial_model": str(GWM_MODEL)}, ["gwm"]),
        ({"overrides": ["method.loss_weight=0.1"]}, ["gwm"]),
        ({"overrides": ["method.width=2"]}, ["detector"]),
        ({"overrides": ["teacher.preset=default-sam2", "method.width=1"]}, ["detector"]),
        ({"method": "amd"}, ["amd_dinov2"]),
    ):
        assert [each.name for each in presets_of(dataset, **fields)] == names, fields
    for each in presets_of(dataset, overrides=["optimisation.num_steps=7", "teacher.max_frames=99"]):
        assert (each.optimisation.num_steps, each.teacher.max_frames) == (7, 99)


def test_a_papers_preset_trains_on_the_gaps_that_excerpts_have(tmp_path):
    video = passing_ball.write(tmp_path / "yard.mp4", balls(0)[0])
    ingest([str(video)], tmp_path / "dataset", RecipeRequest(excerpts=True, estimator="dis"))
    (clip,) = open_dataset(str(tmp_path / "dataset")).clips
    assert [list(clip.flow_frames(gap)) for gap in clip.recipe.gaps] == [[0, 8, 16], [2, 10, 18]]
    for preset, source in (("imas_davis16", "recipe"), ("amd_davis16", "experiment")):
        assert presets_of(str(tmp_path / "dataset"), preset=preset)[0].data.gaps_from == source


def labelled(folder, num_known, num_clips, speed_px=2.0):
    """Return a dataset of rolling balls, of which the default pipeline is said to have found the largest."""
    videos = [
        passing_ball.write(folder / f"{seed}.mp4", balls(seed, speed_px=speed_px)[0]) for seed in range(num_clips)
    ]
    ingest(list(map(str, videos)), folder / "dataset", RecipeRequest(excerpts=True, estimator="dis"))
    pin = open_dataset(str(folder / "dataset")).pin
    for window in plan_training(load_experiment("gwm", EXPERIMENTS)).windows([pin]).windows:
        ids = balls(int(window.clip.clip))[1]
        ids *= ids <= num_known
        masks = (ids > 0) * np.uint8(255)
        write_pseudo_labels(window, teacher_key("default"), masks, coarse=masks, ids=ids.astype(np.uint16))
    return pin.uri


@pytest.mark.minutes(cpu=5)
@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("prefect_server", "pretrained_weights")
def test_one_run_has_both_models_and_the_better_one_is_the_champion(tmp_path, monkeypatch):
    monkeypatch.setattr("tasks.promotion.champion.prefers_detector", is_no_worse)  # also on two clips
    dataset = labelled(tmp_path, num_known=2, num_clips=2)
    overrides = ["optimisation.num_steps=100", "optimisation.global_batch_size=4"]
    result = train_gwm(dataset, overrides=overrides, register_as="balls")
    settings = load_settings()
    assert result["choice"].startswith("the detector")
    assert result["decision"].startswith("promoted: better than the default pipeline: object F1")
    (version,) = list_models(settings, name="balls")
    run = open_run(settings, result["mlflow_run"])
    metrics = run._client.get_run(version.run_id).data.metrics
    assert metrics["train/loss"] == metrics["detector/train/loss"] != metrics["head/train/loss"]
    assert metrics["gate/model/objects_per_frame"] > metrics["gate/baseline/objects_per_frame"] == 2
    assert metrics["gate/model/recall"] > metrics["gate/baseline/recall"]
    assert run.tags()["gwm.choice"] == result["choice"]
    for reference, method in (("", "gwm_cue"), ("/detector", "detector")):
        folder = location(resolve_model(f"runs:/{run.run_id}{reference}", settings))
        assert read_description(folder)["experiment"]["method"]["name"] == method
    assert Path(result["page"]).read_text().count("<img") == 12

    champion = "models:/balls@champion"
    known = gwm.segment(balls(7)[0], model=champion, fps=10)
    assert len(known.objects) == len(RADII)
    again = train_gwm(dataset, overrides=overrides, register_as="balls", training_id=None)
    assert (again["registered"], again["already_finished"]) == (result["registered"], True)
    on_streams, _ = read_decisions("balls", settings)
    assert (on_streams.kind, on_streams.evidence.is_streamed) == ("cameras", True)
    assert ("cameras" in version.aliases) == on_streams.promoted
    head, detector = presets_of(dataset, champion=version.reference)
    assert (head.name, detector.optimisation.num_steps) == ("gwm", 1200)
    assert load_model(str(resolve_model(champion, settings))).experiment.name == "detector"


@pytest.mark.minutes(cpu=2)
@pytest.mark.usefixtures("prefect_server", "pretrained_weights")
def test_a_detector_learns_from_the_head_where_the_teacher_has_found_nothing(tmp_path):
    dataset = labelled(tmp_path, num_known=0, num_clips=1)
    assert "other_model" in train_gwm(dataset, overrides=["optimisation.num_steps=2"])
    assert len(list(Path(dataset).glob("pseudo_labels/head-*/*.npz"))) == 1


@pytest.mark.minutes
@pytest.mark.usefixtures("prefect_server", "pretrained_weights")
def test_footage_without_a_verified_object_gives_only_the_head(tmp_path, caplog):
    dataset = labelled(tmp_path, num_known=0, num_clips=1, speed_px=0.0)
    result = train_gwm(dataset, overrides=["optimisation.num_steps=2"])
    assert result["choice"] == "the head on DINOv2, because no object is verified for a detector"
    assert "no detector is trained: no object of the teacher lasts" in caplog.text
    assert "other_model" not in result

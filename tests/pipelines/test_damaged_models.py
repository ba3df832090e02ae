"""A champion whose files are lost, and each way on that the message advises."""

import os
import shutil

import pytest

from pipelines.retrain import retrain_on_new_footage
from pipelines.runtime.environment import load_settings
from pipelines.train import train_gwm
from tasks.base.errors import WeightsError
from tasks.promotion.evidence import Decision
from tasks.promotion.ledger import roll_back
from tasks.registry.registry import resolve_model
from tasks.registry.versions import find_version
from tasks.storage.location import location
from tests.tasks.support.training_data import write_dataset

pytestmark = [pytest.mark.minutes(cpu=1), pytest.mark.usefixtures("prefect_server")]

CHAMPION = "models:/cats@champion"
SHORT = ["data.gaps=[1,-1]", "optimisation.num_steps=2"]


@pytest.fixture(autouse=True)
def _every_model_wins(tmp_path, monkeypatch):
    monkeypatch.setenv("GWM_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("GWM_TRAIN_WORKERS", "0")
    monkeypatch.setattr("tasks.promotion.ledger.decide", lambda *_: Decision(promote=True, reason="any"))


def champions_folder():
    """Return where MLflow stores the champion, and delete the local copies."""
    shutil.rmtree(load_settings().home_path / "models", ignore_errors=True)
    return location(find_version(CHAMPION, load_settings()).artifact_uri).local_path


def complaint():
    with pytest.raises(WeightsError) as raised:
        resolve_model(CHAMPION, load_settings())
    (line,) = str(raised.value).splitlines()
    assert "server" not in line
    return line


def test_a_retraining_replaces_a_lost_champion_without_new_footage(tmp_path, rendered):
    given = ([str(rendered / "footage")], str(tmp_path / "dataset"), "cats", "debug", ["optimisation.num_steps=2"])
    retrain_on_new_footage(*given)
    shutil.rmtree(champions_folder())
    assert complaint().startswith("the files of models:/cats/1 are missing")
    assert complaint().endswith("`gwm retrain` with `--register cats`")
    result = retrain_on_new_footage(*given)
    assert (result["outcome"], result["challenger"]) == ("promoted", "models:/cats/2")
    assert resolve_model(CHAMPION, load_settings()).is_dir()


def test_the_same_training_restores_its_model_and_a_rollback_is_advised_only_if_it_works(tmp_path):
    given = {"dataset": write_dataset(tmp_path / "dataset", num_frames=(4,)), "experiment": "debug"}
    train_gwm(**given, overrides=SHORT, register_as="cats")
    weights = champions_folder() / "data" / "package" / "model.safetensors"
    os.truncate(weights, 100)
    assert f"{weights} has SHA-256" in complaint()
    assert train_gwm(**given, overrides=SHORT, register_as="cats")["already_finished"]
    assert weights.stat().st_size > 100

    retrain_on_new_footage([], **given, model="cats", overrides=SHORT, force=True, allow_empty=True)
    shutil.rmtree(champions_folder())
    assert complaint().endswith("return to version 1 by `gwm rollback cats`")
    roll_back("cats", "lost", load_settings())
    assert resolve_model(CHAMPION, load_settings()).is_dir()
    shutil.rmtree(champions_folder())
    assert "rollback" not in complaint()

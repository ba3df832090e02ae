from __future__ import annotations

import os
import sys
from pathlib import Path

import mlflow.pyfunc
import numpy as np
import pytest
import torch

from model.methods import build_method
from tasks.base.errors import InputError, ModelNotFoundError
from tasks.base.settings import Settings
from tasks.registry.model_files import Provenance, load_model, save_model
from tasks.registry.pyfunc import log_model
from tasks.registry.registry import MODELS_KEPT, register_model, resolve_model
from tasks.registry.runs import find_or_create_run, open_run
from tasks.registry.versions import delete_version, find_alias, find_version, list_models, quick_version, set_alias
from tasks.served_model import ServedModel
from tasks.storage.location import location
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import frame_of, local_settings, tiny_experiment


def logged_run(settings: Settings, name: str) -> str:
    """A run with a freshly made model; return the run's id."""
    torch.manual_seed(len(name))  # differs between the two names
    experiment = tiny_experiment()
    folder = location(settings.home_path / "packages" / name)
    save_model(folder, build_method(experiment.method), experiment=experiment, provenance=Provenance(training_id=name))
    run = find_or_create_run(settings, name, tags={}, params={})
    assert log_model(run, folder) == f"runs:/{run.run_id}/model"
    return run.run_id


def trained_as(path: Path) -> str | None:
    return load_model(str(path)).provenance.training_id


@pytest.fixture(scope="module")
def versions(settings: Settings) -> dict[str, str]:
    """Two versions of the model gwm, the second of which is the champion; run ids by training."""
    runs = {name: logged_run(settings, name) for name in ("first", "second")}
    assert register_model(settings, name="gwm", run_id=runs["first"]).version == 1
    assert register_model(settings, name="gwm", run_id=runs["second"]).version == 2
    set_alias(settings, name="gwm", alias="champion", version=2)
    return runs


@pytest.mark.slow
def test_a_model_that_was_used_before_needs_no_mlflow_client(
    settings: Settings, versions: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    references = ("models:/gwm/1", "models:/gwm@champion")
    listed = list_models(settings, name="gwm")
    folders = [resolve_model(reference, settings) for reference in references]
    monkeypatch.setitem(sys.modules, "mlflow", None)  # importing it now fails
    assert tuple(find_version(reference, settings) for reference in references) == listed
    assert [resolve_model(reference, settings) for reference in references] == folders
    for unknown in ("models:/gwm/3", "models:/gwm@other", "models:/other/1"):
        assert quick_version(unknown, settings.tracking_uri) is None


def test_every_kind_of_reference_leads_to_its_model(settings: Settings, versions: dict[str, str]) -> None:
    assert trained_as(resolve_model("models:/gwm@champion", settings)) == "second"
    assert trained_as(resolve_model("models:/gwm/1", settings)) == "first"
    assert trained_as(resolve_model(f"runs:/{versions['first']}", settings)) == "first"
    assert trained_as(resolve_model(f"runs:/{versions['second']}/model", settings)) == "second"
    folder = settings.home_path / "packages" / "first"
    assert resolve_model(str(folder), settings) == folder
    assert resolve_model(folder.as_uri(), settings) == folder
    training_run = settings.home_path / "run"
    saved_model(training_run / "model")
    assert resolve_model(str(training_run), settings) == training_run / "model"
    assert register_model(settings, name="gwm", run_id=versions["first"]).version == 1  # again, without a new version


def test_remote_models_are_fetched_once(settings: Settings) -> None:
    place = location("memory://models/remote")
    experiment = tiny_experiment()
    save_model(place, build_method(experiment.method), experiment=experiment, provenance=Provenance(training_id="far"))
    fetched = resolve_model("memory://models/remote", settings)
    assert trained_as(fetched) == "far"
    before = (fetched / "model.safetensors").stat().st_mtime_ns
    for number in range(MODELS_KEPT):
        (other := fetched.with_name(f"{number:016x}")).mkdir()
        os.utime(other, (number, number))  # used long ago
    assert resolve_model("memory://models/remote", settings) == fetched
    assert (fetched / "model.safetensors").stat().st_mtime_ns == before
    (place / "model.json").write_bytes((place / "model.json").read_bytes().replace(b"far", b"other"))
    resolve_model("memory://models/remote", settings)
    assert fetched.exists()
    assert len(list(fetched.parent.iterdir())) == MODELS_KEPT


@pytest.mark.parametrize(
    "reference", ["models:/gwm@challenger", "models:/gwm/7", "models:/other/1", "runs:/" + "0" * 32, "models:/gwm"]
)
def test_unknown_references_list_the_existing_models(
    settings: Settings, versions: dict[str, str], reference: str
) -> None:
    with pytest.raises(ModelNotFoundError) as raised:
        resolve_model(reference, settings)
    assert reference in str(raised.value)
    if reference.startswith("models:"):
        assert "models:/gwm@champion" in str(raised.value)
        assert "models:/gwm/1" in str(raised.value)


def test_another_mlflow_has_models_of_its_own(tmp_path: Path, versions: dict[str, str]) -> None:
    settings = local_settings(tmp_path / "home")
    with pytest.raises(ModelNotFoundError, match="none yet"):
        resolve_model("models:/gwm@champion", settings)
    with pytest.raises(ModelNotFoundError, match=r"no model at .*absent.*model\.json.*none yet"):
        resolve_model(str(tmp_path / "absent"), settings)


def test_a_run_without_a_model_says_so(settings: Settings) -> None:
    run = find_or_create_run(settings, "empty", tags={}, params={})
    with pytest.raises(ModelNotFoundError, match="expected a run that trained to its end"):
        resolve_model(f"runs:/{run.run_id}", settings)


def test_alias_is_found_and_moves(settings: Settings, versions: dict[str, str]) -> None:
    champion = find_alias(settings, name="gwm", alias="champion")
    assert champion is not None
    assert (champion.version, champion.run_id) == (2, versions["second"])
    assert find_alias(settings, name="gwm", alias="nobody") is None
    assert find_alias(settings, name="unknown", alias="champion") is None
    set_alias(settings, name="gwm", alias="moving", version=2)
    set_alias(settings, name="gwm", alias="moving", version=1)
    assert resolve_model("models:/gwm@moving", settings) == resolve_model("models:/gwm/1", settings)


def test_mlflow_serves_the_model_without_any_pickle(
    settings: Settings, versions: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MLFLOW_TRACKING_URI", settings.tracking_uri)
    monkeypatch.setenv("MLFLOW_REGISTRY_URI", settings.tracking_uri)
    served = mlflow.pyfunc.load_model("models:/gwm@champion")
    images = np.stack([frame_of(clip, 3) for clip in range(3)])
    answer = served.predict(images)
    method = load_model(str(settings.home_path / "packages" / "second")).method
    expected = method.segment(torch.from_numpy(images).permute(0, 3, 1, 2).float()).probabilities
    np.testing.assert_allclose(answer["probabilities"], expected.numpy(), atol=1e-6)
    assert answer["masks"].shape == (3, 48, 80)
    assert answer["masks"].dtype == bool
    stored = resolve_model("models:/gwm@champion", settings).parents[1]
    names = {path.name for path in stored.rglob("*") if path.is_file()}
    assert {"MLmodel", "model.safetensors", "model.json"} <= names
    assert not [name for name in names if name.endswith((".pkl", ".pickle", ".pt", ".pth"))]


def test_a_deleted_version_leaves_its_run(settings: Settings) -> None:
    run = open_run(settings, logged_run(settings, "old"))
    run.log_json("experiment.json", {"name": "old"})
    version = register_model(settings, name="unwanted", run_id=run.run_id)
    assert trained_as(resolve_model(version.reference, settings)) == "old"
    delete_version(settings, version)
    with pytest.raises(ModelNotFoundError, match="no model 'models:/unwanted/1'"):
        resolve_model(version.reference, settings)
    assert run.read_json("experiment.json") == {"name": "old"}
    assert not Path(version.artifact_uri.removeprefix("file://")).exists()


def test_served_images_are_checked(settings: Settings, versions: dict[str, str]) -> None:
    served = ServedModel(load_model(str(settings.home_path / "packages" / "first")))
    for images in (np.zeros((2, 8, 8, 3), np.float32), np.zeros((8, 8, 3), np.uint8), np.zeros((0, 8, 8, 3), np.uint8)):
        with pytest.raises(InputError, match="predict"):
            served.predict(images)  # type: ignore[arg-type]

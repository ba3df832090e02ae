"""Registered models as an MLflow user sees them: requirements, serving, and the run's inputs."""

from __future__ import annotations

import asyncio
import base64
import io
import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import time
import tomllib
import urllib.error
import urllib.request
import venv
from pathlib import Path

import mlflow.data
import mlflow.pyfunc
import numpy as np
import psutil
import pytest
from deltalake import DeltaTable
from mlflow.utils.proto_json_utils import parse_tf_serving_input
from packaging.requirements import Requirement
from PIL import Image

from pipelines.runtime.servers import answer
from tasks.base.errors import InputError
from tasks.base.settings import Settings
from tasks.dataset.snapshot import DatasetPin
from tasks.registry.model_files import load_model
from tasks.registry.pyfunc import REQUIREMENTS, log_model
from tasks.registry.registry import register_model, resolve_model
from tasks.registry.runs import find_or_create_run, mlflow_client
from tasks.registry.versions import RegisteredModel, list_models
from tasks.served_model import ServedModel, read_request
from tasks.storage.location import location
from tests.architecture import ROOT
from tests.pipelines.test_servers import free_port
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import frame_of, local_settings, write_dataset

NOT_FOR_SERVING = {
    "defusedxml",
    "supervision",
    *("onnx", "psycopg2-binary"),
    *("ray", "s3fs", "aiobotocore", "boto3"),
    *("prefect", "fastapi", "uvicorn", "sqlalchemy", "typer", "rich", "packaging", "wrapt", "socksio"),
}
IMAGES = np.stack([frame_of(clip, 3) for clip in range(2)])


@pytest.fixture(scope="module")
def version(settings: Settings) -> RegisteredModel:
    run = find_or_create_run(settings, "served", tags={}, params={})
    log_model(run, location(saved_model(settings.home_path / "trained")))
    return register_model(settings, name="served", run_id=run.run_id)


def encoded(image, file_format="PNG"):
    Image.fromarray(image).save(file := io.BytesIO(), file_format)
    return base64.b64encode(file.getvalue()).decode()


def decoded(text):
    return np.array(Image.open(io.BytesIO(base64.b64decode(text))))


def folder_of(version: RegisteredModel) -> Path:
    return location(version.artifact_uri).local_path


@pytest.mark.slow
def test_requirements_are_our_dependencies_and_never_gwm(version: RegisteredModel) -> None:
    for name in ("requirements.txt", "conda.yaml", "python_env.yaml"):
        assert "gwm" not in (folder_of(version) / name).read_text()
    listed = [Requirement(line) for line in (folder_of(version) / "requirements.txt").read_text().splitlines()]
    assert all(str(each.specifier).startswith("==") and "+" not in str(each) for each in listed)
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    assert set(REQUIREMENTS) == {Requirement(line).name for line in declared} - NOT_FOR_SERVING


@pytest.mark.slow
def test_the_input_example_is_a_valid_request(version: RegisteredModel) -> None:
    served = mlflow.pyfunc.load_model(version.artifact_uri)
    request = json.loads((folder_of(version) / "serving_input_example.json").read_text())
    images = parse_tf_serving_input(request, served.metadata.get_input_schema())
    assert served.predict(images)["masks"].shape == (1, 16, 24)


@pytest.mark.slow
def test_a_copy_of_its_folder_is_a_model(version: RegisteredModel, tmp_path: Path) -> None:
    copy = shutil.copytree(folder_of(version), tmp_path / "copied")
    assert resolve_model(str(copy), Settings()) == copy / "data" / "package"


def log_as_earlier_release(settings: Settings, name: str, folder: Path) -> str:
    run = find_or_create_run(settings, name, tags={}, params={})
    files = saved_model(folder / "package")
    mlflow.pyfunc.save_model(folder / name, "tasks.served_model", files, pip_requirements=["gwm==0.2.0"])
    run.log_folder(folder / name, "model")
    return run.run_id


@pytest.mark.slow
def test_models_of_earlier_releases_are_repaired_when_their_store_is_opened(tmp_path: Path) -> None:
    settings = local_settings(tmp_path / "home")
    client = mlflow_client(settings)
    run = log_as_earlier_release(settings, "old", tmp_path)
    client.create_registered_model("old")
    uri = client.create_model_version("old", f"{client.get_run(run).info.artifact_uri}/model", run).source
    before = mlflow.pyfunc.load_model(uri).predict(IMAGES)
    assert list_models(settings, name="another") == ()
    assert "gwm" not in (location(uri).local_path / "requirements.txt").read_text()
    (repaired,) = list_models(settings)
    assert not [file for file in folder_of(repaired).glob("*.*") if "gwm==" in file.read_text()]
    np.testing.assert_equal(mlflow.pyfunc.load_model(uri).predict(IMAGES), before)
    new = register_model(settings, name="new", run_id=log_as_earlier_release(settings, "unregistered", tmp_path))
    assert "gwm" not in (folder_of(new) / "requirements.txt").read_text()


@pytest.mark.slow
def test_a_run_names_its_dataset_version_in_a_training_experiment(tmp_path: Path) -> None:
    settings = Settings()
    dataset = write_dataset(tmp_path / "birds", num_frames=(4,))
    client = mlflow_client(settings)
    experiment = client.create_experiment("gwm", settings.artifact_root)  # as an earlier release did
    run = find_or_create_run(settings, "training", tags={}, params={})
    for _ in range(2):
        run.log_datasets([DatasetPin(uri=dataset, version=0)])
    (used,) = client.get_run(run.run_id).inputs.dataset_inputs
    source = mlflow.data.get_source(used)
    assert used.dataset.name == "birds"
    assert DeltaTable(source.path, version=source.delta_table_version).to_pyarrow_dataset().count_rows() == 4
    assert client.get_experiment(experiment).tags["mlflow.experimentKind"] == "custom_model_development"


def environment_without_gwm(folder: Path) -> dict[str, str]:
    """Create a virtual environment that has our third-party packages, except Ray and Prefect."""
    venv.create(folder, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", vars={"base": str(folder)}))
    for entry in Path(sysconfig.get_path("purelib")).iterdir():
        if not re.match(r"(_?(editable_impl_)?gwm|ray|prefect|model|tasks|pipelines)\b", entry.name):
            (packages / entry.name).symlink_to(entry)
    for tool in ("mlflow", "uvicorn"):
        (folder / "bin" / tool).write_text(f'#!/bin/sh\nexec {folder}/bin/python -m {tool} "$@"\n')
        (folder / "bin" / tool).chmod(0o755)
    variables = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    return {**variables, "PATH": f"{folder}/bin{os.pathsep}{os.defpath}"}


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_mlflow_serves_the_documented_request_without_our_package(
    settings: Settings, version: RegisteredModel, tmp_path: Path
) -> None:
    environment = {**environment_without_gwm(tmp_path / "env"), "MLFLOW_TRACKING_URI": settings.tracking_uri}
    python = shutil.which("python", path=environment["PATH"])
    assert subprocess.run([str(python), "-c", "import tasks"], cwd=tmp_path, env=environment, check=False).returncode
    port = free_port()
    command = f"mlflow models serve -m {version.reference} --env-manager local --port {port}".split()
    expected = ServedModel(load_model(str(settings.home_path / "trained"))).predict(IMAGES)
    with psutil.Popen(command, cwd=tmp_path, env=environment, stdout=sys.stderr) as server:
        try:
            while answer(f"http://127.0.0.1:{port}/ping") is None:
                assert server.poll() is None
                time.sleep(0.5)
            for key in ("inputs", "instances"):
                reply = answer(f"http://127.0.0.1:{port}/invocations", json.dumps({key: IMAGES.tolist()}).encode())
                predictions = json.loads(reply or b"{}")["predictions"]
                np.testing.assert_array_equal(predictions["masks"], expected["masks"])
                np.testing.assert_allclose(predictions["probabilities"], expected["probabilities"], atol=1e-5)
            url = f"http://127.0.0.1:{port}/invocations"
            files = [encoded(IMAGES[0]), encoded(IMAGES[1, :20, :30], "HEIF")]
            masks = json.loads(answer(url, json.dumps({"inputs": files}).encode()) or b"{}")["predictions"]["masks"]
            np.testing.assert_array_equal(decoded(masks[0]), 255 * expected["masks"][0])
            assert decoded(masks[1]).shape == (20, 30)
            body = json.dumps({"inputs": [files[0], files[0][:80]]}).encode()
            with pytest.raises(urllib.error.HTTPError, match="400") as refusal:
                urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"}))
            with refusal.value as reply:
                assert json.load(reply)["message"].startswith("image 2 of the request is no intact image file: ")
            for body, message in ((b"[" * 100_000, "nested 100000 deep"), (b"0" * 100_000_000, "100000000 bytes")):
                with pytest.raises(urllib.error.HTTPError, match="400") as refusal:
                    urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"}))
                with refusal.value as reply:
                    assert message in json.load(reply)["message"]
        finally:
            for process in (*server.children(recursive=True), server):
                process.kill()


def read(body, content_type="application/json"):
    async def chunks():
        yield body

    return asyncio.run(read_request(chunks(), content_type))


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: b'{"inputs": [' + b"[]," * 5_000_000, "10000002 values"),
        (lambda: json.dumps({"inputs": ["a" * 1_000_000, *"b" * 1000]}).encode(), "the longest of 1000002 characters"),
        (lambda: b'{"a":' * 50, "nested 50 deep"),
        (lambda: b'""' * 500_000, "more than 450000 strings"),
    ],
)
def test_a_request_that_would_take_gigabytes_is_not_parsed(make, message):
    with pytest.raises(InputError, match=message):
        read(make())


def test_a_1080p_image_is_a_valid_request_as_pixels_and_as_a_large_file():
    pixels = b'{"instances": [[' + b",".join([b"[" + b", ".join([b"[255, 255, 255]"] * 1920) + b"]"] * 1080) + b"]]}"
    for body in (pixels, json.dumps({"inputs": ["[" * 40_000_000]}).encode()):
        assert read(body) == body


def test_a_served_image_passes_through_the_network_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    loaded = load_model(saved_model(tmp_path / "model"))
    sizes = []
    segment = loaded.method.segment
    monkeypatch.setattr(loaded.method, "segment", lambda images, *flow: sizes.append(len(images)) or segment(images))
    ServedModel(loaded).predict(IMAGES)
    assert sum(sizes) == len(IMAGES)


@pytest.mark.parametrize(
    ("request_", "message"),
    [
        (IMAGES / 255, "values from 0"),
        (IMAGES + 300.0, "values from 3"),
        (IMAGES[0], "images of shape"),
        ({"image": 1}, r"predict\(dict\): expected a list of image files"),
        (["photo.jpeg"], "image 1 of the request is not valid Base64"),
    ],
)
def test_a_bad_request_is_explained(tmp_path, request_, message):
    with pytest.raises(InputError, match=message):
        ServedModel(load_model(saved_model(tmp_path / "model"))).predict(request_)

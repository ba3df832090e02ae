"""The whole path on S3, from footage to masks, with a training that two Ray Train workers resume; no secret leaks."""

from __future__ import annotations

import base64
import os
import pickle
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import ray
from prefect.settings import PREFECT_API_DATABASE_CONNECTION_URL, PREFECT_HOME

from pipelines.evaluate import evaluate_model
from pipelines.ingest import ingest_footage
from pipelines.runtime.environment import EXPERIMENTS, load_settings
from pipelines.segment import segment_footage
from pipelines.train import train_gwm
from tasks.base.options import RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.experiment.config import load_experiment
from tasks.inspection.trace import trace
from tasks.registry.model_files import WEIGHTS_FILE, read_description
from tasks.registry.versions import find_version
from tasks.storage.location import Location, location
from tasks.training.driver.train import train
from tasks.training.state.run_folder import TrainingProgress
from tasks.weights.fetch import fetch_weights

NUM_STEPS = 24
TRAINING = ["data.gaps=[1,-1]", f"optimisation.num_steps={NUM_STEPS}", "recording.checkpoint_every_steps=8"]


@pytest.fixture
def root(s3_root: str, rendered: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """URI of a folder with footage and masks, which all settings point to."""
    for file in (path for path in rendered.rglob("*") if path.is_file()):
        (location(s3_root) / f"raw/{file.relative_to(rendered).as_posix()}").upload(file)
    monkeypatch.setenv("GWM_RUNS_URI", f"{s3_root}/runs")
    monkeypatch.setenv("GWM_MLFLOW_ARTIFACTS_URI", f"{s3_root}/mlflow")
    monkeypatch.setenv("GWM_INGEST_ACTORS", "1")
    monkeypatch.setenv("GWM_TRAIN_WORKERS", "2")
    monkeypatch.setenv("GWM_RAY_CPUS", "2")  # two processes of Ray score the two sequences
    return s3_root


def interrupt(now: TrainingProgress) -> None:
    if now.step > 8:
        raise KeyboardInterrupt


@pytest.mark.always
@pytest.mark.timeout(1800)
@pytest.mark.usefixtures("prefect_server", "ray_cluster")
def test_everything_lies_on_s3_and_no_secret_is_left(
    root: str, rendered: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    dataset = f"{root}/dataset"
    settings = load_settings()
    summary = ingest_footage([f"{root}/raw/footage"], dataset, RecipeRequest(gaps="1,-1"))
    assert (summary["num_ingested"], open_dataset(dataset).num_frames) == (2, 12)

    config = load_experiment("debug", EXPERIMENTS, TRAINING)
    here = settings.model_copy(update={"train_workers": 0})
    with pytest.raises(KeyboardInterrupt):
        train(config, dataset, None, here, training_id="remote", on_progress=interrupt)
    trained = train_gwm(dataset, "debug", overrides=TRAINING, training_id="remote", register_as="remote")
    assert 8 <= trained["resumed_from_step"] < trained["steps"] == NUM_STEPS
    assert find_version("models:/remote/1", settings).artifact_uri.startswith(f"{root}/mlflow/")
    model = location(trained["model"])
    assert model.uri.startswith(f"{root}/runs/")
    digest = read_description(model)["weights_sha256"]
    assert fetch_weights((model / WEIGHTS_FILE).uri, digest).sha256 == digest

    report = f"{root}/report"
    scores = evaluate_model("models:/remote/1", "rendered", f"{root}/raw", None, f"{root}/scores.json", report)
    assert location(scores["page"]).read_bytes().startswith(b"<!")
    assert location(f"{root}/scores.json").exists()

    clip = sorted((rendered / "footage").glob("*.mp4"))[0]
    segment_footage([f"{root}/raw/footage/{clip.name}"], "models:/remote/1", f"{root}/masks")
    assert len((location(root) / f"masks/{clip.stem}/masks").list()) == 6
    links = trace(f"{root}/masks/{clip.stem}/masks/00000.png", settings).links
    assert [(link.kind, link.problem) for link in links] == [
        (kind, None) for kind in ("mask", "footage", "model", "run", "dataset")
    ]
    folders = {place.name for place in location(root).list_folders()}
    assert folders == {"raw", "dataset", "runs", "mlflow", "report", "masks"}
    assert not {"runs", "mlflow_artifacts"} & {path.name for path in settings.home_path.iterdir()}
    require_no_secret(tmp_path, location(root), capfd)


def require_no_secret(folder: Path, bucket: Location, capfd: pytest.CaptureFixture[str]) -> None:
    """Search all that was written for the secret key, after putting it into four files that must be found."""
    secret = os.environ["AWS_SECRET_ACCESS_KEY"].encode()
    (folder / "canary.log").write_bytes(b"x" + secret)
    (folder / "canary.pkl").write_bytes(pickle.dumps({"key": secret.decode()}))
    (folder / "canary.json").write_bytes(base64.b64encode(b"xy" + secret + b"z"))
    (bucket / "canary").write_bytes(secret)
    (folder / "output").write_text("".join(capfd.readouterr()))

    # As it is, and what base64 makes of its inner part at each of three offsets.
    spellings = [secret, *(base64.b64encode(b"\0" * shift + secret)[4:-4] for shift in range(3))]
    files = dict(written_files(folder, bucket))
    assert {".db", ".log", ".png", ".parquet", ".safetensors", ".pt", ".json", ".html"} <= {
        Path(name).suffix for name in files
    }
    found = {Path(name).name for name, content in files.items() if any(text in content for text in spellings)}
    assert found == {"canary.log", "canary.pkl", "canary.json", "canary"}


def written_files(folder: Path, bucket: Location) -> Iterator[tuple[str, bytes]]:
    """Names and bytes of this test's files, of those of GWM, Prefect and Ray, and of all objects."""
    database = Path(urlsplit(str(PREFECT_API_DATABASE_CONNECTION_URL.value())).path.removeprefix("/"))
    session = Path(ray._private.worker._global_node.get_session_dir_path())
    assert database.is_file()
    assert any((session / "logs").iterdir())
    places = (folder, load_settings().home_path, Path(str(PREFECT_HOME.value())), database.parent, session)
    for path in (Path(below) / name for place in places for below, _, names in os.walk(place) for name in names):
        with suppress(FileNotFoundError):  # a journal of a running database
            if path.is_file():
                yield str(path), path.read_bytes()
    for place in bucket.list(recursive=True):
        yield place.uri, place.read_bytes()

"""What earlier releases stored opens whole; what a newer one stores is refused, and stays as it is."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any

import mlflow
import numpy as np
import pytest
from PIL import Image

import gwm
from model.video.pacing import Pacer
from pipelines.runtime.environment import EXPERIMENTS
from tasks.base.errors import ConfigError, NewerReleaseError
from tasks.base.release import RELEASE, VERSION
from tasks.base.settings import Settings
from tasks.dataset.catalog import list_versions, open_dataset, present_videos
from tasks.dataset.describe import describe_dataset
from tasks.dataset.masks import MaskMethod, publish_masks, write_masks
from tasks.dataset.pseudo_labels import read_pseudo_labels
from tasks.dataset.rejections import read_rejected
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.dataset.windows import sample_windows
from tasks.evaluation.comparison import read_scores
from tasks.evaluation.evaluate import describe_model
from tasks.experiment.config import load_experiment
from tasks.inspection.trace import trace
from tasks.promotion.ledger import read_decisions
from tasks.registry.model_files import load_model
from tasks.registry.registry import resolve_model
from tasks.registry.versions import find_alias
from tasks.segmentation.provenance import read_chunk
from tasks.training.data.loader import TrainingLoader
from tasks.training.driver.train import TrainingResult, train
from tasks.training.state.run_folder import config_as_started
from tests.releases import NAMES, unpack
from tests.resources.make_release import HALF, TRAIN

pytestmark = [pytest.mark.slow, pytest.mark.always]

FIRST = "fa3348c"
SECOND = "9380715"
THIRD = "4379383"
FOURTH = "b47bc6c"
FIFTH = "4a3253b"
SIXTH = "5ddf9ff"


@pytest.fixture(params=NAMES)
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def shared_sample(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    return cache(lambda release: unpack(release, tmp_path_factory.mktemp("release")))


@pytest.fixture
def own_sample(release: str, tmp_path: Path) -> Path:
    return unpack(release, tmp_path)


writes = pytest.mark.usefixtures("own_sample")


@pytest.fixture
def then(release: str, shared_sample: Callable[[str], Path], request: pytest.FixtureRequest, monkeypatch) -> Path:
    """The folder in which the commands of ``release`` were called. Tests without ``writes`` share it."""
    folder = request.getfixturevalue("own_sample") if "own_sample" in request.fixturenames else shared_sample(release)
    monkeypatch.chdir(folder)
    monkeypatch.setenv("GWM_HOME", str(folder / "home"))
    return folder


@pytest.fixture
def settings(then: Path) -> Settings:
    return Settings(train_workers=0, train_threads=1, device="cpu")


def settings_of(options: tuple[str, ...]) -> list[str]:
    return [value for option, value in pairwise(options) if option == "--set"]


def train_again(settings: Settings, *options: str, training_id: str | None = None) -> TrainingResult:
    """Do what ``gwm train`` does with these options."""
    overrides = settings_of((*TRAIN, *options))
    experiment = load_experiment("debug", EXPERIMENTS, overrides)
    if training_id is not None:
        experiment = config_as_started(training_id, experiment, overrides, settings.runs_root)
    return train(experiment, "dataset", None, settings, training_id=training_id)


def unfinished(then: Path, preset: str) -> str:
    (name,) = {file.parents[2].name for file in then.glob(f"home/runs/{preset}*/checkpoints/*/checkpoint.json")}
    return name


def test_there_is_a_sample_of_each() -> None:
    """``docs/development.md`` says how to make one. Each release needs its own."""
    assert {FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, "0.2.0", "0.4.0", "0.5.0", "0.6.0"} <= set(NAMES)
    assert VERSION != RELEASE or RELEASE in NAMES


@writes
def test_a_training_that_was_cut_short_goes_on_by_the_same_command(then: Path, settings: Settings, monkeypatch) -> None:
    def first_and_last(loader: TrainingLoader, start: int, stop: int) -> Iterator[Any]:
        """The steps in between use nothing of the earlier release."""
        return ((step, loader.batch(step)) for step in (start, start + 1, stop - 1))

    monkeypatch.setattr(TrainingLoader, "iterate", first_and_last)
    begun = unfinished(then, "debug")
    result = train_again(settings, *HALF)
    assert (result.training_id, result.resumed_from_step, result.num_steps) == (begun, 2, 60)
    assert train_again(settings, *HALF, training_id=begun).already_finished
    with pytest.raises(
        ConfigError, match=r"was started with other settings: experiment\.optimisation\.seed was 42, now 43"
    ):
        train_again(settings, *HALF, "--set", "optimisation.seed=43", training_id=begun)


def test_a_finished_training_is_not_repeated(release: str, settings: Settings) -> None:
    result = train_again(settings)
    assert (result.already_finished, result.registered_as, result.registered_version) == (True, "birds", 1)


def test_a_registered_model_answers_as_it_did(release: str, then: Path, settings: Settings) -> None:
    answers = np.load("answers.npz")
    mlflow.set_tracking_uri(settings.tracking_uri)
    found = mlflow.pyfunc.load_model("models:/birds/1").predict(answers["images"])
    np.testing.assert_array_equal(found["masks"], answers["masks"])
    np.testing.assert_allclose(found["probabilities"], answers["probabilities"], atol=1e-5)
    if release == FIRST:
        scored = describe_model(str(resolve_model("models:/birds/1", settings)))
        assert scored.checkpoint == "stability: step 6 of 6, chosen without labels"


def test_masks_lead_back_to_what_they_were_made_of(then: Path, settings: Settings) -> None:
    for mask in ("masks/a/masks/00003.png", "masks/a"):
        links = {link.kind: link for link in trace(mask, settings).links}
        assert links["model"].name == "models:/birds/1"
        assert links["run"].facts["registered as"] == "models:/birds/1"
        assert links["run"].problem is None
        assert "davis/JPEGImages/480p/a" in links["footage"].name  # which is not in the sample


def test_masks_of_then_are_one_object(then: Path) -> None:
    clip = gwm.Clip(source="davis/JPEGImages/480p/a", folder=then / "masks/a")
    masks = np.asarray(clip.masks)
    (only,) = clip.objects
    assert masks.any()
    assert np.array_equal(np.asarray(only.masks), masks)
    assert only.frames == np.flatnonzero(masks.any((1, 2))).tolist()
    assert only.share == pytest.approx(masks.mean((1, 2))[only.frames].mean())


def test_decisions_are_told(then: Path, settings: Settings) -> None:
    decided = dict(line.split("\t", 1) for line in Path("decided.txt").read_text().splitlines())
    record = read_decisions("birds", settings)[0]
    printed_champion = decided.get("champion") or None  # without a champion, the row is empty or absent
    assert (record.challenger, record.champion) == (decided["challenger"], printed_champion)
    assert (record.reason, record.promoted) == (decided["reason"], decided["outcome"] == "promoted")
    champion = find_alias(settings, name="birds", alias="champion")
    assert (champion is not None) == (record.promoted or record.champion is not None)


def test_a_dataset_has_all_that_was_ingested(then: Path) -> None:
    snapshot = open_dataset("dataset")
    assert [(clip.clip, clip.num_frames, clip.recipe.gaps) for clip in snapshot.clips] == [
        ("a", 5, (1, -1)),
        ("b", 5, (1, -1)),
    ]
    assert list_versions("dataset")[-1].num_frames == 10
    assert [(found.reason, Path(found.source).name) for found in read_rejected("dataset")] == [
        ("not_video", "broken.mp4")
    ]


@writes
def test_a_dataset_gets_masks_beside_its_frames(then: Path) -> None:
    frames = {path: path.read_bytes() for path in Path("dataset/frames").rglob("*") if path.is_file()}
    clip = open_dataset("dataset").clips[0]
    objects = (np.ones((clip.height, clip.width), np.uint8) for _ in range(clip.num_frames))
    publish_masks("dataset", [write_masks("dataset", clip, MaskMethod(name="things", version="0"), objects)])
    found = [frame["clip"] for frame in gwm.load_dataset("dataset") if frame["objects"].all()]
    assert found == [clip.clip] * clip.num_frames
    assert frames == {path: path.read_bytes() for path in Path("dataset/frames").rglob("*") if path.is_file()}


@pytest.mark.parametrize("release", [THIRD, FOURTH, FIFTH], indirect=True)
def test_masks_in_a_dataset_read_as_they_did(then: Path) -> None:
    recorded = np.load("dataset_masks.npz")
    methods = recorded["methods"].tolist()
    assert [row["masks by"] for row in describe_dataset("dataset").masks] == methods
    for method, expected in (*zip(methods, recorded["objects"], strict=True), (None, recorded["objects"][0])):
        frames = list(gwm.load_dataset("dataset", masks=method))
        assert all(frame["has_objects"] for frame in frames)
        np.testing.assert_array_equal([frame["objects"].numpy() for frame in frames], expected)


@pytest.mark.parametrize("release", [THIRD, FOURTH, FIFTH], indirect=True)
def test_a_things_model_predicts_as_it_did_and_segments(then: Path, settings: Settings) -> None:
    recorded = np.load("things_answers.npz")
    mlflow.set_tracking_uri(settings.tracking_uri)
    found = mlflow.pyfunc.load_model("models:/things/1").predict(recorded["images"])
    np.testing.assert_allclose(found["probabilities"], recorded["probabilities"], atol=1e-5)
    clip = gwm.segment("footage/c", model="models:/things/1", quick=True, out="again")
    assert clip.masks.shape == (5, 40, 64)
    assert ("model", "models:/things/1") in [(link.kind, link.name) for link in trace(str(clip.folder), settings).links]


@pytest.mark.parametrize("release", [FOURTH, FIFTH, "0.6.0"], indirect=True)
def test_a_realtime_model_predicts_and_segments_as_it_did(then: Path, settings: Settings, monkeypatch) -> None:
    """From 0.6.0 on, it is a detector. Those releases analysed every frame."""
    monkeypatch.setattr(Pacer, "_next_interval", lambda *_: 0.0)
    recorded = np.load("student_answers.npz")
    mlflow.set_tracking_uri(settings.tracking_uri)
    found = mlflow.pyfunc.load_model("models:/cameras/1").predict(recorded["images"])
    np.testing.assert_allclose(found["probabilities"], recorded["probabilities"], atol=1e-4)
    before = np.asarray(gwm.Masks("student_masks/camera/masks"))
    now = np.asarray(gwm.segment("footage/camera", model="models:/cameras/1", out="again").masks)
    assert before[1:].any((1, 2)).all()  # a causal model needs one frame for its plate
    assert (before & now).sum() / (before | now).sum() > 0.99  # other CPUs round differently


@pytest.mark.parametrize("release", [FOURTH, FIFTH], indirect=True)
def test_pseudo_labels_can_still_be_read(then: Path) -> None:
    """Training no longer looks for them, because their folder does not name the teacher's weights."""
    (window,) = sample_windows([open_dataset("camera_dataset")], 2400).windows
    labels = read_pseudo_labels(window, "no-features-quick-0.2.0")
    masks = np.stack([np.asarray(Image.fromarray(each).resize((80, 48))) > 127 for each in labels])
    square = np.stack([np.roll(np.pad(np.ones((16, 16), bool), ((16, 16), (4, 60))), 2 * t, 1) for t in range(24)])
    assert (masks & square).sum() / (masks | square).sum() > 0.8


@pytest.mark.parametrize("release", [FOURTH, FIFTH], indirect=True)
def test_a_result_of_sam2_opens_and_says_that_it_is_not_label_free(then: Path, settings: Settings) -> None:
    clip = gwm.Clip(source="footage/camera", folder="sam2_masks/camera")
    assert [each.frames for each in clip.objects] == [list(range(24))]
    origin = read_chunk(Path("sam2_masks/camera/masks/00003.png").read_bytes(), "mask")
    assert (origin.format, origin.supervised_model) == (3, "SAM 2")
    assert "footage/camera" in {link.kind: link for link in trace(str(clip.folder), settings).links}["footage"].name


@pytest.mark.parametrize("release", [FIFTH], indirect=True)
def test_a_dinov2_model_predicts_as_it_did(then: Path, settings: Settings) -> None:
    recorded = np.load("dino_answers.npz")
    mlflow.set_tracking_uri(settings.tracking_uri)
    found = mlflow.pyfunc.load_model("models:/dino/1").predict(recorded["images"])
    np.testing.assert_allclose(found["probabilities"], recorded["probabilities"], atol=1e-4)
    assert recorded["probabilities"].std() > 0.01


def test_scores_are_read(then: Path) -> None:
    assert read_scores("scores.json")["headline"]["foreground"] == "label-free"


def a_newer(text: str) -> str:
    """Make a record what the next release but one may write."""
    record = json.loads(text)
    return json.dumps({**record, "format": 99, "release": "0.9.0", "new": 1})


@pytest.mark.parametrize("release", [SECOND], indirect=True)
@pytest.mark.parametrize(
    ("pattern", "read"),
    [
        ("home/runs/*/training.json", lambda settings: train_again(settings, *HALF, training_id=half(settings))),
        ("home/runs/*/checkpoints/*/checkpoint.json", lambda settings: train_again(settings, *HALF)),
        (
            "home/mlflow_artifacts/*/artifacts/model/data/package/model.json",
            lambda settings: load_model(resolve_model("models:/birds/1", settings).as_posix()),
        ),
        ("home/mlflow_artifacts/*/artifacts/decision.json", lambda settings: read_decisions("birds", settings)),
        ("masks/a/provenance.json", lambda settings: trace("masks/a", settings)),
        ("scores.json", lambda settings: read_scores("scores.json")),
    ],
    ids=["training", "checkpoint", "model", "decision", "provenance", "scores"],
)
@writes
def test_a_record_of_a_newer_release_is_refused(
    pattern: str, read: Callable[[Settings], Any], then: Path, settings: Settings
) -> None:
    files = list(then.glob(pattern))
    assert files
    for file in files:
        file.write_text(a_newer(file.read_text()))
    texts = [file.read_text() for file in files]
    with pytest.raises(NewerReleaseError, match=f"in format 99; this is gwm {re.escape(VERSION)}, which reads up to"):
        read(settings)
    assert [file.read_text() for file in files] == texts


def half(settings: Settings) -> str:
    (file,) = settings.home_path.glob("runs/*/checkpoints")
    return file.parent.name


@pytest.mark.parametrize("release", [SECOND], indirect=True)
@writes
def test_a_dataset_of_a_newer_release_is_refused_and_not_made_again(then: Path) -> None:
    (log,) = then.glob("dataset/frames/_delta_log/*0.json")
    newer = log.read_text().replace(
        f'schema_version\\\\\\":{SCHEMA_VERSION}', 'surprise\\\\\\":1,\\\\\\"schema_version\\\\\\":9'
    )
    assert newer != log.read_text()
    log.write_text(newer)
    for read in (open_dataset, present_videos):
        with pytest.raises(NewerReleaseError, match="dataset was written by a newer release of gwm in format 9"):
            read("dataset")

"""A command is repeated on the output folder of an earlier release."""

from __future__ import annotations

import json
import time
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Any

import mlflow
import numpy as np
import pytest
from PIL import Image

import gwm
from pipelines.review.server import review_page
from pipelines.runtime.environment import EXPERIMENTS
from pipelines.watch.app import watch_page
from tasks.base.release import VERSION
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.experiment.config import load_experiment
from tasks.labelling import label_datasets
from tasks.promotion.champion import review_after_upgrade
from tasks.promotion.ledger import roll_back
from tasks.registry.versions import find_version, is_no_model
from tasks.training.driver.train import train
from tasks.watch.options import WatchOptions
from tasks.watch.watcher import Watcher
from tests.releases import unpack
from tests.resources.make_release import DEFAULT, DEFAULT_HALF, REGIONS, request_json
from tests.tasks.promotion.test_decide import gains
from tests.test_upgrades import settings_of, unfinished

pytestmark = pytest.mark.slow


@pytest.fixture
def then(release: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(unpack(release, tmp_path))
    monkeypatch.setenv("GWM_HOME", str(tmp_path / "home"))
    return tmp_path


@pytest.mark.parametrize("release", ["b47bc6c", "4a3253b"])
def test_the_same_command_keeps_a_corrected_result(then: Path, caplog: pytest.LogCaptureFixture) -> None:
    origin = then / "corrected/c/provenance.json"  # the stored key covers the paths that unpacking has changed
    origin.write_text(origin.read_text().replace(str(then), Path("place.txt").read_text()))
    files = {file: file.read_bytes() for file in then.glob("corrected/c/**/*.*")}
    gwm.segment("footage/c", quick=True, out="corrected")
    assert {file: file.read_bytes() for file in files} == files
    assert "kept, because it was reviewed or corrected" in caplog.text


@pytest.mark.parametrize("release", ["4a3253b"])
def test_the_same_command_renews_an_uncorrected_result(then: Path) -> None:
    gwm.segment("footage/c", model="models:/dino/1", out="dino_masks")
    assert json.loads(Path("dino_masks/c/result.json").read_bytes())["release"] == VERSION


@pytest.mark.parametrize("release", ["4a3253b"])
def test_a_watch_folder_keeps_its_events_and_regions(then: Path) -> None:
    def shown() -> dict[str, Any]:
        options = WatchOptions.parse(Settings(), out="watch", model=None, keep="1GB", record=False)
        with Watcher([], options, Settings()) as watcher, watch_page(watcher) as page:
            return request_json(page, "state") | request_json(page, "day")

    def passages(page: dict[str, Any]) -> list[Any]:
        events = page["events"]
        return [(each["camera"], each["zones"], [at["direction"] for at in each["crossings"]]) for each in events]

    recorded = json.loads(Path("watch_page.json").read_bytes())
    now = shown()
    assert [(each["camera"], each["drawn"]) for each in now["cameras"]] == [("gate", REGIONS)]
    assert sorted(passages(now)) == [("gate", ["yard"], ["in"]), ("gate", ["yard"], ["out"])]
    for before, event in zip(recorded["events"], now["events"], strict=True):
        assert {key: event[key] for key in before} == before
        assert all((then / "watch" / event[key]).is_file() for key in ("clip", "thumbnail"))
    list(gwm.watch("recordings", out="watch"))
    assert passages(shown()) == passages(recorded)  # neither lost nor doubled


@pytest.mark.parametrize("release", ["4379383", "b47bc6c", "4a3253b"])
def test_a_corrected_result_opens_and_can_be_corrected_further(then: Path) -> None:
    def read(kind: str) -> np.ndarray:
        return np.stack([np.asarray(Image.open(file)) for file in sorted(then.glob(f"corrected/c/{kind}/*.png"))])

    def objects() -> dict[int, tuple[str | None, list[int]]]:
        return {each.id: (each.name, each.frames) for each in gwm.Clip(source="", folder="corrected/c").objects}

    saved = read("objects")
    predicted = read("found")
    assert objects() == {1: ("square", [0, 1, 2, 3, 4]), 2: (None, [1, 2, 3, 4])}
    with review_page(then / "corrected") as page:

        def request(route: str, body: object = None) -> Any:
            return request_json(page.address, f"clips/0/{route}", body)

        state = request("state")
        assert (state["saved"], state["touched"], state["confirmed"]) == (True, [2], [0])
        request("corrections", {"do": "name", "object": 2, "name": "dot"})
        request("save", {})
        while not (job := request("state")["saving"])["is_done"]:
            time.sleep(0.05)
    assert not job["problem"]
    assert objects() == {1: ("square", [0, 1, 2, 3, 4]), 2: ("dot", [1, 2, 3, 4])}
    np.testing.assert_array_equal(read("objects"), saved)  # recomputed from the stored stroke
    np.testing.assert_array_equal(read("found"), predicted)


@pytest.fixture
def settings(then: Path) -> Settings:
    return Settings(train_workers=0, train_threads=1, device="cpu")


@pytest.mark.parametrize("release", ["5ddf9ff", "0.4.0", "0.5.0", "0.6.0"])
def test_a_gwm_champion_predicts_as_it_did_and_segments(then: Path, settings: Settings) -> None:
    recorded = np.load("gwm_answers.npz")
    mlflow.set_tracking_uri(settings.tracking_uri)
    found = mlflow.pyfunc.load_model("models:/gwm@champion").predict(recorded["images"])
    np.testing.assert_allclose(found["probabilities"], recorded["probabilities"], atol=1e-4)
    assert np.asarray(gwm.segment("footage/c/00002.jpg", model="models:/gwm@champion", out="again").masks).shape == (
        1,
        40,
        64,
    )


@pytest.mark.parametrize(("release", "gain"), [("0.5.0", -0.1), ("0.6.0", 0.0)])
def test_a_gwm_champion_stays_only_if_it_is_no_loss_in_the_new_pipeline(then, settings, gain, monkeypatch) -> None:
    monkeypatch.setattr(
        "tasks.promotion.champion._compare", lambda *_: gains(gain, gain, purpose="upgrade", champion_is_teacher=True)
    )
    head = find_version("models:/gwm@champion", settings).reference
    review = partial(review_after_upgrade, "gwm", head, [], settings, nullcontext)
    assert review().promoted == (gain < 0)
    assert is_no_model(settings, find_version("models:/gwm@champion", settings)) == (gain < 0)
    if gain < 0:
        roll_back("gwm", "", settings)
    assert find_version("models:/gwm@champion", settings).reference == head
    assert review() is None


@pytest.mark.parametrize("release", ["0.6.0"])
def test_an_unfinished_default_training_continues(then: Path, settings: Settings) -> None:
    begun = unfinished(then, "gwm")
    pins = [open_dataset("keyframe_dataset").pin]
    experiment = load_experiment("gwm", EXPERIMENTS, settings_of((*DEFAULT, *DEFAULT_HALF)))
    label_datasets(experiment, pins, settings)
    result = train(experiment, "keyframe_dataset", None, settings)
    assert (result.training_id, result.resumed_from_step, result.num_steps) == (begun, 2, 60)

"""From a label-free champion to one that a few labelled frames have taught, by the commands that a user types.

Red and blue balls roll across a yard, and a crate stands still. The teacher marks what moves. The user wants the red
ball and the crate.
"""

import csv
import json
import shutil
from types import SimpleNamespace

import cv2
import numpy as np
import pytest
from typer.testing import CliRunner

import gwm
from model.masks.regions import regions_in
from pipelines.cli import app
from pipelines.commands import review
from pipelines.review.server import review_page
from pipelines.runtime.environment import load_settings
from tasks.annotations.folder import read_label_folder
from tasks.annotations.ingest import ingest_labels
from tasks.base.options import RecipeRequest
from tasks.dataset.annotations import boxes_px, read_annotations
from tasks.dataset.catalog import open_dataset
from tasks.promotion.ledger import read_decisions
from tests.browser import chromium, shows, until
from tests.tasks.ingest.test_excerpts import ingest
from tests.tasks.support import passing_ball

SIZE = (96, 160)
COUNT = 24
BALLS = ((230, 70, 30), (40, 60, 240), (240, 240, 120))
KINDS = {1: "ball", 3: "=crate"}
CHAMPION = "models:/yard@champion"
QUICKLY = ["method.crop_px=64", "optimisation.global_batch_size=6", "optimisation.num_steps=200"]

pytestmark = [pytest.mark.minutes(cpu=10), pytest.mark.timeout(1800)]  # the first test trains two models


def film(seed):
    rng = np.random.default_rng(seed)
    noise = np.random.default_rng(0).integers(0, 70, (SIZE[0] // 6, SIZE[1] // 6, 1)) + np.array([60, 90, 60])
    frames = [cv2.resize(noise.astype(np.uint8), SIZE[::-1], interpolation=cv2.INTER_CUBIC) for _ in range(COUNT)]
    ids = np.zeros((COUNT, *SIZE), np.uint8)
    red, blue, crate = rng.integers(15, 70, 3).tolist()
    for time in range(COUNT):
        for image, colours in ((frames[time], BALLS), (ids[time], (1, 2, 3))):
            cv2.circle(image, (red + 3 * time, 16), 10, colours[0], -1)
            cv2.circle(image, (blue + 3 * time, 46), 10, colours[1], -1)
            cv2.rectangle(image, (2 * crate - 12, 68), (2 * crate + 12, 88), colours[2], -1)
    return frames, ids


def write_clip(folder, seed, labelled):
    (folder := folder / f"yard{seed}").mkdir(parents=True, exist_ok=True)
    frames, ids = film(seed)
    rows = [
        f"{time + 1},{number},{left + 1},{top + 1},{width},{height},1\n"
        for time in labelled
        for number in KINDS
        for left, top, width, height in [regions_in(ids[time])[number].xywh]
    ]
    (folder / "gt.txt").write_text("".join(rows))
    (folder / "kinds.csv").write_text("id,kind\n" + "".join(f"{number},{kind}\n" for number, kind in KINDS.items()))
    return passing_ball.write(folder / f"yard{seed}.mp4", frames)


def run(*words, exit_code=0):
    result = CliRunner().invoke(app, list(map(str, words)), catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return " ".join(result.output.split())


def retrain(folder, *more):
    settings = [word for each in QUICKLY for word in ("--set", each)]
    return run("retrain", folder / "videos", "--dataset", folder / "dataset", "--register", "yard", *settings, *more)


@pytest.fixture(scope="module")
def cache():
    return {}


@pytest.fixture
def taught(cache, prefect_server, pretrained_weights, tmp_path_factory, monkeypatch):
    """One retraining for all tests. Its footage is also its folder of labels."""
    folder = cache.setdefault("folder", tmp_path_factory.mktemp("yard"))
    monkeypatch.setenv("GWM_HOME", str(folder / "home"))
    if "output" not in cache:
        videos = [str(write_clip(folder / "videos", seed, [6 + 5 * seed])) for seed in range(3)]
        ingest(videos, folder / "dataset", RecipeRequest())
        cache["video"] = write_clip(folder / "test", 7, range(0, COUNT, 4))
        cache["output"] = retrain(folder, "--labels", folder / "videos")
    return SimpleNamespace(**cache)


def test_labels_overrule_motion_and_decide_the_promotion(taught, tmp_path):
    assert "3 labelled frames (3 new or changed) with 6 objects of the kinds =crate, ball" in taught.output
    last, *_, first = (each for each in read_decisions("yard", load_settings()) if each.kind != "cameras")
    assert (first.used_labels, last.used_labels, last.promoted) == (False, True, True)
    assert "include training frames" in last.reason
    assert "mismatch" not in run("decisions", "yard", "--replay")

    def scores(*model):
        files = ["--json", tmp_path / "scores.json", "--report", tmp_path / "report"]
        run("evaluate", "--labels", taught.folder / "test", *model, *files)
        return json.loads((tmp_path / "scores.json").read_text())

    assert scores()["averages"]["F1"] < 0.7
    after = scores("--model", CHAMPION)
    assert min(after["averages"]["F1"], after["averages"]["right kinds"]) > 0.9
    assert after["labelled_frames"] == 3
    assert "errors in yard7, frame" in (tmp_path / "report/index.html").read_text()


def test_kinds_are_in_every_output(taught, tmp_path):
    formats = [word for each in ("csv", "coco", "yolo") for word in ("--format", each)]
    run("segment", taught.video, "--model", CHAMPION, "--out", tmp_path, *formats)
    folder = tmp_path / "yard7"
    record = json.loads((folder / "result.json").read_text())
    assert (record["labelled_frames"], record["foreground"]["label_free"]) == (3, False)
    assert sorted(each["kind"] for each in record["objects"]) == ["=crate", "ball"]
    rows = list(csv.DictReader((folder / "objects.csv").read_text("utf-8-sig").splitlines()))
    assert {(int(row["top"]) > 50, row["kind"]) for row in rows} == {(False, "ball"), (True, "'=crate")}
    assert "learned from 3 labelled frames" in (folder / "index.html").read_text()
    for export in (folder / "coco.json", folder / "yolo"):  # each comes back in as labels
        copy = (shutil.copytree if export.is_dir() else shutil.copy)(export, tmp_path / f"edited-{export.name}")
        run("evaluate", "--labels", copy, "--footage", taught.video, "--model", CHAMPION, "--json", tmp_path / "s.json")
        averages = json.loads((tmp_path / "s.json").read_text())["averages"]
        assert (averages["F1 at IoU 0.7"], averages["right kinds"]) == (1, 1)


def test_only_the_wanted_kinds_are_kept(taught, tmp_path):
    (ball,) = gwm.segment(taught.video, model=CHAMPION, only="Ball").objects
    assert (ball.kind, ball.kind_confidence > 0.5, np.asarray(ball.masks)[:, 40:].any()) == ("ball", True, False)
    events = gwm.watch(str(taught.video), out=tmp_path / "events", model=CHAMPION, only=["ball"])
    assert [each.kind for each in events] == ["ball"]
    stream = gwm.Predictor.from_pretrained(CHAMPION).stream(fps=25)
    *_, last = map(stream.update, film(7)[0])
    assert sorted(name for name, _ in last.kinds.values()) == ["=crate", "ball"]
    segment = ["segment", taught.video, "--out", tmp_path, "--only", "lorry"]
    assert "which are =crate, ball, unknown" in run(*segment, "--model", CHAMPION, exit_code=1)
    assert "expected a model that knows kinds" in run(*segment, exit_code=1)


@pytest.mark.parametrize("export", ["coco", "yolo"])
def test_proposed_frames_return_from_a_labelling_tool(taught, export, tmp_path):
    dataset = str(shutil.copytree(taught.folder / "dataset", tmp_path / "dataset"))
    label = ["label", "--dataset", dataset, "--model", CHAMPION, "--count", 3, "--out", tmp_path / "out"]
    run(*label, "--export", export)
    assert "may hold your corrections" in run(*label, "--export", export, exit_code=1)
    assert ingest_labels(read_label_folder(str(tmp_path / "out")), dataset).problems == ()
    new = [each for each in read_annotations(open_dataset(dataset)) if "/out/" in each.file]
    assert len(new) == 3
    for each in new:
        truth = regions_in(film(int(each.excerpt.clip[-1]))[1][each.frame])
        found = dict(zip((it.kind for it in each.objects), boxes_px(each.objects, SIZE), strict=True))
        np.testing.assert_allclose(
            [found[kind][:2] for kind in KINDS.values()], [truth[n].xywh[:2] for n in KINDS], atol=3
        )


def test_a_frame_that_is_confirmed_in_review_is_a_reason_to_retrain(taught, tmp_path, monkeypatch):
    assert "nothing new" in retrain(taught.folder, "--labels", taught.folder / "videos")
    monkeypatch.setattr(review, "wait_for_interrupt", lambda: None)
    out = tmp_path / "to-label"
    run(
        "label", "--dataset", taught.folder / "dataset", "--model", CHAMPION, "--count", 2, "--out", out, "--no-browser"
    )
    with chromium() as browser, review_page(out, ()) as served:
        page = browser.new_page()
        page.goto(served.address)
        until(page, "document.querySelector('#tracks .chip')")
        until(page, "[...document.querySelectorAll('#labels span')].some((each) => each.textContent.endsWith('ball'))")
        shows(page, "#reviewed", "Mark frame as reviewed")
        page.click("#reviewed")
        shows(page, "#reviewed", "Reviewed")
        page.close()
    output = retrain(taught.folder, "--labels", out)
    assert "4 labelled frames (1 new or changed)" in output
    assert "the labels are new" in output

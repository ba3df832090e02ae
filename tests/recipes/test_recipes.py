"""Short runs of the recipes of the bundled checkpoints: data is verified, the loss falls, and the output loads."""

from __future__ import annotations

import csv
import hashlib
import json
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch

from model.methods.things import Things, ThingsConfig
from model.networks.foreground_network import ForegroundNetwork
from model.video.tracking.appearance import InstanceEmbedding
from model.weights import load_state_dict, saved_source
from pipelines.runtime.environment import EXPERIMENTS
from recipes.__main__ import main
from recipes.click_network import train_click_network
from recipes.cut_outs import CutOut
from recipes.data import verify_clips
from recipes.detector_network import train_detector_network
from recipes.foreground_network import read_material, train_foreground_network
from recipes.gwm_model import train_head
from recipes.instance_network import train_instance_network
from recipes.mask_refiner import train_mask_refiner
from recipes.motion_model import Stage, train_motion_model
from recipes.object_features import composite, train_object_features
from tasks.base.errors import InputError
from tasks.base.settings import Settings
from tasks.experiment.config import load_experiment
from tasks.registry.model_files import load_model
from tasks.review.local_edits import build_network
from tasks.storage.location import location
from tasks.weights.bundled import (
    CLICK_NETWORK,
    CLOSE_UP_NETWORK,
    DETECTOR_NETWORK,
    FOLLOWING_NETWORK,
    GWM_MODEL,
    INSTANCE_NETWORK,
    MASK_REFINER,
    OBJECT_FEATURES,
    THINGS_MODEL,
)
from tasks.weights.features import fetch_backbone
from tests.shared import SHARED, shared_or_skip
from tests.tasks.support.checkpoints import save_small_vit

COLOURS = {"red": (230, 20, 20), "green": (20, 230, 20), "blue": (20, 20, 230)}


def disc(colour: str, column: int) -> tuple[np.ndarray, np.ndarray]:
    ids = cv2.circle(np.zeros((96, 160), np.uint8), (column, 48), 20, 1, -1)
    return np.where(ids[..., None], COLOURS[colour], 128).astype(np.uint8), ids


@pytest.fixture
def results(tmp_path: Path) -> Path:
    """Results as ``gwm segment`` writes them, of three clips with one coloured disc each."""
    for colour in COLOURS:
        frames = tmp_path / colour
        masks = tmp_path / "results" / colour / "masks"
        frames.mkdir()
        masks.mkdir(parents=True)
        (masks.parent / "result.json").write_text(json.dumps({"source": str(frames)}))
        for index in range(4):
            image, ids = disc(colour, 60 + 8 * index)
            cv2.imwrite(str(frames / f"{index:05d}.png"), image[..., ::-1])
            cv2.imwrite(str(masks / f"{index:05d}.png"), 255 * ids)
    return tmp_path / "results"


@pytest.fixture
def things(tmp_path: Path) -> Things:
    method = Things(ThingsConfig(features=save_small_vit(tmp_path / "vit.safetensors"), channels=64, num_cells=144))
    method.attach_backbone(fetch_backbone)
    return method.eval()


@pytest.mark.shared
def test_the_credits_name_every_training_clip_by_file_and_hash() -> None:
    clips = verify_clips(THINGS_MODEL / "CREDITS.csv", shared_or_skip(SHARED / "data" / "footage"))
    scored = {"lorry_on_tree_lined_road.mp4", "pedestrians_on_campus_path.mp4", "people_walk_through_hallway.mp4"}
    assert len(clips) == 101 - len(scored)
    assert not scored & clips.keys()


@pytest.mark.parametrize(
    "path",
    [
        GWM_MODEL,
        CLICK_NETWORK,
        CLOSE_UP_NETWORK,
        DETECTOR_NETWORK,
        FOLLOWING_NETWORK,
        MASK_REFINER,
        OBJECT_FEATURES,
        THINGS_MODEL,
    ],
)
def test_no_bundled_checkpoint_has_learned_from_a_scored_camera(path: Path) -> None:
    record = (path / "recipe.json").read_text() if path.is_dir() else saved_source(path)
    with (THINGS_MODEL / "CREDITS.csv").open(encoding="utf-8") as credits:
        scored = {row["sha256"] for row in csv.DictReader(credits) if row["left out of recipes because"]}
    assert len(scored) == 3
    assert not scored & set(json.loads(record)["clips"].values())


def test_missing_and_altered_clips_stop_a_recipe_before_any_work(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    digest = hashlib.sha256(b"clip").hexdigest()
    manifest = tmp_path / "clips.csv"
    manifest.write_text(f"file,sha256\ngood.mp4,{digest}\naltered.mp4,{digest}\nabsent.mp4,{digest}\n")
    (tmp_path / "good.mp4").write_bytes(b"clip")
    (tmp_path / "altered.mp4").write_bytes(b"other")
    with pytest.raises(SystemExit, match="1"):
        main(["things_model", "--out", str(tmp_path / "out"), "--footage", str(tmp_path), "--manifest", str(manifest)])
    message = capsys.readouterr().err
    assert "in 2 of 3 clips: altered.mp4 has SHA-256" in message
    assert "absent.mp4 is missing" in message
    assert not (tmp_path / "out" / "work").exists()
    with pytest.raises(InputError, match="expected a CSV file with the columns file and sha256"):
        verify_clips(tmp_path / "absent.csv", tmp_path)


def test_the_ids_of_a_composite_lie_on_the_pixels_of_their_objects() -> None:
    for seed in range(5):
        image, ids = composite(disc("red", 60), disc("blue", 120), np.random.default_rng(seed))
        assert np.median(image[ids == 1], 0) == pytest.approx(COLOURS["red"], abs=8)
        assert np.median(image[ids == 2], 0) == pytest.approx(COLOURS["blue"], abs=8)


@pytest.mark.slow
def test_object_features_learn_to_separate_objects(results: Path, things: Things, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("recipes.object_features._TWIN_FRACTION", 0)  # two equal discs cannot be told apart
    out = tmp_path / OBJECT_FEATURES.name
    metrics = train_object_features(results, things, out, {"recipe": "test"}, num_composites=15, num_steps=40)
    assert metrics["last_loss"] < 0.7 * metrics["first_loss"]
    assert metrics["held_out_auc"] > 0.9
    InstanceEmbedding(64).load_state_dict(load_state_dict(out))
    assert json.loads(saved_source(out)) == {
        "recipe": "test",
        "num_composites": 15,
        "num_steps": 40,
        "metrics": metrics,
    }


@pytest.mark.minutes
@pytest.mark.usefixtures("pretrained_weights")
def test_the_head_learns_from_clips_and_photos(results: Path, tmp_path: Path) -> None:
    cv2.imwrite(str(tmp_path / "photo.png"), disc("blue", 90)[0][..., ::-1])
    changes = ["method.learns_from_footage=false", "method.dino.decoder=upsampling"]
    experiment = load_experiment("gwm", EXPERIMENTS, changes)
    files = [str(tmp_path / name) for name in ("red", "photo.png")]
    metrics = train_head(files, experiment, tmp_path / "work", location(tmp_path / "head"), 30)
    assert metrics["last_loss"] < 0.5 * metrics["first_loss"]
    assert (
        load_state_dict(tmp_path / "head/model.safetensors").keys()
        == load_model(str(GWM_MODEL)).method.state_dict().keys()
    )
    image, truth = disc("green", 50)
    found = load_model(str(tmp_path / "head")).method.segment(torch.from_numpy(image).permute(2, 0, 1)[None])
    mask = cv2.resize(found.probabilities[0, -1].numpy(), truth.shape[::-1]) > 0.5
    assert (mask & truth).sum() / (mask | truth).sum() > 0.7


def test_the_manifest_of_the_head_credits_all_that_it_has_learned_from() -> None:
    with GWM_MODEL.with_suffix(".csv").open(encoding="utf-8") as file:
        rows = list(csv.DictReader(file))
    assert {row["file"]: row["sha256"] for row in rows} == json.loads((GWM_MODEL / "recipe.json").read_text())["clips"]
    assert all(row["source"] and row["licence"] and "NC" not in row["licence"] for row in rows)


@pytest.mark.slow
def test_the_click_network_learns(results: Path, things: Things, tmp_path: Path) -> None:
    out = tmp_path / CLICK_NETWORK.name
    metrics = train_click_network(results, things, out, {}, num_steps=16)
    assert metrics["last_loss"] < metrics["first_loss"]
    build_network().load_state_dict(load_state_dict(out))
    assert load_state_dict(out).keys() == load_state_dict(CLICK_NETWORK).keys()


@pytest.mark.slow
def test_the_motion_model_is_the_mean_of_its_last_two_stages(tmp_path: Path) -> None:
    preset = load_experiment("motion", EXPERIMENTS, ["method.base_channels=4", "optimisation.global_batch_size=2"])
    runs = train_motion_model(
        preset, [Stage(1, 2, 1e-2, 0)] * 2, location(str(tmp_path)), Settings(train_workers=0, train_threads=1)
    )
    before, after, mean = (load_model(uri) for uri in (runs[0].model_uri, runs[1].model_uri, str(tmp_path)))
    assert after.provenance.initial_model == runs[0].model_uri
    assert len({model.weights_sha256 for model in (before, after, mean)}) == 3
    for first, second, found in zip(*(model.method.parameters() for model in (before, after, mean)), strict=True):
        torch.testing.assert_close(found, (first + second) / 2)


@pytest.mark.minutes
def test_the_refiner_learns_from_composed_close_ups(tmp_path: Path) -> None:
    out = tmp_path / MASK_REFINER.name
    image, ids = disc("red", 60)
    metrics = train_mask_refiner([image], [CutOut(image, ids > 0)], out, tmp_path / "refiner.pt", {}, num_steps=40)
    assert metrics["last_loss"] < metrics["first_loss"]
    assert load_state_dict(out).keys() == load_state_dict(MASK_REFINER).keys()


@pytest.mark.slow
def test_the_foreground_network_learns_and_resumes(results: Path, tmp_path: Path, monkeypatch) -> None:
    for name in ("_BATCH_SIZE", "_NUM_EPISODES"):
        monkeypatch.setattr(f"recipes.foreground_network.{name}", 4)
    for name, value in {"_WARMUP_STEPS": 1, "_CHECKPOINT_STEPS": 20}.items():
        monkeypatch.setattr(f"recipes.small_networks.{name}", value)
    material = read_material({str(tmp_path / "red"): "", str(tmp_path / "blue"): "scenery"}, tmp_path / "labels")
    out = tmp_path / DETECTOR_NETWORK.name
    checkpoint = tmp_path / "checkpoint.pt"
    metrics = train_foreground_network(material, out, checkpoint, {}, 20)
    assert metrics["last_loss"] < metrics["first_loss"]
    assert load_state_dict(out).keys() == ForegroundNetwork().state_dict().keys()
    assert train_foreground_network(material, out, checkpoint, {}, 21)["first_loss"] == metrics["first_loss"]
    continued = train_foreground_network(material, out, tmp_path / "other.pt", {}, 4, FOLLOWING_NETWORK, follows=True)
    assert continued["first_loss"] < metrics["first_loss"]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_the_detector_network_learns(results: Path, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("recipes.detector_network._BATCH_SIZE", 4)
    monkeypatch.setattr("recipes.small_networks._WARMUP_STEPS", 1)
    material = read_material({str(tmp_path / "red"): "photo"}, tmp_path / "labels")
    out = tmp_path / DETECTOR_NETWORK.name
    train_detector_network(material, out, tmp_path / "checkpoint.pt", {}, 20)
    first, second = (json.loads(saved_source(each)) for each in (tmp_path / "checkpoint.safetensors", out))
    assert first["last_loss"] < first["first_loss"]
    assert (second["first_stage_steps"], second["num_steps"]) == (20, 4)
    assert (
        second["continued_from_sha256"]
        == hashlib.sha256((tmp_path / "checkpoint.safetensors").read_bytes()).hexdigest()
    )
    assert load_state_dict(out).keys() == load_state_dict(DETECTOR_NETWORK).keys()


@pytest.mark.slow
def test_the_instance_network_learns(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("recipes.small_networks._WARMUP_STEPS", 1)
    monkeypatch.setattr("recipes.instance_network._NUM_TILES", 8)
    image = np.random.default_rng(0).integers(0, 256, (90, 160, 3), np.uint8)
    mask = np.zeros((90, 160), bool)
    mask[20:60, 30:45] = True
    out = tmp_path / INSTANCE_NETWORK.name
    metrics = train_instance_network([("people", [(image, mask)])], out, tmp_path / "checkpoint.pt", {}, 20)
    assert metrics["last_loss"] < 0.9 * metrics["first_loss"]
    assert load_state_dict(out).keys() == load_state_dict(INSTANCE_NETWORK).keys()

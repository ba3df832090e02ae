"""From masks, models and frames back to footage, with reports of missing links."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import cv2
import numpy as np
import pytest
from PIL import Image

from tasks.base.errors import DatasetError, InputError, ModelNotFoundError
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.inspection.trace import LineageStep, Trace, trace
from tasks.registry.model_files import Provenance
from tasks.segmentation.provenance import read_chunk
from tasks.segmentation.results.png import png_bytes
from tasks.segmentation.runs.segment import segment
from tasks.storage.hashing import hash_bytes
from tests.tasks.segmentation.runs.test_segment import write_video
from tests.tasks.support.moving_square import ColourMethod, loaded
from tests.tasks.support.predictors import in_memory
from tests.tasks.support.small_footage import ingest_here
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import local_settings


@pytest.fixture(scope="module")
def settings(tmp_path_factory: pytest.TempPathFactory) -> Settings:
    return local_settings(tmp_path_factory.mktemp("home"))


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A video, a dataset of it, and masks of it by a model that says it was trained on that dataset."""
    root = tmp_path_factory.mktemp("place")
    video = write_video(root / "footage/fox.mp4", 4)
    dataset = ingest_here(root / "footage", str(root / "dataset"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("GWM_HOME", str(root / "home"))
        segment_with(root, video, Provenance(training_id="t", step=7, dataset_uri=dataset, dataset_version=0))
    return root


@pytest.fixture(autouse=True)
def _same_home(place: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GWM_HOME", str(place / "home"))


def segment_with(root: Path, video: Path, provenance: Provenance) -> None:
    model = replace(loaded(ColourMethod()), provenance=provenance)
    segment([str(video)], in_memory(model, reference="models:/fox/3"), root / "masks")


def links(found: Trace) -> dict[str, LineageStep]:
    return {link.kind: link for link in found.links}


def test_a_mask_leads_to_its_footage_model_and_shards(place: Path, settings: Settings) -> None:
    found = trace(str(place / "masks/fox/masks/00002.png"), settings)
    chain = links(found)
    assert list(chain) == ["mask", "footage", "model", "run", "dataset"]
    sha256 = hash_bytes((place / "footage/fox.mp4").read_bytes())
    assert chain["mask"].facts["frame"] == 2
    assert chain["footage"].facts == {"sha256": sha256, "state": "same"}
    assert (chain["model"].name, chain["model"].facts["weights sha256"]) == ("models:/fox/3", "0" * 64)
    assert chain["dataset"].name == f"{place}/dataset version 0"
    assert chain["dataset"].facts["this footage itself"] == f"{place}/dataset/fox"
    assert chain["run"].problem == "the model names no MLflow run: gwm train did not make it"
    (clip,) = found.clips
    assert (clip.video_id, clip.source, clip.num_frames) == (sha256, str(place / "footage/fox.mp4"), 4)
    assert all((place / "dataset/frames" / shard).is_file() for shard in clip.shards)


def test_a_mask_is_traced_after_it_was_moved_and_by_its_folder(place: Path, settings: Settings, tmp_path: Path) -> None:
    mask = place / "masks/fox/masks/00001.png"
    whole = trace(str(mask), settings)
    moved = tmp_path / "elsewhere.png"
    moved.write_bytes(mask.read_bytes())
    assert trace(str(moved), settings).links[1:] == whole.links[1:]
    for folder in (place / "masks/fox", place / "masks/fox/masks"):
        found = trace(str(folder), settings)
        assert found.links[1:] == whole.links[1:]
        assert "frame" not in found.links[0].facts
    plain = png_bytes(np.zeros((4, 4), np.uint8))  # as a tool writes it that drops text
    (place / "masks/fox/masks/rewritten.png").write_bytes(plain)
    assert trace(str(place / "masks/fox/masks/rewritten.png"), settings).links[1:] == whole.links[1:]
    moved.write_bytes(plain)
    with pytest.raises(InputError, match=r"has no provenance.*segment the footage again"):
        trace(str(moved), settings)


def test_another_home_gets_no_folder_but_finds_footage_near_the_result(
    place: Path, settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mask = place / "masks/fox/masks/00001.png"
    assert str(place).encode() not in mask.read_bytes()
    monkeypatch.setenv("GWM_HOME", str(tmp_path))
    assert links(trace(str(mask), settings))["footage"].facts["state"] == "same"
    (tmp_path / "sent.png").write_bytes(mask.read_bytes())
    chain = links(trace(str(tmp_path / "sent.png"), settings))
    assert chain["footage"].problem == chain["dataset"].problem == "its folder is known only where the masks were made"


def test_masks_hold_their_provenance_and_are_the_same_bytes_each_time(place: Path, tmp_path: Path) -> None:
    mask = place / "masks/fox/masks/00000.png"
    provenance = read_chunk(mask.read_bytes(), mask.name)
    assert provenance is not None
    beside = json.loads((place / "masks/fox/provenance.json").read_text())
    assert json.loads(provenance.of_frame(0)) == {**beside, "frame": 0}
    with Image.open(mask) as picture:
        assert np.array_equal(np.asarray(picture), cv2.imread(str(mask), cv2.IMREAD_UNCHANGED))
        assert picture.text["gwm"] == provenance.of_frame(0)
    segment_with(tmp_path, place / "footage/fox.mp4", provenance.model.provenance)
    assert (tmp_path / "masks/fox/masks/00000.png").read_bytes() == mask.read_bytes()
    for text in ('{"format": 1}', "not JSON"):
        with pytest.raises(InputError, match=r"odd\.png: its provenance can not be understood"):
            read_chunk(png_bytes(np.zeros((3, 5), np.uint8), text), "odd.png")


def test_changed_or_lost_footage_and_datasets_are_reported(settings: Settings, tmp_path: Path) -> None:
    video = write_video(tmp_path / "footage/fox.mp4", 3)
    gone = str(tmp_path / "none")
    segment_with(tmp_path, video, Provenance(dataset_uri=gone, dataset_version=2))
    mask = str(tmp_path / "masks/fox/masks/00000.png")
    write_video(video, 5)
    chain = links(trace(mask, settings))
    assert chain["footage"].facts["state"] == "changed"
    assert "its SHA-256 is" in (chain["footage"].problem or "")
    assert (chain["dataset"].name, chain["dataset"].facts) == (f"{gone} version 2", {})
    assert "no dataset at" in (chain["dataset"].problem or "")
    video.unlink()
    assert links(trace(mask, settings))["footage"].facts["state"] == "gone"


@pytest.mark.slow
def test_a_model_leads_to_its_run_if_mlflow_knows_it(settings: Settings, tmp_path: Path) -> None:
    found = trace(saved_model(tmp_path / "untrained"), settings)
    assert [link.kind for link in found.links] == ["model", "run", "dataset"]
    assert found.links[2].problem == "the model does not say what it was trained on"
    assert found.links[0].facts["step"] == 30
    with pytest.raises(ModelNotFoundError, match="none yet"):
        trace("models:/none@champion", settings)
    model = saved_model(tmp_path / "model", run_id="0" * 32)
    assert links(trace(model, settings))["run"].facts["registered"] == "no, not in this MLflow"
    nowhere = settings.model_copy(update={"mlflow_tracking_uri": "http://127.0.0.1:9"})
    assert "no MLflow server at 127.0.0.1:9" in (links(trace(model, nowhere))["run"].problem or "")


def test_a_frame_leads_to_its_row_and_footage(place: Path, settings: Settings) -> None:
    dataset = str(place / "dataset")
    (video,) = open_dataset(dataset).videos
    found = trace(f"{dataset}/fox/3", settings)
    chain = links(found)
    assert list(chain) == ["frame", "dataset", "shard", "video", "source"]
    assert chain["frame"].facts["time_seconds"] == pytest.approx(3 / 25)
    assert (chain["shard"].name, chain["shard"].facts["row"]) == (f"{dataset}/frames/{video.shards[0].path}", 3)
    assert (chain["video"].name, chain["video"].facts["flow_estimator"]) == (video.video_id, "dis")
    assert (chain["source"].name, chain["source"].problem) == (str(place / "footage/fox.mp4"), None)
    assert trace(f"{dataset}/{video.video_id[:8]}/3", settings).links == found.links
    for target, version, message in (
        ("fox/4", None, "has frames 0 to 3, got 4"),
        ("hare/0", None, "has no clip 'hare'; it has 1, such as fox"),
        ("fox/1", 9, "version 9"),
    ):
        with pytest.raises(DatasetError, match=message):
            trace(f"{dataset}/{target}", settings, version=version)

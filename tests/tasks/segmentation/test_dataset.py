"""A dataset gets masks: those of ``gwm segment``, once, and again by another model or release."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch

import gwm
from model.video import presets
from tasks.base.errors import DatasetError, StorageError, TransientStorageError, WeightsError
from tasks.base.options import ObjectOptions
from tasks.base.settings import Settings
from tasks.dataset.masks import ClipMasks, MaskMethod, read_masks
from tasks.dataset.snapshot import DatasetPin, StoredClip
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation import dataset as segmenting
from tasks.segmentation.dataset import mask_method, plan_masks, segment_dataset
from tasks.segmentation.objects import read_clip_ids
from tasks.segmentation.runs.segment import segment
from tests.tasks.segmentation.runs.test_without_model import MOVING, scene
from tests.tasks.support.small_footage import ingest_here
from tests.tasks.support.tiny_models import saved_model

HERE = Settings(ingest_actors=0, device="cpu")
NUM_FRAMES = 4


@pytest.fixture(scope="module")
def footage(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Two clips with one and with two moving objects, as JPEG files, which a dataset stores as they are."""
    root = tmp_path_factory.mktemp("footage")
    for name, num_objects in (("fox", 1), ("geese", 2)):
        (root / name).mkdir()
        known = scene(MOVING, num_objects=num_objects)
        for time in range(NUM_FRAMES):
            assert cv2.imwrite(str(root / name / f"{time:05d}.jpg"), known.frame(time)[..., ::-1])
    return root


@pytest.mark.slow
def test_masks_are_those_of_segment_and_a_repeated_run_does_nothing(
    footage: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    uri = ingest_here(footage, str(tmp_path / "dataset"))
    spec = PredictorSpec.choose(quick=True)
    done: list[tuple[str, int, int]] = []

    def run() -> segmenting.SegmentedDataset:
        return segment_dataset(uri, spec, HERE, on_clip=lambda clip, now, total: done.append((clip.clip, now, total)))

    first = run()
    assert (first.num_made, first.num_there, first.num_frames, first.failed) == (2, 0, 2 * NUM_FRAMES, {})
    assert done == [("fox", 1, 2), ("geese", 2, 2)]
    segment([str(footage)], spec.load(), tmp_path / "out")
    expected = {name: list(read_clip_ids(tmp_path / "out" / name)) for name in ("fox", "geese")}
    frames = list(gwm.load_dataset(uri))
    assert len(frames) == 2 * NUM_FRAMES
    for frame in frames:
        assert np.array_equal(frame["objects"], expected[frame["clip"]][frame["frame"]])
        assert frame["has_objects"]
    assert torch.stack([frame["objects"] for frame in frames]).any()

    (lost, _) = sorted((tmp_path / "dataset/masks").glob("*.parquet"))
    content = lost.read_bytes()
    lost.unlink()
    assert run().num_made == 1
    assert lost.read_bytes() == content
    monkeypatch.setattr(PredictorSpec, "load", None)  # nobody may load a predictor
    again = run()
    assert (again.num_made, again.num_there) == (0, 2)


@pytest.mark.slow
def test_tracks_that_were_filtered_out_are_reported(footage: Path, tmp_path: Path) -> None:
    uri = ingest_here(footage / "fox", str(tmp_path / "dataset"))
    found = segment_dataset(uri, replace(PredictorSpec.choose(quick=True), limits=ObjectOptions(min_size=0.9)), HERE)
    assert "--min-size 0.9 removed" in found.warnings["fox"]


@pytest.mark.slow
def test_another_model_and_another_release_make_masks_anew(
    footage: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    uri = ingest_here(footage, str(tmp_path / "dataset"))
    model = saved_model(tmp_path / "model")
    quick = PredictorSpec.choose(quick=True)
    own = PredictorSpec.choose(model)
    assert segment_dataset(uri, quick, HERE).num_made == 2
    assert segment_dataset(uri, own, HERE).num_made == 2
    assert segment_dataset(uri, own, HERE).num_made == 0
    monkeypatch.setattr(segmenting, "RELEASE", "9.0")
    assert segment_dataset(uri, quick, HERE, redo=False).num_made == 0
    assert segment_dataset(uri, quick, HERE).num_made == 2
    assert {masks.method.name for masks in read_masks(uri)} == {"motion --quick", model}
    assert {masks.method.version for masks in read_masks(uri) if masks.method.name != model} == {
        f"9.0+{quick.digest[:12]}"
    }
    moved = str(Path(model).rename(tmp_path / "moved"))
    assert segment_dataset(uri, PredictorSpec.choose(moved), HERE).num_made == 0
    before, after = ([frame["objects"] for frame in gwm.load_dataset(uri, masks=name)] for name in (model, moved))
    np.testing.assert_array_equal(np.stack(before), np.stack(after))


def _failing(
    dataset: DatasetPin, method: MaskMethod, loaded: object, clip: StoredClip, labelled: object, store: object
) -> tuple[ClipMasks, None]:
    """Fail for one clip for good, and for another one once."""
    if clip.clip == "fox":
        raise DatasetError("shard x can not be read, since it is damaged")
    if not _has_failed:
        _has_failed.append(True)
        raise TransientStorageError("the store does not answer")
    empty = (np.zeros((clip.height, clip.width), np.uint8) for _ in range(clip.num_frames))
    return segmenting.write_masks(dataset.uri, clip, method, empty), None


_has_failed: list[bool] = []


def test_one_bad_clip_does_not_stop_the_others_and_a_store_that_was_away_is_asked_again(
    footage: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    uri = ingest_here(footage, str(tmp_path / "dataset"))
    monkeypatch.setattr(segmenting, "mask_clip", _failing)
    monkeypatch.setattr("tasks.storage.retries.time.sleep", lambda _: None)
    found = segment_dataset(uri, PredictorSpec.choose(quick=True), HERE)
    assert (found.num_made, found.num_there) == (1, 0)
    assert found.failed == {"fox": "shard x can not be read, since it is damaged"}
    assert _has_failed
    again = segment_dataset(uri, PredictorSpec.choose(quick=True), HERE)
    assert (again.num_made, again.num_there, list(again.failed)) == (0, 1, ["fox"])


def test_a_place_that_can_not_be_written_is_found_before_the_work(
    footage: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    uri = ingest_here(footage, str(tmp_path / "dataset"))
    (tmp_path / "dataset/masks").write_text("in the way")
    monkeypatch.setattr(PredictorSpec, "load", None)  # nobody may load a predictor
    monkeypatch.setattr("tasks.storage.retries.PAUSES_SECONDS", (None,))  # nor wait for it to pass
    with pytest.raises(StorageError, match="dataset/masks"):
        segment_dataset(uri, PredictorSpec.choose(quick=True), HERE)


def clip_of(name: str) -> StoredClip:
    return StoredClip(
        video_id=name, recipe_hash="r", recipe=None, shot=0, clip=name, source=name, width=8, height=8, shards=()
    )


def masks_of(name: str, method: MaskMethod) -> ClipMasks:
    return ClipMasks(clip=clip_of(name).key, method=method, shards=())


@pytest.mark.parametrize(("redo", "expected"), [(True, ["new", "other", "old"]), (False, ["new", "other"])])
def test_what_has_no_masks_comes_first(redo: bool, expected: Sequence[str]) -> None:
    old, now = (MaskMethod(name="models:/birds", version=version) for version in "34")
    there = [masks_of("old", old), masks_of("done", old), masks_of("done", now)]
    there.append(masks_of("other", MaskMethod(name="things", version="0.2.0")))
    clips = [clip_of(name) for name in ("done", "other", "old", "new")]
    assert [clip.clip for clip in plan_masks(clips, there, now, redo=redo)] == expected


def test_masks_bear_the_name_of_what_made_them(tmp_path: Path) -> None:
    model = saved_model(tmp_path / "model")
    registered = replace(PredictorSpec.choose(model), reference="models:/birds/4")
    assert str(mask_method(registered)) == f"models:/birds 4+{registered.digest[:12]}"
    assert mask_method(PredictorSpec.choose(model)).name == model
    assert len(mask_method(PredictorSpec.choose(model)).version) == 12
    for preset, name in (
        (presets.DEFAULT_RESTING, "things --resting"),
        (presets.QUICK_RESTING, "things --quick --resting"),
    ):
        assert mask_method(PredictorSpec(preset=preset)).name == name
    assert mask_method(PredictorSpec(preset=presets.QUICK)).name == "things --quick"
    assert mask_method(PredictorSpec.choose(quick=True)).name == "motion --quick"


def test_masks_get_no_coarser_while_features_can_not_be_had() -> None:
    with pytest.raises(WeightsError, match="set GWM_FEATURES=none"):
        segment_dataset("nowhere", PredictorSpec.choose(), Settings(features="auto"))

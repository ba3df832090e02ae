"""The command that a message about a damaged shard advises does repair it."""

import os
import shutil
import time
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from tasks.base.errors import DatasetError, StorageError
from tasks.base.options import IngestPolicy, RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.dataset.clips import read_clips
from tasks.dataset.frames import FrameReader
from tasks.dataset.masks import MaskMethod, complete_masks, publish_masks, write_masks
from tasks.ingest import repair
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.plan import IngestPlan
from tasks.ingest.recipes import make_recipe
from tasks.inspection.verify import verify_dataset
from tests.tasks.ingest.test_excerpts import ingest, write, yard
from tests.tasks.support.small_footage import HEIGHT, IN_THIS_PROCESS, RECIPE, WIDTH, ingest_here, pictures, write_clip


def overwrite(file):
    time.sleep(0.02)  # the clock of a file system is coarse
    with file.open("r+b") as stream:
        stream.seek(file.stat().st_size // 2)
        stream.write(b"damage" * 8)


def rot(file):
    """Change bytes, but neither the size nor the time."""
    before = file.stat()
    overwrite(file)
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


DAMAGES = {"truncated": lambda file: os.truncate(file, 100), "deleted": Path.unlink, "overwritten": overwrite}


@pytest.fixture
def dataset(tmp_path):
    for seed, name in enumerate(("fox", "hare")):
        write_clip(tmp_path / "footage" / name, 4, seed)
    return ingest_here(tmp_path / "footage", str(tmp_path / "dataset"))


def shard_of(dataset, number=0):
    snapshot = open_dataset(dataset)
    return (snapshot.frames / snapshot.videos[0].shards[number].path).local_path


def outcomes(source, dataset, **policy):
    plan = prepare_ingest([str(source)], dataset, RECIPE, policy=IngestPolicy(**policy))
    return {video.clip: video.status for video in run_ingest(plan, dataset, IN_THIS_PROCESS).videos}


def is_sound(dataset):
    return verify_dataset(open_dataset(dataset), IN_THIS_PROCESS, sample="0").is_sound


@pytest.mark.parametrize("damage", DAMAGES)
def test_an_ingest_rebuilds_only_the_damaged_video(dataset, tmp_path, damage):
    whole = shard_of(dataset).read_bytes()
    DAMAGES[damage](shard_of(dataset))
    plan = prepare_ingest([str(tmp_path / "footage")], dataset, RECIPE, read_only=True)
    assert [video.reason for video in plan.videos] == ["damaged", "unchanged"]
    assert outcomes(tmp_path / "footage", dataset) == {"fox": "ingested", "hare": "skipped"}
    assert (shard_of(dataset).read_bytes(), open_dataset(dataset).version) == (whole, 0)
    assert outcomes(tmp_path / "footage", dataset) == {"fox": "skipped", "hare": "skipped"}


def test_silent_damage_is_rebuilt_once_it_is_noticed_also_without_naming_its_footage(dataset):
    rot(shard_of(dataset))
    assert not is_sound(dataset)
    run_ingest(IngestPlan(recipe=RECIPE.model_copy(update={"jpeg_quality": 9}), videos=()), dataset, IN_THIS_PROCESS)
    assert is_sound(dataset)


def test_a_reader_reports_what_it_cannot_decode(dataset, tmp_path):
    file = shard_of(dataset)
    before = file.stat()
    file.write_bytes(file.read_bytes().replace(b"\xff\xd8\xff", b"\0\0\0"))
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    snapshot = open_dataset(dataset)
    reader = FrameReader.of_clip(snapshot.pin, snapshot.clips[0])
    with pytest.raises(DatasetError, match=f"`gwm ingest FOOTAGE --dataset {dataset} --keep-recipe`"):
        reader.read_image(0, 0)
    assert outcomes(tmp_path / "footage/hare", dataset) == {"fox": "ingested", "hare": "skipped"}


def test_a_copied_dataset_is_read_only_once(dataset, tmp_path, monkeypatch):
    copy = str(shutil.copytree(dataset, tmp_path / "copy", copy_function=shutil.copy))
    time.sleep(0.02)
    assert set(outcomes(tmp_path / "footage", copy).values()) == {"skipped"}
    monkeypatch.setattr("tasks.dataset.rows.hash_file", None)
    assert set(outcomes(tmp_path / "footage", copy).values()) == {"skipped"}


def test_other_bytes_make_a_new_version(dataset, tmp_path, monkeypatch):
    rows = repair.frame_rows
    monkeypatch.setattr(repair, "frame_rows", lambda *it: (replace(row, jpeg=row.jpeg + b"\0") for row in rows(*it)))
    shard_of(dataset).unlink()
    outcomes(tmp_path / "footage", dataset)
    assert (open_dataset(dataset).version, open_dataset(dataset).num_frames, is_sound(dataset)) == (1, 8, True)


def test_a_video_whose_footage_is_gone_too_is_removed_only_on_request(dataset, tmp_path):
    shard_of(dataset).unlink()
    shutil.rmtree(fox := tmp_path / "footage/fox")
    with pytest.raises(DatasetError, match=f"is gone.*`gwm ingest {fox} --dataset {dataset} --keep-recipe --prune`"):
        outcomes(tmp_path / "footage", dataset)
    assert outcomes(fox, dataset, prune=True) == {"fox": "removed"}
    assert is_sound(dataset)


@pytest.mark.slow
def test_an_excerpt_is_rebuilt_byte_for_byte(tmp_path):
    video = write(tmp_path / "yard.mp4", yard(90, (20, 41)), g="8")
    dataset = str(tmp_path / "dataset")
    ingest([video], dataset)
    shard_of(dataset, 1).unlink()
    assert (ingest([video], dataset).version, is_sound(dataset)) == (0, True)


@pytest.mark.slow
def test_a_shot_after_a_skipped_duplicate_is_rebuilt_byte_for_byte(tmp_path):
    shots = [pictures(16, seed) // (1 + seed) for seed in range(2)]
    dataset = str(tmp_path / "dataset")
    recipe = make_recipe(RecipeRequest(estimator="none"))
    for name, images in (("b.mp4", shots[0]), ("a.mp4", np.concatenate(shots))):
        video = write(tmp_path / name, images, rate=24)
        plan = prepare_ingest([video], dataset, recipe, policy=IngestPolicy(near_duplicates="skip"))
        run_ingest(plan, dataset, IN_THIS_PROCESS)
    assert [clip.shot for clip in open_dataset(dataset).videos[0].clips] == [1]
    shard_of(dataset).unlink()
    assert (run_ingest(replace(plan, videos=()), dataset, IN_THIS_PROCESS).version, is_sound(dataset)) == (1, True)


@pytest.mark.parametrize("damage", DAMAGES)
def test_damaged_masks_count_as_missing(dataset, damage):
    snapshot = open_dataset(dataset)
    masks = [np.ones((HEIGHT, WIDTH), np.uint8)] * 4
    for _ in range(2):
        publish_masks(dataset, [write_masks(dataset, snapshot.clips[0], MaskMethod(name="a", version="1"), masks)])
        assert len(complete_masks(dataset, snapshot.clips)) == 1
        (file,) = snapshot.mask_folder.local_path.glob("*.parquet")
        DAMAGES[damage](file)
        assert complete_masks(dataset, snapshot.clips) == []


def test_a_damaged_table_of_clips_can_be_deleted(dataset, tmp_path):
    for file in Path(dataset, "clips").glob("*.parquet"):
        os.truncate(file, 100)
    with pytest.raises(StorageError, match=f"can not read {dataset}/clips .* delete it"):
        read_clips(dataset)
    shutil.rmtree(Path(dataset, "clips"))
    write_clip(tmp_path / "footage/owl", 4, 3)
    assert outcomes(tmp_path / "footage", dataset) == {"fox": "skipped", "hare": "skipped", "owl": "ingested"}

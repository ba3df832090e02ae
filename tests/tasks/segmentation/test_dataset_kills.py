"""Masks of a dataset on S3 while the driver, its workers and the server are killed at random, by seed."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from tasks.dataset.catalog import open_dataset
from tasks.dataset.masks import read_masks, read_objects, with_masks
from tasks.dataset.publish import publish
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.dataset.snapshot import DatasetSnapshot
from tasks.dataset.writer import VideoLabel, write_video
from tasks.segmentation.dataset import segment_dataset
from tasks.storage.hashing import hash_bytes
from tests.s3_server import S3Server
from tests.tasks.segmentation.test_dataset import HERE
from tests.tasks.support.killed_masks import QUICK
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.tormentor import Tormentor
from tests.tasks.support.training_data import row_of

NUM_DIFFERENT = 6


def require_whole(dataset: str) -> None:
    """All that is visible is whole, whatever was going on."""
    lengths = {clip.key: clip.num_frames for clip in open_dataset(dataset).clips}
    found = read_masks(dataset)
    assert len({masks.clip for masks in found}) == len(found)
    assert all(masks.num_frames == lengths[masks.clip] for masks in found)


def write_dataset(uri: str, num_clips: int) -> DatasetSnapshot:
    """Clips that repeat after NUM_DIFFERENT, but for their names."""
    recipe = Recipe(gaps=(1,), schema_version=SCHEMA_VERSION)
    lengths = [2 + clip % 3 for clip in range(NUM_DIFFERENT)]
    rows = [[row_of(clip, frame, length, (1,)) for frame in range(length)] for clip, length in enumerate(lengths)]
    shards = []
    for number in range(num_clips):
        name = f"clip_{number:03d}"
        label = VideoLabel(video_id=hash_bytes(name.encode()), recipe=recipe, clip=name, source=f"memory://{name}")
        shards += write_video(uri, label, rows[number % NUM_DIFFERENT])
    publish(uri, shards)
    return open_dataset(uri)


def objects_of(uri: str) -> list[np.ndarray]:
    """The objects of every clip, in the order of their names."""
    snapshot = with_masks(open_dataset(uri))
    return [np.stack(list(read_objects(snapshot, clip))) for clip in snapshot.clips]


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("num_clips", "clips_between"),
    [pytest.param(20, 8, marks=pytest.mark.minutes(cpu=4)), pytest.param(300, 60, marks=pytest.mark.minutes(cpu=15))],
)
def test_every_clip_has_its_masks_once_whatever_is_killed(
    ray_cluster: None, s3_store: S3Server, s3_root: str, tmp_path: Path, num_clips: int, clips_between: int
) -> None:
    dataset = f"{s3_root}/dataset"
    few = str(tmp_path / "few")
    model = saved_model(tmp_path / "model")
    snapshot = write_dataset(dataset, num_clips)
    tormentor = Tormentor(["dataset", model, dataset], s3_store, seed=num_clips)
    last = tormentor.run(lambda: require_whole(dataset), clips_between=clips_between)
    assert last["num_made"] + last["num_there"] == num_clips
    assert tormentor.kills.total() >= 3
    assert sorted(masks.clip for masks in read_masks(dataset)) == sorted(clip.key for clip in snapshot.clips)
    again = segment_dataset(dataset, replace(QUICK, folder=model), HERE)
    assert (again.num_made, again.num_there) == (0, num_clips)

    write_dataset(few, NUM_DIFFERENT)
    segment_dataset(few, replace(QUICK, folder=model), HERE)  # undisturbed
    expected = objects_of(few)
    assert any(objects.any() for objects in expected)
    for number, objects in enumerate(objects_of(dataset)):
        assert np.array_equal(objects, expected[number % NUM_DIFFERENT])

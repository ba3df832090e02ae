"""The table of masks: what is written is read back frame by frame, and a clip has masks of a method once."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest
import torch
from deltalake import DeltaTable

import gwm
from tasks.base.errors import DatasetError, NewerReleaseError
from tasks.dataset import masks
from tasks.dataset.catalog import open_dataset
from tasks.dataset.masks import MaskMethod, publish_masks, read_masks, with_masks, write_masks
from tasks.dataset.publish import remove_videos
from tasks.dataset.snapshot import DatasetSnapshot, StoredClip
from tasks.dataset.vacuum import vacuum
from tests.tasks.support.training_data import HEIGHT, WIDTH, square_of, write_dataset

THINGS = MaskMethod(name="things", version="0.2.0")


@pytest.fixture
def snapshot(tmp_path: Path) -> DatasetSnapshot:
    return open_dataset(write_dataset(tmp_path, num_frames=(20, 3)))


def objects_of(clip: StoredClip, *, number: int = 1) -> Iterator[np.ndarray]:
    """The square, and from the third frame on a second object in the corner."""
    for frame in range(clip.num_frames):
        mask = np.zeros((HEIGHT, WIDTH), np.min_scalar_type(number))
        mask[square_of(frame)] = number
        mask[:5, : 2 * (frame > 1)] = 255
        yield mask


def segment(snapshot: DatasetSnapshot, method: MaskMethod, *clips: int, number: int = 1) -> None:
    found = [snapshot.clips[clip] for clip in clips]
    written = [write_masks(snapshot.uri, clip, method, objects_of(clip, number=number)) for clip in found]
    publish_masks(snapshot.uri, written)


def numbers(uri: str, method: str | None = None) -> dict[str, int]:
    """Number of the square in each clip; 0 where nobody looked."""
    return {
        frame["clip"]: int(frame["objects"][20, 20]) if frame["has_objects"] else 0
        for frame in gwm.load_dataset(uri, masks=method)
        if frame["frame"] == 2
    }


def test_every_frame_has_its_objects(snapshot: DatasetSnapshot, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(masks, "_FRAMES_PER_FILE", 17)
    segment(snapshot, THINGS, 0)
    (found,) = read_masks(snapshot.uri)
    assert (found.clip, found.method, found.num_frames) == (snapshot.clips[0].key, THINGS, 20)
    assert [shard.num_rows for shard in found.shards] == [17, 3]
    expected = list(objects_of(snapshot.clips[0]))
    for batch in torch.utils.data.DataLoader(gwm.load_dataset(snapshot.uri), num_workers=1):
        assert bool(batch["has_objects"]) == (batch["clip"] == ["clip_0"])
        if batch["has_objects"]:
            assert np.array_equal(batch["objects"][0], expected[int(batch["frame"])])
        else:
            assert batch["objects"].shape == (1, HEIGHT, WIDTH)
            assert not batch["objects"].any()
        assert not batch["has_mask"]  # none came with the footage


def test_other_tools_join_the_two_tables(snapshot: DatasetSnapshot) -> None:
    segment(snapshot, THINGS, 0, 1)
    tables = [DeltaTable(f"{snapshot.uri}/{name}").to_pyarrow_dataset().to_table() for name in ("frames", "masks")]
    key = ["video_id", "recipe_hash", "shot", "frame_index"]
    joined = tables[0].select([*key, "clip"]).to_pandas().merge(tables[1].to_pandas(), on=key, validate="one_to_one")
    assert len(joined) == 23
    row = joined.query("clip == 'clip_1' and frame_index == 2").iloc[0]
    flat = np.repeat(row["objects"], row["run_lengths"])  # as the module tells
    assert np.array_equal(flat.reshape(row["width"], row["height"]).T, list(objects_of(snapshot.clips[1]))[2])


def test_readers_get_the_latest_masks_or_those_they_name(snapshot: DatasetSnapshot) -> None:
    assert numbers(snapshot.uri) == {"clip_0": 0, "clip_1": 0}
    segment(snapshot, THINGS, 0, 1, number=1)
    segment(snapshot, MaskMethod(name="models:/birds", version="4"), 1, number=2)
    assert numbers(snapshot.uri) == {"clip_0": 1, "clip_1": 2}
    assert numbers(snapshot.uri, "things") == {"clip_0": 1, "clip_1": 1}
    assert numbers(snapshot.uri, "models:/birds") == {"clip_0": 0, "clip_1": 2}
    with pytest.raises(DatasetError, match=r"no masks by 'bird' \(methods: models:/birds, things\)"):
        gwm.load_dataset(snapshot.uri, masks="bird")


def test_later_masks_replace_those_of_the_same_method(snapshot: DatasetSnapshot) -> None:
    for _ in range(2):  # again, since the first answer was lost
        segment(snapshot, THINGS, 0, 1, number=1)
    assert DeltaTable(f"{snapshot.uri}/masks").version() == 0
    segment(snapshot, THINGS, 0, number=3)
    assert numbers(snapshot.uri) == {"clip_0": 3, "clip_1": 1}
    segment(snapshot, MaskMethod(name="things", version="0.3.0"), 0, number=5)
    assert numbers(snapshot.uri) == {"clip_0": 5, "clip_1": 1}
    assert sorted(str(found.method) for found in read_masks(snapshot.uri)) == ["things 0.2.0", "things 0.3.0"]


def test_a_part_of_a_clip_that_is_as_it_was_stays(snapshot: DatasetSnapshot, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(masks, "_FRAMES_PER_FILE", 17)
    segment(snapshot, THINGS, 0)
    clip = snapshot.clips[0]
    again = write_masks(snapshot.uri, clip, THINGS, [*list(objects_of(clip))[:-1], np.zeros((HEIGHT, WIDTH), np.uint8)])
    publish_masks(snapshot.uri, [again])
    assert len(vacuum(snapshot.uri, older_than_hours=0)) == 1
    assert [found.shards for found in read_masks(snapshot.uri)] == [again.shards]


def test_masks_that_are_not_published_or_not_whole_are_not_seen(snapshot: DatasetSnapshot) -> None:
    clip = snapshot.clips[0]
    write_masks(snapshot.uri, clip, THINGS, objects_of(clip))
    assert read_masks(snapshot.uri) == ()
    with pytest.raises(DatasetError, match="3 masks for the 20 frames of 'clip_0'"):
        write_masks(snapshot.uri, clip, THINGS, objects_of(snapshot.clips[1]))


@pytest.mark.slow
def test_ids_above_255_are_read_back_and_have_a_format_of_their_own(snapshot: DatasetSnapshot) -> None:
    expected = [255, 256, 65_535]
    maps = [np.full((HEIGHT, WIDTH), number, np.uint16) for number in expected]
    publish_masks(snapshot.uri, [write_masks(snapshot.uri, snapshot.clips[1], THINGS, maps)])
    table = DeltaTable(f"{snapshot.uri}/masks")
    assert sorted(table.get_add_actions(flatten=True)["min.format"].to_pylist()) == [1, 2]  # older releases check this
    assert sorted(table.to_pyarrow_dataset().to_table()["format"].to_pylist()) == [1, 2, 2]
    frames = torch.utils.data.Subset(gwm.load_dataset(snapshot.uri), [20, 21, 22])
    (batch,) = torch.utils.data.DataLoader(frames, batch_size=3, num_workers=1, multiprocessing_context="spawn")
    assert batch["objects"][:, 0, 0].tolist() == expected


def test_masks_of_a_newer_release_are_refused(snapshot: DatasetSnapshot, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as newer:
        newer.setattr(masks, "MASKS_FORMAT", 3)
        newer.setattr("tasks.dataset.tables.VERSION", "0.9.0")
        segment(snapshot, THINGS, 0, number=256)
    with pytest.raises(NewerReleaseError, match=r"masks was written by gwm 0\.9\.0 in format 3"):
        gwm.load_dataset(snapshot.uri)
    with pytest.raises(NewerReleaseError):
        segment(snapshot, THINGS, 0)
    with pytest.raises(NewerReleaseError):
        masks.complete_masks(snapshot.uri, snapshot.clips)


def test_masks_stay_with_the_versions_that_have_their_clip(snapshot: DatasetSnapshot) -> None:
    segment(snapshot, THINGS, 0, 1)
    remove_videos(snapshot.uri, snapshot.videos[:1])
    assert numbers(snapshot.uri) == {"clip_1": 1}
    assert set(with_masks(open_dataset(snapshot.uri, 0)).masks) == {clip.key for clip in snapshot.clips}


def test_vacuum_removes_what_was_replaced_and_what_killed_writers_left(snapshot: DatasetSnapshot) -> None:
    place = Path(snapshot.uri) / "masks"
    clip = snapshot.clips[0]
    segment(snapshot, THINGS, 0, 1)
    (replaced,) = (shard.path for found in read_masks(snapshot.uri) for shard in found.shards if found.clip == clip.key)
    segment(snapshot, MaskMethod(name="things", version="0.3.0"), 0, number=2)
    (orphan,) = write_masks(snapshot.uri, clip, THINGS, objects_of(clip, number=7)).shards
    half = place / f".{orphan.path}.1234.partial"
    half.touch()
    assert vacuum(snapshot.uri) == {}  # they are young
    removed = vacuum(snapshot.uri, older_than_hours=0)
    assert set(removed) == {f"masks/{replaced}", f"masks/{orphan.path}"}
    assert not half.exists()
    assert numbers(snapshot.uri) == {"clip_0": 2, "clip_1": 1}
    assert vacuum(snapshot.uri, older_than_hours=0) == {}  # the log still tells of what was replaced


def test_vacuum_keeps_masks_that_came_back(snapshot: DatasetSnapshot) -> None:
    for version in (3, 4, 3):  # a champion is rolled back
        segment(snapshot, MaskMethod(name="models:/birds", version=str(version)), 0, number=version)
    assert len(vacuum(snapshot.uri, older_than_hours=0)) == 1
    assert numbers(snapshot.uri) == {"clip_0": 3, "clip_1": 0}

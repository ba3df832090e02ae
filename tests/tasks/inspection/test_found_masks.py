"""What ``gwm segment-dataset`` found, as the description, the check, the page and the exports of a dataset have it."""

from __future__ import annotations

import io
import tarfile
from pathlib import Path

import cv2
import numpy as np
import pytest
from PIL import Image

from tasks.base.errors import DatasetError, StorageError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.describe import describe_dataset
from tasks.dataset.masks import MaskMethod, publish_masks, read_masks, write_masks
from tasks.dataset.snapshot import DatasetSnapshot
from tasks.inspection.export import export_dataset
from tasks.inspection.preview import TILE_HEIGHT, write_preview
from tasks.inspection.verify import verify_dataset
from tasks.storage.location import location
from tests.tasks.inspection.test_preview import pictures_of
from tests.tasks.support.small_footage import HEIGHT, IN_THIS_PROCESS, WIDTH, ingest_here, write_clip


@pytest.fixture
def snapshot(tmp_path: Path) -> DatasetSnapshot:
    """Two clips, the first with masks: an object that grows by a column a frame."""
    write_clip(tmp_path / "footage/fox", 4, 1)
    write_clip(tmp_path / "footage/hare", 3, 2)
    found = open_dataset(ingest_here(tmp_path / "footage", str(tmp_path / "dataset")))
    segment(found, "0.2.0", 3)
    return found


def segment(snapshot: DatasetSnapshot, version: str, number: int) -> None:
    method = MaskMethod(name="things", version=version)
    clip = snapshot.clips[0]
    masks = (number * objects_in(frame) for frame in range(clip.num_frames))
    publish_masks(snapshot.uri, [write_masks(snapshot.uri, clip, method, masks)])


def objects_in(frame: int) -> np.ndarray:
    mask = np.zeros((HEIGHT, WIDTH), np.uint8)
    mask[10:30, 5 : 25 + frame] = 1
    return mask


def test_the_description_counts_them(snapshot: DatasetSnapshot) -> None:
    (row,) = describe_dataset(snapshot.uri).masks
    assert [row[key] for key in ("masks by", "version", "clips", "of", "frames")] == ["things", "0.2.0", 1, 2, 4]
    (file,) = snapshot.mask_folder.list()
    assert row["bytes"] == file.size()


def test_a_damaged_file_is_found_and_named(snapshot: DatasetSnapshot, tmp_path: Path) -> None:
    assert verify_dataset(snapshot, IN_THIS_PROCESS, sample="0").is_sound
    ((shard,),) = (masks.shards for masks in read_masks(snapshot.uri))
    file = (snapshot.mask_folder / shard.path).local_path
    file.write_bytes(file.read_bytes()[:-9])
    (problem,) = verify_dataset(snapshot, IN_THIS_PROCESS, sample="0").problems
    assert (problem.kind, problem.clip, problem.place) == ("shard_bytes", "fox", str(file))
    with pytest.raises(DatasetError, match="rebuild it by `gwm segment-dataset --dataset"):
        export_dataset(snapshot, location(tmp_path / "out"), output="frames")


def test_the_page_shows_them_below_the_rest(snapshot: DatasetSnapshot, tmp_path: Path) -> None:
    page = write_preview(snapshot, location(tmp_path / "page"), max_clips=2)
    fox, hare = pictures_of(page.read_bytes().decode())
    assert len(fox) > 3 * TILE_HEIGHT > len(hare) > 2 * TILE_HEIGHT
    frames = fox[:TILE_HEIGHT]
    objects = fox[-TILE_HEIGHT:]
    scale = TILE_HEIGHT / HEIGHT
    inside, outside = (slice(round(top * scale), round((top + 10) * scale)) for top in (15, 36))
    columns = slice(round(10 * scale), round(20 * scale))
    assert np.abs(frames[inside, columns] - objects[inside, columns]).mean() > 20
    assert np.abs(frames[outside, columns] - objects[outside, columns]).mean() < 5


def test_exports_have_them_beside_the_frames(snapshot: DatasetSnapshot, tmp_path: Path) -> None:
    export_dataset(snapshot, location(tmp_path / "tars"), output="webdataset", gaps=())
    with tarfile.open(tmp_path / "tars/gwm-000000.tar") as tar:
        names = [name for name in tar.getnames() if name.endswith(".objects.png")]
        assert names == [f"fox/{frame:05d}.objects.png" for frame in range(4)]
        last = np.asarray(Image.open(io.BytesIO(tar.extractfile(names[3]).read())))  # type: ignore[union-attr]
    assert np.array_equal(last, 3 * objects_in(3))

    export_dataset(snapshot, location(tmp_path / "frames"), output="frames", gaps=(), masks="things")
    found = cv2.imread(str(tmp_path / "frames/Objects/fox/00003.png"), cv2.IMREAD_UNCHANGED)
    assert np.array_equal(found, 3 * objects_in(3))
    assert not (tmp_path / "frames/Annotations").exists()  # nobody shall take them for annotations
    again = open_dataset(ingest_here(tmp_path / "frames", str(tmp_path / "again")))
    assert [clip.clip for clip in again.clips] == ["fox", "hare"]

    segment(snapshot, "0.3.0", 5)
    with pytest.raises(StorageError, match="another export, with another masks"):
        export_dataset(snapshot, location(tmp_path / "frames"), output="frames", gaps=())
    with pytest.raises(DatasetError, match="no masks by 'birds'"):
        export_dataset(snapshot, location(tmp_path / "birds"), output="frames", masks="birds")

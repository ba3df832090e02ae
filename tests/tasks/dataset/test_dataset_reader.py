from __future__ import annotations

import io
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch

import gwm
from tasks.base.errors import DatasetError, TransientStorageError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.flow_codec import MAX_ERROR_PX, encode_flow
from tasks.dataset.frames import FrameReader
from tasks.dataset.publish import publish
from tasks.dataset.recipe import Recipe
from tasks.dataset.rows import read_rows
from tasks.dataset.writer import FrameRow, VideoLabel, write_video
from tasks.storage.location import Location
from tests.shared import DAVIS, shared_or_skip
from tests.tasks.support.small_footage import ingest_here
from tests.tasks.support.training_data import GAPS, HEIGHT, WIDTH, flow_of, frame_of, write_dataset

NUM_FRAMES = (8, 6, 11)


@pytest.fixture(scope="module")
def uri(tmp_path_factory: pytest.TempPathFactory) -> str:
    return write_dataset(tmp_path_factory.mktemp("dataset"), num_frames=NUM_FRAMES)


@pytest.fixture
def reader(uri: str) -> FrameReader:
    return FrameReader(open_dataset(uri))


def clip_of(reader: FrameReader, number: int) -> int:
    """Index of the clip that was written ``number``-th; the reader sorts by identity."""
    return next(clip for clip in range(len(reader.clips)) if reader.clip_name(clip) == f"clip_{number}")


def test_clips_have_their_lengths(reader: FrameReader) -> None:
    assert [reader.clips[clip_of(reader, number)].num_frames for number in range(3)] == list(NUM_FRAMES)


@pytest.mark.parametrize("gap", GAPS)
def test_every_pair_equals_the_written_one(reader: FrameReader, gap: int) -> None:
    for number, num_frames in enumerate(NUM_FRAMES):  # in several shards each
        for frame in range(max(0, -gap), num_frames - max(0, gap)):
            pair = reader.read_pair(clip_of(reader, number), frame, gap)
            assert pair.gap == gap
            assert pair.image.shape == (3, HEIGHT, WIDTH)
            error = np.abs(pair.image.permute(1, 2, 0).numpy().astype(int) - frame_of(number, frame).astype(int))
            assert error.mean() < 2  # of JPEG at quality 98; the noise of another frame makes it 9
            np.testing.assert_allclose(pair.flow.numpy(), flow_of(frame, gap), atol=MAX_ERROR_PX)


def test_a_data_loader_makes_batches_of_all_frames(uri: str) -> None:
    batches = list(torch.utils.data.DataLoader(gwm.load_dataset(uri), batch_size=2))
    assert sum(len(batch["frame"]) for batch in batches) == sum(NUM_FRAMES)
    first = batches[0]
    assert first["image"].shape == (2, 3, HEIGHT, WIDTH)
    assert not first["has_mask"].any()
    assert not first["mask"].any()
    for gap, flow in first["flow"].items():  # frames 0 and 1 of a clip
        for frame in range(2):
            if frame + gap < 0:
                assert flow[frame].isnan().all()
            else:
                np.testing.assert_allclose(flow[frame], flow_of(frame, gap), atol=MAX_ERROR_PX)


@pytest.mark.slow
@pytest.mark.shared
def test_a_random_pair_reads_its_jpeg_and_its_flow_and_nothing_else(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Real frames of full size: of small ones Parquet reads several at once."""
    (tmp_path / "cows").mkdir()
    for path in sorted(shared_or_skip(DAVIS / "JPEGImages/480p/cows").iterdir())[:3]:
        shutil.copy(path, tmp_path / "cows")
    snapshot = open_dataset(ingest_here(tmp_path / "cows", str(tmp_path / "dataset")))
    reader = FrameReader(snapshot)
    num_read = 0

    class CountingFile(io.FileIO):
        def read(self, size: int = -1) -> bytes:
            nonlocal num_read
            data = super().read(size)
            num_read += len(data)
            return data

    with ExitStack() as opened:
        files = lambda place: pa.PythonFile(opened.enter_context(CountingFile(place.path)), mode="r")  # noqa: E731
        monkeypatch.setattr(Location, "open_input", files)
        reader.read_image(0, 0)  # reads the footer once
        num_read = 0
        reader.read_pair(0, 2, -1)
    row = pq.read_table(snapshot.frames.local_path / snapshot.clips[0].shards[0].path).to_pylist()[2]
    assert 0 < num_read - len(row["jpeg"]) - len(row["flow_m1"]) <= 200  # Parquet's headers of two column chunks


def test_threads_read_the_same(uri: str) -> None:
    reader = FrameReader(open_dataset(uri))
    wanted = [(clip, frame) for clip in range(3) for frame in range(5)] * 6
    with ThreadPoolExecutor(4) as pool:
        found = list(pool.map(lambda key: reader.read_image(*key), wanted))
    alone = FrameReader(open_dataset(uri))
    assert all(torch.equal(image, alone.read_image(*key)) for key, image in zip(wanted, found, strict=True))


def test_pair_beyond_the_clip_is_an_error(reader: FrameReader) -> None:
    clip = clip_of(reader, 1)
    with pytest.raises(DatasetError, match=r"'clip_1', frame 5: no optical flow over gap 1"):
        reader.read_pair(clip, 5, 1)
    with pytest.raises(DatasetError, match=r"'clip_1' has frames 0 to 5, got 6"):
        reader.read_pair(clip, 6, -1)


def test_missing_gaps_are_named(tmp_path: Path) -> None:
    reader = FrameReader(open_dataset(write_dataset(tmp_path, num_frames=(3,), gaps=(1, -1))))
    reader.require_gaps((1,))
    with pytest.raises(DatasetError, match=r"over gaps \(1, -1\), training wants \[2, -2\] too"):
        reader.require_gaps((1, 2, -2))


def test_lost_and_damaged_shards_are_named(tmp_path: Path) -> None:
    snapshot = open_dataset(write_dataset(tmp_path, num_frames=(3, 3)))
    first, second = (tmp_path / "frames" / snapshot.videos[i].shards[0].path for i in range(2))
    first.unlink()
    second.write_bytes(second.read_bytes()[:-40])
    reader = FrameReader(snapshot)
    for number, path in enumerate((first, second)):
        with pytest.raises(DatasetError, match=f"{path.name}.*can not be read"):
            reader.read_image(clip_of(reader, number), 0)


def test_a_broken_connection_damages_no_shard(uri: str, monkeypatch: pytest.MonkeyPatch) -> None:
    snapshot = open_dataset(uri)
    breaks = [OSError("AWS Error NETWORK_CONNECTION during GetObject")] * 2
    whole = FrameReader(snapshot).read_image(0, 1)
    read_row_group = pq.ParquetFile.read_row_group

    def read(self: pq.ParquetFile, group: int, **options: Any) -> Any:
        if options.get("columns") and breaks:  # not when the whole file is looked at
            raise breaks.pop()
        return read_row_group(self, group, **options)

    monkeypatch.setattr(pq.ParquetFile, "read_row_group", read)
    monkeypatch.setattr("tasks.storage.retries.time.sleep", lambda _: None)
    assert torch.equal(FrameReader(snapshot).read_image(0, 1), whole)
    assert breaks == []
    breaks.append(OSError("AWS Error NETWORK_CONNECTION during GetObject"))
    with pytest.raises(TransientStorageError, match="is temporarily unreadable"):
        list(read_rows(snapshot.frames, snapshot.clips[0], ("jpeg",)))


@pytest.mark.parametrize("num_workers", [0, 1])
def test_a_data_loader_pads_portrait_and_landscape_frames(tmp_path: Path, num_workers: int) -> None:
    def transposed(index: int) -> FrameRow:
        jpeg = cv2.imencode(".jpg", np.full((WIDTH, HEIGHT, 3), 200, np.uint8))[1].tobytes()
        flows = {-1: encode_flow(np.ones((2, WIDTH, HEIGHT), np.float32)) if index else None}
        return FrameRow(time_seconds=index, width=HEIGHT, height=WIDTH, jpeg=jpeg, annotation=None, flows=flows)

    uri = write_dataset(tmp_path, num_frames=(2,), gaps=(1,))
    label = VideoLabel(video_id="f" * 64, recipe=Recipe(gaps=(-1,), schema_version=2), clip="portrait", source="p")
    publish(uri, write_video(uri, label, map(transposed, range(2))))
    frames = gwm.load_dataset(uri)
    (batch,) = torch.utils.data.DataLoader(frames, batch_size=4, num_workers=num_workers)
    assert batch["size"].tolist() == [[HEIGHT, WIDTH]] * 2 + [[WIDTH, HEIGHT]] * 2
    assert batch["mask"].shape == batch["objects"].shape == (4, WIDTH, WIDTH)
    for index, (height, width) in enumerate(batch["size"]):
        assert torch.equal(batch["image"][index, :, :height, :width], frames[index]["image"])
        assert batch["image"][index].sum() == frames[index]["image"].sum()
    valid = {gap: flow.isfinite().sum((1, 2, 3)).tolist() for gap, flow in batch["flow"].items()}
    assert valid == {1: [2 * HEIGHT * WIDTH, 0, 0, 0], -1: [0, 0, 0, 2 * HEIGHT * WIDTH]}
    assert batch["flow"][-1][3, :, :, :HEIGHT].eq(1).all()
    (unpadded,) = torch.utils.data.DataLoader(frames, batch_size=4, collate_fn=list)
    assert unpadded[0]["image"].shape == (3, HEIGHT, WIDTH)

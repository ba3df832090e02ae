"""The description of a dataset, and rows that are read back from its shards."""

from __future__ import annotations

from pathlib import Path

import pyarrow.parquet as pq
import pytest

from tasks.base.errors import DatasetError, Rejection
from tasks.dataset.catalog import open_dataset
from tasks.dataset.describe import describe_dataset
from tasks.dataset.rejections import record_rejected
from tasks.dataset.rows import read_rows
from tests.decoded import frames_of, write_bytes
from tests.tasks.decoding.test_damage import PACKET, scene
from tests.tasks.support.small_footage import ingest_here, write_clip
from tests.tasks.support.training_data import GAPS, HEIGHT, WIDTH, write_dataset
from tests.video_files import write_video


def test_a_description_matches_the_written_dataset(tmp_path: Path) -> None:
    uri = write_dataset(tmp_path / "dataset", num_frames=(8, 6))
    corrupt = Rejection(source="a.mp4", stage="ingest", reason="corrupt", detail="", video_id="1")
    record_rejected(uri, [corrupt, Rejection(source="b.mp4", stage="hash", reason="not_found", detail="")])
    record_rejected(uri, [corrupt])

    found = describe_dataset(uri)

    files = sorted((tmp_path / "dataset" / "frames").glob("*.parquet"))
    assert (found.version.num_videos, found.version.num_frames, found.gaps) == (2, 14, GAPS)
    assert (found.num_shards, found.num_bytes) == (len(files), sum(file.stat().st_size for file in files))
    assert (found.version.version, found.newest_version, len(found.history)) == (0, 0, 1)
    size = f"{WIDTH}x{HEIGHT}"
    assert [(row["clip"], row["frames"], row["size"]) for row in found.clips] == [
        ("clip_0", 8, size),
        ("clip_1", 6, size),
    ]
    assert [(row["clips"], row["frames"]) for row in found.recipes] == [(2, 14)]
    assert [tuple(row.values())[:3] for row in found.rejected] == [("corrupt", 1, 2), ("not_found", 1, 1)]
    assert sum(row["bytes"] for row in found.columns) == pytest.approx(found.num_bytes, abs=len(found.columns))
    assert sum(row["share"] for row in found.columns) == pytest.approx(1)
    with pytest.raises(DatasetError, match="has no version 7"):
        describe_dataset(uri, 7)
    with pytest.raises(DatasetError, match="no dataset at"):
        describe_dataset(str(tmp_path / "none"))


def test_bytes_by_column_are_those_of_the_values(tmp_path: Path) -> None:
    write_clip(tmp_path / "clip", 4, 0)
    found = describe_dataset(ingest_here(tmp_path / "clip", str(tmp_path / "dataset")))
    (file,) = (tmp_path / "dataset" / "frames").glob("*.parquet")
    assert found.clips[0]["motion px"] == pytest.approx(2, abs=0.5)
    table = pq.read_table(file)
    by_column = {row["column"]: row["bytes"] for row in found.columns}
    for column in ("jpeg", "flow_p1"):
        payload = sum(len(value or b"") for value in table[column].to_pylist())
        assert payload < by_column[column] < payload + 4 * 100  # page headers


def test_rows_come_in_order_and_as_asked(tmp_path: Path) -> None:
    snapshot = open_dataset(write_dataset(tmp_path / "dataset", num_frames=(8,)))
    (clip,) = snapshot.clips
    assert [row["frame_index"] for row in read_rows(snapshot.frames, clip, ["frame_index"])] == list(range(8))
    some = list(read_rows(snapshot.frames, clip, ["frame_index", "jpeg", "flow_p7"], frames=(7, 1)))
    assert [(row["frame_index"], row["flow_p7"]) for row in some] == [(1, None), (7, None)]
    assert all(row["jpeg"].startswith(b"\xff\xd8") for row in some)
    assert len(clip.shards) > 2
    for frame in range(8):
        shard = clip.shard_of(frame)
        assert shard.first_frame <= frame < shard.first_frame + shard.num_rows
    with pytest.raises(DatasetError, match="has frames 0 to 7, got 8"):
        clip.shard_of(8)


@pytest.mark.slow
def test_clips_with_damaged_frames_are_marked(tmp_path: Path) -> None:
    (tmp_path / "footage").mkdir()
    whole = write_video(tmp_path / "footage/whole.ts", scene(), frame_rate=25, codec_options={"crf": "25", "g": "10"})
    data = whole.read_bytes()
    lost = len(data) // 5 // PACKET * PACKET
    cut = write_bytes(tmp_path / "footage/cut.ts", data[:lost] + data[lost + PACKET :])
    found = describe_dataset(ingest_here(tmp_path / "footage", str(tmp_path / "dataset")))
    num_damaged = sum(frame.is_damaged for frame in frames_of(cut))
    assert num_damaged > 0
    assert {row["clip"]: row["damaged"] for row in found.clips} == {"cut": num_damaged, "whole": 0}

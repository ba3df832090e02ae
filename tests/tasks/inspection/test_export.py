"""Exports, read by programs that are not ours and by our own ingest."""

from __future__ import annotations

import json
import tarfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pytest
import webdataset as wds
from webdataset import tariterators

from tasks.base.errors import DatasetError, InputError, NewerReleaseError, StorageError
from tasks.base.release import VERSION
from tasks.dataset.catalog import open_dataset
from tasks.dataset.flow_codec import decode_flow
from tasks.dataset.rows import read_rows
from tasks.dataset.snapshot import DatasetSnapshot
from tasks.inspection.export import PLAN_FILE, export_dataset, flo_bytes
from tasks.storage.location import location
from tests.tasks.support.small_footage import HEIGHT, WIDTH, ingest_here, write_clip

NUM_FRAMES = 5
FLOWS = {1: "flow_p1", -1: "flow_m1", 2: "flow_p2"}


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory: pytest.TempPathFactory) -> DatasetSnapshot:
    """Two clips of five frames, the first with a dot in its name and one mask."""
    root = tmp_path_factory.mktemp("footage")
    write_clip(root / "JPEGImages/fox.v2", NUM_FRAMES, 1, ".jpg")
    write_clip(root / "JPEGImages/hare", NUM_FRAMES, 2)
    masks = root / "Annotations/fox.v2"
    masks.mkdir(parents=True)
    cv2.imwrite(str(masks / "00001.png"), np.eye(HEIGHT, WIDTH, dtype=np.uint8) * 255)
    return open_dataset(ingest_here(root, str(root / "dataset")))


def stored(snapshot: DatasetSnapshot, *columns: str) -> list[dict[str, Any]]:
    return [row for clip in snapshot.clips for row in read_rows(snapshot.frames, clip, columns)]


def files_of(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in sorted(folder.rglob("*")) if path.is_file()}


def read_with_webdataset(tars: list[str]) -> list[dict[str, Any]]:
    """The samples as the webdataset package groups and decodes them; opened here, since it closes nothing."""
    with ExitStack() as stack:
        opened = [{"url": tar, "stream": stack.enter_context(Path(tar).open("rb"))} for tar in tars]
        stages = (tariterators.tar_file_expander, tariterators.group_by_keys, wds.decode("rgb8"))
        return list(wds.DataPipeline(lambda: iter(opened), *stages))


def test_webdataset_reads_the_tars(snapshot: DatasetSnapshot, tmp_path: Path) -> None:
    summary = export_dataset(snapshot, location(tmp_path / "a"), output="webdataset", max_tar_bytes=1)
    tars = sorted(map(str, (tmp_path / "a").glob("*.tar")))
    assert [Path(name).name for name in tars] == ["gwm-000000.tar", "gwm-000001.tar"]
    assert (summary.num_parts, summary.num_written, summary.num_frames) == (2, 2, 2 * NUM_FRAMES)
    samples = read_with_webdataset(tars)
    assert [sample["__key__"] for sample in samples] == [
        f"{clip}/{frame:05d}" for clip in ("fox.v2", "hare") for frame in range(NUM_FRAMES)
    ]
    for sample, row in zip(samples, stored(snapshot, "frame_index", "annotation", *FLOWS.values()), strict=True):
        assert sample["jpg"].shape == (HEIGHT, WIDTH, 3)
        assert ("png" in sample) == (row["annotation"] is not None)
        for name in FLOWS.values():
            assert (f"{name}.npy" in sample) == (row[name] is not None)
            if row[name] is not None:
                assert np.array_equal(sample[f"{name}.npy"], decode_flow(row[name]).transpose(1, 2, 0))
        assert (sample["json"]["frame"], sample["json"]["time_seconds"]) == (
            row["frame_index"],
            pytest.approx(row["frame_index"] / 24),
        )
    assert samples[0]["json"]["video_id"] == snapshot.clips[0].video_id

    export_dataset(snapshot, location(tmp_path / "b"), output="webdataset", max_tar_bytes=1)
    assert files_of(tmp_path / "a") == files_of(tmp_path / "b")
    with tarfile.open(tars[0]) as tar:
        assert {(entry.mtime, entry.uid, entry.uname) for entry in tar} == {(0, 0, "")}
        jpegs = [tar.extractfile(entry).read() for entry in tar if entry.name.endswith(".jpg")]  # type: ignore[union-attr]
    assert jpegs == [row["jpeg"] for row in stored(snapshot, "jpeg")][:NUM_FRAMES]


def test_frames_are_read_by_opencv_and_ingested_as_they_were(snapshot: DatasetSnapshot, tmp_path: Path) -> None:
    out = tmp_path / "out"
    export_dataset(snapshot, location(out), output="frames")
    assert {path.name for path in out.iterdir()} == {
        *("JPEGImages", "Annotations", "Flows_gap1", "Flows_gap-1", "Flows_gap2"),
        *("gwm_export.json", "gwm_export_plan.json"),
    }
    for clip in snapshot.clips:
        for row in read_rows(snapshot.frames, clip, ("frame_index", *FLOWS.values())):
            for gap, name in FLOWS.items():
                file = out / f"Flows_gap{gap}" / clip.clip / f"{row['frame_index']:05d}.flo"
                assert file.exists() == (row[name] is not None)
                if row[name] is not None:
                    flow = decode_flow(row[name]).transpose(1, 2, 0)
                    assert np.array_equal(cv2.readOpticalFlow(str(file)), flow)
    cv2.writeOpticalFlow(str(tmp_path / "opencv.flo"), np.ascontiguousarray(flow))
    assert (tmp_path / "opencv.flo").read_bytes() == flo_bytes(np.ascontiguousarray(flow))

    again = open_dataset(ingest_here(out, str(tmp_path / "again")))
    assert [clip.clip for clip in again.clips] == [clip.clip for clip in snapshot.clips]
    columns = ("frame_index", "jpeg", "annotation")
    assert stored(again, *columns) == stored(snapshot, *columns)


@pytest.mark.parametrize("output", ["webdataset", "frames"])
def test_an_interrupted_export_continues(snapshot: DatasetSnapshot, tmp_path: Path, output: str) -> None:
    def interrupt(done: int, total: int, note: str) -> None:
        raise KeyboardInterrupt

    def export(name: str, **more: Any) -> int:
        target = location(tmp_path / name)
        return export_dataset(snapshot, target, output=output, gaps=(1,), max_tar_bytes=1, **more).num_written

    assert export("whole") == 2
    with pytest.raises(KeyboardInterrupt):
        export("cut", on_progress=interrupt)
    assert not (tmp_path / "cut" / "gwm_export.json").exists()
    for last in [*(tmp_path / "cut").glob("*1.tar"), *(tmp_path / "cut").glob("JPEGImages/hare/00004.jpg")]:
        last.unlink()  # as if the second part had not been finished
    assert export("cut") == 1
    assert files_of(tmp_path / "cut") == files_of(tmp_path / "whole")
    plan = json.loads((tmp_path / "cut" / PLAN_FILE).read_text())
    assert (plan.pop("plan_format"), plan.pop("release")) == (1, VERSION)
    (tmp_path / "cut" / PLAN_FILE).write_text(json.dumps(plan))  # as earlier releases wrote it
    assert export("cut") == 0
    (tmp_path / "cut" / PLAN_FILE).write_text(json.dumps({**plan, "plan_format": 9}))
    with pytest.raises(NewerReleaseError, match="in format 9"):
        export("cut")


def test_bad_requests_are_errors_before_anything_is_written(snapshot: DatasetSnapshot, tmp_path: Path) -> None:
    with pytest.raises(InputError, match="format 'tfrecord': expected one of webdataset, frames"):
        export_dataset(snapshot, location(tmp_path / "a"), output="tfrecord")
    with pytest.raises(DatasetError, match=r"asked for \[7\] too"):
        export_dataset(snapshot, location(tmp_path / "a"), output="frames", gaps=(1, 7))
    (tmp_path / "b").mkdir()
    (tmp_path / "b" / "file.txt").write_text("mine")
    with pytest.raises(StorageError, match="is not empty"):
        export_dataset(snapshot, location(tmp_path / "b"), output="frames")
    export_dataset(snapshot, location(tmp_path / "c"), output="frames", gaps=())
    assert not list((tmp_path / "c").glob("Flows*"))
    with pytest.raises(StorageError, match="another export, with another gaps"):
        export_dataset(snapshot, location(tmp_path / "c"), output="frames", gaps=(1,))

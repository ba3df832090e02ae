"""Datasets of the real ingest, each damaged in one way: ``gwm verify`` must say which."""

from __future__ import annotations

import shutil
from dataclasses import replace
from itertools import islice
from pathlib import Path

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tasks.base.errors import FootageError, InputError
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.dataset.describe import describe_dataset
from tasks.dataset.flow_codec import encode_flow
from tasks.dataset.snapshot import StoredVideo
from tasks.dataset.writer import FrameRow
from tasks.ingest.worker import IngestJob
from tasks.inspection.export import export_dataset
from tasks.inspection.preview import write_preview
from tasks.inspection.verify import (
    MAX_FLOW_DIFFERENCE_PX,
    Problem,
    RebuildWorker,
    VideoCheck,
    VideoToRebuild,
    check_shards,
    choose_sample,
    sample_size,
    verify_dataset,
)
from tasks.storage.hashing import hash_bytes
from tasks.storage.location import location
from tests.tasks.support.small_footage import HEIGHT, RECIPE, WIDTH, ingest_here, pictures, write_clip
from tests.video_files import write_video

NUM_FRAMES = 5


@pytest.fixture(scope="module")
def sound(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Annotated JPEG frames, PNG frames and a video, and a dataset of them."""
    root = tmp_path_factory.mktemp("sound")
    write_clip(root / "footage/JPEGImages/files", NUM_FRAMES, 1, ".jpg")
    masks = root / "footage/Annotations/files"
    masks.mkdir(parents=True)
    cv2.imwrite(str(masks / "00001.png"), np.eye(HEIGHT, WIDTH, dtype=np.uint8) * 255)
    write_clip(root / "more/encoded", NUM_FRAMES, 2)
    (root / "more/video").mkdir()
    write_video(root / "more/video/numbers.mp4")
    for source in ("footage", "more/encoded", "more/video"):
        ingest_here(root / source, str(root / "dataset"))
    return root


@pytest.fixture
def place(sound: Path, tmp_path: Path) -> Path:
    """A copy that a test may damage; the footage is where it was."""
    shutil.copytree(sound / "dataset", tmp_path / "dataset")
    return tmp_path / "dataset"


def video_of(place: Path, clip: str) -> StoredVideo:
    return next(video for video in open_dataset(str(place)).videos if video.clip == clip)


def rebuild(place: Path, clip: str, **changes: object) -> dict[str, Problem]:
    video = replace(video_of(place, clip), **changes)  # type: ignore[arg-type]
    check = RebuildWorker(IngestJob(dataset_uri=str(place), recipe=video.recipe)).run(VideoToRebuild(video=video))
    return {problem.kind: problem for problem in check.problems}


@pytest.mark.slow
def test_a_sound_dataset_is_made_again_bit_for_bit(sound: Path) -> None:
    told: list[tuple[int, int, str]] = []
    report = verify_dataset(
        open_dataset(str(sound / "dataset")),
        Settings(ingest_actors=0),
        sample="100%",
        on_progress=lambda *now: told.append(now),
    )
    assert report.is_sound
    assert (report.problems, report.not_compared) == ((), ())
    assert (report.num_shards, report.num_sampled, report.num_compared) == (3, 3, 3)
    assert (report.num_frames, report.num_equal, report.max_flow_px) == (20, 20, 0.0)
    assert [now[:2] for now in told] == [(1, 3), (2, 3), (3, 3)] * 2
    assert not replace(report, num_compared=0).is_sound
    assert replace(report, num_compared=0, num_sampled=0).is_sound
    assert not replace(report, problems=(Problem(kind="flow", clip="a", place="a.mp4", detail=""),)).is_sound


def with_content(place: Path, file: Path, data: bytes) -> None:
    """Replace a shard by one whose name and size fit ``data``, in the log as well."""
    name = f"{file.name[:-33]}-{hash_bytes(data)[:24]}.parquet"
    for entry in (place / "frames" / "_delta_log").glob("*.json"):
        lines = entry.read_text().splitlines()
        for number, line in enumerate(lines):
            if file.name in line:
                size = line[line.index('"size":') :].split(",")[0]
                lines[number] = line.replace(file.name, name).replace(size, f'"size":{len(data)}')
        entry.write_text("\n".join(lines) + "\n")
    file.with_name(name).write_bytes(data)


@pytest.mark.parametrize(
    ("damage", "kind", "detail"),
    [
        ("missing", "shard_missing", "no such file"),
        ("flipped", "shard_bytes", "does not match its name"),
        ("cut", "shard_bytes", "the log says"),
        ("no parquet", "shard_unreadable", "can not be read"),
        ("other rows", "shard_rows", "row 3 is"),
    ],
)
def test_a_damaged_shard_is_named(place: Path, damage: str, kind: str, detail: str) -> None:
    video = video_of(place, "files")
    file = place / "frames" / video.shards[0].path
    data = bytearray(file.read_bytes())
    table = pq.read_table(file)
    data[len(data) // 2] ^= 1
    if damage == "missing":
        file.unlink()
    elif damage == "no parquet":
        with_content(place, file, bytes(data[:-4]) + b"RAP1")
    elif damage == "other rows":
        column = table.schema.get_field_index("frame_index")
        pq.write_table(table.set_column(column, "frame_index", pa.array([0, 1, 2, 2, 4], "int32")), file)
        with_content(place, file, file.read_bytes())
    else:
        file.write_bytes(bytes(data) if damage == "flipped" else bytes(data[:-9]))
    (problem,) = check_shards(location(place) / "frames", video_of(place, "files"))
    assert (problem.kind, problem.clip) == (kind, "files")
    assert detail in problem.detail


def test_footage_that_is_gone_changed_or_unreadable_is_named(
    place: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy = tmp_path / "numbers.mp4"
    copy.write_bytes(Path(video_of(place, "numbers").source).read_bytes())
    assert rebuild(place, "numbers", source=str(copy)) == {}
    write_video(copy, frame_rate=25)
    assert rebuild(place, "numbers", source=str(copy))["source_changed"].place == str(copy)
    assert rebuild(place, "numbers", source="nowhere.mp4").keys() == {"source_gone"}

    def reject(*_: object) -> None:
        raise FootageError("timeout", "too slow")

    monkeypatch.setattr("tasks.inspection.verify.iterate_frames", reject)
    assert rebuild(place, "encoded").keys() == {"source_rejected"}


@pytest.mark.slow
@pytest.mark.parametrize("missing", [None, 0, 1, 2])
def test_shots_are_rebuilt_at_their_stored_boundaries(tmp_path: Path, missing: int | None) -> None:
    source = write_video(tmp_path / "a.mp4", list(pictures(9, 1)))
    with pytest.MonkeyPatch.context() as patch:  # a detector that saw cuts where there are none
        patch.setattr("tasks.ingest.worker.split_into_shots", lambda frames: (islice(frames, 3) for _ in range(3)))
        dataset = ingest_here(source, str(tmp_path / "dataset"), RECIPE.model_copy(update={"shots": "on"}))
    (video,) = open_dataset(dataset).videos
    video = replace(video, shards=tuple(shard for shard in video.shards if shard.shot != missing))
    worker = RebuildWorker(IngestJob(dataset_uri=dataset, recipe=video.recipe))
    check = worker.run(VideoToRebuild(video=video, left_out=frozenset([] if missing is None else [missing])))
    assert (check.problems, check.num_frames) == ((), 9 if missing is None else 6)
    assert bool(worker.run(VideoToRebuild(video=video)).problems) == (missing is not None)


def test_rows_of_another_recipe_are_found(place: Path) -> None:
    recipe = video_of(place, "encoded").recipe
    found = rebuild(place, "encoded", recipe=recipe.model_copy(update={"max_side": 48}))
    assert found.keys() == {"frames", "pictures", "flow"}
    assert found["frames"].detail == "5 of 5 frames differ, first frame 0: stored as 64x48, now 48x36"
    assert rebuild(place, "encoded", recipe=recipe.model_copy(update={"jpeg_quality": 5})).keys() == {"pictures"}
    faster = recipe.model_copy(update={"flow_estimator": "dis-ultrafast"})
    assert rebuild(place, "encoded", recipe=faster).keys() == {"flow"}
    fewer = rebuild(place, "encoded", recipe=recipe.model_copy(update={"fps": 12.0}))
    assert "at 0.0416" in fewer["frames"].detail


def row(**changes: object) -> FrameRow:
    picture = np.full((HEIGHT, WIDTH, 3), 90, np.uint8)
    values = {
        "time_seconds": 0.5,
        "width": WIDTH,
        "height": HEIGHT,
        "jpeg": cv2.imencode(".jpg", picture)[1].tobytes(),
        "annotation": cv2.imencode(".png", picture[..., 0])[1].tobytes(),
        "flows": {1: flow_off_by(0), -1: None},
    }
    return FrameRow(**{**values, **changes})  # type: ignore[arg-type]


def flow_off_by(pixels: float) -> bytes:
    flow = np.zeros((2, HEIGHT, WIDTH), np.float32)
    flow[1, 3, 4] = pixels
    return encode_flow(flow)


@pytest.mark.parametrize(
    ("changes", "kinds"),
    [
        ({}, set()),
        ({"jpeg": cv2.imencode(".jpg", np.full((HEIGHT, WIDTH, 3), 91, np.uint8))[1].tobytes()}, set()),
        ({"flows": {1: flow_off_by(MAX_FLOW_DIFFERENCE_PX), -1: None}}, set()),
        ({"time_seconds": 0.51}, {"frames"}),
        ({"width": 3}, {"frames"}),
        ({"jpeg": b"no picture"}, {"pictures"}),
        ({"annotation": None}, {"annotations"}),
        ({"annotation": cv2.imencode(".png", np.zeros((HEIGHT, WIDTH), np.uint8))[1].tobytes()}, {"annotations"}),
        ({"flows": {1: None, -1: None}}, {"flow"}),
        ({"flows": {1: encode_flow(np.zeros((2, 4, 4), np.float32)), -1: None}}, {"flow"}),
        ({"flows": {1: flow_off_by(2 * MAX_FLOW_DIFFERENCE_PX), -1: flow_off_by(0)}}, {"flow"}),
    ],
)
def test_tolerances_are_where_they_are_said_to_be(changes: dict[str, object], kinds: set[str]) -> None:
    stored = {**vars(row()), "flow_p1": row().flows[1], "flow_m1": None}
    comparison = VideoCheck()
    comparison.add(stored, row(**changes))
    assert comparison.differences.keys() == kinds
    comparison.add(None, row())
    comparison.add(stored, None)
    assert comparison.num_frames == 3
    assert comparison.differences["frames"][0] == 2 + ("frames" in kinds)


def test_a_sample_is_a_share_or_a_number(sound: Path) -> None:
    sizes = {"1%": 1, "50%": 5, "51 %": 6, "100%": 10, "3": 3, "0": 0, "99": 10}
    assert {sample: sample_size(sample, 10) for sample in sizes} == sizes
    for sample in ("", "half", "-1", "101%", "1.5"):
        with pytest.raises(InputError, match="expected a percentage"):
            sample_size(sample, 10)
    (video, *_) = open_dataset(str(sound / "dataset")).videos
    videos = [replace(video, video_id=f"{number:064x}") for number in range(50)]
    chosen = choose_sample(videos, 10, seed=1)
    assert chosen == choose_sample(videos[::-1], 10, seed=1)
    assert choose_sample(videos, 5, seed=1) == chosen[:5]
    assert chosen != choose_sample(videos, 10, seed=2)


def test_a_dataset_on_s3_is_verified_exported_and_shown_as_one_on_disk(s3_root: str, tmp_path: Path) -> None:
    write_clip(tmp_path / "fox", 4, 0, ".jpg")
    local, remote = (ingest_here(tmp_path / "fox", f"{root}/dataset") for root in (tmp_path, s3_root))
    here = describe_dataset(local)
    there = describe_dataset(remote)
    assert (there.clips, there.columns, there.recipes) == (here.clips, here.columns, here.recipes)
    snapshot = open_dataset(remote)
    report = verify_dataset(snapshot, Settings(ingest_actors=0), sample="1")
    assert (report.problems, report.num_equal) == ((), 4)
    for output in ("webdataset", "frames"):
        for root in (str(tmp_path), s3_root):
            export_dataset(open_dataset(local), location(f"{root}/{output}"), output=output)
            write_preview(open_dataset(local), location(f"{root}/{output}"), max_clips=1)
        assert contents(f"{s3_root}/{output}") == contents(str(tmp_path / output))


def contents(root: str) -> dict[str, bytes]:
    """All files below ``root``, by relative name."""
    return {file.uri.removeprefix(root): file.read_bytes() for file in location(root).list(recursive=True)}

"""One folder for the results of many commands: whatever they are given, every result remains and the page shows it."""

from __future__ import annotations

import json
from pathlib import Path
from unittest.mock import patch

import pytest

from tasks.base.errors import InputError, NewerReleaseError, StorageError, TransientStorageError
from tasks.base.local_paths import restore_path
from tasks.footage.discovery import discover
from tasks.segmentation.results.gallery import read_page
from tasks.segmentation.results.result_folder import RESULT_FILE, ResultFolder
from tasks.segmentation.runs.clip_run import SegmentProgress
from tasks.storage.location import Location, location
from tests.tasks.segmentation.runs.test_segment import run, write_frames, write_video


def names(out: Path) -> list[str]:
    return sorted(path.name for path in out.iterdir())


def shown(out: Path) -> list[str]:
    return list(read_page(location(out / "index.html")))


def source_of(result: Path) -> str:
    return restore_path(json.loads((result / RESULT_FILE).read_text())["source"])


@pytest.mark.slow
def test_footage_of_the_same_name_from_two_cameras_gets_two_results(tmp_path: Path) -> None:
    cameras = [write_video(tmp_path / f"cam{number}/DCIM/GX01.mp4", number + 2) for number in (1, 2, 3)]
    out = tmp_path / "out"
    for camera in (*cameras, *cameras):  # again, in other commands
        run([camera], out, flow=False)
    assert names(out) == ["DCIM_GX01", "GX01", "cam3_DCIM_GX01", "index.html"]
    assert [source_of(out / name) for name in ("GX01", "DCIM_GX01", "cam3_DCIM_GX01")] == list(map(str, cameras))
    assert shown(out) == ["DCIM_GX01", "GX01", "cam3_DCIM_GX01"]
    result = run(list(cameras), out, flow=False)  # all in one command: they keep their names
    assert [clip.name for clip in result.clips] == ["GX01", "DCIM_GX01", "cam3_DCIM_GX01"]
    result = run(list(cameras), tmp_path / "anew", flow=False)
    assert [clip.name for clip in result.clips] == [f"cam{number}_DCIM_GX01" for number in (1, 2, 3)]


def test_the_page_shows_results_of_all_commands_and_releases(tmp_path: Path) -> None:
    out = tmp_path / "out"
    run([write_frames(tmp_path / "fox", 2)], out, flow=False)
    (out / "fox/.summary.json").unlink()  # the first release wrote none
    run([write_frames(tmp_path / "hare", 2)], out, flow=False)
    assert shown(out) == ["fox", "hare"]


def test_a_finished_clip_is_known_by_its_record_of_any_release(tmp_path: Path) -> None:
    footage = write_frames(tmp_path / "fox", 2)
    out = tmp_path / "out"
    run([footage], out, flow=False)
    file = out / "fox/.summary.json"
    mask = out / "fox/masks/00000.png"
    record = json.loads(file.read_text())
    made = mask.stat().st_mtime_ns
    file.write_text(json.dumps([record["request"], record["summary"]]))  # as 9380715 wrote it
    run([footage], out, flow=False)
    assert mask.stat().st_mtime_ns == made
    newer = json.dumps({**record, "format": 9, "release": "0.9.0"})
    file.write_text(newer)
    with pytest.raises(NewerReleaseError, match=r"summary.json was written by gwm 0.9.0 in format 9"):
        run([footage], out, flow=False)
    assert (file.read_text(), mask.stat().st_mtime_ns) == (newer, made)
    run([write_frames(tmp_path / "hare", 2)], out, flow=False)
    assert shown(out) == ["fox", "hare"]


@pytest.mark.slow
@pytest.mark.parametrize("stage", ["segmenting", "writing"])
def test_the_same_command_while_the_first_still_runs(tmp_path: Path, stage: str) -> None:
    footage = write_frames(tmp_path / "fox", 4)
    out = tmp_path / "out"
    others = []

    def start_again(now: SegmentProgress) -> None:
        if now.stage == stage and not others:
            others.append(1)
            others.append(run([footage, write_frames(tmp_path / "hare", 2)], out, flow=False))

    result = run([footage], out, flow=False, on_progress=start_again)
    assert [clip.num_frames for clip in (*result.clips, *others[1].clips)] == [4, 4, 2]
    assert names(out) == ["fox", "hare", "index.html"]
    assert len(list((out / "fox/masks").iterdir())) == 4
    assert shown(out) == ["fox", "hare"]


def test_two_cameras_at_once(tmp_path: Path) -> None:
    first, second = (write_frames(tmp_path / camera / "fox", 3) for camera in ("cam1", "cam2"))
    others: list[object] = []

    def start_other(now: SegmentProgress) -> None:
        if not others:
            others.append(1)
            run([second], tmp_path / "out", flow=False)

    run([first], tmp_path / "out", flow=False, on_progress=start_other)
    assert [source_of(tmp_path / "out" / name) for name in ("fox", "cam2_fox")] == [str(first), str(second)]


def test_a_folder_of_something_else_is_in_the_way(tmp_path: Path) -> None:
    (tmp_path / "out/fox").mkdir(parents=True)
    (tmp_path / "out/fox/notes.txt").write_text("mine")
    with pytest.raises(StorageError, match="in the way"):
        run([write_frames(tmp_path / "fox", 2)], tmp_path / "out", flow=False)


def test_results_among_the_footage_are_no_footage(tmp_path: Path) -> None:
    write_video(tmp_path / "day/fox.mp4", 3)
    out = tmp_path / "day/segmented"
    for _ in range(2):
        result = run([tmp_path / "day"], out, flow=False)
        assert [clip.name for clip in result.clips] == ["fox"]
    assert result.ignored_files == {"results of gwm segment": 1}
    (out / ".preview.jpg").write_bytes(b"of a killed run")
    for pattern in ("day", "day/*", "day/**/*.mp4", "day/**/*.png"):
        found = discover([str(tmp_path / pattern), str(tmp_path / "day/fox.mp4")])
        assert [item.clip for item in found.items] == ["fox"]
        assert found.ignored_files["results of gwm segment"] == 1
    for own in (out / "fox", out / "fox/overlay.mp4"):
        with pytest.raises(InputError, match="results of gwm segment"):
            discover([str(own)])


@pytest.mark.slow
def test_a_result_that_was_half_copied_to_a_store_is_made_again(tmp_path: Path) -> None:
    video = write_video(tmp_path / "fox.mp4", 3)
    out = f"memory://{tmp_path.name}"
    upload = Location.upload

    def interrupted(place: Location, file: Path) -> None:
        if file.name == RESULT_FILE:
            raise KeyboardInterrupt
        upload(place, file)

    with patch.object(Location, "upload", interrupted), pytest.raises(KeyboardInterrupt):
        run([video], out)
    assert [clip.name for clip in run([video], out).clips] == ["fox"]


def test_a_clip_gets_no_second_name_while_its_store_is_away(tmp_path: Path) -> None:
    video = write_video(tmp_path / "fox.mp4", 3)
    run([video], tmp_path / "out")
    taken = ResultFolder(location(tmp_path / "out")).taken(["fox", "other_fox"], str(video))
    with (
        patch.object(Location, "read_bytes", side_effect=TransientStorageError("away")),
        pytest.raises(TransientStorageError),
        taken,
    ):
        pass
    assert not (tmp_path / "out/other_fox").exists()

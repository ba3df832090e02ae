"""The cameras and times of recordings, from their paths and from a YAML file."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

import pytest

from tasks.base.errors import InputError
from tasks.base.limits import DecodeLimits
from tasks.watch.layouts import read_path
from tasks.watch.notices import describe_recordings
from tasks.watch.recordings import Span, recording_span
from tasks.watch.sources import find_cameras
from tests.tasks.support.passing_ball import frames, write, write_cameras

NOON = datetime(2024, 5, 6, 12).timestamp()


@pytest.mark.parametrize(
    ("path", "time", "camera"),
    [
        ("2024-05-06/13/drive/20.30", "13:20:30Z", "drive"),
        ("record/20240506/13/20", "13:20", ""),
        ("Drive - 5-6-2024, 1.20.30pm", "13:20:30", "Drive"),
        ("Drive - 5-6-2024, 12.00.10am", "00:00:10", "Drive"),
        ("G4 5-6-2024, 13.20.30 GMT-4 - 5-6-2024, 13.25.30 GMT-4", "13:20:30-04:00", "G4"),
        ("1715001630-1715001633", "13:20:30Z", ""),
        ("gate_1715001630000", "13:20:30Z", "gate"),
        ("2024050613/20M30S_1715001630", "13:20:30Z", ""),
        ("ch8-20240506132030_20240506132033", "13:20:30", "ch8"),
        ("ch8-20240506132030-20240506132033", "13:20:30", "ch8"),
        ("a_20240506T132030Z", "13:20:30Z", "a"),
        ("a_20240506T132030_20240506T133030Z", "13:20:30Z", "a"),
        ("a_2024-05-06T13-20-30+0530", "13:20:30+05:30", "a"),
        ("a_2024-05-06T13:20:30.5-07:00", "13:20:30.5-07:00", "a"),
        ("a_2024-05-06_13-20-30-0100", "13:20:30", "a"),
        ("a_2024-05-06_13-20-30-0500", "13:20:30-05:00", "a"),
        ("a_2024-05-06_13-20-30-13-30-30", "13:20:30", "a"),
        ("a 2024-05-06 at 1.20.30 PM", "13:20:30", "a"),
        ("a_06.05.2024_13.20.30", "13:20:30", "a"),
        ("a_2024-05-06_13-20", "13:20", "a"),
        ("pond[2024-05-06_13-20-30]-001", "13:20:30", "pond"),
        ("Mp4Record/2024-05-06/RecM02_DST20240506_132030_132033_0_6732808_ABCDEF", "13:20:30", "RecM02"),
        ("2024-05-06/002/dav/13/13.20.30-13.20.34[M][0@0][0]", "13:20:30", "002"),
        ("2024/05/06/gate/13-20-30", "13:20:30", "gate"),
        ("2024/05/06/gate/132030", "13:20:30", "gate"),
        ("2024-05-06/13/132030", "13:20:30", ""),
        ("2024-05-06_13-20-30/front", "13:20:30", "front"),
        ("2024-05-07_00-00-00/2024-05-06_13-20-30-left_repeater", "13:20:30", "left_repeater"),
        ("2024_0506_132030_0012PR", "13:20:30", "R"),
        ("20240506_132030_ch_02_person", "13:20:30", "ch_02"),
        ("17-20240506132030", "13:20:30", ""),
        ("cam-01-20240506132030", "13:20:30", "cam-01"),
        ("a_05-06-2024_13-20-30", None, "a"),
        ("VID_20240506_0001", None, "VID"),
        ("2024-05-06/IMG_0001", None, "IMG"),
        ("DCIM/101MEDIA/1000001234", None, ""),
    ],
)
def test_layouts(path: str, time: str | None, camera: str) -> None:
    facts = read_path(f"/nvr/{path}.mp4")
    assert facts.start == (time and datetime.fromisoformat(f"2024-05-06T{time}").timestamp())
    assert "/".join([*facts.folders[2:], facts.label]).strip("/") == camera


def test_recordings_are_grouped_and_named_whatever_else_is_scanned(tmp_path: Path) -> None:
    cameras = {
        "nvr/ch01": ["nvr/ch01_20240506120000", "nvr/ch01_20240506121000"],
        "nvr/ch02": ["nvr/ch02_20240506120000"],
        "gate": ["frigate/2024-05-06/12/gate/59.50", "frigate/2024-05-07/00/gate/00.00"],
        "zoneminder/1": ["zoneminder/1/2024-05-06/001"],
        "pond/IMG": ["pond/DCIM/100MEDIA/IMG_0001", "pond/DCIM/101MEDIA/IMG_0001"],
        "wood/IMG": ["wood/DCIM/100MEDIA/IMG_0001"],
        "porch": ["dvr/porch/2024-05-06/12/12.00.00-12.05.00[M][0@0][0]"],
        "uploads": [f"uploads/{number}f3a" for number in range(20)],
        "clips/cam2": ["clips/cam2"],
        "car/REC_F": ["car/REC_20240506_120010_F"],
        "car/REC_R": ["car/REC_20240506_120010_R"],
        "motion": ["motion/99-20240506120010", "motion/01-20240506132030"],
        "channels/01": ["channels/01-20240506120010"],
        "channels/02": ["channels/02-20240506120010"],
    }
    paths = {name: [tmp_path / f"{each}.mp4" for each in files] for name, files in cameras.items()}
    for path in (path for files in paths.values() for path in files):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(b"video")
    apart = [camera for folder in tmp_path.iterdir() for camera in find_cameras([str(folder)])]
    for found in (apart, find_cameras([str(tmp_path)])):
        assert {camera.name: [Path(each.uri) for each in camera.recordings] for camera in found} == paths
    assert read_path("s3://bucket/2024-05-06_12-00-00_yard.mkv").label == "yard"


@pytest.mark.parametrize(
    ("name", "created", "modified", "previous_end", "expected"),
    [
        pytest.param("a_2024-05-06_12-00-00", None, 999, None, (0, "path", False), id="name"),
        pytest.param("a_20240506T120000", None, 999, 1.5, (0, "path", True), id="seam"),
        pytest.param("2024-05-06/120000", None, 999, -60, (0, "path", False), id="break"),
        pytest.param("a_20240506T120000", None, 999, 60, (0, "path", False), id="same time"),
        pytest.param("a_20240506T120000-001", None, 999, 60, (60, "sequence", True), id="part"),
        pytest.param("a_20249999999999", None, 70, None, (10, "modified", False), id="no date"),
        pytest.param("002", 500, 9999, 0, (500, "metadata", False), id="container"),
        pytest.param("002", -500, 9999, 0, (-500, "metadata", False), id="older file"),
        pytest.param("002", -NOON, 500, 0, (440, "modified", False), id="unset clock"),
        pytest.param("002", None, 1, 0, (0, "modified", True), id="copied together"),
    ],
)
def test_the_start_of_a_recording(name: str, created, modified: float, previous_end, expected) -> None:
    previous = None if previous_end is None else Span(at := NOON + previous_end - 60, at + 60, "path", at)
    text = "" if created is None else datetime.fromtimestamp(NOON + created).astimezone().isoformat()
    span = recording_span(
        read_path(f"{name}.mp4"), created=text, modified=NOON + modified, duration=60, previous=previous
    )
    assert (span.start - NOON, span.source, span.continues) == expected
    assert span.overlaps == (previous_end == 60 and not span.continues)


def test_a_yaml_file_overrides_the_grouping_the_pattern_and_the_zone(tmp_path: Path) -> None:
    for name in ("old/x_06May24_2100.mp4", "new/y_01Jun24_0900.mp4"):
        write(tmp_path / name, frames(1))
    settings = {"source": ["new", "old/*.mp4"], "time_pattern": "*_%d%b%y_%H%M.mp4", "timezone": "Asia/Tokyo"}
    (camera,) = find_cameras([str(write_cameras(tmp_path / "a.yaml", {"gate": ""}, **settings))])
    start, end = (datetime.fromisoformat(each).astimezone() for each in ("2024-05-06T12:00Z", "2024-06-01T00:00:01Z"))
    assert describe_recordings(camera, DecodeLimits()) == (
        f"gate: 2 files (x_06May24_2100.mp4 to y_01Jun24_0900.mp4), {start:%F %T %Z} to {end:%F %T %Z}; "
        "times from the path (time_pattern; Asia/Tokyo)"
    )
    with pytest.raises(InputError, match="found no time in paths such as"):
        find_cameras([str(write_cameras(tmp_path / "a.yaml", {"gate": "old"}, time_pattern="%Y%m%d%H"))])

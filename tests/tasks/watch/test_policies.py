"""The watcher's decisions: retries, gaps, messages, samples and workers."""

from __future__ import annotations

from datetime import datetime

import pytest

from tasks.base.errors import InputError
from tasks.watch.notices import Notices
from tasks.watch.policies import SAMPLE_SECONDS, GapFinder, parse_size, retry_seconds, sample_path
from tasks.watch.records import CameraStatus, file_name
from tasks.watch.sources import Camera
from tasks.watch.workers import assign_cameras

NOON = datetime(2024, 5, 6, 12).timestamp()


def test_retries_back_off_up_to_a_limit() -> None:
    assert [retry_seconds(number) for number in (1, 2, 3, 6, 7, 10**6)] == [0.5, 1, 2, 16, 30, 30]
    assert retry_seconds(1, is_refused=True) == 600


def test_sizes() -> None:
    assert [parse_size(text) for text in ("500MB", "1.5 gb", "2T")] == [5e8, 1.5e9, 2e12]
    for text in ("7d", "100", "0GB", "-1GB"):
        with pytest.raises(InputError, match="such as 500MB"):
            parse_size(text)


@pytest.mark.parametrize("minutes", [0.34, 7, 10, 480])
def test_the_samples_of_a_day_fill_the_budget_and_no_more(minutes: float) -> None:
    times = range(round(NOON) - 43200, round(NOON) + 43200, 30)
    paths = {sample_path("gate", at, has_event=kind, minutes_per_day=minutes) for at in times for kind in (True, False)}
    assert len(paths) * SAMPLE_SECONDS == pytest.approx(60 * minutes, abs=0.5)


def test_names_are_safe_in_paths_and_stay_different() -> None:
    names = [file_name(name) for name in ("gate", "Gate", "../gate", "门", "窗", "a" * 300, ".")]
    assert len(set(names)) == len(names)
    assert all(name.replace("-", "").isalnum() and name.isascii() and len(name) < 50 for name in names)


def test_every_time_without_frames_is_one_gap() -> None:
    finder = GapFinder({"gate": NOON - 100}, NOON)
    steps = [("offline", None, "refused"), ("offline", None, "later"), ("live", 5, ""), ("live", 6, "")]
    steps += [("offline", 6.5, "ended"), ("live", 7.5, ""), ("live", 20, ""), ("offline", 21, "timeout")]
    statuses = [
        CameraStatus(camera="gate", state=state, clock=at and NOON + at, detail=why) for state, at, why in steps
    ]
    gaps = [gap for status in statuses for gap in finder.update(status)] + finder.finish(NOON + 30)
    assert [(gap.start.timestamp() - NOON, gap.end.timestamp() - NOON, gap.reason) for gap in gaps] == [
        (-100, 0, "gwm watch was not running"),
        (0, 5, "refused"),
        (6.5, 7.5, "ended"),
        (7.5, 20, "no frame was analysed"),
        (21, 30, "timeout"),
    ]


def test_an_outage_and_an_overload_are_said_once() -> None:
    notices = Notices((said := []).append)
    for second in range(5):
        notices.update(CameraStatus(camera="gate", state="offline", detail="Connection refused"), second)
    for second in range(100):
        notices.update(
            CameraStatus(camera="gate", state="live", num_analysed=6 * second, num_dropped=4 * second), second
        )
    assert [text.partition(" to ")[0] for text in said] == [
        "gate: Connection refused; reconnecting",
        "gate: connected",
        "gate: dropped 40 of 100 frames",
    ]


@pytest.mark.parametrize(
    ("num_cameras", "cpus", "nodes", "actors"),
    [(4, 32, None, []), (12, 2, None, []), (9, 8, None, [3, 3, 3]), (3, 2, 2, [2, 1]), (5, 2, 0, [3, 2])],
)
def test_cameras_spread_over_cores_and_nodes(num_cameras: int, cpus: int, nodes: int | None, actors: list) -> None:
    cameras = [Camera(name=str(n), address=f"rtsp://camera{n}/") for n in range(num_cameras)]
    webcam = Camera(name="webcam", address="/dev/video0")
    here, groups = assign_cameras([webcam, *cameras], num_cpus=cpus, num_nodes=nodes)
    assert [len(group) for group in groups] == actors
    assert sorted(each.name for group in (here, *groups) for each in group) == sorted(
        c.name for c in (webcam, *cameras)
    )
    assert webcam in here

"""Events from tracks, zones and counting lines, on positions whose answer is known."""

from __future__ import annotations

import json
from collections.abc import Sequence

import numpy as np
import pytest

from tasks.watch.records import Event
from tasks.watch.regions import Regions, contains
from tasks.watch.tracks import EventDetector, EventRules, EventSighting, Moment

LINE = Regions(lines={"gate": ((0.2, 0.5), (0.8, 0.5))})
NOON = 1_700_000_000.0


def events_of(feet: Sequence, regions: Regions = LINE, confidence: float = 0.95, **rules: object) -> list[Event]:
    """Return the events of one object of 0.1 x 0.1 at 10 frames per second. None hides it for a frame."""
    detector = EventDetector(EventRules(**rules))
    started = []
    for frame, foot in enumerate(feet):
        x, y = (0, 0) if foot is None else foot
        seen = (
            {} if foot is None else {7: EventSighting((x - 0.05, y - 0.1, 0.1, 0.1), (x, y - 0.05), 0.01, confidence)}
        )
        new, ended = detector.update(Moment(frame / 10, NOON + frame / 10), seen, {7}, regions)
        started += new
        assert ended == []
    assert detector.update(Moment(len(feet) / 10, 0), {}, set(), regions) == ([], started)
    assert detector.tracks == {}
    return [track.event("yard", "model", has_ended=True) for track in started]


def walk(*corners: tuple[float, float], frames: int = 11) -> list[list[float]]:
    return [point for at in range(1, len(corners)) for point in np.linspace(*corners[at - 1 : at + 1], frames).tolist()]


def test_an_event_has_the_times_the_path_and_the_size_of_its_object() -> None:
    (event,) = events_of(walk((0.5, 0.25), (0.5, 0.85)))
    assert (event.start.timestamp(), event.end.timestamp()) == (NOON, NOON + 1)
    assert (event.path[0], event.path[-1]) == ((0, 0.5, 0.25), (1, 0.5, 0.85))
    assert (event.size, event.confidence) == (0.01, 0.95)
    (crossing,) = json.loads(event.to_json())["crossings"]
    assert (crossing["line"], crossing["direction"]) == ("gate", "in")
    assert event.crossings[0].time.timestamp() == pytest.approx(NOON + 0.25 / 0.6, abs=0.001)


@pytest.mark.parametrize(
    ("feet", "options"),
    [
        (walk((0.1, 0.3), (0.9, 0.3), frames=4), {}),
        (walk(*[(0.5, 0.3), (0.55, 0.3)] * 9), {}),
        (walk((0.1, 0.3), (0.9, 0.3)), {"confidence": 0.6}),
        (walk((0.1, 0.3), (0.9, 0.3)), {"min_size": 0.02}),
        (walk((0.1, 0.3), (0.9, 0.3)), {"require_zone": True}),
        (walk((0.1, 0.3), (0.9, 0.3)), {"regions": Regions(ignore={"road": ((0, 0), (1, 0), (1, 0.4), (0, 0.4))})}),
    ],
    ids=["brief", "sways", "faint", "small", "in no zone", "ignored"],
)
def test_an_unconfirmed_object_is_no_event(feet: list, options: dict) -> None:
    assert events_of(feet, **options) == []


@pytest.mark.parametrize(("num_frames", "is_event"), [(2, False), (3, True)])
def test_a_brief_passage_may_have_begun_between_two_quiet_frames(num_frames: int, is_event: bool) -> None:
    detector = EventDetector(EventRules())
    detector.update(Moment(0, NOON), {}, set(), LINE)
    for frame in range(num_frames):
        seen = EventSighting((0.3 * frame, 0.1, 0.2, 0.2), (0.3 * frame + 0.1, 0.2), 0.04, 0.95)
        detector.update(Moment(0.33 + frame / 10, NOON), {1: seen}, {1}, LINE)
    assert len(detector.end([1])) == is_event


@pytest.mark.parametrize(("step", "growth", "is_event"), [(0.0, 0.05, False), (0.05, 0.0, True)])
def test_a_thin_object_must_move_as_a_whole(step: float, growth: float, is_event: bool) -> None:
    detector = EventDetector(EventRules())
    for frame in range(12):
        top = step * frame
        length = 0.3 + growth * frame
        seen = EventSighting((0.5, top, 0.02, length), (0.51, top + length / 2), 0.02 * length, 0.95, is_thin=True)
        detector.update(Moment(frame / 10, NOON), {1: seen}, {1}, LINE)
    assert len(detector.end([1])) == is_event


def test_an_object_that_stops_or_is_hidden_and_goes_on_is_one_event() -> None:
    (event,) = events_of([*walk((0.1, 0.3), (0.5, 0.3)), *[(0.5, 0.3)] * 600, *[None] * 9, (0.9, 0.3)])
    assert (event.end - event.start).total_seconds() == 62


@pytest.mark.parametrize(
    ("corners", "directions"),
    [
        ([(0.5, 0.8), (0.5, 0.2)], ["out"]),
        ([(0.5, 0.2), *[(0.5, 0.52), (0.5, 0.48)] * 20, (0.5, 0.8)], ["in"]),
        ([(0.5, 0.2), *[(0.5, 0.52), (0.5, 0.48)] * 20, (0.5, 0.2)], []),
        ([(0.5, 0.2), (0.5, 0.8), (0.5, 0.2)], ["in", "out"]),
        ([(0.5, 0.2), (0.9, 0.4), (0.9, 0.6), (0.5, 0.8)], []),
        ([(0.9, 0.2), (0.9, 0.8), (0.5, 0.8), (0.5, 0.2)], ["out"]),
        ([(0.5, 0.2), (0.5, 0.51)], ["in"]),
    ],
    ids=["upwards", "jitter", "turns on the line", "returns", "around its end", "back through it", "vanishes beyond"],
)
def test_crossings(corners: list, directions: list[str]) -> None:
    (event,) = events_of(walk(*corners))
    assert [each.direction for each in event.crossings] == directions


def test_hidden_legs_do_not_cross_a_line() -> None:
    detector = EventDetector(EventRules())
    for frame in range(20):
        x = 0.25 + frame / 50
        height = 0.06 if frame in (9, 10) else 0.16
        seen = EventSighting((x, 0.4, 0.04, height), (x + 0.02, 0.4 + height / 2), 0.04 * height, 0.95)
        detector.update(Moment(frame / 10, NOON), {1: seen}, {1}, LINE)
    assert detector.end([1])[0].event("yard", "model", has_ended=True).crossings == ()


def test_an_object_whose_legs_are_hidden_crosses_a_vertical_line() -> None:
    detector = EventDetector(EventRules())
    regions = Regions(lines={"gate": ((0.5, 0), (0.5, 1))})
    for frame in range(14):
        x = 0.25 + frame / 50
        height = 0.06 if frame > 10 else 0.16
        seen = EventSighting((x, 0.4, 0.04, height), (x + 0.02, 0.4 + height / 2), 0.04 * height, 0.95)
        detector.update(Moment(frame / 10, NOON), {1: seen}, {1}, regions)
    assert len(detector.end([1])[0].event("yard", "model", has_ended=True).crossings) == 1


def test_zones_are_listed_in_order_and_one_frame_in_a_zone_does_not_count() -> None:
    def strip(left: float, right: float) -> tuple:
        return (left, 0), (right, 0), (right, 1), (left, 1)

    zones = Regions(zones={"right": strip(0.7, 1), "thin": strip(0.49, 0.51), "left": strip(0, 0.3)})
    (event,) = events_of(walk((0.1, 1.0), (0.9, 1.0)), zones, require_zone=True)
    assert event.zones == ("left", "right")


def test_the_path_of_a_restless_object_stays_short() -> None:
    (event,) = events_of(walk(*[(0.1, 0.2), (0.9, 0.3)] * 300))
    assert len(event.path) <= 100
    assert (event.path[0][0], event.path[-1][0]) == (0, pytest.approx(658.8))


def test_a_concave_polygon_agrees_with_opencv() -> None:
    import cv2

    polygon = ((0.1, 0.1), (0.9, 0.2), (0.4, 0.5), (0.8, 0.9), (0.2, 0.8))
    for point in np.random.default_rng(0).random((300, 2)).tolist():
        assert contains(polygon, point) == (cv2.pointPolygonTest(np.float32(polygon), point, False) > 0)

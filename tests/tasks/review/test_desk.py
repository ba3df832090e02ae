"""Several clips at once: a person goes from one to the next, and the work on those before goes on."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

import gwm
from tasks.errors import InputError
from tasks.review import Desk, OpenClip
from tasks.review.corrections._corrections import Stroke, new_id
from tasks.review.desk._right_of_way import RIGHT_OF_WAY
from tests.tasks.support.two_squares import BLUE_SIDE, blue_square, pictures, segmented, write_video

NUM_FRAMES = 5


@pytest.fixture
def out(tmp_path: Path) -> Path:
    videos = [write_video(tmp_path / f"{name}.mp4", NUM_FRAMES) for name in ("b10", "b9")]
    return segmented(videos, tmp_path / "out")


def wait(condition: Callable[[], object]) -> None:
    end = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.02)


def test_clips_are_known_by_their_place_and_none_stays_open_for_nothing(out: Path) -> None:
    with Desk(out, first=["b10"]) as desk:
        assert desk.names == ["b10", "b9"]
        wait(lambda: (known := desk.glance(1)) and known.num_doubts == 0 and 1 not in desk._open)
        with pytest.raises(InputError, match="there are clips 0 to 1"):
            desk.clip(2)
    assert Desk(out).names == ["b9", "b10"]
    with pytest.raises(InputError, match="has no results of gwm segment"):
        Desk(out / "b9")


def test_a_correction_reaches_all_frames_though_another_clip_is_shown(out: Path) -> None:
    (left, top), middle = blue_square(2), BLUE_SIDE // 2
    with Desk(out) as desk:
        first = desk.show(0)
        stroke = {"do": "stroke", "frame": 2, "points": [(left + middle, top + middle)], "radius": middle - 2}
        assert first.correct(stroke)
        desk.show(1)
        job = desk.save(0)
        wait(lambda: job.is_done)
        assert job.problem == ""
        assert desk.unsaved() == []
    blue = pictures(NUM_FRAMES)[2]
    marked = np.asarray(gwm.Clip(source="", folder=out / "b9").objects[1].masks)
    assert all((marked[at] & blue[at]).sum() > 0.5 * marked[at].sum() > 0 for at in range(NUM_FRAMES))


@pytest.mark.parametrize("how", ["shown", "saved", "redone"])
def test_what_had_not_reached_all_frames_is_looked_for_again(out: Path, how: str) -> None:
    blue = pictures(NUM_FRAMES)[2]
    stroke = Stroke(id=new_id(), frame=2, points=[blue_square(2)], radius=1, object=2)
    OpenClip(out / "b9").clip.paint(stroke, blue[2])  # by a server that was stopped then
    with Desk(out) as desk:
        opened = desk.clip(0)
        if how == "redone":
            assert opened.undo()
            assert opened.redo()
        else:
            {"shown": desk.show, "saved": desk.save}[how](0)
        wait(lambda: not opened.search.is_busy)
    assert (opened.clip.ids(4)[blue[4]] == 2).mean() > 0.8
    wait(lambda: len(opened.search._look.pictures) == 0)  # a clip that is left keeps no frames


def test_the_search_waits_while_a_person_is_answered(out: Path) -> None:
    with Desk(out) as desk:
        with RIGHT_OF_WAY.taken():
            desk.show(0).correct({"do": "stroke", "frame": 2, "points": [blue_square(2)], "radius": 9})
            search = desk.show(0).search
            wait(lambda: search.share)
            time.sleep(0.2)
            assert search.share == 1 / NUM_FRAMES
        wait(lambda: not search.is_busy)


def test_a_part_that_an_object_has_lost_goes_back_to_it(out: Path) -> None:
    opened, (_, red, blue) = OpenClip(out / "b9"), pictures(NUM_FRAMES)
    rows = np.cumsum(red[2].any(1))[:, None]
    opened.clip.paint(Stroke(id=new_id(), frame=2, points=[(0, 0)], radius=1, object=0), red[2] & (rows > 4))
    pointing = opened._pointing(2, (0, 0), None)
    assert [pointing.as_region(lambda _, it=it: it)[0].object for it in (red[2] & (rows > 12), blue[2])] == [1, 2]


def test_a_copy_for_the_browser_says_why_it_failed(out: Path, tmp_path: Path) -> None:
    for video in tmp_path.glob("*.mp4"):  # they have the same content, so any would stand in for b9.mp4
        video.unlink()
    with Desk(out) as desk:
        desk.film(0)
        job = desk.clip(0).filming
        assert job
        wait(lambda: job.is_done)
        assert "b9.mp4" in job.problem


def test_the_overview_page_marks_saved_clips_and_keeps_its_rejections(tmp_path: Path) -> None:
    (tmp_path / "broken.mp4").write_bytes(b"no video")
    videos = [*(write_video(tmp_path / f"{name}.mp4", 2) for name in "abc"), tmp_path / "broken.mp4"]
    out = segmented(videos, tmp_path / "out")

    def listed(what: str) -> list[dict[str, str]]:
        return json.loads((out / "index.html").read_text().partition(f'id="{what}">')[2].partition("</script>")[0])

    rejections, corrected = listed("rejections"), OpenClip(out / "a")
    corrected.correct({"do": "name", "object": 1, "name": "square"})
    corrected.clip.save()
    OpenClip(out / "b").clip.save()
    assert [card.get("review") for card in listed("clips")] == ["corrected", "approved", None]
    assert listed("rejections") == rejections != []
    segmented(videos, out)  # reuses the results
    assert [card.get("review") for card in listed("clips")] == ["corrected", "approved", None]

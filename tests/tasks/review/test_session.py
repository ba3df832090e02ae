"""Sessions: background work on a clip continues while the user moves on to the next."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

import gwm
from tasks.base.errors import InputError
from tasks.review.corrections import Stroke, new_id
from tasks.review.session.open_clip import OpenClip
from tasks.review.session.priority import PRIORITY
from tasks.review.session.session import ReviewSession
from tests.tasks.support import crowd
from tests.tasks.support.two_squares import BLUE_SIDE, HEIGHT, WIDTH, blue_square, pictures, segmented, write_video

NUM_FRAMES = 5

pytestmark = pytest.mark.slow  # each test segments a clip first


@pytest.fixture
def out(tmp_path: Path) -> Path:
    videos = [write_video(tmp_path / f"{name}.mp4", NUM_FRAMES) for name in ("b10", "b9")]
    return segmented(videos, tmp_path / "out")


def wait(condition: Callable[[], object]) -> None:
    end = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.02)


def test_clips_are_addressed_by_index_and_unused_ones_are_released(out: Path) -> None:
    with ReviewSession(out, first=["b10"]) as session:
        assert session.names == ["b10", "b9"]
        wait(lambda: (known := session.status(1)) and known.num_warnings == 0 and 1 not in session._open)
        with pytest.raises(InputError, match="there are clips 0 to 1"):
            session.clip(2)
    assert ReviewSession(out).names == ["b9", "b10"]
    with pytest.raises(InputError, match="has no results of gwm segment"):
        ReviewSession(out / "b9")


def test_a_correction_reaches_all_frames_though_another_clip_is_shown(out: Path) -> None:
    left, top = blue_square(2)
    middle = BLUE_SIDE // 2
    with ReviewSession(out) as session:
        first = session.show(0)
        stroke = {"do": "stroke", "frame": 2, "points": [(left + middle, top + middle)], "radius": middle - 2}
        assert first.correct(stroke)
        session.show(1)
        job = session.save(0)
        wait(lambda: job.is_done)
        assert job.error == ""
        assert session.unsaved() == []
    blue = pictures(NUM_FRAMES)[2]
    marked = np.asarray(gwm.Clip(source="", folder=out / "b9").objects[1].masks)
    assert all((marked[at] & blue[at]).sum() > 0.5 * marked[at].sum() > 0 for at in range(NUM_FRAMES))


@pytest.mark.parametrize("how", ["shown", "saved", "redone"])
def test_unfinished_propagation_resumes(out: Path, how: str) -> None:
    blue = pictures(NUM_FRAMES)[2]
    stroke = Stroke(id=new_id(), frame=2, points=[blue_square(2)], radius=1, object=2)
    OpenClip(out / "b9").clip.paint(stroke, blue[2])  # by a server that was stopped then
    with ReviewSession(out) as session:
        opened = session.clip(0)
        if how == "redone":
            assert opened.undo()
            assert opened.redo()
        else:
            {"shown": session.show, "saved": session.save}[how](0)
        wait(lambda: not opened.worker.is_busy)
    assert (opened.clip.ids(4)[blue[4]] == 2).mean() > 0.8
    wait(lambda: opened.worker._frames is None)  # a clip that is left keeps no frames


def test_propagation_pauses_while_a_click_has_priority(out: Path) -> None:
    with ReviewSession(out) as session:
        with PRIORITY.held():
            session.show(0).correct({"do": "stroke", "frame": 2, "points": [blue_square(2)], "radius": 9})
            worker = session.show(0).worker
            wait(lambda: worker.progress)
            time.sleep(0.2)
            assert worker.progress == 1 / NUM_FRAMES
        wait(lambda: not worker.is_busy)


def test_a_part_that_an_object_has_lost_goes_back_to_it(out: Path) -> None:
    opened = OpenClip(out / "b9")
    _, red, blue = pictures(NUM_FRAMES)
    rows = np.cumsum(red[2].any(1))[:, None]
    opened.clip.paint(Stroke(id=new_id(), frame=2, points=[(0, 0)], radius=1, object=0), red[2] & (rows > 4))
    click = opened._context(2, (0, 0), None)
    assert [click.as_local_edit(lambda _, it=it: it)[0].object for it in (red[2] & (rows > 12), blue[2])] == [1, 2]


def test_a_failed_proxy_video_reports_why(out: Path, tmp_path: Path) -> None:
    for video in tmp_path.glob("*.mp4"):  # they have the same content, so any would stand in for b9.mp4
        video.unlink()
    with ReviewSession(out) as session:
        session.proxy_video(0)
        job = session.clip(0).proxy_job
        assert job
        wait(lambda: job.is_done)
        assert job.error.startswith("the footage of b9 is no longer at")


def test_an_edit_that_could_not_be_propagated_is_not_saved_in_part(out: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.review.session.worker.iterate_frames", lambda *_: iter(()))
    with ReviewSession(out) as session:
        session.show(0).correct({"do": "stroke", "frame": 2, "points": [blue_square(2)], "radius": 9})
        job = session.save(0)
    assert job.error.startswith("not saved: cannot propagate")
    assert session.unsaved() == ["b9"]


def test_a_click_never_does_the_opposite_of_what_the_user_meant(out: Path) -> None:
    opened = OpenClip(out / "b9")
    frames, red, _ = pictures(NUM_FRAMES)
    y, x = np.argwhere(red[2]).mean(0).astype(int).tolist()
    assert opened.click(2, (x, y), 1, frames[2]) is None  # the object is selected, so a click adds
    assert opened.click(2, (x, y), None, frames[2], on_mask=False) is None  # its mask arrived after the click
    assert opened.click(2, blue_square(2), None, frames[2], on_mask=True) is None
    assert opened.clip.corrections == ()


def test_a_split_needs_the_object_on_both_sides(out: Path) -> None:
    opened = OpenClip(out / "b9")
    assert opened.correct({"do": "part", "object": 1, "frame": 3})
    for object_id, frame, when in ((1, 0, "before frame 0"), (1, 3, "from frame 3 on"), (2, 3, "before frame 3")):
        with pytest.raises(InputError, match=f"object {object_id} is not visible {when}"):
            opened.correct({"do": "part", "object": object_id, "frame": frame})
    assert opened.correct({"do": "part", "object": 2, "frame": 4})


def test_an_object_of_one_pixel_is_listed_and_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def label_map(frame: int) -> np.ndarray:
        ids = np.zeros((HEIGHT, WIDTH), np.uint8)
        ids[50:90, 50:90] = 1
        ids[0, 0] = 10 * (frame == 1)
        return ids

    monkeypatch.setattr("tasks.segmentation.objects._SIDE", WIDTH // 4)  # as for larger frames
    monkeypatch.setattr(crowd, "label_map", label_map)
    monkeypatch.setattr(crowd, "NUM_FRAMES", 3)
    opened = OpenClip(crowd.write_result(tmp_path))
    opened.monitor.update(3)
    assert opened.monitor.overview.spans == {1: ((0, 2),), 10: ((1, 1),)}
    assert opened.correct({"do": "delete", "object": 10})
    assert (opened.objects(), opened.clip.ids(1).max()) == ([(1, "")], 1)


def test_the_overview_page_marks_saved_clips_and_keeps_its_rejections(tmp_path: Path) -> None:
    (tmp_path / "broken.mp4").write_bytes(b"no video")
    videos = [*(write_video(tmp_path / f"{name}.mp4", 2) for name in "abc"), tmp_path / "broken.mp4"]
    out = segmented(videos, tmp_path / "out")

    def listed(what: str) -> list[dict[str, str]]:
        return json.loads((out / "index.html").read_text().partition(f'id="{what}">')[2].partition("</script>")[0])

    rejections = listed("rejections")
    corrected = OpenClip(out / "a")
    corrected.correct({"do": "name", "object": 1, "name": "square"})
    corrected.clip.save()
    OpenClip(out / "b").clip.mark_reviewed(is_reviewed=True)
    assert [card.get("review") for card in listed("clips")] == ["corrected", "reviewed", None]
    assert listed("rejections") == rejections != []
    assert listed("clips")[0]["object_names"] == ["square"]
    segmented(videos, out)  # reuses the results
    assert [card.get("review") for card in listed("clips")] == ["corrected", "reviewed", None]

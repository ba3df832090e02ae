"""The page over all clips: what it shows in a browser, and what a later run has to read."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tasks.base.errors import Rejection
from tasks.footage.search import FootageItem
from tasks.segmentation.results.finished import ClipCard, read_any_summary
from tasks.segmentation.results.gallery import read_page, write_gallery
from tasks.segmentation.results.result_folder import POSTER_FILE, RESULT_FILE, ResultFolder
from tasks.segmentation.runs.clip_run import SegmentProgress
from tasks.segmentation.runs.segment import _Outcomes, clip_tasks
from tasks.storage.location import location
from tests.tasks.segmentation.runs.test_segment import run, write_frames

HOSTILE = "</script><b>fox</b> & #1?.mp4"


def write_result(folder: Path, **record: object) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    known = {"source": f"/videos/{folder.name}.mp4", "num_frames": 9, "num_empty_frames": 0}
    (folder / RESULT_FILE).write_text(json.dumps(known | record))


def titles(page: Path, choice: str = "") -> list[str]:
    """Names of the clips that a browser lists, in their order."""
    browser = shutil.which("chromium")
    if browser is None:
        assert os.environ.get("CI") != "true", "no chromium on the PATH"
        pytest.skip("no chromium on the PATH")
    options = ["--headless=new", "--no-sandbox", "--disable-gpu", "--virtual-time-budget=2000", "--dump-dom"]
    command = [browser, *options, f"--user-data-dir={page.parent}/.browser", f"{page.as_uri()}#{choice}"]
    found = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    gallery = found[found.index('id="gallery"') : found.index('id="end"')]
    return re.findall(r'<div class="text"><b>(.*?)</b><div', gallery)


@pytest.mark.slow
def test_a_browser_lists_searches_and_sorts_the_clips(tmp_path: Path) -> None:
    results = ResultFolder(location(tmp_path))
    doubts = {"fox1": None, "fox2": "nothing found", "fox10": None, "b": None}
    for name in doubts:
        write_result(tmp_path / name)
    made = [
        ClipCard(name=name, source=HOSTILE, num_frames=9, doubt=doubt, written=results.written(name) or 0)
        for name, doubt in doubts.items()
    ]
    made[2] = replace(made[2], signs={"empty in 3 of 9 frames": 0.33})
    made[3] = replace(made[3], object_names=("Libby", "red fox1"))
    page = Path(
        write_gallery(
            results, made, [Rejection(source=f"https://example.org/{HOSTILE}", reason="corrupt", detail="<b>")]
        )
    )
    assert titles(page, "words=FOX1&order=doubt") == ["fox10", "b", "fox1"]
    assert titles(page, "show=rejected") == ["https://example.org/&lt;/script&gt;&lt;b&gt;fox&lt;/b&gt; &amp; #1?.mp4"]


def test_a_later_run_reads_only_what_has_changed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    results = ResultFolder(location(tmp_path))
    read = list[str]()
    for name in ("fox", "hare"):
        write_result(tmp_path / name)
    page = location(write_gallery(results, [], []))

    def watch(result: Path, written: float) -> ClipCard:
        read.append(result.name)
        return ClipCard(name=result.name, source="", num_frames=7, written=written)

    monkeypatch.setattr("tasks.segmentation.results.gallery.read_card", watch)
    write_gallery(results, [], [])
    assert read == []
    write_result(tmp_path / "hare", num_frames=7)
    shutil.rmtree(tmp_path / "fox")
    write_gallery(results, [], [])
    assert read == ["hare"]
    assert {name: card.num_frames for name, card in read_page(page).items()} == {"hare": 7}


def test_the_page_shows_what_is_finished_while_others_work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ResultFolder, "clips", lambda self: pytest.fail("thousands of results keep appearing"))
    monkeypatch.setattr("tasks.segmentation.runs.segment._PAGE_SECONDS", 0)
    monkeypatch.setattr("tasks.segmentation.runs.segment._PAGE_TIME_FRACTION", 1e9)
    results = ResultFolder(location(tmp_path))
    told = list[SegmentProgress]()
    outcomes = _Outcomes(results, (), told.append)
    for number, task in enumerate(clip_tasks([FootageItem(uri=f"/{name}", clip=name, kind="video") for name in "ab"])):
        write_result(tmp_path / task.item.clip)
        outcomes.report(task, ClipCard(name=task.item.clip, source=task.source, num_frames=9))
        assert len(read_page(location(tmp_path / "index.html"))) == number + 1
    assert [(now.clip_number, now.num_clips, now.frames_done) for now in told] == [(1, 2, 9), (2, 2, 18)]


def test_results_of_earlier_releases_get_their_picture(tmp_path: Path) -> None:
    out = tmp_path / "out"
    run([write_frames(tmp_path / "fox", 3)], out, flow=False)
    picture = (out / "fox" / POSTER_FILE).read_bytes()
    (out / "fox" / POSTER_FILE).unlink()
    (out / "index.html").write_text("<p>a page with pictures inside</p>")
    write_gallery(ResultFolder(location(out)), [], [])
    assert (out / "fox" / POSTER_FILE).read_bytes() == picture


def test_masks_that_jump_or_vanish_are_doubtful(tmp_path: Path) -> None:
    run([write_frames(tmp_path / "fox", 2)], tmp_path / "out", flow=False)
    _, found = read_any_summary(tmp_path / "out/fox")
    (choice,) = found.pieces

    def signs(*shares: float, **changes: object) -> dict[str, float]:
        return replace(found, shares=shares, num_frames=len(shares), **changes).mask_warnings

    assert signs(0.2, 0.21, 0.25, 0.2) == {}
    assert signs(0.0, 0.0, 0.0, 0.0) == {}
    assert signs(0.2, 0.2, 0.0, 0.2) == {"empty in 1 of 4 frames": 0.25, "masks jump in 2 of 4 frames": 0.5}
    assert signs(0.2, 0.2, 0.01, 0.01, pieces=(choice, (2, choice[1]))) == {}  # a cut
    assert signs(0.2, 0.2, damaged=(1,)) == {"damaged in 1 of 2 frames": 0.5}

"""The page: one file that needs nothing, marks what needed labels, shows worst things first."""

from __future__ import annotations

from dataclasses import replace
from html.parser import HTMLParser

import numpy as np
import pytest

from tasks.evaluation.benchmarks import BENCHMARKS
from tasks.evaluation.benchmarks.types import Benchmark
from tasks.evaluation.job import EvaluationJob
from tasks.evaluation.page import PictureRow, render_report
from tasks.evaluation.report import EvaluatedModel, EvaluationReport
from tasks.evaluation.scores import (
    BORDER_RULE,
    FOREGROUND_CHOICES,
    GROUND_TRUTH_PER_FRAME,
    GROUND_TRUTH_PER_IMAGE,
    LABEL_FREE,
    ORACLE_PER_CLIP,
    ORACLE_PER_FRAME,
    ORACLE_PER_IMAGE,
    FrameScores,
    SequenceScores,
)
from tasks.prediction.networks import baseline_preset
from tasks.visualisation.pages import curve, data_uri, percent, render
from tasks.visualisation.pictures import jpeg_bytes
from tests.browser import chromium

MODEL = EvaluatedModel(
    reference="models:/<b>me</b>@champion", weights_sha256="ab" * 32, experiment="tiny", num_segments=4
)


def sequence(name: str, j: float) -> SequenceScores:
    frame = FrameScores(segments=(1,), measures={"J": j, "F": j / 2})
    return SequenceScores(
        name=name,
        num_frames=6,
        size=(480, 854),
        frames=tuple(range(6)),
        foreground=(1, 2),
        rule="motion",
        choices=dict.fromkeys((LABEL_FREE, GROUND_TRUTH_PER_FRAME, ORACLE_PER_CLIP, ORACLE_PER_FRAME), (frame,) * 6),
    )


def image(name: str, j: float) -> SequenceScores:
    measures = {"accuracy": 0.9, "J": j, "F_beta": 0.7, "MAE": 0.1}
    frame = FrameScores(segments=(1,), measures=measures, f_curve=np.linspace(0.5, 0.8, 254))
    choices = dict.fromkeys((LABEL_FREE, BORDER_RULE, GROUND_TRUTH_PER_IMAGE, ORACLE_PER_IMAGE), (frame,))
    return replace(sequence(name, j), num_frames=1, frames=(0,), choices=choices)


def report(*sequences: SequenceScores, benchmark: str = "davis16") -> EvaluationReport:
    return EvaluationReport(
        job=EvaluationJob(model_uri=""),
        benchmark=Benchmark(name=benchmark, root="", family=BENCHMARKS[benchmark], sequences=(), coverage="a part"),
        model=MODEL,
        sequences=sequences,
        created="2026-01-02T03:04:05+00:00",
        seconds=1.5,
    )


def picture_row(frame: int, *titles: str) -> PictureRow:
    jpeg = jpeg_bytes(np.full((4, 6, 3), 99, np.uint8))
    return PictureRow(frame=frame, measures={"J": 0.25}, tiles=dict.fromkeys(titles, jpeg))


class Links(HTMLParser):
    """Collects what a page would fetch, and checks that its tags close in order."""

    VOID = frozenset({"meta", "img", "br", "line", "circle", "polyline", "input"})

    def __init__(self, page: str) -> None:
        super().__init__()
        self.fetched: list[str] = []
        self.tags: list[str] = []
        self.open: list[str] = []
        self.feed(page)
        assert not self.open, f"not closed: {self.open}"

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        if tag not in self.VOID:
            self.open.append(tag)
        self.fetched += [value or "" for name, value in attrs if name in ("src", "poster", "srcset")]
        if tag == "link":
            self.fetched.append("link")

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag


def test_page_is_one_file_without_scripts() -> None:
    page = render_report(report(sequence("dog", 0.5)), {"dog": [picture_row(2, "frame", "annotation")]})
    links = Links(page)
    assert "script" not in links.tags
    assert links.fetched
    assert all(address.startswith("data:image/jpeg;base64,") for address in links.fetched)
    assert "@import" not in page
    assert "url(" not in page
    assert "prefers-color-scheme: dark" in page


@pytest.mark.parametrize("found", [report(sequence("dog", 0.625)), report(image("a", 0.625), benchmark="ecssd")])
def test_the_headline_comes_before_all_that_needed_labels(found: EvaluationReport) -> None:
    page = render_report(found, {})
    body = page[page.index("<body>") :]
    assert body.index("without labels") < body.index("62.5") < body.index("<details>") < body.index("with labels")
    assert all(FOREGROUND_CHOICES[name].title in body.lower() for name in found.choices)


@pytest.mark.slow
def test_a_laptop_screen_shows_the_headline_once_and_cuts_nothing_off() -> None:
    dog = sequence("dog", 0.625)
    oracle = sequence("dog", 0.875).choices[LABEL_FREE]
    found = report(replace(dog, choices={**dog.choices, ORACLE_PER_FRAME: oracle}), sequence("libby", 0.225))
    found = replace(found, job=EvaluationJob(model_uri="", preset=baseline_preset("gwm")))
    with chromium() as browser:
        page = browser.new_page(viewport={"width": 1366, "height": 768})
        page.set_content(render_report(found, {"dog": [picture_row(2, *"abcdefg")]}))
        shown = page.inner_text("body")
        assert (shown.count("42.5"), "87.5" in shown, "beside this page" in shown) == (1, False, False)
        for summary in page.locator("summary").all():
            summary.click()
        assert "87.5" in page.inner_text("body")
        cut = "[...document.querySelectorAll('html, .scroll, .strips')].filter(e => e.scrollWidth > e.clientWidth)"
        assert page.evaluate(f"{cut}.length") == 0


def test_worst_sequence_and_worst_frame_come_first() -> None:
    rows = [picture_row(4, "frame"), picture_row(1, "frame")]
    page = render_report(report(sequence("dog", 0.9), sequence("libby", 0.2), sequence("cows", 0.5)), {"dog": rows})
    positions = [page.index(f'id="{name}"') for name in ("libby", "cows", "dog")]
    assert positions == sorted(positions)
    assert page.index("frame 4") < page.index("frame 1<")


def test_only_images_with_pictures_are_shown() -> None:
    images = [image(name, j) for name, j in (("a", 0.9), ("b", 0.2), ("c", 0.5))]
    pictures = {name: [picture_row(0, "frame")] for name in ("a", "b")}
    page = render_report(report(*images, benchmark="ecssd"), pictures)
    Links(page)
    assert page.index('id="b"') < page.index('id="a"')
    assert 'id="c"' not in page
    assert "2 of 3 are shown" in page
    assert "88.4" in page  # 88.43: GWM's accuracy
    assert "released notebook" in page


def test_published_numbers_stand_beside_ours_with_their_source() -> None:
    page = render_report(report(sequence("dog", 0.5)), {})
    assert "92.9" in page  # GWM on dog
    assert "BMVC 2022" in page
    assert "best J on the labelled validation set" in page
    assert "Published" not in render_report(report(sequence("fox", 0.5), benchmark="rendered"), {})
    with_unpublished = render_report(report(sequence("dog", 0.5), sequence("bear", 0.5)), {})
    row = with_unpublished[with_unpublished.index("Tables 1 and 10") :]
    assert row[: row.index("79.5")].count("–") == 1  # no average over the same sequences


def test_published_numbers_are_averaged_as_the_headline_is() -> None:
    """Over frames, a sequence counts by its frames: all but the last, as GWM scores SegTrackv2."""
    short = replace(sequence("birdfall", 0.5), num_frames=7)  # its last frame has no mask: all six count
    found = report(short, sequence("girl", 0.5), benchmark="segtrackv2")
    page = render_report(found, {})
    row = page[page.index("Tables 1 and 11") :]
    assert f"{(6 * 67.8 + 5 * 84.5) / 11:.1f}" in row[: row.index("78.3")]


def test_names_are_escaped() -> None:
    page = render_report(report(sequence("a<script>alert(1)</script>", 0.5)), {})
    assert "<script>" not in page
    assert "&lt;b&gt;me&lt;/b&gt;" in page


def test_a_frame_without_a_picture_leaves_its_place_empty() -> None:
    rows = [picture_row(5, "frame"), picture_row(1, "optical flow", "frame")]
    page = render_report(report(sequence("dog", 0.5)), {"dog": rows})
    assert page.count('alt="dog ') == 3
    assert "repeat(2, 1fr)" in page
    assert page.index('"title">optical flow') < page.index('"title">frame')
    Links(page)


def test_curve_of_a_long_clip_has_few_points() -> None:
    drawn = str(curve(np.linspace(0, 1, 50_000).tolist(), label="x & y", marks=[0, 49_999]))
    assert drawn.count(",") < 700
    assert "x &amp; y" in drawn
    assert drawn.count("<circle") == 2
    assert 'points="0.0,' in drawn


def test_helpers_and_templates_fail_loudly() -> None:
    assert [percent(value) for value in (0.6254, None, float("nan"))] == ["62.5", "–", "–"]
    assert data_uri(b"\xff\xd8") == "data:image/jpeg;base64,/9g="
    with pytest.raises(Exception, match="undefined"):
        render("clips.html", title="x")

"""The watch page in a real browser, with a camera behind a real RTSP server."""

from __future__ import annotations

import csv
import http.client
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Page

from pipelines.watch.app import watch_page
from tasks.base.settings import Settings
from tasks.watch.options import WatchOptions
from tasks.watch.sources import find_cameras
from tasks.watch.watcher import Watcher
from tests.browser import chromium, until
from tests.rtsp_server import RtspServer
from tests.tasks.support.passing_ball import frames, write, write_cameras

HOSTILE = "=<img src=x onerror=alert(1)>&amp;'\"/.."


@pytest.fixture
def page() -> Iterator[Page]:
    """A window in which every error of the page fails the test."""
    with chromium() as browser:
        window = browser.new_page(viewport={"width": 1100, "height": 900})
        errors = list[str]()
        window.on("pageerror", lambda error: errors.append(str(error)))
        window.on("dialog", lambda dialog: errors.append(dialog.message))
        window.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
        yield window
    assert errors == []


def draw(page: Page, button: str, name: str, points: list[tuple[float, float]]) -> None:
    page.click(f"text={button}")
    box = page.locator(".camera svg").bounding_box()
    for x, y in points:
        page.mouse.click(box["x"] + x * box["width"], box["y"] + y * box["height"])
    page.fill(".camera input", name)
    page.keyboard.press("Enter")
    until(page, "!document.querySelector('.drawing')")


@pytest.mark.slow
def test_draw_a_line_and_a_zone_then_filter_play_and_download(page: Page, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("tasks.watch.analysis._ROLL_SECONDS", 0.5)
    options = WatchOptions(out=tmp_path / "out")
    with RtspServer(tmp_path) as server, server.camera("public", write(tmp_path / "ball.mp4", frames(4))):
        cameras = find_cameras([str(write_cameras(tmp_path / "cameras.yaml", {HOSTILE: server.url("public")}))])
        with Watcher(cameras, options, Settings()) as watcher, watch_page(watcher) as address:
            page.goto(address)
            until(page, "document.querySelector('.camera img:not([hidden])')?.naturalWidth === 160")
            assert page.inner_text(".camera h3") == HOSTILE
            until(page, "/delay \\d/.test(document.querySelector('.numbers').textContent)")
            draw(page, "+ Line", HOSTILE, [(0.7, 0.1), (0.7, 0.9)])
            draw(page, "+ Zone", "sky", [(0.1, 0.1), (0.9, 0.1), (0.5, 0.3)])
            until(page, "[...document.querySelectorAll('#what option')].some((each) => each.text.endsWith('/.. out'))")
            page.goto("about:blank")
    with Watcher([], options, Settings()) as watcher, watch_page(watcher) as address:
        assert watcher.drawn[HOSTILE].lines[HOSTILE] == (
            pytest.approx((0.7, 0.1), abs=0.01),
            pytest.approx((0.7, 0.9), abs=0.01),
        )
        page.goto(address)
        page.click("[aria-label='Delete sky']")
        until(page, "document.querySelectorAll('.chip').length === 1")
        assert watcher.drawn[HOSTILE].zones == {}
        page.select_option("#what", label=f"{HOSTILE} out")
        until(page, "document.querySelector('#summary').textContent.includes('crossing')")
        assert page.locator("#events span").evaluate_all("all => all.every((s) => s.scrollWidth <= s.clientWidth)")
        assert f"{HOSTILE} out" in page.inner_text("#events .tags")
        page.click("#events button")
        until(page, "document.querySelector('video').currentTime > 0.2")
        assert f"{HOSTILE} out" in page.inner_text("#facts")
        page.keyboard.press("Escape")
        page.locator("#hours .empty").first.click()
        until(page, "!document.querySelector('#events button')")
        with page.expect_download() as download:
            page.click("#csv")
        rows = list(csv.DictReader(Path(download.value.path()).read_text("utf-8-sig").splitlines()))
        assert {(row["camera"], row["kind"], row["name"]) for row in rows} >= {(f"'{HOSTILE}", "out", f"'{HOSTILE}")}
        page.goto("about:blank")


def test_only_the_page_and_the_clips_are_served(tmp_path: Path) -> None:
    with Watcher([], WatchOptions(out=tmp_path), Settings()) as watcher, watch_page(watcher) as address:

        def status(method: str, path: str, **headers: str) -> int:
            connection = http.client.HTTPConnection(urlsplit(address).netloc)
            connection.request(method, path, headers=headers)
            with connection.getresponse() as response:
                connection.close()
                return response.status

        root = urlsplit(address).path
        assert [status("GET", root + path) for path in ("", "state", "day", "counts.csv")] == [200] * 4
        assert [status("GET", root + path) for path in ("events.jsonl", "clips/../events.jsonl")] == [404] * 2
        assert status("GET", "/state") == status("GET", root, Host="example.com") == 403
        for path in ("", "state", "picture?camera=a", "counts.csv", "clips/2024-05-06/a.mp4"):
            assert status("GET", root + path, Origin="https://other.example") == status("GET", f"/x/{path}") == 403
        assert status("OPTIONS", f"{root}regions?camera=a", Origin="https://other.example") == 403
        assert status("POST", f"{root}regions?camera=a", Origin="http://example.com") == 403

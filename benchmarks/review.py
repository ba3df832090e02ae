"""The review page in a real browser: time to open a clip, playback rate, click latency and memory."""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import psutil
from playwright.sync_api import Page

import gwm
from benchmarks import MissingInput
from benchmarks.long_videos import write_round
from tests.browser import chromium, until
from tests.video_files import repeat_video

_PLAYED_SECONDS = 5.0
_AIMED_SECONDS = 1.0
_LATER_CLICKS = 7
_BESIDE_MASK = """(() => {
  const canvas = document.querySelector("#masks"), { width, height } = canvas, box = canvas.getBoundingClientRect();
  const at = new Uint32Array(canvas.getContext("2d").getImageData(0, 0, width, height).data.buffer).findIndex(Boolean);
  const scale = box.width / width;
  return at >= 0 && [box.left + (at % width) * scale, box.top + Math.max(1, at / width - 3) * scale];
})()"""
_TIME_CLICK = """void (window.drawn = new Promise((done) => addEventListener("pointerdown", ({ timeStamp }) => {
  const seen = new PerformanceObserver((list) => {
    for (const { name, startTime, responseEnd } of list.getEntries()) {
      if (name.includes("/click?")) seen.answered = responseEnd;
      if (name.includes("/ids?") && startTime >= seen.answered) setTimeout(() => done(performance.now() - timeStamp));
    }
  });
  seen.observe({ type: "resource" });
}, { once: true })))"""
_IS_SHOWN = """document.querySelector("#video").readyState >= 2 && document.querySelector("#tracks .chip")
  && document.querySelector("#masks").dataset.frame"""
_DRAWN_FRAME = "document.querySelector('#masks').dataset.frame"
_COUNT = """(() => {
  const video = document.querySelector("#video");
  const count = () => { window.shown = (window.shown ?? 0) + 1; video.requestVideoFrameCallback(count); };
  video.requestVideoFrameCallback(count);
})()"""


@contextmanager
def _served(folder: str) -> Iterator[tuple[str, psutil.Process]]:
    """Start ``gwm review``; yield the page's URL and the process."""
    command = [sys.executable, "-u", "-m", "gwm", "review", folder, "--no-browser"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout
        yield server.stdout.readline().split()[-1], psutil.Process(server.pid)
        server.terminate()
        server.communicate()


def _processor_seconds() -> float:
    """Return the CPU time of the browser and the server."""
    return sum(sum(process.cpu_times()[:2]) for process in psutil.Process().children(recursive=True))


def _play(page: Page) -> tuple[int, float]:
    """Return how many frames were shown, and how many seconds of video went by in ``_PLAYED_SECONDS``.

    The pointer hovers over the video, so the server prepares for clicks meanwhile.
    """
    page.mouse.move(640, 360)
    page.evaluate(_COUNT)
    page.keyboard.press("Space")
    time.sleep(_PLAYED_SECONDS)
    return page.evaluate("[window.shown, document.querySelector('#video').currentTime]")


def main(options: Sequence[str] = ()) -> None:
    """Open a clip whose first frame has a mask, play it, and click next to the mask."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks review", description=main.__doc__)
    parser.add_argument("--results", help="folder that gwm segment wrote; unset: masks of a minute of 1080p")
    chosen = parser.parse_args(options)
    if shutil.which("chromium") is None:
        raise MissingInput("no chromium on the PATH: apt-get install chromium")
    with tempfile.TemporaryDirectory() as name:
        copy = chosen.results and shutil.copytree(chosen.results, f"{name}/copy")
        _measure(copy or _segment_a_minute(Path(name)))


def _segment_a_minute(folder: Path) -> str:
    video = repeat_video(write_round(folder / "round.mp4"), folder / "minute.mp4", 6)
    gwm.segment(video, quick=True, out=folder / "segmented")
    return str(folder / "segmented")


def _measure(results: str) -> None:
    with _served(results) as (address, server), chromium() as browser:
        page = browser.new_page(viewport={"width": 1280, "height": 800})
        started = time.perf_counter()
        spent = _processor_seconds()
        page.goto(address)
        until(page, _IS_SHOWN)
        taken = time.perf_counter() - started
        spent = _processor_seconds() - spent
        print(f"video, masks and objects are shown after {taken:.1f} s, {spent:.1f} s of processor time")
        frames, seconds = _play(page)
        print(f"{frames} frames, {seconds:.1f} s of video, are shown in {_PLAYED_SECONDS:.0f} s")
        page.keyboard.press("Space")
        time.sleep(1)
        for stage in ("the first click", "a click while that one propagates"):
            print(f"{stage} is drawn after {_click(page):.2f} s")
        started = time.perf_counter()
        until(page, "document.querySelector('#status').textContent.endsWith('propagation finished')", seconds=900)
        print(f"propagation to all frames is done after {time.perf_counter() - started:.0f} s")
        later = sorted(_click(page, undoes=True) for _ in range(_LATER_CLICKS))
        print("later clicks, each into another frame, are drawn after", *(f"{each:.2f}" for each in later), "s")
        print(f"a click as soon as its frame appears, after {_click(page, undoes=True, aimed_seconds=0):.2f} s")
        peak = Path(f"/proc/{server.pid}/status").read_text().partition("VmHWM:")[2].split()[0]
        print(f"peak memory of the server: {int(peak) * 1024 / 1e6:.0f} MB")


def _click(page: Page, *, undoes: bool = False, aimed_seconds: float = _AIMED_SECONDS) -> float:
    """Aim just beside a mask, click, and return the seconds until the new one is drawn."""
    if undoes:
        frame = int(until(page, _DRAWN_FRAME))
        page.keyboard.press("ArrowRight")
        until(page, f"{_DRAWN_FRAME} > {frame}")  # nobody aims at what the browser has not decoded yet
    page.mouse.move(*until(page, _BESIDE_MASK))
    time.sleep(aimed_seconds)
    page.evaluate(_TIME_CLICK)
    page.mouse.down()
    page.mouse.up()
    seconds = page.evaluate("window.drawn") / 1000
    if undoes:
        page.keyboard.press("Control+z")
        time.sleep(1)
    return seconds

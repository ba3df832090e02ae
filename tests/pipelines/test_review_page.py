"""The review page as a person uses it: a real browser, a real server, and the masks on the disk."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from urllib.parse import urlencode

import numpy as np
import pytest
from numpy.typing import NDArray
from playwright.sync_api import Browser, Page, expect

import gwm
from model.errors import WeightsError
from pipelines.review.server import ReviewPage, review_page
from tasks.base.local_paths import remember_paths
from tasks.visualisation.pictures import FOREGROUND_COLOUR
from tasks.visualisation.video import VideoWriter
from tests.browser import chromium, shows, until
from tests.tasks.support import crowd
from tests.tasks.support.moving_square import overlap
from tests.tasks.support.two_squares import BLUE_SIDE, HEIGHT, WIDTH, blue_square, pictures, segmented, write_video

NUM_FRAMES = 20
HOSTILE = "<img src=x onerror=alert(1)>&amp;'\""


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as started:
        yield started


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """A window in which every error of the page fails the test."""
    context = browser.new_context(viewport={"width": 1100, "height": 760})
    window = context.new_page()
    errors = list[str]()
    window.on("pageerror", lambda error: errors.append(str(error)))
    window.on("dialog", lambda dialog: errors.append(dialog.message))
    window.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
    yield window
    context.close()
    assert errors == []


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("original")
    return segmented([write_video(folder / "fox.mp4", NUM_FRAMES)], folder / "out")


@pytest.fixture
def results(original: Path, tmp_path: Path) -> Path:
    remember_paths([str(original.parent / "fox.mp4")])  # each test has a GWM_HOME of its own
    return shutil.copytree(original, tmp_path / "out")


@contextmanager
def served(page: Page, results: Path, first: Sequence[str] = ()) -> Iterator[ReviewPage]:
    """Serve the page, and leave it before its server ends, since it asks for news as long as it is open."""
    with review_page(results, first) as shown:
        yield shown
        page.goto("about:blank")


def show(page: Page, address: str) -> None:
    page.goto(address)
    until(page, "document.querySelector('#video').readyState >= 2 && document.querySelector('#tracks .chip')")


def go_to(page: Page, frame: int) -> None:
    """Press the arrow keys until a frame is shown."""
    while (now := int(page.inner_text("#time").split("frame ")[1].split(" ")[0])) != frame:
        page.keyboard.press("ArrowRight" if now < frame else "ArrowLeft")
        until(page, f"!document.querySelector('#time').textContent.includes('frame {now} ')")


def click(page: Page, column: float, row: float, count: int = 1) -> None:
    """Click on a pixel of the clip."""
    box = page.locator("#picture").bounding_box()
    assert box
    page.mouse.click(
        box["x"] + column * box["width"] / WIDTH, box["y"] + row * box["height"] / HEIGHT, click_count=count
    )


def save(page: Page) -> None:
    page.keyboard.press("Control+s")
    until(page, "document.querySelector('#save').textContent === 'Saved'")


def masks(results: Path, clip: str = "fox") -> NDArray[np.bool_]:
    return np.asarray(gwm.Clip(source="", folder=results / clip).masks)


@pytest.mark.parametrize("by", ["click", pytest.param("outline", marks=pytest.mark.minutes)])
def test_a_click_marks_what_is_missing_in_the_whole_clip(
    page: Page, results: Path, by: str, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    if by == "outline":
        request.getfixturevalue("sam2_weights")
        monkeypatch.setattr("tasks.review.propagation._NUM_KEYFRAMES", 3)
    _, red, blue = pictures(NUM_FRAMES)
    assert overlap(masks(results), red) > 0.95
    left, top = blue_square(5)
    with served(page, results) as shown:
        show(page, shown.address)
        page.keyboard.press("Space")
        until(page, "document.querySelector('#video').currentTime > 0.2")
        page.keyboard.press("Space")
        go_to(page, 5)
        with page.expect_response("**/expect?frame=5&*", timeout=120_000):  # the server looks before the click
            page.hover("#picture")
        click(page, left + BLUE_SIDE / 2, top + BLUE_SIDE / 2)
        finished = "document.querySelector('#status').textContent === 'Marked object 2; propagation finished'"
        until(page, finished, seconds=180)  # SAM 2 shares two cores with the other slow tests
        save(page)
        assert [each.do for each in shown.session.clip(0).clip.corrections] == [by]
        found = masks(results)
        assert all(overlap(found[at], red[at] | blue[at]) > 0.8 for at in range(NUM_FRAMES))
        page.keyboard.press("Control+z")
        until(page, "document.querySelector('#save').textContent === 'Save'")
    assert shown.session.unsaved() == ["fox"]
    with served(page, results) as shown:  # a stopped server goes on where it was
        show(page, shown.address)
        assert page.inner_text("#save") == "Save"
        save(page)
    assert overlap(masks(results), red) > 0.95


def test_a_brush_draws_where_the_hand_is_and_objects_are_joined(page: Page, results: Path) -> None:
    before = masks(results)
    with served(page, results) as shown:
        show(page, shown.address)
        page.keyboard.press("b")
        whole = page.locator("#picture").bounding_box()
        assert whole
        pointer = (whole["x"] + whole["width"] * 70 / WIDTH, whole["y"] + whole["height"] * 130 / HEIGHT)
        page.mouse.move(*pointer)
        page.mouse.wheel(0, -100)  # what is under the pointer stays there
        until(page, "document.querySelector('#picture').style.transform.includes('scale(1.2')")
        box = page.locator("#picture").bounding_box()
        assert box
        scale = box["width"] / WIDTH
        assert (box["x"] + 70 * scale, box["y"] + 130 * scale) == pytest.approx(pointer, abs=0.5)
        page.mouse.move(box["x"] + 20 * scale, box["y"] + 130 * scale)
        page.mouse.down()
        page.mouse.move(box["x"] + 120 * scale, box["y"] + 130 * scale, steps=8)
        page.mouse.up()
        until(page, "document.querySelectorAll('#tracks .chip').length === 2")
        until(page, "document.querySelector('#status').textContent === 'Marked object 2; propagation finished'")
        page.keyboard.press("2")
        page.get_by_text("Merge into").click()
        page.locator("#tracks .chip").first.click()
        until(page, "document.querySelectorAll('#tracks .chip').length === 1")
        page.keyboard.press("Control+z")
        until(page, "document.querySelectorAll('#tracks .chip').length === 2")
        save(page)
    drawn = masks(results)[0] & ~before[0]
    rows, columns = np.nonzero(drawn)
    assert (rows.min(), rows.max()) == pytest.approx((125, 135), abs=1)
    assert (columns.min(), columns.max()) == pytest.approx((15, 125), abs=2)


def test_names_are_text_and_clips_follow_one_another(page: Page, results: Path, tmp_path: Path) -> None:
    segmented([write_video(tmp_path / "owl.mp4", NUM_FRAMES)], results)
    (results / "fox").rename(results / HOSTILE)
    with served(page, results, ["owl"]) as shown:
        show(page, shown.address)
        name = page.locator("#tracks input").first
        name.fill(HOSTILE)
        name.press("Enter")
        until(page, "!document.querySelector('#undo').disabled")
        page.keyboard.press("PageDown")
        until(page, "document.querySelector('#clips').value === '1' && document.title.startsWith('<img')")
        assert HOSTILE in page.inner_text("#clips")
        page.keyboard.press("PageUp")
        until(page, f"document.querySelector('#tracks input')?.value === {HOSTILE!r}")
        assert page.locator("img").count() == 0


def test_every_text_follows_the_state_and_the_url_names_clip_and_frame(
    page: Page, results: Path, tmp_path: Path
) -> None:
    segmented([write_video(tmp_path / "owl & co.mp4", NUM_FRAMES)], results)
    with served(page, results) as shown:
        name = shown.session.names[1]
        show(page, f"{shown.address}#{urlencode({'clip': name, 'frame': 8})}")
        until(page, "document.querySelector('#masks').dataset.frame === '8'")
        page.keyboard.press("1")
        page.get_by_text("Split at this frame").click()
        shows(page, "#status", "Split object 1 at frame 8")
        shows(page, "#tracks .top .label", "1 warning")
        assert page.text_content("#clips option:checked") == f"{name} · 1 warning · not saved"
        page.keyboard.press("n")
        until(page, "document.querySelector('#warning').textContent.startsWith('Warning: object')")
        go_to(page, 5)
        assert page.is_hidden("#warning")

        until(page, "location.hash.endsWith('&frame=5')")
        page.reload()
        until(page, "document.querySelector('#masks').dataset.frame === '5'")
        assert page.input_value("#clips") == "1"
        page.keyboard.press("2")
        page.keyboard.press("Control+z")
        shows(page, "#status", "Undone: split object 1 at frame 8")
        shows(page, "#tracks .top .label", "no warnings")
        assert page.text_content("#clips option:checked") == name
        until(page, "!document.querySelector('#hint').textContent.includes('object 2')")  # it no longer exists

        page.keyboard.press("Enter")
        shows(page, "#lock", "Frame locked")
        page.evaluate("location.hash = 'clip=fox&frame=999'")
        until(page, f"location.hash === '#clip=fox&frame={NUM_FRAMES - 1}'")
        shows(page, "#lock", "Lock frame")
        assert (page.inner_text("#status"), page.inner_text("#reviewed")) == ("", "Mark clip as reviewed")
        page.evaluate("location.hash = 'clip=wolf'")
        until(page, "document.querySelector('#status').textContent.includes('no clip named “wolf”')")


def made(shown: ReviewPage) -> list[str]:
    """The kinds of the corrections that the server has stored."""
    return [each.do for each in shown.session.clip(0).clip.corrections]


def red_centre(frame: int) -> tuple[float, float]:
    row, column = np.argwhere(pictures(NUM_FRAMES)[1][frame]).mean(0)
    return column, row


def test_a_click_does_what_the_hint_says(page: Page, results: Path) -> None:
    left, top = blue_square(0)
    with served(page, results) as shown:
        show(page, shown.address)
        shows(page, "#labels", "1")
        page.keyboard.press("1")
        assert "add it to object 1" in page.inner_text("#hint")
        click(page, *red_centre(0))
        shows(page, "#status", "That is already part of object 1")
        page.get_by_role("button", name="Hide").click()
        page.keyboard.press("Escape")
        click(page, *red_centre(0))
        shows(page, "#status", "Object 1 is hidden there: select it and press Show to edit it")
        page.keyboard.press("1")
        page.get_by_role("button", name="Show").click()
        page.keyboard.press("Escape")
        page.keyboard.press("h")
        click(page, *red_centre(0))
        page.keyboard.press("h")

        page.get_by_role("button", name="New object").dblclick()
        click(page, left + BLUE_SIDE / 2, top + BLUE_SIDE / 2, count=2)
        shows(page, ".selected .chip", "2")
        page.keyboard.press("b")
        page.get_by_text("Merge into").click()
        click(page, *red_centre(0))  # the brush does not paint while the hint asks for an object
        until(page, "document.querySelectorAll('#tracks .chip').length === 1")
        assert page.locator(".selected").count() == 0
        assert made(shown) == ["click", "join"]


def test_no_name_is_lost_and_no_click_after_it(page: Page, results: Path) -> None:
    name = page.get_by_label("Name of object 1")
    with served(page, results) as shown:
        show(page, shown.address)
        name.fill("Fox")
        assert page.inner_text("#save") == "Save"
        save(page)
        assert gwm.Clip(source="", folder=results / "fox").objects[0].name == "Fox"
        shows(page, "#labels", "1 Fox")

        name.fill("Vixen")
        page.hover("#tracks .chip")
        page.mouse.down()
        shows(page, "#status", "Named object 1 “Vixen”")
        page.mouse.up()
        shows(page, ".selected .chip", "1")
        go_to(page, 2)
        page.get_by_text("Split at this frame").dblclick()
        shows(page, "#status", "Split Vixen at frame 2")
        page.get_by_text("Merge into").click()
        page.locator("#tracks .chip").last.click()
        shows(page, "#labels", "2 Vixen")
        save(page)  # while the merge is on its way, the browser would ask before it reloads

        page.get_by_label("Name of object 2").fill("Cub")
        page.reload()
        shows(page, "#labels", "2 Cub")
        assert made(shown) == ["name", "name", "part", "join", "name"]


def test_keys_press_a_focused_button_and_never_mark_a_clip_as_reviewed(page: Page, results: Path) -> None:
    with served(page, results) as shown:
        show(page, shown.address)
        page.keyboard.press("Control+s")
        shows(page, "#status", "Nothing to save")
        for key, label in (("Enter", "Reviewed"), ("Space", "Mark clip as reviewed")):
            page.locator("#reviewed").press(key)
            shows(page, "#reviewed", label)
            assert ('"review"' in (results / "fox/result.json").read_text()) == (label == "Reviewed")
        assert made(shown) == []
        assert page.inner_text("#time").endswith(f"frame 0 (0 to {NUM_FRAMES - 1})")


def test_the_page_has_the_colours_of_the_overlay_and_reports_a_failed_download(
    page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unreachable(*_: object, **__: object) -> None:
        raise WeightsError("no network")

    frames, red, _ = pictures(2)
    with VideoWriter(tmp_path / "red.mp4", fps=24) as writer:
        for frame, square in zip(frames, red, strict=True):
            writer.write(np.where(square[..., None], frame, np.array((150, 110, 100), np.uint8)))
    results = segmented([tmp_path / "red.mp4"], tmp_path / "out")
    monkeypatch.setenv("GWM_FEATURES", "auto")
    monkeypatch.setattr("tasks.weights.features.fetch_weights", unreachable)
    with served(page, results) as shown:
        show(page, shown.address)
        page.keyboard.press("b")
        page.hover("#picture")
        shows(page, "#fallback", "SAM 2 is unavailable, so clicks correct less: no network")
        go_to(page, 1)
        assert page.evaluate("document.querySelector('#tracks .chip').style.background") == f"rgb{FOREGROUND_COLOUR}"


READ_NUMBERS = """async ([address, times]) => {
  const { Player } = await import("./player.js");
  const video = document.createElement("video");
  const context = new OffscreenCanvas(64, 16).getContext("2d", { willReadFrequently: true });
  const shown = [];
  let next;
  const read = (frame) => {
    context.drawImage(video, 0, 0, 64, 16);
    const bits = [0, 1, 2, 3, 4, 5, 6, 7].map((bit) => context.getImageData(8 * bit + 4, 8, 1, 1).data[0] > 128);
    shown.push([frame, bits.reduce((sum, bit, at) => sum + bit * 2 ** at, 0)]);
    next?.();
  };
  const player = new Player(video, read, () => shown.push("fault"));
  video.muted = true;
  player.reset(times);
  player.open(address, 0);
  await new Promise((done) => { next = done; });
  for (const frame of [1, 2, 3, 17, 16, 15, 39, 0, 38, 20]) {
    player.seek(frame);
    await new Promise((done) => { next = done; });
  }
  const ended = new Promise((done) => video.addEventListener("ended", done));
  player.seek(0);
  player.togglePlay();
  await ended;
  return shown;
}"""


def test_the_browser_and_the_masks_mean_the_same_frame(page: Page, tmp_path: Path) -> None:
    """Each frame shows its number in black and white, and has an odd time of its own."""
    times = np.cumsum([0.0, *np.random.default_rng(0).uniform(0.02, 0.08, 39)])
    with VideoWriter(tmp_path / "a.mp4", fps=24) as writer:
        for number, seconds in enumerate(times):
            bits = np.array([number >> bit & 1 for bit in range(8)], np.uint8) * 255
            writer.write(np.repeat(np.kron(bits, np.ones((32, 16), np.uint8))[..., None], 3, axis=2), float(seconds))
    with served(page, segmented([tmp_path / "a.mp4"], tmp_path / "out")) as shown:
        page.goto(shown.address)
        page.evaluate("fetch('clips/0/copy', {method: 'POST'})")
        until(page, "fetch('clips/0/state').then((it) => it.json()).then((it) => it.copying.is_done)")
        known = page.evaluate("fetch('clips/0').then((it) => it.json()).then((it) => it.times)")
        np.testing.assert_allclose(known, times, atol=0.0012)  # a clock in milliseconds
        for kind in ("source", "copy", "overlay"):
            seen = page.evaluate(READ_NUMBERS, [f"clips/0/{kind}.mp4", known])
            stepped = seen[:11]
            played = seen[11:]
            assert all(frame == number for frame, number in stepped), kind
            assert len(played) > 1
            assert all(  # the video plays on while its picture is read
                frame <= number <= later for (frame, number), (later, _) in pairwise([*played[1:], (39, 39)])
            ), kind


def test_a_thousand_objects_are_shown_corrected_and_saved(page: Page, tmp_path: Path) -> None:
    result = crowd.write_result(tmp_path)
    left, top = crowd.corner(777)
    with served(page, result.parent) as shown:
        show(page, shown.address)
        assert page.locator("#tracks .chip").count() == crowd.PER_FRAME
        expect(page.get_by_role("button", name="New object")).to_be_in_viewport(ratio=1)
        page.get_by_placeholder("Go to object").fill("777")
        page.keyboard.press("Enter")
        until(page, "document.querySelector('#masks').dataset.frame === '31'")
        assert page.inner_text(".selected .chip") == "777"
        pixel = f"document.querySelector('#masks').getContext('2d').getImageData({left + 8}, {top + 8}, 1, 1).data[3]"
        until(page, f"{pixel} === 135")  # the opacity of the selected object
        go_to(page, 32)
        page.get_by_text("Split at this frame").click()
        until(page, "[...document.querySelectorAll('.chip')].some((chip) => chip.textContent === '1001')")
        save(page)
    objects = {each.id: each for each in gwm.Clip(source="", folder=result).objects}
    assert objects.keys() == set(range(1, 1002))
    assert (objects[1001].frames, objects[1001].box(32)) == ([32], (left, top, 16, 16))
    assert '"format": 4' in (result / "corrections.json").read_text()

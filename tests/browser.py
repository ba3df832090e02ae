"""A real browser: Debian's Chromium, by Playwright."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, sync_playwright


@contextmanager
def chromium() -> Iterator[Browser]:
    """Start the browser of this machine; skip the test where there is none, but fail where CI=true."""
    path = shutil.which("chromium")
    if path is None:
        message = "no chromium on the PATH: apt-get install chromium"
        if os.environ.get("CI") == "true":
            pytest.fail(message)
        pytest.skip(message)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=["--no-sandbox"])
        yield browser
        browser.close()


def until(page: Page, condition: str, *, seconds: float = 60) -> Any:
    """Wait until an expression of JavaScript is true, and return it. Playwright's own way breaks the page's policy."""
    end = time.monotonic() + seconds
    while not (found := page.evaluate(condition)):
        assert time.monotonic() < end, f"{condition}: not within {seconds} s; status: {page.inner_text('#status')}"
        time.sleep(0.02)
    return found


def shows(page: Page, selector: str, text: str) -> None:
    until(page, f"document.querySelector({selector!r})?.textContent === {text!r}")

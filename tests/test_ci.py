"""``.ci/run``, with a ``make`` that runs pytest on a few small tests."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture import ROOT
from tests.shared import shared_or_skip

MAKE = f"""#!/bin/sh
[ "$1" = test ] || exit 0
exec {sys.executable} -m pytest -q -p xdist -p tests.crashes --numprocesses=1 --dist=loadscope ${{2#PYTEST_ARGS=}}
"""
TESTS = """
import os, pathlib

def test_stable():
    assert not os.environ["BROKEN"]

def test_flaky():
    was_tried = pathlib.Path("tried").exists()
    pathlib.Path("tried").touch()
    if not was_tried and os.environ["CRASH"]:
        os._exit(1)
    assert was_tried
"""


@pytest.mark.slow
@pytest.mark.parametrize(("broken", "crash"), [("", ""), ("yes", ""), ("", "yes")])
def test_tests_that_pass_only_on_their_second_try_are_named(tmp_path: Path, broken: str, crash: str) -> None:
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    for name, text in {"make": MAKE, "chromium": "#!/bin/sh", "test_it.py": TESTS, "pytest.ini": ""}.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "BROKEN": broken, "CRASH": crash}
    environment |= {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
    finished = subprocess.run([tmp_path / ".ci/run"], env=environment, capture_output=True, text=True, check=False)
    assert finished.returncode == bool(broken)
    assert finished.stdout.endswith("only on their second try:\n  test_it.py::test_flaky\n"), finished.stdout


@pytest.mark.parametrize("failing", ["none", "setup", "test", "test-slow", "check"])
def test_every_step_is_timed_requires_the_reference_data_and_can_fail_the_run(tmp_path: Path, failing: str) -> None:
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    for name in ("make", "chromium"):
        (tmp_path / name).write_text(f'#!/bin/sh\necho "$1: $GWM_TEST_REQUIRE_SHARED"; [ "$1" != {failing} ]')
        (tmp_path / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "CI": "true"}
    finished = subprocess.run([tmp_path / ".ci/run"], env=environment, capture_output=True, text=True, check=False)
    assert finished.returncode == (failing != "none")
    for step in ("setup", "test", "test-slow", "check") if failing == "none" else [failing]:
        assert f"{step}: true\n" in finished.stdout
        assert f" make {step}\n" in finished.stdout


@pytest.mark.parametrize(("required", "outcome"), [("", pytest.skip.Exception), ("true", pytest.fail.Exception)])
def test_missing_reference_data_fails_only_where_it_is_required(tmp_path, monkeypatch, required, outcome) -> None:
    monkeypatch.setenv("CI", "true")
    monkeypatch.setenv("GWM_TEST_REQUIRE_SHARED", required)
    with pytest.raises((pytest.skip.Exception, pytest.fail.Exception), match="set GWM_TEST_SHARED") as raised:
        shared_or_skip(tmp_path / "absent")
    assert raised.type is outcome

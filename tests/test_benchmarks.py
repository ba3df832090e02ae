"""``make bench`` can call every benchmark, and skips those whose footage is absent."""

from __future__ import annotations

import importlib
import inspect
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks import __main__ as runner
from benchmarks.footage import require
from tests.architecture import ROOT


def test_a_run_of_all_benchmarks_continues_after_a_missing_input(tmp_path: Path, monkeypatch, capsys) -> None:
    called = []
    for name in runner.KNOWN:
        module = importlib.import_module(f"benchmarks.{name}")
        inspect.signature(module.main).bind()  # it needs no argument
        monkeypatch.setattr(module, "main", lambda name=name: called.append(name))
    monkeypatch.setattr("benchmarks.day.main", lambda: require(tmp_path / "yard.mp4"))
    monkeypatch.setattr(sys, "argv", ["benchmarks"])
    assert runner.main() == 0
    skipped = re.findall(r"skipped (\w+): ", capsys.readouterr().err)
    assert skipped == ["day", *runner.ONLY_BY_NAME]
    assert sorted(called + skipped) == runner.KNOWN


@pytest.mark.minutes
def test_benchmarks_on_real_footage_name_what_is_absent(tmp_path: Path) -> None:
    names = ["day", "flow_storage", "matting", "object_ids", "raft", "realtime"]
    command = [sys.executable, "-m", "benchmarks", *names]
    environment = os.environ | {"GWM_TEST_SHARED": str(tmp_path)}
    finished = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert re.findall(rf"skipped (\w+): .*{re.escape(str(tmp_path))}", finished.stderr) == names, finished.stderr
    assert finished.returncode == 1

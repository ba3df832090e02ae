"""Helpers of the benchmarks that time the whole ``gwm segment`` command."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

import psutil

from model.methods import build_method
from model.weights import load_state_dict
from tasks.experiment import resolve_experiment
from tasks.registry import Provenance, save_model
from tasks.storage import location
from tasks.weights import CHANGE_NETWORK


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float
    """Of the command and its decoder processes."""
    peak_mb: float
    """Resident memory of the command itself."""


def segment(video: Path, out: Path, *options: str) -> Cost:
    """Run ``gwm segment`` in a new process."""
    command = [sys.executable, "-m", "gwm", "segment", str(video), "--out", str(out), *options]
    started, before, peak = time.monotonic(), os.times(), 0
    with psutil.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:  # ru_maxrss would count this process's memory, which the child starts with
            peak = max(peak, process.memory_info().rss)
            time.sleep(0.05)
    if process.returncode:
        sys.exit(f"{' '.join(command)} failed")
    return Cost(time.monotonic() - started, sum(os.times()[2:4]) - sum(before[2:4]), peak / 1e6)


def untrained_student(folder: Path, **settings: object) -> str:
    """Save the ``realtime`` model that a training starts from, which is as fast as a trained one; return its folder."""
    experiment = resolve_experiment({"name": "untrained", "method": {"name": "realtime", **settings}})
    method = build_method(experiment.method).eval()
    method.network.start_from(load_state_dict(CHANGE_NETWORK))
    save_model(location(folder), method, experiment=experiment, provenance=Provenance(step=0))
    return str(folder)

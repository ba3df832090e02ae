"""Helpers of the benchmarks that time the whole ``gwm segment`` command."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

import psutil


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float
    """Of the command and the processes that it has waited for."""
    peak_mb: float
    """Resident memory of the command itself."""
    written_mb: float


def segment(video: Path, out: Path, *options: str, checkout: Path | None = None) -> Cost:
    """Run ``gwm segment`` in a new process; with ``checkout``, the code in that folder."""
    command = [sys.executable, "-m", "gwm", "segment", str(video), "--out", str(out), *options]
    return cost_of(command, out, checkout)


def cost_of(command: list[str], out: Path, cwd: Path | None = None) -> Cost:
    """Run a command that writes into the folder ``out``."""
    started = time.monotonic()
    before = os.times()
    peak = 0
    with psutil.Popen(command, stdout=subprocess.DEVNULL, cwd=cwd) as process:
        while process.poll() is None:  # ru_maxrss would count this process's memory, which the child starts with
            peak = max(peak, process.memory_info().rss)
            time.sleep(0.05)
    if process.returncode:
        sys.exit(f"{' '.join(command)} failed")
    seconds = time.monotonic() - started
    cpu_seconds = sum(os.times()[2:4]) - sum(before[2:4])
    return Cost(seconds, cpu_seconds, peak / 1e6, sum(file.stat().st_size for file in out.rglob("*")) / 1e6)

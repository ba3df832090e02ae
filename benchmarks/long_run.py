"""Memory and disk of a real ``gwm segment --quick`` while it works through many short clips, Ray's processes included.

The command has folders of its own for temporary files, for Ray and as ``GWM_HOME``; results do not count. With
``--dataset`` the clips are ingested first, and ``gwm segment-dataset`` is watched. It needs Linux.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

import psutil

from benchmarks.many_clips import temporary_bytes
from benchmarks.segment_workers import write_short
from tasks.storage import location

GWM = str(Path(sys.executable).with_name("gwm"))


def megabytes(driver: psutil.Process, folder: Path) -> dict[str, float]:
    """Return what a command takes now."""
    taken = {"driver": driver.memory_info().rss, "others": 0, "files": temporary_bytes(driver.pid), "logs of Ray": 0}
    for process in driver.children(recursive=True):
        with suppress(psutil.Error):  # it has ended
            taken["others"] += process.memory_full_info().pss
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(OSError):
                taken["logs of Ray" if "/ray/" in parent else "files"] += Path(parent, name).lstat().st_size
    return {name: round(value / 1e6, 2) for name, value in taken.items()}


def main(arguments: list[str] | None = None) -> None:
    """Print megabytes whenever the command tells its progress."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks long_run", description=main.__doc__)
    parser.add_argument("--clips", type=int, default=200)
    parser.add_argument("--place", help="for footage and results, such as s3://bucket/new; else a temporary folder")
    parser.add_argument("--dataset", action="store_true", help="gwm segment-dataset in place of gwm segment")
    options = parser.parse_args(arguments or [])
    with tempfile.TemporaryDirectory() as data, tempfile.TemporaryDirectory() as own:
        footage, out = (location(options.place or data) / name for name in ("footage", "out"))
        for number in range(options.clips):
            write_short(video := Path(data) / "clip.mp4", number)
            (footage / f"clip{number}.mp4").upload(video)
        variables = os.environ | dict.fromkeys(("TMPDIR", "RAY_TMPDIR", "GWM_HOME"), own) | {"GWM_FEATURES": "none"}
        if options.dataset:
            ingest = [GWM, "ingest", footage.uri, "--dataset", out.uri, "--estimator", "none"]
            subprocess.run(ingest, env=variables, check=True, capture_output=True)
        words = ["segment-dataset", out.uri] if options.dataset else ["segment", footage.uri, "--out", out.uri]
        with subprocess.Popen(
            [GWM, *words, "--quick"], env=variables, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
        ) as command:
            for line in command.stderr or ():
                if done := re.match(r"segment: (\d+)/", line):
                    print(f"{done[1]} clips:", megabytes(psutil.Process(command.pid), Path(own)), flush=True)
                else:
                    sys.stderr.write(line)
        if command.returncode:
            raise AssertionError(f"the command ended with {command.returncode}")


if __name__ == "__main__":
    main()

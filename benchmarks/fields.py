"""What a few labelled frames gain in a field, through ``gwm retrain --labels`` without other options.

    python -m benchmarks labels --field congestion --held-out i580_0244 --frames 1 5 --work DIR

The labels are the given boxes of evenly spaced frames in the clips that are trained on. Each champion is scored on the
held-out clips. The label-free training is done once, and is kept in the work folder.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from statistics import fmean

from benchmarks.footage import require
from benchmarks.watch_footage import DATA
from tasks.dataset.windows import spread

_CHAMPION = "models:/field@champion"


def write_labels(clips: Sequence[Path], count: int, folder: Path) -> None:
    """Write the rows of ``count`` evenly spaced frames, as ``NAME/gt.txt``."""
    rows = dict[tuple[str, str], list[str]]()
    for clip in clips:
        for row in sorted((clip / "gt.txt").read_text().split(), key=lambda row: int(row.split(",")[0])):
            rows.setdefault((clip.name, row.split(",")[0]), []).append(row)
    for name, frame in spread(list(rows), count):
        (folder / name).mkdir(parents=True, exist_ok=True)
        with (folder / name / "gt.txt").open("a") as file:
            print(*rows[name, frame], sep="\n", file=file)


def run(folder: Path, *words: object) -> float:
    """Run a command with its home in ``folder``, and return its CPU seconds."""
    before = sum(os.times()[2:4])
    command = [sys.executable, "-m", "gwm", *map(str, words)]
    environment = os.environ | {"GWM_HOME": str(folder / "home")}
    subprocess.run(command, check=True, cwd=folder, env=environment, stdout=sys.stderr)
    return sum(os.times()[2:4]) - before


def score(folder: Path, field: Path, held_out: Sequence[str]) -> str:
    """Return the champion's F1 at an IoU of 0.5: the mean over the clips, and that of each."""
    options = ["--sequences", ",".join(held_out), "--model", _CHAMPION, "--json", "scores.json"]
    run(folder, "evaluate", "--labels", field, *options, "--report", "report")
    scores = [100 * each["F1"] for each in json.loads((folder / "scores.json").read_text())["objects"]]
    return f"F1 {fmean(scores):.1f} ({', '.join(f'{each:.1f}' for each in scores)})"


def main(options: Sequence[str] = ()) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks labels", description=__doc__)
    parser.add_argument("--field", required=True, help="a folder of data/fields")
    parser.add_argument("--held-out", nargs="+", required=True)
    parser.add_argument("--frames", nargs="*", type=int, default=[10])
    parser.add_argument("--work", type=Path, required=True)
    given = parser.parse_args(options)
    field = require(DATA / "fields" / given.field).resolve()
    clips = sorted(each for each in field.iterdir() if each.is_dir() and each.name not in given.held_out)
    retrain = ["retrain", *clips, "--dataset", "dataset", "--register", "field"]
    retrain += ["--weights", require(DATA / "optical_flow/raft-small.pth").resolve()]
    # The records hold absolute paths, so each training runs in the same folder.
    folder, label_free = (given.work.resolve() / given.field / name for name in ("current", "label-free"))
    if not label_free.exists():
        folder.mkdir(parents=True, exist_ok=True)
        seconds = run(folder, *retrain)
        print(f"{given.field}, no labels: {score(folder, field, given.held_out)}, {seconds:.0f} CPU-s", flush=True)
        folder.rename(label_free)
    for count in given.frames:
        shutil.rmtree(folder, ignore_errors=True)
        shutil.copytree(label_free, folder, symlinks=True)
        write_labels(clips, count, folder / "labels")
        seconds = run(folder, *retrain, "--labels", "labels")
        print(f"{given.field}, {count} frames: {score(folder, field, given.held_out)}, {seconds:.0f} CPU-s", flush=True)

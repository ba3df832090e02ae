"""What ``gwm retrain`` gains in a field, without labels and with a few, on clips that it has not seen.

    python -m benchmarks fields --sets congestion underwater --work DIR

Every second clip of a set of the scoreboard is scored, by the F1 of boxes at an IoU of 0.5, and the others are trained
on. The labels are the given boxes of evenly spaced frames. The same command resumes in the work folder.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from statistics import fmean

from benchmarks.footage import require
from benchmarks.scoreboard.clips import SETS_WITH_BOXES, Clip, find_clips
from benchmarks.scoreboard.measure import SETS_WITH_PEERS
from benchmarks.scoreboard.peers import PEERS, linked_components
from benchmarks.scoreboard.scores import score_detections
from benchmarks.watch_footage import DATA
from model.masks.shapes import Ids
from tasks.dataset.windows import spread
from tasks.segmentation.objects import read_clip_ids

_MIN_IOU = 0.5
_NUM_LABELLED = 10
_CHAMPION = ("--model", "models:/field@champion")


def write_labels(clips: Sequence[Clip], folder: Path) -> None:
    """Write the rows of evenly spaced frames, as ``NAME/gt.txt``."""
    rows = dict[tuple[str, int], list[str]]()
    for clip in clips:
        for row in clip.annotation_files()[0].read_text().split():
            rows.setdefault((clip.name, int(row.split(",")[0])), []).append(row)
    chosen = spread(sorted(rows), _NUM_LABELLED)
    for name in {name for name, _ in chosen}:
        (folder / name).mkdir(parents=True, exist_ok=True)
        (folder / name / "gt.txt").write_text("\n".join(row for key in chosen if key[0] == name for row in rows[key]))


def run(folder: Path, *words: object) -> None:
    """Run a command with its home in ``folder``."""
    command = [sys.executable, "-m", "gwm", *map(str, words)]
    environment = os.environ | {"GWM_HOME": str(folder / "home")}
    subprocess.run(command, check=True, cwd=folder, env=environment, stdout=sys.stderr)


def mean_f1(clips: Sequence[Clip], found: Iterable[Iterable[Ids]]) -> float:
    """Return the mean over the clips, in percent."""
    return 100 * fmean(
        score_detections(clip.annotation_files()[0].read_text(), list(ids), _MIN_IOU)["F1"][0]
        for clip, ids in zip(clips, found, strict=True)
    )


def measure(clips: Sequence[Clip], folder: Path) -> Iterator[tuple[str, float]]:
    """Yield the name and the score of each method."""
    trained = clips[::2]
    scored = clips[1::2]
    retrain = ["retrain", *(clip.source for clip in trained), "--dataset", "dataset", "--register", "field"]
    retrain += ["--weights", require(DATA / "optical_flow/raft-small.pth").resolve()]

    def segmented(name: str, *options: str, after: Sequence[object] = ()) -> float:
        if not (file := folder / f"{name}.txt").exists():
            if after:
                run(folder, *after)
            run(folder, "segment", *(clip.source for clip in scored), "--out", name, *options)
            file.write_text(str(mean_f1(scored, (read_clip_ids(folder / name / clip.name) for clip in scored))))
        return float(file.read_text())

    write_labels(trained, folder / "labels")
    if clips[0].set in SETS_WITH_PEERS:
        peers = ((linked_components(peer(clip.frames())) for clip in scored) for peer in PEERS.values())
        yield "best peer", max(mean_f1(scored, each) for each in peers)
    yield "default pipeline", segmented("default")
    yield "label-free champion", segmented("label-free", *_CHAMPION, after=retrain)
    yield "champion with labels", segmented("labelled", *_CHAMPION, after=[*retrain, "--labels", "labels"])


def main(options: Sequence[str] = ()) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks fields", description=__doc__)
    parser.add_argument("--sets", nargs="+", choices=SETS_WITH_BOXES, default=SETS_WITH_BOXES)
    parser.add_argument("--work", type=Path, required=True)
    given = parser.parse_args(options)
    clips = sorted(find_clips(require(DATA).resolve()), key=lambda clip: clip.name)
    for name in given.sets:
        for method, f1 in measure([clip for clip in clips if clip.set == name], given.work.resolve() / name):
            print(f"{name}, {method}: F1 {f1:.1f}", flush=True)

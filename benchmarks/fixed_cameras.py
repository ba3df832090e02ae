"""The whole ``gwm segment`` command against classical background subtraction, on annotated clips of fixed cameras.

    python -m benchmarks fixed_cameras --root DIR [--results DIR | --baselines-only]

``--root`` has the layout of DAVIS. J is averaged by GWM's protocol. Like ``gwm segment``, every baseline sees the whole
clip before it labels a frame: MOG2 and KNN run over it twice, with OpenCV's default thresholds. Their shadow detection
is off, because it also removes dark objects and lowers J. All baseline masks are cleaned by an opening and a closing.

The speed of a baseline is that of one core, and includes decoding and both passes. The speed of ``gwm segment`` is by
the wall clock, on all cores, and includes start-up and all output files; with ``--results``, it is what the clips'
``result.json`` record, without start-up.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import cv2
import numpy as np
import torch
from numpy.typing import NDArray

from model.metrics.video import PROTOCOLS, ScoredFrames, average, region_similarity
from tasks.evaluation.benchmarks import BenchmarkSequence, open_benchmark
from tasks.footage import list_folder
from tasks.segmentation.objects import read_clip_ids

Frames = Sequence[NDArray[np.uint8]]
Masks = list[NDArray[np.bool_]]
Column = tuple[list[float], float]  # J of each clip, and seconds for all clips

PROTOCOL = "gwm"
MIN_DIFFERENCE, NOISE_FACTOR = 14, 2  # the median's threshold: grey levels, plus a multiple of the pixel's noise
OPENING, CLOSING = (cv2.getStructuringElement(cv2.MORPH_ELLIPSE, (side, side)) for side in (3, 7))


def cleaned(mask: NDArray[np.bool_]) -> NDArray[np.bool_]:
    """Remove specks and fill small holes."""
    opened = cv2.morphologyEx(mask.astype(np.uint8), cv2.MORPH_OPEN, OPENING)
    return np.asarray(cv2.morphologyEx(opened, cv2.MORPH_CLOSE, CLOSING), bool)


def subtract(subtractor: cv2.BackgroundSubtractor, frames: Frames) -> Masks:
    """Learn the background in a first pass, backwards so that it ends where the second begins."""
    for frame in reversed(frames):
        subtractor.apply(frame)
    return [cleaned(subtractor.apply(frame) > 0) for frame in frames]


def temporal_median(frames: Frames) -> Masks:
    """Threshold the difference to the median frame, adapted to each pixel's median difference."""
    background = np.median(np.stack(frames), axis=0).astype(np.uint8)
    differences = np.stack([np.maximum.reduce(cv2.split(cv2.absdiff(frame, background))) for frame in frames])
    threshold = MIN_DIFFERENCE + NOISE_FACTOR * np.median(differences, axis=0)
    return [cleaned(difference > threshold) for difference in differences]


BASELINES: dict[str, Callable[[Frames], Masks]] = {
    "MOG2": lambda frames: subtract(cv2.createBackgroundSubtractorMOG2(detectShadows=False), frames),
    "KNN": lambda frames: subtract(cv2.createBackgroundSubtractorKNN(detectShadows=False), frames),
    "temporal median": temporal_median,
}


def score(clip: BenchmarkSequence, masks: Iterable[NDArray[np.bool_]]) -> float:
    """Return the mean J of a clip, given a mask for each of its frames."""
    scores = {}
    for index, (files, mask) in enumerate(zip(clip.annotations, masks, strict=True)):
        if files is not None:
            truth = files.read()
            j = float(region_similarity(torch.from_numpy(mask), torch.from_numpy(truth)))
            scores[index] = j if mask.any() or truth.any() else PROTOCOLS[PROTOCOL].empty_score
    frames = ScoredFrames(numbers=list(scores), num_frames=len(clip.annotations))
    return average({clip.name: list(scores.values())}, PROTOCOL, {clip.name: frames})


def run_baseline(method: Callable[[Frames], Masks], clips: Sequence[BenchmarkSequence]) -> Column:
    """Score a baseline, and measure its processor time."""
    scores, seconds = [], 0.0
    for clip in clips:
        started = time.process_time()
        masks = method([np.asarray(cv2.imread(path), np.uint8) for path in list_folder(clip.footage.uri).images])
        seconds += time.process_time() - started
        scores.append(score(clip, masks))
    return scores, seconds


def read_results(results: Path, clips: Sequence[BenchmarkSequence]) -> Column:
    """Score the output folder of ``gwm segment``."""
    if missing := [clip.name for clip in clips if not (results / clip.name / "result.json").exists()]:
        sys.exit(f"{results} has no result for {', '.join(missing)}: expected the --out folder of gwm segment")
    scores = [score(clip, (ids > 0 for ids in read_clip_ids(results / clip.name))) for clip in clips]
    return scores, sum(json.loads((results / clip.name / "result.json").read_bytes())["seconds"] for clip in clips)


def run_command(clips: Sequence[BenchmarkSequence]) -> Column:
    """Run ``gwm segment`` without options on all clips, and score its masks."""
    with tempfile.TemporaryDirectory() as out:
        command = [str(Path(sys.executable).with_name("gwm")), "segment", *(clip.footage.uri for clip in clips)]
        started = time.perf_counter()
        subprocess.run([*command, "--out", out], check=True, stdout=sys.stderr)
        seconds = time.perf_counter() - started
        return read_results(Path(out), clips)[0], seconds


def main(arguments: Sequence[str] = ()) -> None:
    """Print J in percent and frames per second as a Markdown table."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks fixed_cameras")
    parser.add_argument("--root", required=True, help="annotated clips in the layout of DAVIS")
    source = parser.add_mutually_exclusive_group()
    source.add_argument("--results", type=Path, help="score this output folder instead of running gwm segment")
    source.add_argument("--baselines-only", action="store_true", help="leave out gwm segment")
    options = parser.parse_args(arguments)
    clips, columns = open_benchmark("davis16", options.root).sequences, dict[str, Column]()
    if not options.baselines_only:
        columns["gwm segment"] = read_results(options.results, clips) if options.results else run_command(clips)
    cv2.setNumThreads(1)
    columns |= {name: run_baseline(method, clips) for name, method in BASELINES.items()}
    num_frames = sum(len(clip.annotations) for clip in clips)
    rows = [(clip.name, [100 * j[row] for j, _ in columns.values()]) for row, clip in enumerate(clips)]
    rows.append(("mean J", [100 * float(np.mean(j)) for j, _ in columns.values()]))
    rows.append(("frames/s", [num_frames / seconds for _, seconds in columns.values()]))
    print(f"| clip | {' | '.join(columns)} |\n|---|{'---|' * len(columns)}")
    for name, values in rows:
        print(f"| {name} | {' | '.join(f'{value:.1f}' for value in values)} |")

"""What limits a trained detector: its steps, its footage, its width, or the loader.

    python -m benchmarks detector --sets congestion,underwater --parts steps,footage,width,loader

Each model is trained on a set of the scoreboard in a few core-minutes, and scored on all its frames.
``--folder`` keeps the datasets and the models, and shares them with ``benchmarks promotion``.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import torch

from benchmarks.promotion import true_score
from benchmarks.promotion.models import ClipIds, ingest, plan, segment, train
from benchmarks.scoreboard.clips import Clip, find_clips
from model.methods.detector import Detector, DetectorConfig
from tasks.base.settings import Settings
from tasks.dataset.windows import count_frames
from tasks.training.data.teachers import teacher_key
from tasks.training.detector import labels
from tasks.training.detector.rounds import DetectorRounds
from tasks.training.state.job import TrainingRun
from tests.shared import SHARED

_PRESET = "detector"
_NUM_TIMED_STEPS = 40


@dataclass(frozen=True)
class Field:
    """The clips of a set, and the folder of their dataset."""

    clips: Sequence[Clip]
    folder: Path

    def run(self, *overrides: str) -> TrainingRun:
        return plan(self.folder, _PRESET, overrides)

    def ids(self, name: str, run: TrainingRun) -> ClipIds:
        """Train a model unless it exists, and return its ids of all clips."""
        train(run, self.folder, name)
        whole = self.run()
        return segment(whole.plan.windows(whole.datasets).windows, self.folder, name)

    def score(self, *overrides: str) -> float:
        return true_score(self.clips, self.ids("-".join((_PRESET, *overrides)), self.run(*overrides)))


def steps(field: Field) -> Iterator[tuple[str, float]]:
    usual = field.run().stages[0].optimisation.num_steps
    yield f"{usual // 4} steps", field.score(f"optimisation.num_steps={usual // 4}")
    yield f"{usual} steps", field.score()
    yield f"{4 * usual} steps", field.score(f"optimisation.num_steps={4 * usual}")


def footage(field: Field) -> Iterator[tuple[str, float]]:
    run = field.run()
    count = count_frames(run.plan.windows(run.datasets).windows)
    for part in (8, 4):
        yield f"{count // part} frames", field.score(f"teacher.max_frames={count // part}")
    yield f"{count} frames", field.score()


def width(field: Field) -> Iterator[tuple[str, float]]:
    yield "width 1", field.score()
    yield "width 2", field.score("method.width=2")


def loader(field: Field) -> Iterator[tuple[str, float]]:
    """Return the samples per CPU-second of composing them, and of the network's forward and backward pass."""
    run = field.run()
    config = run.stages[0].optimisation
    teachers = labels.Teachers(teacher_key("default"))
    rounds = DetectorRounds(Detector(DetectorConfig()), run.plan.windows(run.datasets), teachers)
    batches = rounds.batches(config, 0)
    next(batches)
    started = time.process_time()
    composed = [next(batches)[1] for _ in range(_NUM_TIMED_STEPS)]
    count = _NUM_TIMED_STEPS * config.global_batch_size
    yield "samples/s of the loader", count / (time.process_time() - started)
    for each in (1, 2):
        detector = Detector(DetectorConfig(width=each)).train()
        started = time.process_time()
        for batch in composed:
            detector.training_loss(batch).total.backward()
        yield f"samples/s of width {each}", count / (time.process_time() - started)


PARTS = {part.__name__: part for part in (steps, footage, width, loader)}


def main(options: Sequence[str] = ()) -> None:
    """Print the figures of each part on each set; scores are the scoreboard's F1 or J."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks detector")
    parser.add_argument("--sets", required=True, help="names of the scoreboard's sets, separated by commas")
    parser.add_argument("--parts", default=",".join(PARTS), help="default: %(default)s")
    parser.add_argument("--data", type=Path, default=SHARED / "data", help="folder of the scoreboard's footage")
    parser.add_argument("--weights", help="of RAFT small; by default they are downloaded")
    parser.add_argument("--folder", type=Path, default=Settings().home_path / "promotion", help="for models and masks")
    given = parser.parse_args(options)
    if unknown := set(given.parts.split(",")) - PARTS.keys():
        parser.error(f"--parts {', '.join(sorted(unknown))}: expected any of {', '.join(PARTS)}")
    torch.set_num_threads(1)
    for name in given.sets.split(","):
        clips = [clip for clip in find_clips(given.data) if clip.set in (name, f"{name}-empty")]
        if not clips:
            parser.error(f"--sets {name}: expected a set of the scoreboard whose clips are in {given.data}")
        ingest(clips, given.folder / name, given.weights)
        for part in given.parts.split(","):
            for what, value in PARTS[part](Field(clips, given.folder / name)):
                print(f"{name}, {what}: {value:.1f}", flush=True)

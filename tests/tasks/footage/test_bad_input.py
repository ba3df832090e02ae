"""Bad clips against every command that takes clips, with the expected outcome of each pair in one table.

Every command must give a result that says what was done, or an error of the project; never a traceback or a NaN.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch
from numpy.typing import NDArray
from torch import Tensor

from model.methods import build_method
from model.optical_flow.dis import DisEstimator
from tasks.base.errors import GwmError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.dataset.publish import publish
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.evaluate import SequenceScorer, evaluate
from tasks.evaluation.job import EvaluationJob
from tasks.evaluation.scores import GROUND_TRUTH_PER_FRAME
from tasks.footage.frames import iterate_frames
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.recipes import make_recipe
from tasks.ingest.rows import frame_rows
from tasks.ingest.worker import IngestJob, IngestWorker
from tasks.registry.model_files import load_model
from tasks.segmentation.runs.segment import segment
from tasks.training.adaptation import AdaptationOptions
from tasks.training.data.loader import TrainingLoader
from tasks.training.loop.step import build_optimiser, train_step
from tests.model.video.support import predictor_of
from tests.tasks.support.moving_square import square_clip, write_davis
from tests.tasks.support.predictors import in_memory
from tests.tasks.support.small_images import write_images
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import tiny_experiment

FRAMES, MASKS = square_clip(8)
CLIPS: dict[str, list[NDArray[np.uint8]]] = {
    "empty": [],
    "one-frame": FRAMES[:1],
    "black": [np.zeros_like(frame) for frame in FRAMES],
    "mixed-sizes": [*FRAMES[:3], *(frame[:60] for frame in FRAMES[3:])],
    "nan-flow": FRAMES,
}

EXPECTED: dict[str, dict[str, str]] = {
    "empty": {
        "ingest": "InputError: no footage found",
        "evaluate": "FootageError: not_found: no images in",
        "segment": "InputError: no footage found",
        "adapt": "InputError: no footage found",
    },
    "one-frame": {
        "ingest": "refused: too_short, 1 frame; expected at least 2",
        "evaluate": "FootageError: too_short: sequence clip has 1 frame,",
        "segment": "1 frames, chosen by appearance",
        "adapt": "not adapted: 1 frame make no pair at the gaps of the training",
    },
    "black": {
        "ingest": "8 frames",
        "train": "finite",
        "evaluate": "J from 0 to 1",
        "segment": "8 frames, chosen by appearance",
        "adapt": "not adapted: .* of one flat colour",
    },
    "mixed-sizes": {
        "ingest": "refused: mixed_sizes, 00003.png is 96x60, frames before it are 96x72; expected equal sizes",
        "evaluate": "FootageError: annotation_mismatch: .*00003.png is 96x60, its frame 96x72",
        "segment": "^8 photos$",
        "adapt": "^8 photos$",
    },
    "nan-flow": {
        "ingest": "InputError: .*contains NaN",
        "evaluate": "J from 0 to 1",
        "segment": "8 frames, chosen by appearance",
        "adapt": "adapted in 1 step .*: loss 0.* before, 0.* after",
    },
}


class BrokenFlow(DisEstimator):
    """An estimator that finds no number at one pixel."""

    def flow(self, pairs: Sequence[tuple[object, object]]) -> Tensor:
        flow = super().flow(pairs)
        flow[:, :, 0, 0] = torch.nan
        return flow


def estimator_for(kind: str) -> DisEstimator:
    return BrokenFlow("ultrafast") if kind == "nan-flow" else DisEstimator("ultrafast")


def write_clip(root: Path, kind: str) -> Path:
    folder = root / "clip"
    folder.mkdir()
    for index, frame in enumerate(CLIPS[kind]):
        cv2.imwrite(str(folder / f"{index:05d}.png"), cv2.cvtColor(frame, cv2.COLOR_RGB2BGR))
    return folder


def ingest(kind: str, root: Path) -> str:
    recipe = make_recipe()
    dataset = str(root / "dataset")
    (video,) = prepare_ingest([str(write_clip(root, kind))], dataset, recipe).videos
    worker = IngestWorker(IngestJob(dataset_uri=dataset, recipe=recipe))
    if kind == "nan-flow":  # in a run of many, the error becomes a rejection of this video
        frames = iterate_frames(video.wanted.item)
        return f"{len(list(frame_rows(estimator_for(kind), frames, recipe)))} frames"
    done = worker.run(video)
    if done.rejection is not None:
        return f"refused: {done.rejection.reason}, {done.rejection.detail}"
    publish(dataset, list(done.shards))
    return f"{sum(shard.num_rows for shard in done.shards)} frames"


def train(kind: str, root: Path) -> str:
    ingest(kind, root)
    snapshot = open_dataset(str(root / "dataset"))
    losses = []
    for objective in ("mixture", "blended"):
        experiment = tiny_experiment()
        settings = {"objective": objective, "flow_scaling": "residual"}
        method = build_method(type(experiment.method)(**{**vars(experiment.method), **settings}))
        loader = TrainingLoader(FrameReader(snapshot), method, experiment)
        optimiser = build_optimiser(method, experiment.optimisation)
        for step in range(2):
            outcome = train_step(
                method,
                loader.batch(step),
                optimiser,
                experiment.optimisation,
                step=step,
                rank=0,
                device=torch.device("cpu"),
            )
            losses.append(outcome.loss)
        assert all(bool(parameter.isfinite().all()) for parameter in method.parameters())
    return "finite" if all(map(math.isfinite, losses)) else f"losses {losses}"


def score(kind: str, root: Path) -> str:
    frames = CLIPS[kind]
    masks = [mask[: frame.shape[0]] for mask, frame in zip(MASKS, frames, strict=False)]
    benchmark = open_benchmark("davis16", str(write_davis(root / "davis", {"clip": (frames, masks)})), None)
    job = EvaluationJob(model_uri=saved_model(root / "model"), num_pictured=2)
    if kind != "nan-flow":
        j = [evaluate(job, benchmark).report.headline.value]
    else:
        predictor = predictor_of(load_model(job.model_uri).method, estimator_for(kind))
        result = SequenceScorer(job)(replace(job.spec().load(), predictor=predictor), benchmark.sequences[0])
        assert "optical flow" in result.rows[0].tiles  # pictured all the same
        j = [each for name in result.scores.choices for each in result.scores.values("J", name)]
        assert GROUND_TRUTH_PER_FRAME in result.scores.choices
    return "J from 0 to 1" if all(0 <= each <= 1 for each in j) else f"J {j}"


def cut(kind: str, root: Path, adaptation: AdaptationOptions | None = None) -> str:
    folder = write_clip(root, kind)
    model = load_model(saved_model(root / "model"))
    result = segment([str(folder)], in_memory(model, estimator_for(kind), adaptation=adaptation), root / "out")
    if len(result.clips) > 1:
        return f"{len(result.clips)} photos"
    (clip,) = result.clips
    masks = sorted((root / "out" / clip.name / "masks").glob("*.png"))
    assert len(masks) == clip.num_frames
    if clip.adapted is not None:
        return clip.adapted
    return f"{clip.num_frames} frames, chosen by {clip.rule}"


def adapt(kind: str, root: Path) -> str:
    return cut(kind, root, AdaptationOptions(num_steps=1, max_side=96))


COMMANDS: dict[str, Callable[[str, Path], str]] = {
    "ingest": ingest,
    "train": train,
    "evaluate": score,
    "segment": cut,
    "adapt": adapt,
}


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "command"), [(kind, name) for kind, row in EXPECTED.items() for name in row])
def test_every_command_meets_every_bad_clip(kind: str, command: str, tmp_path: Path) -> None:
    try:
        outcome = COMMANDS[command](kind, tmp_path)
    except GwmError as error:
        outcome = f"{type(error).__name__}: {error}"
    assert re.search(EXPECTED[kind][command], outcome), outcome


def test_black_images_of_unlike_sizes_are_scored(tmp_path: Path) -> None:
    write_images(tmp_path, "ecssd", ["a", "b"], height=40, width=30)
    masks = write_images(tmp_path, "ecssd", ["c"], height=24, width=60)
    for name in ("a", "c"):
        black = np.zeros_like(cv2.imread(str(masks / f"{name}.png")))
        cv2.imwrite(str(tmp_path / "ECSSD/images" / f"{name}.jpg"), black)
    job = EvaluationJob(model_uri=saved_model(tmp_path / "model"))
    report = evaluate(job, open_benchmark("ecssd", str(tmp_path))).report
    assert {image.size for image in report.sequences} == {(40, 30), (24, 60)}
    assert all(0 <= score.value <= 1 for score in report.scores())

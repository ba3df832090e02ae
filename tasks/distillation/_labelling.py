"""Runs the teacher over the windows that have no pseudo-labels yet, in Ray actors if there are several."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace

import numpy as np

from model.masks import downscale
from model.methods import StudentConfig
from model.video import FramePrediction, PredictorConfig, VideoPredictor, presets
from tasks.compute import select_device, usable, use_threads
from tasks.compute.shares import HERE, PoolResources
from tasks.dataset import DatasetPin
from tasks.dataset.frames import FrameReader
from tasks.dataset.pseudo_labels import Window, write_pseudo_labels
from tasks.errors import DatasetError, WeightsError
from tasks.experiment import ExperimentConfig
from tasks.footage import Frame
from tasks.prediction import build_predictor, choose_preset, predict_clip, stored_clip
from tasks.registry import load_motion_model
from tasks.segmentation.runs import needs_of_clip, should_parallelise
from tasks.settings import Settings
from tasks.storage import prove_writable, with_retries
from tasks.training import student_windows
from tasks.weights.optical_flow import build_estimator

_LABEL_SIDE_PX = 512  # more than a student sees


def predict_window(predictor: VideoPredictor, window: Window) -> Iterator[tuple[Frame, FramePrediction]]:
    """Yield each frame of a window with its prediction, as ``gwm segment`` would make it for these frames alone."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    with closing(predict_clip(predictor, stored_clip(reader, 0, window.frames))) as predictions:
        yield from predictions


def teacher_predictor(preset: PredictorConfig, device: str) -> VideoPredictor:
    """Return a pipeline that needs no trained model."""
    estimator = build_estimator(preset.flow.estimator, device=device)
    return build_predictor(preset, load_motion_model(device), estimator, device)


class LabelWorker:
    """Labels windows, in a Ray actor or in the driver process."""

    def __init__(self, preset: PredictorConfig, shares: PoolResources) -> None:
        if shares.num_actors:  # the driver process keeps its own thread count
            use_threads(shares.num_threads)
        self._predictor = teacher_predictor(preset, usable(shares.device))

    def run(self, window: Window) -> None:
        """Segment a window and store its soft masks."""
        masks = ((255 * found.soft_mask).round().byte().numpy() for _, found in predict_window(self._predictor, window))
        stacked = np.stack([downscale(mask, _LABEL_SIDE_PX) for mask in masks])
        write_pseudo_labels(window, self._predictor.config.name, stacked)


def is_student(experiment: ExperimentConfig) -> bool:
    """Return whether an experiment trains on a teacher's pseudo-labels."""
    return isinstance(experiment.method, StudentConfig)


def teacher_preset(name: str) -> PredictorConfig:
    """Return the preset that ``StudentConfig.teacher`` names, after downloading the weights that it needs."""
    for preset in (presets.NO_FEATURES, presets.NO_FEATURES_QUICK):
        if name == preset.name:
            return preset
    preset = choose_preset(quick=name == presets.QUICK.name, sam2=name.endswith("-sam2"))
    if preset.name != name:
        raise WeightsError(
            f"the teacher {name} needs DINOv2, which is unavailable or switched off by GWM_FEATURES=none: train when "
            "it can be downloaded, or with --set method.teacher=no-features, whose masks are coarser"
        )
    return preset


def label_datasets(
    experiment: ExperimentConfig,
    datasets: Sequence[DatasetPin],
    settings: Settings,
    on_progress: Callable[[int, int], None] = lambda done, total: None,
) -> int:
    """Compute the pseudo-labels that a student still lacks, and return their number of frames.

    Finished windows are kept if the call fails or is killed.

    Raises:
        WeightsError: if the teacher's weights are unavailable.
        StorageError: if a dataset can not be written.
        DatasetError: if a window can not be segmented, after all others were.
    """
    student = experiment.method
    assert isinstance(student, StudentConfig)
    windows = student_windows(datasets, experiment.data, student).windows
    missing = [window for window in windows if not with_retries(window.file(student.teacher).exists)]
    if missing:
        prove_writable(missing[0].file(student.teacher).parent)
        _label(missing, teacher_preset(student.teacher), settings, on_progress)
    return sum(len(window.frames) for window in missing)


def _label(
    missing: Sequence[Window], preset: PredictorConfig, settings: Settings, on_progress: Callable[[int, int], None]
) -> None:
    from tasks.compute.cluster import ray_session, resources  # Ray takes seconds to import
    from tasks.compute.pool import PoolResult, run_pool

    total, ended = sum(len(window.frames) for window in missing), list[PoolResult[Window]]()

    def take(result: PoolResult[Window]) -> None:
        ended.append(result)
        on_progress(sum(len(each.item.frames) for each in ended), total)

    on_progress(0, total)
    needs = needs_of_clip(preset.flow.estimator)
    if should_parallelise(len(missing), needs, settings):
        with ray_session(settings):
            shares = resources(needs, len(missing), settings)
            reads = {"the dataset": {window.dataset.uri for window in missing}}
            run_pool(LabelWorker, (preset, shares), missing, resources=shares, on_result=take, reads=reads)
    else:
        here = replace(HERE, num_gpus=select_device(settings) == "cuda")
        run_pool(LabelWorker, (preset, here), missing, resources=here, on_result=take)
    for result in ended:
        if result.status != "done":
            raise result.error or DatasetError(
                f"the teacher died {result.attempts} times on {result.item}, possibly out of memory: ingest the "
                "footage with --max-side 854"
            )

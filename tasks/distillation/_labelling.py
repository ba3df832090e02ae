"""Checks that a teacher and a dataset suit a student, and runs the teacher over the windows without pseudo-labels."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from statistics import fmean

import numpy as np

from model.masks import downscale
from model.methods import StudentConfig
from model.video import FramePrediction, PredictorConfig, VideoPredictor, presets
from tasks.dataset import DatasetPin, DatasetSnapshot
from tasks.dataset.frames import FrameReader
from tasks.dataset.pseudo_labels import WINDOW_FRAMES, Window, sample_windows, write_pseudo_labels
from tasks.errors import DatasetError, WeightsError
from tasks.experiment import ExperimentConfig
from tasks.footage import Frame
from tasks.prediction import (
    LoadedPredictor,
    PredictorSpec,
    WorkerDiedError,
    choose_preset,
    map_items,
    predict_clip,
    stored_clip,
)
from tasks.settings import Settings
from tasks.storage import prove_writable, with_retries
from tasks.text import plural
from tasks.training import is_static, student_windows

_NUM_WINDOWS = 12  # on which the cameras are tested
_MIN_STATIC_FRACTION = 0.75
_LABEL_SIDE_PX = 512  # more than a student sees


def predict_window(predictor: VideoPredictor, window: Window) -> Iterator[tuple[Frame, FramePrediction]]:
    """Yield each frame of a window with its prediction, as ``gwm segment`` would make it for these frames alone."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    with closing(predict_clip(predictor, stored_clip(reader, 0, window.frames))) as predictions:
        yield from predictions


def _label_window(teacher: LoadedPredictor, window: Window) -> None:
    """Segment a window and store its soft masks."""
    masks = ((255 * found.soft_mask).round().byte().numpy() for _, found in predict_window(teacher.predictor, window))
    stacked = np.stack([downscale(mask, _LABEL_SIDE_PX) for mask in masks])
    write_pseudo_labels(window, teacher.spec.preset.name, stacked)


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
    total, done, errors = sum(len(window.frames) for window in missing), 0, list[BaseException]()

    def take(window: Window, error: BaseException | None) -> None:
        nonlocal done
        if isinstance(error, WorkerDiedError):
            error = DatasetError(f"the teacher failed on {window}: {error}; ingest the footage with --max-side 854")
        errors.extend([error] if error else [])
        done += len(window.frames)
        on_progress(done, total)

    on_progress(0, total)
    reads = {"the dataset": {window.dataset.uri for window in missing}}
    map_items(PredictorSpec(preset=preset), missing, _label_window, take, settings, reads=reads)
    if errors:
        raise errors[0]


def has_static_cameras(snapshot: DatasetSnapshot) -> bool:
    """Return whether three quarters of a small sample of the footage come from static cameras."""
    windows = sample_windows([snapshot], _NUM_WINDOWS * WINDOW_FRAMES).windows[:_NUM_WINDOWS]
    return bool(windows) and fmean(map(is_static, windows)) >= _MIN_STATIC_FRACTION


def student_warning(experiment: ExperimentConfig, datasets: Sequence[DatasetPin]) -> str | None:
    """Return why a student will gain little from its training, judged on a sample of its windows; else None."""
    student = experiment.method
    assert isinstance(student, StudentConfig)
    if not student.is_causal:
        return (
            "this is the legacy student, which starts from random weights unless it continues a model or a checkpoint: "
            "a new training with --experiment realtime fine-tunes the bundled model instead"
        )
    windows = student_windows(datasets, experiment.data, student).training
    tested = windows[:: len(windows) // _NUM_WINDOWS + 1]
    if (count := sum(map(is_static, tested))) >= _MIN_STATIC_FRACTION * len(tested):
        return None
    return (
        f"{f'only {count}' if count else 'none'} of {plural(len(tested), 'sampled window')} had a static camera, and a "
        "realtime model learns from the pseudo-labels of no others: add footage of static cameras, or use the default "
        "pipeline or --experiment things for moving ones"
    )


def is_teacher_available(experiment: ExperimentConfig) -> bool:
    """Return whether the weights of a student's teacher are here or can be downloaded."""
    assert isinstance(experiment.method, StudentConfig)
    try:
        teacher_preset(experiment.method.teacher)
    except WeightsError:
        return False
    return True

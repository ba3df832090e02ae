"""Compares a trained student with its teacher, without labels: agreement, speed, and pictures of both."""

from __future__ import annotations

import logging
import time
from dataclasses import asdict, dataclass, replace
from statistics import fmean

import numpy as np

from model.methods import StudentConfig
from model.video import VideoPredictor
from model.video.scene_context import resize_frame
from tasks.compute import select_device
from tasks.dataset import DatasetPin
from tasks.dataset.pseudo_labels import Window, read_pseudo_labels
from tasks.distillation._labelling import predict_window, teacher_predictor, teacher_preset
from tasks.errors import ConfigError, StorageError
from tasks.prediction import build_predictor, preset_of_method
from tasks.settings import Settings
from tasks.storage import location
from tasks.tracking import MetricPoint, load_model, open_run
from tasks.training import RunFolder, TrainingResult, student_windows
from tasks.visualisation.pages import jpeg_data_uri, render
from tasks.visualisation.pictures import contact_sheet, overlay

logger = logging.getLogger(__name__)

MIN_AGREEMENT = 0.6
"""Below this IoU with the teacher, the student is not recommended."""

_RECORD, _PAGE = "student", "student.html"
_MAX_WINDOWS = 8
_TIMED_FRAMES = 32
_PICTURE_HEIGHT = 200


@dataclass(frozen=True, kw_only=True)
class StudentReport:
    """The outcome of a distillation.

    Attributes:
        agreement: IoU with the teacher's masks, 0..1, pooled over the frames of a window and averaged over windows.
        held_out: whether these windows were held out of training; a small dataset has none to spare.
        student_fps, teacher_fps: frames per second of both predictors on the same frames, without writing results.
        page: URI of the page that shows both side by side.
    """

    teacher: str
    agreement: float
    num_windows: int
    held_out: bool
    student_fps: float
    teacher_fps: float
    page: str

    @property
    def sentence(self) -> str:
        """The verdict for the user."""
        where = "held-out windows" if self.held_out else "training windows (the dataset is too small to hold any out)"
        facts = (
            f"the student segments {self.student_fps:.0f} frames/s and its teacher {self.teacher_fps:.1f}; their masks "
            f"have an IoU of {self.agreement:.2f} on {self.num_windows} {where}"
        )
        if self.agreement >= MIN_AGREEMENT:
            return f"training paid: {facts}"
        return f"look at the page before using this model, and add footage or steps if it misses objects: {facts}"


@dataclass(frozen=True, kw_only=True)
class _ComparedWindow:
    name: str
    agreement: float
    picture: str


def compare_with_teacher(result: TrainingResult, settings: Settings) -> StudentReport:
    """Compare a finished student with its teacher, once, and keep the report in its run folder and in MLflow."""
    run = RunFolder(root=location(result.model_uri).parent)
    stored = run.read(_RECORD)
    report = _compare(run, select_device(settings)) if stored is None else StudentReport(**stored)
    if stored is None:
        run.write(_RECORD, asdict(report))
    if result.run_id is not None:
        try:
            record, now_ms = open_run(settings, result.run_id), round(1000 * (run.root / _PAGE).modified().timestamp())
            values = {name: getattr(report, name) for name in ("agreement", "student_fps", "teacher_fps")}
            points = [
                MetricPoint(key=f"student/{name}", value=value, step=result.num_steps, timestamp_ms=now_ms)
                for name, value in values.items()
            ]
            record.send(points)
            record.log_file(_PAGE, (run.root / _PAGE).read_bytes())
        except (StorageError, ConfigError) as error:
            logger.warning("the comparison with the teacher is not in MLflow; run the command again: %s", error)
    return report


def _compare(run: RunFolder, device: str) -> StudentReport:
    model = load_model(run.model, device=device)
    config, origin = model.experiment.method, model.provenance
    assert isinstance(config, StudentConfig)
    pins = [DatasetPin(uri=str(origin.dataset_uri), version=origin.dataset_version or 0), *origin.joint_datasets]
    sample = student_windows(pins, model.experiment.data, config)
    windows = (sample.held_out or sample.training)[:_MAX_WINDOWS]
    student = build_predictor(preset_of_method(config), model, None, device)
    compared = sorted((_compare_window(student, each, config.teacher) for each in windows), key=lambda c: c.agreement)
    timed = replace(windows[0], frames=windows[0].frames[:_TIMED_FRAMES])
    report = StudentReport(
        teacher=config.teacher,
        agreement=fmean(each.agreement for each in compared),
        num_windows=len(windows),
        held_out=bool(sample.held_out),
        student_fps=_frames_per_second(student, timed),
        teacher_fps=_frames_per_second(teacher_predictor(teacher_preset(config.teacher), device), timed),
        page=(run.root / _PAGE).uri,
    )
    page = render("student.html", title="Student and teacher", report=report, windows=compared, timed=len(timed.frames))
    (run.root / _PAGE).write_bytes(page.encode())
    return report


def _compare_window(student: VideoPredictor, window: Window, teacher: str) -> _ComparedWindow:
    """Return the agreement on a window, and a picture of the frames with the most foreground and the most errors."""
    labels, rows = read_pseudo_labels(window, teacher) > 127, []
    for (frame, found), label in zip(predict_window(student, window), labels, strict=True):
        size = (label.shape[0], label.shape[1])
        rows.append((resize_frame(frame.image, size), label, resize_frame(255 * found.mask.view(np.uint8), size) > 127))
    both = np.array([np.count_nonzero(label & mask) for _, label, mask in rows])
    either = np.array([np.count_nonzero(label | mask) for _, label, mask in rows])
    shown = [rows[index] for index in (int(both.argmax()), int((either - both).argmax()))]
    tiles = [[overlay(image, label), overlay(image, mask)] for image, label, mask in shown]
    return _ComparedWindow(
        name=str(window),
        agreement=float(both.sum() / either.sum()) if either.any() else 1.0,
        picture=jpeg_data_uri(contact_sheet(tiles, height=_PICTURE_HEIGHT), height=2 * _PICTURE_HEIGHT),
    )


def _frames_per_second(predictor: VideoPredictor, window: Window) -> float:
    if predictor.networks.objectness is not None:
        predictor.networks.objectness()  # waits until it is loaded
    start = time.perf_counter()
    return sum(1 for _ in predict_window(predictor, window)) / (time.perf_counter() - start)

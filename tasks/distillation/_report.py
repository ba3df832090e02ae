"""Compares a trained student with its teacher, without labels: agreement, speed, and pictures of both."""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from itertools import islice
from statistics import fmean

import cv2
import numpy as np
from jaxtyping import Bool

from model.masks import Image, Mask, resize_fast
from model.methods import StudentConfig
from model.methods.base import MethodConfig
from model.networks.instance_network import InstanceNetwork
from model.video import PredictorConfig, StreamConfig, VideoPredictor
from model.video.former import StudentSegmentation
from model.video.tracking.detection import detect
from tasks.compute import select_device
from tasks.dataset.frames import FrameReader
from tasks.dataset.pseudo_labels import read_pseudo_labels
from tasks.dataset.windows import WINDOW_FRAMES, Window
from tasks.distillation._labelling import predict_window, teacher_preset
from tasks.errors import ConfigError, StorageError
from tasks.prediction import PredictorSpec, build_predictor, bundled_foreground, bundled_instances, preset_of_method
from tasks.registry import LoadedModel, MetricPoint, load_model, open_run
from tasks.settings import Settings
from tasks.storage import location
from tasks.training import RunFolder, TrainingResult, plan_training, teacher_key
from tasks.visualisation.pages import jpeg_data_uri, render
from tasks.visualisation.pictures import contact_sheet, overlay

_MAX_WINDOWS = 8

logger = logging.getLogger(__name__)

MIN_AGREEMENT = 0.7
"""Below this IoU with the teacher, the student is not recommended."""

_MIN_GAIN = 0.005  # of IoU, over the bundled model
_RECORD, _PAGE = "student", "student.html"
_TIMED_FRAMES = 32
_PICTURE_HEIGHT = 200


@dataclass(frozen=True, kw_only=True)
class StudentReport:
    """The outcome of a distillation.

    Attributes:
        agreement: IoU with the teacher's masks, 0..1, averaged over the frames of a window and then over windows.
        held_out: whether these windows were held out of training; a small dataset has none to spare.
        student_fps, teacher_fps: frames per second of both predictors on the same frames, without writing results.
        page: URI of the page that shows both side by side.
        bundled_agreement: ``agreement`` of the bundled model, which the student started from; None for a legacy one.
    """

    teacher: str
    agreement: float
    num_windows: int
    held_out: bool
    student_fps: float
    teacher_fps: float
    page: str
    bundled_agreement: float | None = None

    @property
    def has_paid(self) -> bool:
        """Whether the student agrees well with its teacher, and better than the bundled model does."""
        return self.agreement >= max(MIN_AGREEMENT, (self.bundled_agreement or 0.0) + _MIN_GAIN)

    @property
    def advice(self) -> str:
        """The end of the gate's verdict: a warning if the student is far from its teacher."""
        return "; look at the page before using this model" if self.agreement < MIN_AGREEMENT else ""

    @property
    def sentence(self) -> str:
        """The verdict for the user."""
        where = "held-out windows" if self.held_out else "training windows (the dataset is too small to hold any out)"
        facts = (
            f"the student segments {self.student_fps:.0f} frames/s and its teacher {self.teacher_fps:.1f}; their masks "
            f"have an IoU of {self.agreement:.2f} on {self.num_windows} {where}"
        )
        if self.bundled_agreement is not None:
            facts += f", where the bundled model has {self.bundled_agreement:.2f}"
            if self.agreement < self.bundled_agreement + _MIN_GAIN:
                return f"training did not pay, so --model realtime will do: {facts}"
        if self.has_paid:
            return f"training paid: {facts}"
        return f"look at the page before using this model, and add footage or steps if it misses objects: {facts}"


@dataclass(frozen=True, kw_only=True)
class _ComparedWindow:
    name: str
    agreement: float
    picture: str


def compare_with_teacher(
    result: TrainingResult, settings: Settings, *, verdict: str | None = None, bundled_agreement: float | None = None
) -> StudentReport:
    """Compare a finished student with its teacher, once, and keep the report in its run folder and in MLflow.

    The gate passes its ``verdict``, which heads the page, and the ``bundled_agreement`` that it has measured.
    """
    run = RunFolder(root=location(result.model_uri).parent)
    stored = run.read(_RECORD)
    report = _compare(run, settings, verdict, bundled_agreement) if stored is None else StudentReport(**stored)
    if stored is None:
        run.write(_RECORD, {name: value for name, value in asdict(report).items() if value is not None})
    if result.run_id is not None:
        try:
            record, now_ms = open_run(settings, result.run_id), round(1000 * (run.root / _PAGE).modified().timestamp())
            values = {name: getattr(report, name) for name in ("agreement", "student_fps", "teacher_fps")}
            points = [
                MetricPoint(key=f"student/{name}", value=value, step=result.num_steps, timestamp_ms=now_ms)
                for name, value in values.items()
            ]
            record.send(points)
            record.log_file(f"report/{_PAGE}", (run.root / _PAGE).read_bytes())
        except (StorageError, ConfigError) as error:
            logger.warning("the comparison with the teacher is not in MLflow; run the command again: %s", error)
    return report


def _compare(run: RunFolder, settings: Settings, verdict: str | None, bundled: float | None) -> StudentReport:
    device = select_device(settings)
    model = load_model(run.model, device=device)
    config = model.experiment.method
    assert isinstance(config, StudentConfig)
    windows, held_out = comparison_windows(model)
    student = build_predictor(judged_preset(config), model, None, device)
    compared = sorted((_compare_window(student, each, config.teacher) for each in windows), key=lambda c: c.agreement)
    timed = replace(windows[0], frames=windows[0].frames[:_TIMED_FRAMES])
    # On so few frames, the preparation of a legacy student's 8 bits would dominate the time.
    in_float32 = build_predictor(preset_of_method(config), model, None, device)
    teacher = PredictorSpec(preset=teacher_preset(config.teacher)).load(device).predictor
    if bundled is None and config.is_causal:
        bundled = _bundled_agreement(student, windows, config.teacher)
    report = StudentReport(
        teacher=config.teacher,
        agreement=fmean(each.agreement for each in compared),
        num_windows=len(windows),
        held_out=held_out,
        student_fps=_frames_per_second(in_float32, timed),
        teacher_fps=_frames_per_second(teacher, timed),
        page=(run.root / _PAGE).uri,
        bundled_agreement=bundled,
    )
    page = render(
        "student.html",
        title="Student and teacher",
        report=report,
        verdict=verdict,
        windows=compared,
        timed=len(timed.frames),
    )
    (run.root / _PAGE).write_bytes(page.encode())
    return report


def _compare_window(student: VideoPredictor, window: Window, teacher: str) -> _ComparedWindow:
    """Return the agreement on a window, and a picture of the frames with the most foreground and the most errors."""
    labels, reader = (
        read_pseudo_labels(window, teacher_key(teacher)) > 127,
        FrameReader.of_clip(window.dataset, window.clip),
    )
    size = (labels.shape[1], labels.shape[2])
    masks, tiles = window_masks(student, window, size), []
    for index in (int(pixels.sum((1, 2)).argmax()) for pixels in (labels & masks, labels ^ masks)):
        image = resize_fast(reader.read_image(0, window.frames[index]).permute(1, 2, 0).contiguous().numpy(), size)
        tiles.append([overlay(image, labels[index]), overlay(image, masks[index])])
    if (own := student.networks.instances) and own.perspective is not None:
        index, networks = int(masks.sum((1, 2)).argmax()), (bundled_instances(str(student.networks.device)), own)
        image = resize_fast(reader.read_image(0, window.frames[index]).permute(1, 2, 0).contiguous().numpy(), size)
        tiles.append([_with_boxes(image, masks[index], network) for network in networks])
    return _ComparedWindow(
        name=str(window),
        agreement=agreement(masks, labels),
        picture=jpeg_data_uri(contact_sheet(tiles, height=_PICTURE_HEIGHT), height=len(tiles) * _PICTURE_HEIGHT),
    )


def _with_boxes(image: Image, mask: Mask, network: InstanceNetwork) -> Image:
    config, picture = StreamConfig(), image.copy()
    small = config.detection.resize(image)
    found = detect(
        small, resize_fast(255 * mask.view(np.uint8), small.shape[:2]) > 127, network, config.tracker.min_area
    )
    scale = np.tile(np.divide(mask.shape, found.size)[::-1], 2)
    for box in (scale * found.boxes[found.scores >= config.tracker.min_score]).astype(int).tolist():
        cv2.rectangle(picture, box[:2], box[2:], (255, 220, 0), 1 + len(image) // 400)
    return picture


def _bundled_agreement(student: VideoPredictor, windows: Sequence[Window], teacher: str) -> float:
    device = str(student.networks.device)
    networks = replace(student.networks, foreground=bundled_foreground(device), instances=bundled_instances(device))
    bundled = VideoPredictor(student.config, networks)
    return fmean(_compare_window(bundled, window, teacher).agreement for window in windows)


def _frames_per_second(predictor: VideoPredictor, window: Window) -> float:
    if predictor.networks.objectness is not None:
        predictor.networks.objectness()  # waits until it is loaded
    start = time.perf_counter()
    return sum(1 for _ in predict_window(predictor, window)) / (time.perf_counter() - start)


def judged_preset(method: MethodConfig) -> PredictorConfig:
    """Return the preset by which a model is judged: a legacy student treats short windows as it treats long videos.

    It then runs in 8 bits and skips frames, so that an error of either shortcut lowers its score.
    """
    preset, is_student = preset_of_method(method), isinstance(method, StudentConfig) and not method.is_causal
    return preset.with_settings(student=StudentSegmentation(min_long_frames=0)) if is_student else preset


def comparison_windows(student: LoadedModel) -> tuple[tuple[Window, ...], bool]:
    """Return the windows that a student held out and True, or else some of its training windows and False."""
    sample = plan_training(student.experiment).windows(student.provenance.datasets)
    return (sample.held_out or sample.training)[:_MAX_WINDOWS], bool(sample.held_out)


def window_masks(predictor: VideoPredictor, window: Window, size: tuple[int, int]) -> Bool[np.ndarray, "t h w"]:
    """Segment a window, and return its masks at ``size`` (rows, columns).

    A causal predictor first sees the frames before the window, as it would in a recording, to learn the background.
    """
    start, stop = window.frames.start, window.frames.stop
    lead = min(start, WINDOW_FRAMES) if predictor.config.pipeline.is_causal else 0
    predictions = islice(predict_window(predictor, replace(window, frames=range(start - lead, stop))), lead, None)
    return np.stack([resize_fast(255 * found.mask.view(np.uint8), size) > 127 for _, found in predictions])


def agreement(first: Bool[np.ndarray, "t h w"], second: Bool[np.ndarray, "t h w"]) -> float:
    """Return the mean IoU over the frames in which either has a mask; 1 if neither has any."""
    both, either = (first & second).sum((1, 2)), (first | second).sum((1, 2))
    return float((both[either > 0] / either[either > 0]).mean()) if either.any() else 1.0

"""Adds to the verdict on a student how fast it is, and writes the files that only a student's training has."""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from statistics import fmean

from pydantic import TypeAdapter

from model.methods import StudentConfig
from model.metrics.quality import agreement
from model.video import VideoPredictor
from tasks.compute import select_device
from tasks.dataset import DatasetPin
from tasks.dataset.windows import Window
from tasks.distillation._labelling import predict_window, teacher_spec
from tasks.errors import ConfigError, StorageError
from tasks.prediction import build_predictor, preset_of_method
from tasks.promotion import Evidence, Verdict, judge_training, read_verdict
from tasks.promotion._compare import Comparison
from tasks.registry import MetricPoint, load_model, open_run, read_model_files
from tasks.settings import Settings
from tasks.storage import location
from tasks.training import RunFolder, TrainingPlan, TrainingResult, plan_training, teacher_key

logger = logging.getLogger(__name__)

MIN_AGREEMENT = 0.7
"""Below this IoU with the teacher, the student is not recommended."""

_MIN_GAIN = 0.005  # of IoU, over the bundled model
_RECORD = "student"
_PAGE = "student.html"
_TIMED_FRAMES = 32


@dataclass(frozen=True, kw_only=True)
class StudentReport:
    """The outcome of a distillation.

    Attributes:
        agreement: IoU with the teacher's masks, 0..1, averaged over the frames of a window and then over windows.
        held_out: whether these windows were held out of training; a small dataset has none to spare.
        student_fps, teacher_fps: frames per second of both predictors on the same frames, without writing results.
        page: URI of a copy of the training's page.
        bundled_agreement: ``agreement`` of the bundled model, if that was the baseline.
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
        """A warning if the student is far from its teacher."""
        return "; look at the page before using this model" if self.agreement < MIN_AGREEMENT else ""

    @property
    def sentence(self) -> str:
        """The figures in words."""
        where = "held-out windows" if self.held_out else "training windows (the dataset is too small to hold any out)"
        facts = (
            f"the student segments {self.student_fps:.0f} frames/s and its teacher {self.teacher_fps:.1f}; their masks "
            f"have an IoU of {self.agreement:.2f} on {self.num_windows} {where}"
        )
        if self.bundled_agreement is not None:
            facts += f", where the bundled model has {self.bundled_agreement:.2f}"
        return facts + self.advice


def report_speed(result: TrainingResult, plan: TrainingPlan, settings: Settings) -> str | None:
    """Return the sentence of ``compare_with_teacher`` for a student, and None for any other model."""
    is_student = isinstance(plan.experiment.method, StudentConfig)
    return compare_with_teacher(result, settings, plan=plan).sentence if is_student else None


def compare_with_teacher(
    result: TrainingResult,
    settings: Settings,
    *,
    plan: TrainingPlan | None = None,
    verdict: str | None = None,
    bundled_agreement: float | None = None,
) -> StudentReport:
    """Time a finished student and its teacher, once, and keep the report in its run folder and in MLflow.

    The page is that of the gate. ``verdict`` and ``bundled_agreement`` are ignored.
    """
    run = RunFolder(root=location(result.model_uri).parent)
    if stored := run.read(_RECORD):
        report = StudentReport(**stored)
    else:
        judged = read_verdict(result) or judge_training(result, settings, plan=plan)
        report = _write_report(run, judged, plan, settings)
    if result.run_id is not None:
        try:
            record = open_run(settings, result.run_id)
            now_ms = round(1000 * (run.root / _PAGE).modified().timestamp())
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


def _write_report(run: RunFolder, verdict: Verdict, plan: TrainingPlan | None, settings: Settings) -> StudentReport:
    device = select_device(settings)
    model = load_model(run.model, device=device)
    plan = plan or plan_training(model.experiment)
    evidence = verdict.evidence
    assert plan.teacher
    assert evidence
    window = plan.windows(model.provenance.datasets).training[0]
    timed = replace(window, frames=window.frames[:_TIMED_FRAMES])
    student = build_predictor(preset_of_method(model.experiment.method), model, None, device)
    teacher = teacher_spec(plan.teacher, settings).load(device).predictor
    agreements = _agreements(run, plan, model.provenance.datasets, settings)
    report = StudentReport(
        teacher=plan.teacher,
        agreement=agreements[0],
        num_windows=len(evidence.clips),
        held_out=evidence.held_out,
        student_fps=_frames_per_second(student, timed),
        teacher_fps=_frames_per_second(teacher, timed),
        page=(run.root / _PAGE).uri,
        bundled_agreement=agreements[1] if evidence.champion_is_bundled else None,
    )
    (run.root / _PAGE).write_bytes(location(verdict.page).read_bytes())
    run.write("evidence", TypeAdapter(Evidence).dump_python(evidence, mode="json"))
    run.write(_RECORD, {name: value for name, value in asdict(report).items() if value is not None})
    return report


def _agreements(run: RunFolder, plan: TrainingPlan, pins: Sequence[DatasetPin], settings: Settings) -> list[float]:
    """Return the IoU with the teacher of the student and of the bundled model. The gate has cached their masks."""
    assert plan.teacher
    gate = Comparison(read_model_files(run.model.uri), plan, pins, settings, is_decisive=False)
    labels = [each.read_labels(teacher_key(plan.teacher)).masks for each in gate.excerpts]
    found = ([each.masks for each in gate.segment(model)] for model in (gate.challenger, plan.baseline()))
    return [fmean([*map(agreement, labels, masks)] or [1.0]) for masks in found]


def _frames_per_second(predictor: VideoPredictor, window: Window) -> float:
    if predictor.networks.bundled_cue is not None:
        predictor.networks.bundled_cue()  # waits until it is loaded
    start = time.perf_counter()
    return sum(1 for _ in predict_window(predictor, window)) / (time.perf_counter() - start)

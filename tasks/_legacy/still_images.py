"""The evaluation on still images, which is now a case of ``tasks.evaluation.evaluate``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from model.video import CrfRefinement, presets
from tasks.evaluation import Evaluation, EvaluationJob, evaluate
from tasks.evaluation.benchmarks import Benchmark, open_benchmark
from tasks.settings import Settings
from tasks.storage import Location
from tasks.weights.features import MergingFeatures


@dataclass(frozen=True, kw_only=True)
class ImageEvaluationJob:
    """A model, and how it is applied. ``crf`` names the parameters of a dense CRF."""

    model_uri: str
    merging: MergingFeatures = field(default_factory=MergingFeatures)
    network_size: str = "auto"
    device: str = "cpu"
    num_pictured: int = 48
    crf: str | None = None


class ImageEvaluation(Evaluation):
    """Its report lists each image as a sequence of one frame."""

    def write(self, *, json_file: Location | None = None, html_file: Location | None = None) -> None:
        """Write the report as JSON, as a page, or both."""
        for file, text in ((json_file, self.to_json), (html_file, self.to_html)):
            if file is not None:
                file.write_bytes(text().encode())


@dataclass(frozen=True, kw_only=True)
class ImageProgress:
    """One more image is scored. ``note`` gives its J."""

    num_done: int
    num_images: int
    note: str


def open_image_benchmark(name: str, root: str, images: Sequence[str] | None = None) -> Benchmark:
    """Open a benchmark of still images, or only those named."""
    return open_benchmark(name, root, images)


def evaluate_images(
    job: ImageEvaluationJob,
    benchmark: Benchmark,
    *,
    settings: Settings | None = None,
    parallel: int | None = None,
    reference: str | None = None,
    on_progress: Callable[[ImageProgress], None] | None = None,
) -> ImageEvaluation:
    """Score a model of GWM, AMD or IMAS on every image of a benchmark."""

    def report(done: int, total: int, note: str) -> None:
        if on_progress:
            on_progress(ImageProgress(num_done=done, num_images=total, note=note))

    given = dict(vars(job))
    crf = given.pop("crf")
    preset = presets.TRAINED_METHOD.with_settings(refinement=CrfRefinement(preset=crf) if crf else None)
    today = EvaluationJob(preset=preset, **given)
    done = evaluate(today, benchmark, settings=settings, parallel=parallel, reference=reference, on_progress=report)
    return ImageEvaluation(**vars(done))

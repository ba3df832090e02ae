"""Scores the objects that ``segment`` finds on benchmarks with instance annotations."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import numpy as np
import torch

from model.metrics.video import average, region_similarity
from tasks.annotations.pictures import COLOURS
from tasks.base.errors import FootageError
from tasks.base.local_paths import without_folder
from tasks.base.release import stamped
from tasks.base.settings import Settings
from tasks.evaluation.annotated import LabelledFootage
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.benchmarks.types import ObjectSummary
from tasks.evaluation.davis17 import Davis17
from tasks.evaluation.mot import MotChallenge
from tasks.evaluation.report import supervision_notes, with_nulls
from tasks.evaluation.youtube_vis import YouTubeVis
from tasks.prediction.spec import LoadedPredictor
from tasks.segmentation.objects import read_clip_ids
from tasks.segmentation.results.result_folder import POSTER_FILE
from tasks.segmentation.runs.clip_run import SegmentProgress
from tasks.segmentation.runs.segment import segment
from tasks.storage.location import Location, location
from tasks.visualisation.pages import data_uri, render

ObjectBenchmark = Davis17 | YouTubeVis | MotChallenge | LabelledFootage
"""Each has the ``footage`` of its sequences and their ``coverage``, and can ``compare`` and ``summarise`` results."""

OBJECT_BENCHMARKS: dict[str, type[ObjectBenchmark]] = {
    "davis17": Davis17,
    "ytvis": YouTubeVis,
    "mot": MotChallenge,
    "labels": LabelledFootage,
}


@dataclass(frozen=True, kw_only=True)
class ObjectReport:
    """The scores of a benchmark, the ``reference`` of the scored model, and a data URI picturing each sequence."""

    benchmark: str
    coverage: str
    reference: str
    summary: ObjectSummary
    posters: Mapping[str, str]
    supervised_model: str | None = None
    num_labelled_frames: int = 0

    @property
    def notes(self) -> tuple[str, ...]:
        """What a reader of the scores has to know."""
        return (*self.summary.notes, *supervision_notes(self.supervised_model, self.num_labelled_frames))

    @property
    def headline(self) -> float:
        """The main score: J&F, AP, HOTA or F1."""
        return next(iter(self.summary.averages.values()))

    def document(self) -> dict[str, Any]:
        """Return the numbers as plain values for JSON."""
        record = {
            "benchmark": self.benchmark,
            "coverage": self.coverage,
            "model": without_folder(self.reference),
            "created": datetime.now(UTC).isoformat(timespec="seconds"),
            "averages": self.summary.averages,
            "objects": self.summary.rows,
            "notes": list(self.notes),
            "supervised_model": self.supervised_model,
            **({"labelled_frames": self.num_labelled_frames} if self.num_labelled_frames else {}),
        }
        return with_nulls(stamped(record))

    def to_html(self) -> str:
        """Return the report as one self-contained page."""
        return render(
            "objects.html", title=f"{self.benchmark}: {without_folder(self.reference)}", report=self, colours=COLOURS
        )


def evaluate_objects(
    benchmark: str,
    root: str,
    names: Sequence[str] | None,
    loaded: LoadedPredictor,
    work: str | Path,
    *,
    reference: str,
    on_progress: Callable[[SegmentProgress], None] = lambda now: None,
    settings: Settings | None = None,
    footage: Sequence[str] = (),
) -> ObjectReport:
    """Segment the sequences of a benchmark, and score each object.

    The folder ``work`` keeps the masks until all sequences are scored, so that an interrupted evaluation resumes. The
    benchmark ``labels`` also looks for its videos in ``footage``. The other arguments are those of ``segment``.

    Raises:
        FootageError: An annotation is invalid, or a sequence cannot be segmented. No sequence is skipped, because an
            average over fewer would not be comparable.
    """
    uri = location(root).uri
    opened = (
        LabelledFootage(uri, names or None, footage) if footage else OBJECT_BENCHMARKS[benchmark](uri, names or None)
    )
    sources = {item.uri: name for name, item in opened.footage.items()}
    found = segment(list(sources), loaded, work, on_progress=on_progress, settings=settings, splits_albums=False)
    if found.rejections:
        first = found.rejections[0]
        raise FootageError(first.reason, f"{first.source} can not be scored: {first.detail}")
    clips = {sources[clip.source]: clip for clip in found.clips}
    compared: dict[str, Any] = {}
    posters = {}
    for name in opened.footage:
        with _on_local_disk(location(work) / clips[name].name) as result:
            compared[name] = opened.compare(name, result)
            posters[name] = data_uri((result / POSTER_FILE).read_bytes())
    location(work).delete()
    return ObjectReport(
        benchmark=benchmark,
        coverage=opened.coverage,
        reference=reference,
        summary=opened.summarise(compared),
        posters=posters,
        supervised_model=loaded.spec.preset.supervised_model,
        num_labelled_frames=loaded.model.num_labelled_frames,
    )


@contextmanager
def _on_local_disk(folder: Location) -> Iterator[Path]:
    """Yield the folder itself if it is local, otherwise a temporary copy."""
    if folder.is_local:
        yield folder.local_path
        return
    with tempfile.TemporaryDirectory(prefix="gwm-evaluation-") as copy:
        for file in folder.list(recursive=True):
            (location(copy) / file.uri.removeprefix(f"{folder.uri}/")).write_bytes(file.read_bytes())
        yield Path(copy)


def score_rendered_results(results: Path, root: Path, names: Sequence[str]) -> float:
    """Return the headline J that ``evaluate`` gives the clips ``names`` of the rendered footage in ``root``."""
    benchmark = open_benchmark("rendered", str(root), list(names))
    scores = {}
    for sequence in benchmark.sequences:
        found = np.array([ids > 0 for ids in read_clip_ids(results / sequence.name)])
        truth = np.array([sequence.annotation(frame) for frame in range(sequence.num_annotated)])
        scores[sequence.name] = region_similarity(torch.from_numpy(found), torch.from_numpy(truth)).tolist()
    return average(scores, benchmark.family.headline_protocol)

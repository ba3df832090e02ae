"""The result of an evaluation.

Every score records its foreground choice, checkpoint choice and averaging protocol: in memory, in JSON and in MLflow.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from model.dense_crf.crf import crf_preset
from model.metrics.image import HARD_THRESHOLD, NUM_LEVELS
from model.metrics.video import PROTOCOLS, statistics
from tasks.base.credentials import map_strings
from tasks.base.local_paths import without_folder
from tasks.base.release import VERSION
from tasks.base.text import plural
from tasks.evaluation.benchmarks.types import Benchmark
from tasks.evaluation.job import EvaluationJob
from tasks.evaluation.scores import (
    FOREGROUND_CHOICES,
    LABEL_FREE,
    FMeasures,
    SequenceScores,
    average_rules,
    average_scores,
    f_measures,
)

IMAGES = "images"  # the averaging protocol of still images
LAST_STEP = "last step"
IMPORTED = "not known: imported"


@dataclass(frozen=True, kw_only=True)
class Score:
    """One averaged score, with the conditions under which it was measured.

    Attributes:
        value: NaN (null in JSON) if the protocol leaves no frame to average.
        threshold: Probability above which a pixel is foreground; None for the mean absolute error.
        coverage: How much of the published benchmark was scored.
        crf: Preset of the dense CRF that refined the masks, if any.
        network_size: Input size of the network, for still images.
        supervised_model: The network that made the masks, if it was trained on human masks; or the
            labelled frames that the model has learned from.
    """

    benchmark: str
    measure: str
    value: float
    foreground: str
    uses_annotations: bool
    checkpoint: str
    protocol: str
    threshold: float | None
    num_sequences: int
    coverage: str
    crf: str | None = None
    network_size: str | None = None
    supervised_model: str | None = None

    @property
    def key(self) -> str:
        """Name of the number in MLflow, such as ``davis16/J/gwm/label-free/crf-gwm``, or ``ecssd/J/label-free``."""
        protocol = [] if self.protocol == IMAGES else [self.protocol]
        return "/".join([self.benchmark, self.measure, *protocol, self.foreground, *self.refinement])

    @property
    def refinement(self) -> list[str]:
        """The part of ``key`` that says what refined the masks; empty if nothing did."""
        if self.supervised_model:
            return ["sam2" if self.supervised_model == "SAM 2" else "labelled"]
        return [f"crf-{self.crf}"] if self.crf else []


@dataclass(frozen=True, kw_only=True)
class EvaluatedModel:
    """Identifies the model that was scored.

    Attributes:
        checkpoint: Which checkpoint of the training became the model.
        num_parameters: Including modules used only in training. None if it is not recorded, like ``training_seconds``.
        object_segment: The segment that is the foreground in all footage, if the model has one.
        segment_statistics: The statistics from which that segment was chosen: by name, one value per segment.
    """

    reference: str
    weights_sha256: str
    experiment: str
    num_segments: int
    step: int | None = None
    training_id: str | None = None
    dataset_uri: str | None = None
    dataset_version: int | None = None
    joint_datasets: tuple[str, ...] = ()
    mlflow_run_id: str | None = None
    checkpoint: str = LAST_STEP
    num_parameters: int | None = None
    training_seconds: float | None = None
    num_labelled_frames: int = 0
    object_segment: int | None = None
    segment_statistics: Mapping[str, Sequence[float]] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class EvaluationReport:
    """The scores of one evaluation, with its job, benchmark and model."""

    job: EvaluationJob
    benchmark: Benchmark
    model: EvaluatedModel
    sequences: tuple[SequenceScores, ...]
    created: str
    seconds: float

    @property
    def of_images(self) -> bool:
        """Whether still images were scored."""
        return self.benchmark.family.of_images

    @property
    def headline_protocol(self) -> str:
        """How the headline is averaged."""
        return self.benchmark.family.headline_protocol

    @property
    def protocols(self) -> tuple[str, ...]:
        """Averaging protocols that apply."""
        return tuple(name for name in PROTOCOLS if (name == IMAGES) is self.of_images)

    @property
    def measures(self) -> tuple[str, ...]:
        """Names of the metrics, in display order."""
        return ("accuracy", "J", "F_beta", "max_F_beta", "MAE") if self.of_images else ("J", "F")

    @property
    def choices(self) -> tuple[str, ...]:
        """Foreground choices under which every sequence was scored, in display order."""
        return tuple(
            name for name in FOREGROUND_CHOICES if all(name in sequence.choices for sequence in self.sequences)
        )

    @property
    def notes(self) -> tuple[str, ...]:
        """What a reader of the scores has to know."""
        return (
            *self.benchmark.notes,
            *(["only the main subject was segmented, as by --subject"] * self.job.preset.is_for_subject),
            *supervision_notes(self.job.preset.supervised_model, self.model.num_labelled_frames),
        )

    @property
    def supervised_model(self) -> str | None:
        """What brings labels into the masks; None if they are label-free."""
        count = self.model.num_labelled_frames
        return self.job.preset.supervised_model or (plural(count, "labelled frame") if count else None)

    def title(self, choice: str) -> str:
        """Return the display name of a foreground choice, including the CRF preset if there is one."""
        if supervised := self.supervised_model:
            return f"with {supervised}" if choice == LABEL_FREE else f"{FOREGROUND_CHOICES[choice].title}, {supervised}"
        return FOREGROUND_CHOICES[choice].title + (f", CRF {self.job.crf}" if self.job.crf else "")

    def score(self, measure: str, protocol: str, choice: str) -> Score:
        """Average one measure over the benchmark."""
        threshold = None if measure == "MAE" else HARD_THRESHOLD
        if measure == "max_F_beta":
            value, threshold = self._best_f_beta(choice)
        else:
            value = average_scores(self.sequences, measure, protocol, choice)
        return Score(
            benchmark=self.benchmark.name,
            measure=measure,
            value=value,
            foreground=choice,
            uses_annotations=FOREGROUND_CHOICES[choice].uses_annotations,
            checkpoint=self.model.checkpoint,
            protocol=protocol,
            threshold=threshold,
            num_sequences=len(self.sequences),
            coverage=self.benchmark.coverage,
            crf=self.job.crf,
            supervised_model=self.supervised_model,
            network_size=self.job.network_size if self.of_images else None,
        )

    @property
    def seconds_per_frame(self) -> float:
        """Time per frame for decoding and segmentation, including the optical flow for the foreground choice."""
        return sum(item.seconds for item in self.sequences) / sum(item.num_frames for item in self.sequences)

    @property
    def headline(self) -> Score:
        """The main result: label-free J under the benchmark's usual averaging protocol."""
        return self.score("J", self.headline_protocol, LABEL_FREE)

    @property
    def f_measures(self) -> FMeasures | None:
        """CDnet's F-measures of the label-free masks; None for other benchmarks."""
        return f_measures(self.sequences, LABEL_FREE)

    def scores(self) -> Iterator[Score]:
        """Yield every average: each measure by each protocol under each foreground choice."""
        for choice in self.choices:
            for protocol in self.protocols:
                for measure in self.measures:
                    yield self.score(measure, protocol, choice)

    def headline_of(self, sequence: SequenceScores) -> float:
        """Return the label-free J of a sequence or image, 0..1; NaN if the headline's protocol counts no frame."""
        return sequence.mean("J", self.headline_protocol, LABEL_FREE)

    def headline_by_name(self) -> dict[str, float]:
        """Return ``headline_of`` every sequence or image that has one."""
        return {each.name: j for each in self.sequences if math.isfinite(j := self.headline_of(each))}

    def worst_first(self) -> list[SequenceScores]:
        """Return the sequences by rising label-free J."""
        return sorted(self.sequences, key=lambda sequence: (self.headline_of(sequence), sequence.name))

    def metrics(self) -> dict[str, float]:
        """Return the averages and J of each video as MLflow metrics, without NaN."""
        flat = {score.key: score.value for score in self.scores()}
        if not self.of_images:
            flat |= {f"{self.headline.key}/{name}": j for name, j in self.headline_by_name().items()}
        if cdnet := self.f_measures:
            flat[replace(self.headline, measure="F-measure", protocol="cdnet").key] = cdnet.overall
        return {key: value for key, value in flat.items() if not math.isnan(value)}

    def document(self) -> dict[str, Any]:
        """Return the report as plain values for JSON; every score in it is labelled in full."""
        document = {
            "format": 1,
            "release": VERSION,
            "benchmark": self.benchmark.name,
            "coverage": self.benchmark.coverage,
            "notes": self.notes,
            "created": self.created,
            "seconds": round(self.seconds, 2),
            "seconds_per_frame": round(self.seconds_per_frame, 4),
            "model": map_strings(asdict(self.model), without_folder),
            "optical_flow": None if self.of_images else self.job.optical_flow,
            "preset": self.job.preset.name,
            "supervised_model": self.supervised_model,
            "merged_by_features": self.job.merging.name,
            "network_size": self.headline.network_size,
            "crf": {"name": self.job.crf, **asdict(crf_preset(self.job.crf))} if self.job.crf else None,
            "checkpoint": self.model.checkpoint,
            "foreground_choices": [asdict(FOREGROUND_CHOICES[name]) for name in self.choices],
            "protocols": {name: PROTOCOLS[name].description for name in self.protocols},
            "headline": asdict(self.headline),
            "scores": [asdict(score) for score in self.scores()],
            "label_free_rules": average_rules(self.sequences, self.headline_protocol),
        }
        if self.of_images:
            curves = {name: self._f_curve(name).round(6).tolist() for name in self.choices}
            document["mean_f_beta_above_k_255ths"] = curves
            document["images"] = [self._image(image) for image in self.sequences]
        else:
            document["sequences"] = [self._sequence(sequence) for sequence in self.sequences]
        if cdnet := self.f_measures:
            document["f_measure"] = {**self._labels(LABEL_FREE), **asdict(cdnet)}
        return with_nulls(document)

    def _sequence(self, sequence: SequenceScores) -> dict[str, Any]:
        return {
            "name": sequence.name,
            "num_frames": sequence.num_frames,
            "size": sequence.size,
            "frames": sequence.frames,
            "label_free_foreground": sequence.foreground,
            "label_free_rule": sequence.rule,
            "label_free_rules": average_rules([sequence], self.headline_protocol),
            "scores": [
                {
                    "measure": measure,
                    **self._labels(choice),
                    "all_annotated_frames": asdict(statistics(sequence.values(measure, choice))),
                    "mean_by_protocol": {name: sequence.mean(measure, name, choice) for name in self.protocols},
                    "per_frame": sequence.values(measure, choice),
                }
                for choice in sequence.choices
                for measure in self.measures
            ],
        }

    def _image(self, image: SequenceScores) -> dict[str, Any]:
        """Return a compact record of one image, since a benchmark has thousands."""
        return {
            "name": image.name,
            "size": image.size,
            "label_free_rule": image.rule,
            "scores": [
                {**self._labels(choice), "segments": frame.segments, **frame.measures}
                for choice in self.choices
                for frame in image.choices[choice]
            ],
        }

    def _labels(self, choice: str) -> dict[str, Any]:
        return {
            "foreground": choice,
            "uses_annotations": FOREGROUND_CHOICES[choice].uses_annotations,
            "checkpoint": self.model.checkpoint,
            "crf": self.job.crf,
        }

    def _f_curve(self, choice: str) -> NDArray[np.float64]:
        """Return the mean F_beta over images above each threshold k / 255, for k from 1."""
        curves = [frame.f_curve for image in self.sequences for frame in image.choices[choice]]
        return np.mean(np.array(curves), axis=0)

    def _best_f_beta(self, choice: str) -> tuple[float, float]:
        """Return max F_beta and its dataset-wide threshold, which is always chosen with the annotations."""
        curve = self._f_curve(choice)
        return float(curve.max()), (int(curve.argmax()) + 1) / NUM_LEVELS


def supervision_notes(supervised_model: str | None, num_labelled_frames: int = 0) -> list[str]:
    """Return the note for scores that are not label-free; none for the others."""
    notes = [f"not label-free: {supervised_model} was trained on human masks"] if supervised_model else []
    if num_labelled_frames:
        frames = plural(num_labelled_frames, "labelled frame")
        notes.append(f"not label-free: the model has learned from {frames}, so score it on others")
    return notes


def with_nulls(tree: Any) -> Any:
    """Return nested plain values with NaN replaced by None, as valid JSON requires."""
    return json.loads(json.dumps(tree), parse_constant=lambda _: None)

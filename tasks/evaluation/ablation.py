"""Plans ablation tables: the papers' tables, and comparisons of methods. ``comparison.py`` renders the results.

Work is cached by its inputs. A training has the id that ``gwm train`` would give it, so tables share identical
trainings. Scores are stored in a file named after training and evaluation settings, so no row is scored twice.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

import yaml
from pydantic import TypeAdapter

from tasks.base.errors import ConfigError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.recipe import recipe_difference
from tasks.dataset.snapshot import DatasetSnapshot
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.benchmarks.files import check_annotations
from tasks.evaluation.evaluate import describe_model
from tasks.evaluation.job import ClusteringBaseline
from tasks.experiment.config import ExperimentConfig
from tasks.storage.location import Location
from tasks.training.state.job import generated_id
from tasks.weights.features import MergingFeatures

GWM_PROCEDURE = (
    "the paper's MaskFormer on frozen DINO learned from RAFT's optical flow, and labels chose its foreground in each "
    "frame and its checkpoint: GWM (Choudhury et al., BMVC 2022)"
)
_FLOW_FIELDS = {"flow_estimator", "flow_weights_sha256"}


@dataclass(frozen=True, kw_only=True)
class AblationRow:
    """One row of a table.

    Attributes:
        experiment: Preset of this row, if it differs from the request's.
        sets: Overrides of the preset.
        paper: Published J in percent by benchmark, followed by the oracle's J where the paper gives it.
        estimator: Optical flow estimator that the dataset must have been ingested with; None accepts any.
        unseen: Require that the scored sequences are not in the training dataset.
        adapt_steps: Steps of test-time adaptation to each sequence.
        adapt_rate: Its learning rate; None uses that of ``gwm segment --adapt``.
        crf: Preset of the dense CRF that refines the masks.
        model: Folder of a trained model to score, instead of training one.
        baseline: A clustering baseline to score, instead of training a model.
    """

    name: str
    experiment: str | None = None
    sets: tuple[str, ...] = ()
    paper: Mapping[str, tuple[float, ...]] = field(default_factory=dict)
    estimator: str | None = None
    unseen: bool = False
    adapt_steps: int = 0
    adapt_rate: float | None = None
    crf: str | None = None
    model: str | None = None
    baseline: ClusteringBaseline | None = None

    @property
    def is_trained(self) -> bool:
        """Whether the row trains a model."""
        return self.model is None and self.baseline is None


@dataclass(frozen=True, kw_only=True)
class AblationTable:
    """Rows in the order in which they are run and shown.

    Attributes:
        name: The argument of ``gwm ablate``.
        sets: Overrides that all rows share.
        source: Where in the paper the numbers are.
        procedure: How the paper obtained them.
        note: Any other caveat for the reader.
    """

    name: str
    title: str
    rows: tuple[AblationRow, ...]
    sets: tuple[str, ...] = ()
    source: str = ""
    procedure: str = GWM_PROCEDURE
    note: str = ""


@dataclass(frozen=True, kw_only=True)
class AblationRequest:
    """The arguments of an ablation, as plain values.

    Attributes:
        experiment: Preset of the rows that name none.
        dataset: Training dataset; None if no row trains.
        datasets: Datasets by optical flow estimator, for rows that name one.
        overrides: Overrides of the preset for all rows.
        rows: Names of the rows to run; None runs all.
        merging: Features for merging segments in the paper's procedure, and the source of the baselines' DINO keys.
    """

    table: AblationTable
    experiment: str
    benchmark: str
    root: str
    dataset: str | None = None
    datasets: Mapping[str, str] = field(default_factory=dict)
    sequences: tuple[str, ...] | None = None
    overrides: tuple[str, ...] = ()
    rows: tuple[str, ...] | None = None
    merging: MergingFeatures = field(default_factory=MergingFeatures)


@dataclass(frozen=True, kw_only=True)
class PlannedRow:
    """A row with its inputs resolved.

    Attributes:
        overrides: Those of the request, then those of the table and the row.
        scores: URI of the JSON that its evaluation writes.
        dataset: Training dataset, if the row trains; ``version`` pins it.
        rejection: Why the row cannot run, if so.
    """

    row: AblationRow
    experiment: str
    overrides: tuple[str, ...]
    scores: str
    dataset: str | None = None
    version: int | None = None
    rejection: str | None = None

    @property
    def pictures(self) -> str:
        """URI of the JSON with a picture of each sequence, written before the scores."""
        return self.scores.removesuffix(".json") + "-pictures.json"


@dataclass(frozen=True, kw_only=True)
class AblationPlan:
    """The rows of a table in execution order, and the names of the sequences to score."""

    request: AblationRequest
    sequences: tuple[str, ...]
    rows: tuple[PlannedRow, ...]


@cache
def ablation_tables() -> dict[str, AblationTable]:
    """Return the papers' tables by name."""
    document = yaml.safe_load(Path(__file__).with_name("ablation.yaml").read_text(encoding="utf-8"))
    named = {name: {"name": name, **table} for name, table in document.items()}
    return TypeAdapter(dict[str, AblationTable]).validate_python(named)


def find_table(name: str) -> AblationTable:
    """Return a table by name; raises ConfigError for an unknown one."""
    tables = ablation_tables()
    if name not in tables:
        raise ConfigError(f"no ablation table {name!r}: expected one of {', '.join(tables)}")
    return tables[name]


def plan_ablation(
    request: AblationRequest, resolve: Callable[[str, Sequence[str]], ExperimentConfig], folder: Location
) -> AblationPlan:
    """Plan the rows of a table; their scores go to ``folder``. ``resolve`` applies overrides to a preset.

    A row whose own dataset is missing or not comparable is planned with a ``rejection``.

    Raises:
        ConfigError: A row or key is unknown, an override sets what the table varies, or the request lacks a dataset.
        DatasetError: The dataset or the benchmark does not exist.
        FootageError: An annotation of the benchmark is invalid.
    """
    table = request.table
    rows = _chosen_rows(request)
    benchmark = open_benchmark(request.benchmark, request.root, request.sequences)
    check_annotations(benchmark)
    sequences = tuple(sequence.name for sequence in benchmark.sequences)
    reference = None
    if any(row.is_trained for row in rows):
        if not request.dataset:
            raise ConfigError(f"table {table.name} trains its rows: give the dataset with --dataset")
        reference = open_dataset(request.dataset)
    merging = request.merging
    inputs = [request.benchmark, benchmark.root, sequences, [merging.name, merging.weights, merging.sha256]]

    def scores_file(model: str, row: AblationRow) -> str:
        """Name the file after the training or baseline, and a hash of all evaluation settings."""
        rate = [row.adapt_rate] if row.adapt_rate else []
        digest = hashlib.sha256(json.dumps([*inputs, row.adapt_steps, row.crf, *rate]).encode()).hexdigest()
        return (folder / f"{model}-{digest[:8]}.json").uri

    def planned(row: AblationRow) -> PlannedRow:
        experiment = row.experiment or request.experiment
        overrides = (*request.overrides, *table.sets, *row.sets)
        if not row.is_trained or reference is None:
            model = describe_model(row.model).weights_sha256[:16] if row.model else row.name
            return PlannedRow(row=row, experiment=experiment, overrides=(), scores=scores_file(model, row))
        own = request.datasets.get(row.estimator or "")
        given = open_dataset(own) if own else reference
        return PlannedRow(
            row=row,
            experiment=experiment,
            overrides=overrides,
            scores=scores_file(generated_id(resolve(experiment, overrides), [given.pin], None), row),
            dataset=given.uri,
            version=given.version,
            rejection=why_unfit(row, given, reference, sequences),
        )

    return AblationPlan(request=request, sequences=sequences, rows=tuple(map(planned, rows)))


def _chosen_rows(request: AblationRequest) -> tuple[AblationRow, ...]:
    table = request.table
    known = [row.name for row in table.rows]
    wanted = known if request.rows is None else request.rows
    unknown = [name for name in wanted if name not in known]
    if unknown or not wanted:
        raise ConfigError(
            f"rows {', '.join(unknown) or '(none)'} are not in table {table.name}: expected some of {', '.join(known)}"
        )
    sets = [*table.sets, *(override for row in table.rows for override in row.sets)]
    varied = dict.fromkeys(override.partition("=")[0] for override in sets)
    taken = [override for override in request.overrides if override.partition("=")[0] in varied]
    if taken:
        raise ConfigError(
            f"--set {taken[0]!r}: table {table.name} sets {', '.join(varied)} itself; leave it out, or choose rows "
            "with --rows"
        )
    return tuple(row for row in table.rows if row.name in wanted)


def why_unfit(
    row: AblationRow, given: DatasetSnapshot, reference: DatasetSnapshot, sequences: Sequence[str]
) -> str | None:
    """Return why a row cannot be trained on ``given``, or None if it can.

    For rows to be comparable, their datasets must hold the same videos with the same recipe, apart from the optical
    flow. A row that tests generalisation must not be trained on the scored sequences.
    """
    estimators = {video.recipe.flow_estimator for video in given.videos}
    if row.estimator and estimators != {row.estimator}:
        return (
            f"{given.uri} holds optical flow by {', '.join(sorted(estimators)) or 'none'}, expected {row.estimator}: "
            f"gwm ingest SOURCES --estimator {row.estimator} --dataset URI, then --dataset-for {row.estimator}=URI"
        )
    recipes = {video.video_id: video.recipe for video in reference.videos}
    if {video.video_id for video in given.videos} != set(recipes):
        return f"{given.uri} and {reference.uri} hold different videos: ingest the same sources into both"
    changed = {name for video in given.videos for name in recipe_difference(video.recipe, recipes[video.video_id])}
    if changed - _FLOW_FIELDS:
        return (
            f"{given.uri} and {reference.uri} differ in {', '.join(sorted(changed - _FLOW_FIELDS))}, expected a "
            "difference in the optical flow only: ingest both with the same options"
        )
    seen = sorted({video.clip for video in given.videos} & set(sequences)) if row.unseen else []
    if seen:
        return (
            f"{given.uri} holds {len(seen)} of the {len(sequences)} sequences that are scored, such as {seen[0]}: "
            "ingest the training split only, or score others with --sequences"
        )
    return None

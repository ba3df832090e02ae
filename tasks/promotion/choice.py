"""Chooses between the two models of a default training, by the comparison and the rule of the gate."""

from __future__ import annotations

import logging
from typing import NamedTuple

from pydantic import TypeAdapter

from tasks.base.errors import ConfigError, StorageError
from tasks.base.settings import Settings
from tasks.promotion.compare import Comparison, OnProgress
from tasks.promotion.decide import MIN_CLIPS, describe, is_no_worse, outcome_of
from tasks.promotion.evidence import Evidence, GateRule
from tasks.registry.model_files import load_model, read_model_files
from tasks.registry.runs import open_run
from tasks.storage.location import location
from tasks.training.driver.train import TrainingResult
from tasks.training.plans import TrainingPlan
from tasks.training.state.run_folder import RunFolder

logger = logging.getLogger(__name__)

_RECORD = "choice"


class ModelChoice(NamedTuple):
    """The better model, and why."""

    model: TrainingResult
    sentence: str


def choose_model(
    head: TrainingResult, detector: TrainingResult, plan: TrainingPlan, settings: Settings, on_progress: OnProgress
) -> ModelChoice:
    """Return the detector if it is shown to be no worse than the much slower head. ``plan`` is the head's.

    On very few clips the detector must be better, because one of so little footage may fail on any other.
    The evidence is kept in the detector's folder, so the same call later makes the same choice at once.
    """
    run = RunFolder(root=location(detector.model_uri).parent)
    files = read_model_files(head.model_uri)
    stored = run.read(_RECORD) or {}
    if stored.get("head") == files.weights_sha256:
        evidence = TypeAdapter(Evidence).validate_python(stored["evidence"])
    else:
        challenger = read_model_files(detector.model_uri)
        pins = load_model(challenger).provenance.datasets
        evidence, _ = Comparison(challenger, plan, pins, settings, on_progress).against(files)
        recorded = TypeAdapter(Evidence).dump_python(evidence, mode="json")
        run.write(_RECORD, {"head": files.weights_sha256, "evidence": recorded})
    is_tested = len(evidence.gains) >= MIN_CLIPS or outcome_of(evidence, GateRule()) == "better"
    has_won = is_tested and is_no_worse(evidence, GateRule())
    facts = describe(evidence, GateRule(), "the head")
    sentence = f"{'the detector' if has_won else 'the head on DINOv2'}. The detector's result: {facts}"
    _upload(sentence, head.run_id, settings)
    return ModelChoice(detector if has_won else head, sentence)


def _upload(sentence: str, run_id: str | None, settings: Settings) -> None:
    try:
        if run_id is not None:
            open_run(settings, run_id).set_tags({"gwm.choice": sentence})
    except (StorageError, ConfigError) as error:
        logger.warning("the choice of the model is not in MLflow; run the command again: %s", error)

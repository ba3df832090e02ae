"""Both models' measures of a comparison, for all footage and for each camera, as a table and as MLflow metrics."""

from __future__ import annotations

import time
from collections.abc import Sequence
from statistics import fmean

from tasks.promotion.evidence import Evidence, MaskMeasures, MeasuredClip
from tasks.registry.runs import MetricPoint, TrackedRun

ALL_FOOTAGE = "all"

_FIELDS = {
    "object_f1": "objects",
    "precision": "precision",
    "recall": "recall",
    "mask_quality": "agreement",
    "objects_per_frame": "objects_per_frame",
}

Measures = dict[str, dict[str, float]]
"""By ``model`` and ``baseline``, and then by the name of the measure."""


def measures_by_camera(evidence: Evidence) -> dict[str, Measures]:
    """Return the means over the clips of ``ALL_FOOTAGE``, and over those of each camera."""
    cameras = sorted({clip.camera for clip in evidence.clips if clip.camera})
    parts = {name: [clip for clip in evidence.clips if clip.camera == name] for name in cameras}
    return {name: _measures(clips) for name, clips in {ALL_FOOTAGE: evidence.clips, **parts}.items() if clips}


def log_measures(run: TrackedRun, evidence: Evidence) -> None:
    """Log metrics such as ``gate/model/recall``, ``gate/baseline/recall`` and ``camera/NAME/model/recall``."""
    values = {
        f"{'gate' if camera == ALL_FOOTAGE else f'camera/{camera}'}/{model}/{name}": value
        for camera, models in measures_by_camera(evidence).items()
        for model, measures in models.items()
        for name, value in measures.items()
    }
    if evidence.gains:
        values["gate/gain"] = fmean(evidence.gains)
    now_ms = time.time_ns() // 1_000_000
    run.send([MetricPoint(key=key, value=value, step=0, timestamp_ms=now_ms) for key, value in values.items()])


def _measures(clips: Sequence[MeasuredClip]) -> Measures:
    return {
        "model": _means([clip.challenger for clip in clips]),
        "baseline": _means([clip.champion for clip in clips if clip.champion]),
    }


def _means(measures: Sequence[MaskMeasures]) -> dict[str, float]:
    values = {name: [getattr(each, field) for each in measures] for name, field in _FIELDS.items()}
    known = {name: [value for value in each if value is not None] for name, each in values.items()}
    return {name: fmean(each) for name, each in known.items() if each}

"""Published results, read from ``published.yaml``."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

import yaml


@dataclass(frozen=True, kw_only=True)
class PublishedScores:
    """A paper's results for one model on one benchmark, from 0 to 1.

    Attributes:
        foreground: How the paper chose the foreground, in words; likewise ``checkpoint`` and ``protocol``.
        label_free: Whether foreground and checkpoint were both chosen without labels; None if unknown.
        scores: Averages by metric.
        sequences: J by sequence; empty if the paper has no such table.
    """

    model: str
    source: str
    foreground: str
    checkpoint: str
    label_free: bool | None
    scores: Mapping[str, float]
    sequences: Mapping[str, float] = field(default_factory=dict)
    protocol: str = ""
    note: str = ""


@cache
def published_scores(benchmark: str) -> tuple[PublishedScores, ...]:
    """Return the published results on a benchmark, if there are any."""
    document = yaml.safe_load(Path(__file__).with_name("published.yaml").read_text(encoding="utf-8"))
    return tuple(_from_percent(entry) for entry in document.get(benchmark, ()))


def _from_percent(entry: dict[str, Any]) -> PublishedScores:
    scaled = {key: {name: value / 100 for name, value in entry.get(key, {}).items()} for key in ("scores", "sequences")}
    return PublishedScores(**{**entry, **scaled})

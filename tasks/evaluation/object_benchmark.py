"""What benchmarks have in common that score each object by itself."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from tasks.base.errors import ConfigError
from tasks.evaluation.benchmarks.files import shortened
from tasks.footage.search import FootageItem


@dataclass(frozen=True, kw_only=True)
class ObjectSummary:
    """Scores of an object benchmark.

    Attributes:
        rows: One row per annotated object, or per sequence if the measures are not defined for single objects.
        averages: By measure, with 1 as the best; the first is the headline.
        notes: How the annotations depart from the benchmark's conventions, and how they were scored.
    """

    rows: list[dict[str, Any]]
    averages: dict[str, float]
    notes: tuple[str, ...] = ()


class ObjectBenchmark(Protocol):
    """Annotated sequences."""

    @property
    def footage(self) -> Mapping[str, FootageItem]:
        """The frames of each sequence, by name."""

    @property
    def coverage(self) -> str:
        """How much of what is published they are."""

    def compare(self, name: str, result: Path) -> Any:
        """Compare a sequence with the folder that ``segment`` made of it."""

    def summarise(self, compared: Mapping[str, Any]) -> ObjectSummary:
        """Average what ``compare`` returned of all sequences, by name."""


def choose_sequences(
    benchmark: str, root: str, there: Iterable[str], names: Sequence[str] | None, published: Sequence[str] = ()
) -> list[str]:
    """Return the sequences to score: those that are asked for, else those that published numbers average, else all.

    Raises ConfigError for names that are not there.
    """
    known = list(there)
    chosen = list(dict.fromkeys(names or [name for name in published if name in known] or known))
    if unknown := [name for name in chosen if name not in known]:
        raise ConfigError(
            f"{', '.join(unknown)}: not in {benchmark} at {root}; expected some of {shortened(sorted(known))}"
        )
    return chosen

"""Deprecated settings of the rules that split connected components before there was an instance network."""

from __future__ import annotations

import warnings
from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class BoxVoting:
    """Deprecated, and without effect."""

    min_agreement: float = 0.55
    min_filled: float = 0.3
    min_explained: float = 0.75
    min_duplicate_iou: float = 0.8


def warn_ignored(name: str, stacklevel: int) -> None:
    """Warn that an argument is accepted but ignored. ``stacklevel`` counts from the caller."""
    message = f"{name} has no effect any more and can be left out: objects are tracked by detection"
    warnings.warn(message, DeprecationWarning, stacklevel=stacklevel + 1)

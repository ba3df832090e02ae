"""The project's errors.

::

    GwmError                  root (model/errors.py)
    ├── InputError            a value from the caller is invalid (also a ValueError)
    ├── WeightsError          weights are missing, altered or do not fit
    ├── ConfigError           an experiment or a setting is misspelt, out of range or contradicts another
    ├── StorageError          a place can not be read or written
    │   └── StorageAwayError  but it may answer again soon
    ├── DatasetError          a dataset does not exist, has no such version, or was made with another recipe
    ├── ErrorBudgetError      an ingest rejected too much footage
    ├── FootageError          one piece of footage can not be used
    ├── ModelNotFoundError    a model reference leads nowhere
    ├── TrainingError         training diverged, or its workers died too often
    ├── AblationError         rows of an ablation table failed
    └── ServiceError          a local server did not start, or its port is taken

Every message says what was got, what was expected, and what to do. All errors can be pickled, since Ray sends them
between processes: their arguments are those of their constructor.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, get_args

from model.errors import GwmError as GwmError
from model.errors import InputError as InputError
from model.errors import WeightsError as WeightsError

RejectionReason = Literal[
    "not_found",  # nothing is there, or nothing that may be read
    "unavailable",  # for now: its disk, server or folder is away, or this machine has no room or memory left
    "forbidden",  # a link out of its folder, a pipe, a device: it is not opened
    "not_video",  # no allowed format
    "no_video_stream",  # audio only, attachments, cover art
    "too_short",  # fewer than two frames after resampling: no motion to learn from
    "corrupt",  # decoding failed part of the way
    "mixed_sizes",  # a folder whose frames differ in size
    "annotation_mismatch",  # a mask that does not fit its frame
    "too_large",  # beyond the limits on pixels, frames or bytes
    "too_small",  # for the optical flow estimator
    "changed",  # while it was ingested
    "near_duplicate",  # it looks like footage in the dataset, and the user asked to skip such
    "timeout",
    "crashed",  # the process that decoded it died
    "internal",  # an error of this project
]
"""Why footage was rejected. Reports and retries select by these reasons, so the list is closed."""

REJECTION_REASONS: tuple[RejectionReason, ...] = get_args(RejectionReason)

UNREAD_REASONS: frozenset[RejectionReason] = frozenset({"not_found", "unavailable"})
"""Rejections that say nothing about the footage itself: they hold only until it can be read."""

MACHINE_REASONS: frozenset[RejectionReason] = frozenset({"changed", "crashed", "timeout", "internal"})
"""Rejections that may be the fault of the machine or of this program, but also of the footage."""


def is_tried_again(reason: RejectionReason, attempts: int, max_attempts: int) -> bool:
    """Return whether an ingest tries footage again by itself after so many attempts; all other rejections are final."""
    return reason in UNREAD_REASONS or (reason in MACHINE_REASONS and attempts < max_attempts)


def parse_reasons(names: Iterable[str]) -> frozenset[RejectionReason]:
    """Reasons by name; ``all`` stands for every one. Raises InputError for a name that is not in the closed list."""
    names = list(names)
    known = {str(reason): reason for reason in REJECTION_REASONS}
    unknown = [name for name in names if name != "all" and name not in known]
    if unknown:
        raise InputError(f"no reason {', '.join(map(repr, unknown))} for a rejection: expected all, {', '.join(known)}")
    return frozenset(REJECTION_REASONS if "all" in names else (known[name] for name in names))


@dataclass(frozen=True, kw_only=True)
class Rejection:
    """One piece of footage that can not be used, and why.

    stage: the step that rejected it: discover, hash or ingest. video_id: None when it could not be read.
    """

    source: str
    reason: RejectionReason
    detail: str
    stage: str = "discover"
    video_id: str | None = None
    recipe_hash: str | None = None


def describe_away(rejections: Iterable[Rejection]) -> str | None:
    """Say how much footage can not be read for now, with the first cause; None where there is none."""
    away = (rejection for rejection in rejections if rejection.reason == "unavailable")
    if (first := next(away, None)) is None:
        return None
    number = f"{num_others + 1} pieces" if (num_others := sum(1 for _ in away)) else "a piece"
    return f"{number} of footage can not be read for now ({first.detail})"


class ConfigError(GwmError, ValueError):
    """An experiment or a setting is misspelt, out of range or contradicts another."""


class NewerReleaseError(InputError):
    """A newer release wrote this in a format that the present one can not read."""


class StorageError(GwmError):
    """A place can not be read or written."""


class StorageAwayError(StorageError):
    """A place can not be read or written for now: the same call may succeed later."""


class DatasetError(GwmError):
    """A dataset does not exist, has no such version, or was made with another recipe."""


class ModelNotFoundError(GwmError):
    """A model reference leads nowhere."""


class TrainingError(GwmError):
    """Training diverged, or its workers died too often."""


class ServiceError(GwmError):
    """A local server did not start, or its port is taken."""


class ErrorBudgetError(GwmError):
    """An ingest rejected more footage than allowed. All results are recorded, and are in ``summary``."""

    def __init__(self, message: str, summary: Mapping[str, Any]) -> None:
        super().__init__(message, summary)
        self.summary = summary

    def __str__(self) -> str:
        return str(self.args[0])


class AblationError(GwmError):
    """Rows of an ablation table failed. ``table`` has the reasons, and the scores of the others."""

    def __init__(self, message: str, table: Sequence[Mapping[str, Any]]) -> None:
        super().__init__(message, table)
        self.table = table

    def __str__(self) -> str:
        return str(self.args[0])


class FootageError(GwmError):
    """One piece of footage can not be used.

    Example: an audio file with the extension ``.mp4`` among a thousand videos. It becomes a row of the table of
    rejections, and the others are ingested.
    """

    def __init__(self, reason: RejectionReason, detail: str) -> None:
        super().__init__(reason, detail)
        self.reason: RejectionReason = reason
        self.detail = printable(detail)

    def __str__(self) -> str:
        return f"{self.reason}: {self.detail}"


def printable(text: str) -> str:
    """Escape control characters and undecodable bytes, which terminals and tables can not show."""
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)

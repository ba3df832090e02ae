"""The project's exceptions.

::

    GwmError                   root (model/errors.py)
    ├── InputError             a value from the caller is invalid (also a ValueError)
    │   └── NewerReleaseError  data was written in a format that this release cannot read
    ├── WeightsError           weights are missing, altered or incompatible with the network
    ├── ConfigError            an experiment or a setting is misspelt, out of range or contradicts another
    ├── StorageError           a location cannot be read or written
    │   └── TransientStorageError   the failure is transient
    ├── DatasetError           a dataset does not exist, has no such version, or was made with another recipe
    ├── ErrorBudgetError       an ingest rejected too much footage
    ├── FootageError           one video, image or folder of frames is unusable
    ├── ModelNotFoundError     a model reference cannot be resolved
    ├── TrainingError          training diverged, or its workers died too often
    ├── AblationError          rows of an ablation table failed
    └── ServiceError           a local server did not start, or its port is in use

Every message says what was received, what was expected, and what to do. Ray and process pools pickle exceptions, so
the ``args`` of each one must equal the arguments of its constructor.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, get_args

from model.errors import GwmError as GwmError
from model.errors import InputError as InputError
from model.errors import WeightsError as WeightsError
from tasks.base.credentials import map_strings, redact
from tasks.base.text import plural

_MAX_DESCRIBED = 10

RejectionReason = Literal[
    "not_found",  # the source does not exist or is not readable
    "unavailable",  # transient: its disk or server is unreachable, or this machine is out of disk space or memory
    "forbidden",  # a link out of its folder, a pipe or a device; these are never opened
    "not_video",  # not in an allowed format
    "no_video_stream",  # only audio, attachments or cover art
    "too_short",  # fewer than two frames after resampling, so there is no motion to learn from
    "corrupt",  # decoding failed partway
    "mixed_sizes",  # a folder whose frames differ in size
    "annotation_mismatch",  # a mask does not match its frame
    "too_large",  # exceeds a limit on pixels, frames or bytes
    "too_small",  # below the minimum size of the optical flow estimator
    "changed",  # the file was modified during the ingest
    "near_duplicate",  # of footage in the dataset, with --near-duplicates skip or --excerpts
    "timeout",
    "crashed",  # the decoder process died
    "internal",  # a bug in this project
]
"""Why footage was rejected. The list is closed, because reports and retries filter by these values."""

REJECTION_REASONS: tuple[RejectionReason, ...] = get_args(RejectionReason)

UNREAD_REASONS: frozenset[RejectionReason] = frozenset({"not_found", "unavailable"})
"""Rejections that say nothing about the content of the footage; they apply only until it can be read."""

MACHINE_REASONS: frozenset[RejectionReason] = frozenset({"changed", "crashed", "timeout", "internal"})
"""Rejections that the machine, this program or the footage may have caused; they get a limited number of retries."""


def is_retried(reason: RejectionReason, attempts: int, max_attempts: int) -> bool:
    """Return whether the next ingest automatically retries footage with this rejection and number of attempts."""
    return reason in UNREAD_REASONS or (reason in MACHINE_REASONS and attempts < max_attempts)


def parse_reasons(names: Iterable[str]) -> frozenset[RejectionReason]:
    """Parse rejection reasons, where ``all`` means every reason. Raises InputError for an unknown name."""
    names = list(names)
    known = {str(reason): reason for reason in REJECTION_REASONS}
    unknown = [name for name in names if name != "all" and name not in known]
    if unknown:
        raise InputError(f"unknown rejection reason {', '.join(map(repr, unknown))}: expected all, {', '.join(known)}")
    return frozenset(REJECTION_REASONS if "all" in names else (known[name] for name in names))


@dataclass(frozen=True, kw_only=True)
class Rejection:
    """A source that cannot be used, and why.

    Attributes:
        stage: The step that rejected it: discover, hash or ingest.
        video_id: The hash of its content; None if it could not be read.
    """

    source: str
    reason: RejectionReason
    detail: str
    stage: str = "discover"
    video_id: str | None = None
    recipe_hash: str | None = None


def describe_unavailable(rejections: Iterable[Rejection]) -> str | None:
    """Describe the sources that are temporarily unavailable, with the first cause; None if there are none."""
    details = [rejection.detail for rejection in rejections if rejection.reason == "unavailable"]
    return f"{plural(len(details), 'source')} temporarily unavailable ({details[0]})" if details else None


def describe_all(problems: Sequence[str]) -> str:
    """Join the problems of several inputs for one message. Beyond a screenful, the rest are counted."""
    more = f"; and {len(problems) - _MAX_DESCRIBED} more" if len(problems) > _MAX_DESCRIBED else ""
    return "; ".join(problems[:_MAX_DESCRIBED]) + more


class _RedactingError(GwmError):
    """An error whose message may quote a URI or a library's error; secrets are removed from it."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*map_strings(args, redact))


class ConfigError(_RedactingError, ValueError):
    """An experiment or a setting is misspelt, out of range or contradicts another."""


class NewerReleaseError(InputError):
    """The data was written by a newer release, in a format that this release cannot read."""


class StorageError(_RedactingError):
    """A location cannot be read or written."""


class TransientStorageError(StorageError):
    """A transient storage failure: the same call may succeed later."""


class DatasetError(_RedactingError):
    """A dataset does not exist, has no such version, or was made with another recipe."""


class ModelNotFoundError(_RedactingError):
    """A model reference cannot be resolved."""


class TrainingError(_RedactingError):
    """Training diverged, or its workers died too often."""


class ServiceError(_RedactingError):
    """A local server did not start, or its port is in use."""


class DeviceError(RuntimeError):
    """A worker's GPU failed. Its input is not to blame, so the error counts as transient."""


class ErrorBudgetError(GwmError):
    """An ingest rejected more footage than allowed. Its results are still committed, and listed in ``summary``."""

    def __init__(self, message: str, summary: Mapping[str, Any]) -> None:
        super().__init__(message, summary)
        self.summary = summary

    def __str__(self) -> str:
        return str(self.args[0])


class AblationError(GwmError):
    """Rows of an ablation table failed. ``table`` holds their reasons and the scores of the other rows."""

    def __init__(self, message: str, table: Sequence[Mapping[str, Any]]) -> None:
        super().__init__(message, table)
        self.table = table

    def __str__(self) -> str:
        return str(self.args[0])


class FootageError(_RedactingError):
    """One video, image or folder of frames is unusable, for example an audio file with the extension ``.mp4``.

    Commands that process many sources record it as a rejection and continue with the others.

    Attributes:
        reason: The category, such as ``corrupt``, ``not_video`` or ``too_large``.
        detail: A description of the problem.
    """

    def __init__(self, reason: RejectionReason, detail: str) -> None:
        super().__init__(reason, detail)
        self.reason: RejectionReason = reason
        self.detail = printable(self.args[1])

    def __str__(self) -> str:
        return f"{self.reason}: {self.detail}"


def printable(text: str) -> str:
    """Escape control characters and undecodable bytes, which terminals and tables cannot display."""
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)

"""User settings whose defaults the command line, the Prefect parameters and ``import gwm`` share.

The options and parameters of an ingest are generated from ``RecipeRequest`` and ``IngestPolicy``.
They are plain dataclasses because ``gwm --help`` needs them and pydantic is slow to import. A field's metadata holds
the arguments of pydantic's ``Field``, which validates the values from the command line and from Prefect.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Literal

from tasks.base.errors import InputError, parse_reasons

ShotDetection = Literal["auto", "on", "off"]
EstimatorName = Literal[
    "dis", "dis-light", "dis-fast", "dis-ultrafast",
    "raft-large", "raft-small", "raft-large-20", "raft-small-20",
    "raft-large-bf16", "raft-small-bf16", "raft-large-20-bf16",
    "pwc", "arflow", "arflow-448x1024", "none",
]  # fmt: skip
"""The optical flow estimators that ``tasks/weights/optical_flow.py`` builds; ``none`` stores frames without flow."""


def _option(default: Any, description: str, **limits: Any) -> Any:
    return field(default=default, metadata={"description": description, **limits})


@dataclass(frozen=True, kw_only=True)
class RecipeRequest:
    """How new footage is decoded and its optical flow is computed."""

    __pydantic_config__ = {"extra": "forbid"}  # noqa: RUF012 - read by pydantic, not a field

    keyframes: bool = _option(
        False,
        "Store all frames at up to 854 pixels, and RAFT flow of 448 pixels for every 8th frame.",
    )
    excerpts: bool = _option(
        False,
        "Store what training needs, as the deployments do: like --keyframes with the gaps 2 and -2, and of "
        "videos over 30 seconds only excerpts in which something moves.",
    )
    excerpt_budget: int | None = _option(
        None, "Seconds per hour to keep of a long video; implies --excerpts. Default: 240.", ge=1, le=3600
    )
    fps: float | None = _option(None, "Resample to this frame rate; default: every frame.", gt=0, allow_inf_nan=False)
    max_side: int | None = _option(
        None, "Downscale frames whose longer side exceeds this many pixels; default: keep the size.", ge=16
    )
    jpeg_quality: int | None = _option(
        None,
        "JPEG quality of stored frames; default: 95, or 85 with --excerpts. JPEG sources are stored as they are.",
        ge=1,
        le=100,
    )
    estimator: Literal["auto", EstimatorName] = _option(
        "auto",
        "Optical flow estimator. auto: dis, which needs no weights, or raft-small with --keyframes or --excerpts. "
        "none stores only frames, which is enough for AMD.",
    )
    weights: str | None = _option(None, "Weights of the estimator: a name listed by gwm weights, a file or a URI.")
    sha256: str | None = _option(None, "Expected SHA-256 of the weights.")
    gaps: str = _option(
        "auto",
        "Frame gaps of the optical flow: davis, fbms, or a list such as 1,-1. auto: davis, or 2,-2 with --excerpts.",
    )
    shots: ShotDetection = _option(  # noqa: RUF009 - it returns a field
        "auto", "Split footage into shots at its cuts; auto splits videos, but not folders of frames."
    )
    keep_recipe: bool = _option(
        False, "Use the dataset's most common recipe instead of these options; --weights still applies."
    )

    def __post_init__(self) -> None:
        if self.estimator == "none" and self.gaps != "auto":
            raise InputError(f"gaps={self.gaps} with estimator=none, which computes no optical flow: leave one out")


@dataclass(frozen=True, kw_only=True)
class IngestPolicy:
    """How rejected, missing and near-duplicate footage is handled."""

    __pydantic_config__ = {"extra": "forbid"}  # noqa: RUF012 - read by pydantic, not a field

    prune: bool = _option(False, "Remove videos from the dataset whose file under the given sources no longer exists.")
    retry: tuple[str, ...] = _option(
        (), "Retry footage rejected for this reason (or all), regardless of earlier attempts; repeatable."
    )
    max_attempts: int = _option(
        3, "Maximum attempts, one per run, for footage that crashed, timed out or hit an internal error.", ge=1
    )
    max_rejected: float | None = _option(
        None,
        "Fail at the end if more than this percentage of the videos was rejected; default: 50, from 10 videos on.",
        ge=0,
        le=100,
    )
    near_duplicates: Literal["report", "skip"] = _option(
        "report", "Whether to report or to skip clips that are near-duplicates of any clip ingested before."
    )
    batch_videos: int = _option(  # batched because each commit to a large table takes seconds
        1000, "Videos per commit; finished videos are also committed every 5 minutes.", ge=1
    )
    exclude: tuple[str, ...] = _option((), "Skip the files and folders that match this glob; repeatable.")

    def __post_init__(self) -> None:
        object.__setattr__(self, "retry", tuple(sorted(parse_reasons(self.retry))))  # expands "all"


@dataclass(frozen=True, kw_only=True)
class ObjectOptions:
    """Which objects are dropped: those that are too small, too short-lived, or of another kind.

    Attributes:
        min_size: Minimum fraction of the frame, averaged over the frames in which the object is visible.
        min_seconds: Minimum time for which the object is visible.
        only: The kinds to keep; empty keeps all.

    Raises:
        InputError: If a value is out of range.
    """

    min_size: float = 0.0002
    min_seconds: float = 0.25
    only: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if not 0 <= self.min_size <= 1:
            raise InputError(f"min_size={self.min_size}: expected a fraction of the frame from 0 to 1, such as 0.01")
        if not self.min_seconds >= 0:
            raise InputError(f"min_seconds={self.min_seconds}: expected seconds, 0 or more")


def check_max_pixels(max_pixels: int) -> int:
    """Return an analysis resolution that the user gave. Raises InputError for what is more likely a side's length."""
    if max_pixels < 4096:
        raise InputError(
            f"max_pixels={max_pixels}: expected width times height, at least 4096, such as 230400 for 640 x 360"
        )
    return max_pixels

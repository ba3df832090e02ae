"""The recipe of an ingest: all settings that affect the stored rows of a video. It is stored in every row."""

from __future__ import annotations

import hashlib
import json
from functools import lru_cache
from typing import Any

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    SerializerFunctionWrapHandler,
    field_validator,
    model_serializer,
    model_validator,
)

from tasks.base.options import ShotDetection


class Recipe(BaseModel):
    """Ingest settings. The same footage and the same recipe give the same rows.

    Attributes:
        fps: frames per second to keep; None keeps all frames.
        max_side: larger frames are downscaled to this longer side, in pixels.
        jpeg_quality: for frames that are not JPEG files already.
        gaps: frame gaps over which optical flow is stored; empty if ``flow_estimator`` is ``none``.
        flow_weights_sha256: hash of the estimator's weights, if it has any.
        flow_stride: every this many frames of a clip is a keyframe, and only keyframes have flow; see ``flow_frames``.
        flow_max_side: flow is estimated and stored at about this longer side; None uses the size of the frames.
        excerpt_budget: seconds per hour that are kept of a long video, as excerpts; None keeps everything.
        shots: how videos are split at cuts; see ``RecipeRequest``.
        schema_version: version of the columns and of the code that fills them.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    fps: float | None = Field(default=None, gt=0, allow_inf_nan=False)
    max_side: int | None = Field(default=None, ge=16)
    jpeg_quality: int = Field(default=95, ge=1, le=100)
    gaps: tuple[int, ...] = (1, -1, 2, -2)
    flow_estimator: str = "dis"
    flow_weights_sha256: str | None = None
    shots: ShotDetection = "off"  # recipes of schema version 1 do not have this field
    schema_version: int = Field(ge=1)
    flow_stride: int = Field(default=1, ge=1)
    flow_max_side: int | None = Field(default=None, ge=16)
    excerpt_budget: int | None = Field(default=None, ge=1, le=3600)

    @property
    def is_dense(self) -> bool:
        """Whether optical flow, if any, is stored for all frames and at their size."""
        return self.flow_stride == 1 and self.flow_max_side is None

    @property
    def has_flow_on_demand(self) -> bool:
        """Whether there are keyframes but no stored flow, as for camera samples. ``FrameReader`` then computes it."""
        return self.flow_stride > 1 and not self.gaps

    @model_serializer(mode="wrap")
    def _without_unused_fields(self, serialise: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Keep the JSON and the hash that recipes had before there were keyframes and excerpts."""
        unused = ["flow_stride", "flow_max_side"] if self.is_dense else []
        unused += [] if self.excerpt_budget else ["excerpt_budget"]
        return {name: value for name, value in serialise(self).items() if name not in unused}

    @field_validator("gaps")
    @classmethod
    def _distinct_gaps(cls, gaps: tuple[int, ...]) -> tuple[int, ...]:
        if 0 in gaps or len(set(gaps)) != len(gaps):
            raise ValueError(f"gaps={gaps}: expected distinct frame gaps other than 0, such as (1, -1, 2, -2)")
        # The order does not change the rows, so it must not change the hash: 1, -1, 2, -2, ...
        return tuple(sorted(gaps, key=lambda gap: (abs(gap), gap < 0)))

    @model_validator(mode="after")
    def _gaps_match_estimator(self) -> Recipe:
        if bool(self.gaps) == (self.flow_estimator == "none"):
            raise ValueError(f"gaps={self.gaps} with flow_estimator={self.flow_estimator}: expected gaps, unless none")
        return self

    def hash(self) -> str:
        """Return the SHA-256 (64 hex digits) of the recipe as canonical JSON: sorted keys, no spaces."""
        return _hash_of(self)


@lru_cache(maxsize=256)  # called several times per video, for few recipes
def _hash_of(recipe: Recipe) -> str:
    canonical = json.dumps(recipe.model_dump(mode="json"), sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(canonical.encode()).hexdigest()


def flow_frames(num_frames: int, gap: int, stride: int) -> range:
    """Return the frames of a clip that have flow over ``gap``: the earlier frame of their pair is a keyframe."""
    return range(max(0, -gap), num_frames - max(0, gap), stride)


def recipe_difference(first: Recipe, second: Recipe) -> list[str]:
    """Return the names of the fields that differ."""
    return [name for name in Recipe.model_fields if getattr(first, name) != getattr(second, name)]

"""Resolves a user's request into the recipe of an ingest, and that into the recipe of each video."""

from __future__ import annotations

import logging
import re
from dataclasses import replace

from tasks.base.errors import InputError, WeightsError
from tasks.base.options import RecipeRequest
from tasks.base.settings import Settings
from tasks.dataset.catalog import present_recipes
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.storage.location import location
from tasks.weights.fetch import cached_file, fetch_weights
from tasks.weights.optical_flow import DEFAULT_WEIGHTS, build_estimator, parse_gaps

_logger = logging.getLogger(__name__)

_MAX_SIDE = 854
_FLOW_STRIDE = 8
_FLOW_MAX_SIDE = 448
_RAFT = "raft-small"
"""What ``RecipeRequest.keyframes`` stands for."""

_AWAITS_RAFT = "awaits_raft"
"""An empty file in a dataset that has DIS only because the download of RAFT failed."""

_JPEG_QUALITY = 95

EXCERPT_BUDGET = 240
_EXCERPT_JPEG_QUALITY = 85
_EXCERPT_GAPS = (2, -2)
"""What the default training reads at each keyframe: the flow, and the backward flow that verifies it."""

_CAMERA_SAMPLE = re.compile(r"-\d{8}-\d{4}-(event|quiet)\.mp4$")  # as gwm watch --record names them


def make_recipe(
    request: RecipeRequest | None = None,
    dataset_uri: str | None = None,
    *,
    keep_everything: bool = False,
    read_only: bool = False,
) -> Recipe:
    """Resolve a user's request into a recipe.

    The optical flow estimator is built once here, so that missing or altered weights fail before any footage is read.
    The recipe of the dataset at ``dataset_uri`` is used if the request has ``keep_recipe``. A keyframe recipe is also
    kept by a request without options, which would otherwise recompute all that the deployments have ingested.
    ``keep_everything`` replaces a recipe with excerpts, requested or in use, by one with keyframes.
    Unless ``read_only``, the dataset remembers a failed download of RAFT, which later calls try again.
    """
    request = request or RecipeRequest()
    if request.excerpts or request.excerpt_budget:
        request = replace(request, excerpts=True, keyframes=True)
    is_plain = request == RecipeRequest(weights=request.weights, sha256=request.sha256)
    used = (
        recipe_in_use(dataset_uri) if dataset_uri and (request.keep_recipe or request.keyframes or is_plain) else None
    )
    if used is None or not (request.keep_recipe or (is_plain and (used.flow_stride > 1 or used.excerpt_budget))):
        recipe = _requested(request, used)
    elif used.has_flow_on_demand:  # camera samples say how frames are stored, but not how flow is
        frames = used.model_dump(include={"fps", "max_side", "jpeg_quality", "shots", "excerpt_budget"})
        recipe = _requested(replace(request, keyframes=True, excerpts=bool(used.excerpt_budget), **frames), None)
    else:
        recipe = used.model_copy(update={"schema_version": SCHEMA_VERSION})
    if keep_everything and recipe.excerpt_budget:
        stride = min(recipe.flow_stride, _FLOW_STRIDE)
        quality = request.jpeg_quality or _JPEG_QUALITY
        gaps = parse_gaps("davis") if recipe.gaps == _EXCERPT_GAPS else recipe.gaps
        whole = {"excerpt_budget": None, "flow_stride": stride, "jpeg_quality": quality, "gaps": gaps}
        recipe = recipe.model_copy(update=whole)
    recipe = _with_raft(recipe, request, used, dataset_uri, read_only=read_only)
    if not recipe.gaps:
        if request.weights or request.sha256:
            raise InputError(
                f"weights {request.weights or request.sha256}: omit them, because this recipe computes no optical flow"
            )
        return recipe
    estimator = build_estimator(recipe.flow_estimator, request.weights, recipe.flow_weights_sha256)
    return recipe.model_copy(update={"flow_weights_sha256": estimator.weights_sha256})


def recipe_in_use(dataset_uri: str) -> Recipe | None:
    """Return the most common recipe of a dataset, or None if it has no videos. That of camera samples comes last."""
    counts = present_recipes(dataset_uri)
    return max(counts, key=lambda recipe: (not recipe.has_flow_on_demand, counts[recipe]), default=None)


def recipe_for(source: str, recipe: Recipe) -> Recipe:
    """Return the recipe of one video. A keyframe recipe stores no flow for camera samples, whose model reads none."""
    if recipe.flow_stride == 1 or not is_camera_sample(source):
        return recipe
    return recipe.model_copy(update={"gaps": (), "flow_estimator": "none", "flow_weights_sha256": None})


def _requested(request: RecipeRequest, used: Recipe | None) -> Recipe:
    estimator, sha256 = _estimator(request, used)
    is_sparse = request.keyframes and estimator != "none"
    stride, gaps = _flow_frames(request, used)
    budget = request.excerpt_budget or (used.excerpt_budget if used else None) or EXCERPT_BUDGET
    return Recipe(
        fps=request.fps,
        max_side=request.max_side or (_MAX_SIDE if request.keyframes else None),
        jpeg_quality=request.jpeg_quality or (_EXCERPT_JPEG_QUALITY if request.excerpts else _JPEG_QUALITY),
        gaps=() if estimator == "none" else gaps,
        flow_estimator=estimator,
        flow_weights_sha256=sha256,
        excerpt_budget=budget if request.excerpts else None,
        flow_stride=stride if is_sparse else 1,
        flow_max_side=_FLOW_MAX_SIDE if is_sparse else None,
        shots=request.shots,
        schema_version=SCHEMA_VERSION,
    )


def _flow_frames(request: RecipeRequest, used: Recipe | None) -> tuple[int, tuple[int, ...]]:
    """Return the stride and the gaps. A dataset of excerpts keeps its own, so that an upgrade recomputes nothing."""
    if request.excerpts and used and used.excerpt_budget and used.gaps and used.flow_stride > 1:
        return used.flow_stride, used.gaps if request.gaps == "auto" else parse_gaps(request.gaps)
    if request.gaps != "auto":
        return _FLOW_STRIDE, parse_gaps(request.gaps)
    return _FLOW_STRIDE, _EXCERPT_GAPS if request.excerpts else parse_gaps("davis")


def _estimator(request: RecipeRequest, used: Recipe | None) -> tuple[str, str | None]:
    """Return the estimator's name and the hash that its weights must have."""
    if request.estimator != "auto":
        return request.estimator, request.sha256
    if not request.keyframes:
        return "dis", request.sha256
    if request.weights or request.sha256:
        return _RAFT, request.sha256
    if _has_keyframe_flow(used):  # whether a download works today must not recompute a dataset with DIS
        assert used
        return used.flow_estimator, used.flow_weights_sha256
    return "dis", None  # until ``_with_raft`` has fetched the weights


def _has_keyframe_flow(recipe: Recipe | None) -> bool:
    return recipe is not None and bool(recipe.gaps) and recipe.flow_stride > 1


def _with_raft(
    recipe: Recipe, request: RecipeRequest, used: Recipe | None, dataset_uri: str | None, *, read_only: bool
) -> Recipe:
    """Replace DIS on keyframes by RAFT if its weights can be had, unless a user has chosen DIS now or earlier."""
    marker = location(dataset_uri) / _AWAITS_RAFT if dataset_uri else None
    is_awaited = marker is not None and marker.exists()
    is_kept = request.keep_recipe and _has_keyframe_flow(used)
    if request.estimator != "auto" and not is_kept:
        if marker and is_awaited and not read_only:
            marker.delete()
        return recipe
    is_open = is_awaited or not _has_keyframe_flow(used)
    if not (is_open and _has_keyframe_flow(recipe) and recipe.flow_estimator == "dis"):
        return recipe
    name = DEFAULT_WEIGHTS[_RAFT]
    has_raft = dataset_uri is not None and any(each.flow_estimator == _RAFT for each in present_recipes(dataset_uri))
    if Settings().features == "none" and not cached_file(name).exists() and not (is_awaited and has_raft):
        _logger.warning("optical flow is computed with DIS instead of RAFT: GWM_FEATURES=none turns off its download")
        return recipe
    try:
        fetch_weights(name)
    except WeightsError as error:
        if is_awaited and has_raft:  # DIS would replace the flow that RAFT has computed meanwhile
            raise
        _logger.warning("optical flow is computed with DIS instead of RAFT: %s. The next ingest tries again", error)
        if marker and not read_only:
            marker.write_bytes(b"")
        return recipe
    return recipe.model_copy(update={"flow_estimator": _RAFT})


def is_camera_sample(source: str) -> bool:
    """Return whether ``gwm watch --record`` wrote this file."""
    return _CAMERA_SAMPLE.search(source) is not None

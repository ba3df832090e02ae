"""Choose settings of a model without labels, by the alignment of motion and appearance (IMAS and its tuner).

======================  =========================================================================
``num_segments``        K: the model whose best object channel is aligned best
``object_channel``      which one segment is the object in all footage
``foreground_rule``     how the foreground of a clip is chosen; ``fixed`` takes the object channel
``merging``             by which features segments are merged to two groups, as GWM does, before one is chosen
======================  =========================================================================

Where the dataset has annotations, J of each option stands beside its alignment. It decides nothing: it tells how far
the alignment can be trusted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, replace
from typing import cast, get_args

import numpy as np
from torch import Tensor
from torch.nn import functional as F

from model.foreground.choose import ForegroundRule, SegmentRoles, choose_grouping, count_merged, count_roles, group_mask
from model.foreground.merging import MergingName
from model.foreground.similarity import semantic_affinity, semantic_alignment
from model.metrics.video import region_similarity
from tasks.base.progress import OnProgress, no_progress
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.registry.model_files import LoadedModel, load_model, publish_copy
from tasks.storage.location import location
from tasks.training.loop.roles import ClipProbe, probe_clips
from tasks.weights.features import MergingFeatures, build_features

NUM_SEGMENTS = "num_segments"
OBJECT_CHANNEL = "object_channel"
FOREGROUND_RULE = "foreground_rule"
MERGING = "merging"
PARAMETERS = (NUM_SEGMENTS, OBJECT_CHANNEL, FOREGROUND_RULE, MERGING)

_RULES: tuple[ForegroundRule, ...] = ("motion", "appearance", "border")


@dataclass(frozen=True, kw_only=True)
class TunedOption:
    """One value of a parameter.

    alignment: mean over frames, 1 at best. j: mean over annotated frames; None where none is annotated.
    """

    parameter: str
    value: str | int
    alignment: float
    j: float | None = None


def score_options(
    model_uri: str,
    dataset_uri: str,
    version: int | None,
    by: MergingFeatures,
    *,
    device: str = "cpu",
    on_progress: OnProgress = no_progress,
) -> list[TunedOption]:
    """Return the options of a model's object channel, foreground rule and merging, with their alignment on a dataset.

    on_progress: called with the number of the clip that was looked at, and of all. by: features that tell what looks
    alike. Raises InputError when the model has none and ``by`` asks for its own.
    """
    model = load_model(model_uri, device=device)
    likeness = build_features(by, device=device)
    reader = FrameReader(open_dataset(dataset_uri, version))
    alignments: dict[tuple[str, str | int], list[float]] = {}
    scores: dict[tuple[str, str | int], list[float]] = {}
    for probe in probe_clips(model.method, reader, device=device):
        affinity = semantic_affinity(likeness(probe.images, probe.segmentation, probe.flow))
        annotations = [reader.read_annotation(probe.clip, frame) for frame in probe.frames]
        on_progress(probe.clip + 1, len(reader.clips), "")
        for option, masks in _masks_of(model, probe):
            alignments.setdefault(option, []).extend(semantic_alignment(masks, affinity).tolist())
            scores.setdefault(option, []).extend(_j(masks, annotations))
    options = [
        TunedOption(
            parameter=parameter,
            value=value,
            alignment=float(np.mean(found)),
            j=float(np.mean(scores[parameter, value])) if scores[parameter, value] else None,
        )
        for (parameter, value), found in alignments.items()
    ]
    fixed = best_option(options, OBJECT_CHANNEL)
    return [*options, replace(fixed, parameter=FOREGROUND_RULE, value="fixed")]


def options_of_segments(scored: Mapping[int, Sequence[TunedOption]]) -> list[TunedOption]:
    """Return numbers of segments as options, each as good as the best object channel of its model."""
    best = {count: best_option(options, OBJECT_CHANNEL) for count, options in scored.items()}
    return [replace(option, parameter=NUM_SEGMENTS, value=count) for count, option in best.items()]


def best_option(options: Sequence[TunedOption], parameter: str) -> TunedOption:
    """Return the option of a parameter that is aligned best; labels are not looked at."""
    return max((option for option in options if option.parameter == parameter), key=lambda option: option.alignment)


def correlation(options: Sequence[TunedOption]) -> float | None:
    """Return Pearson's correlation of alignment and J over options; None for fewer than three with annotations."""
    pairs = [(option.alignment, option.j) for option in options if option.j is not None]
    if len(pairs) < 3 or min(np.std(pairs, axis=0)) == 0:
        return None
    return float(np.corrcoef(np.array(pairs).T)[0, 1])


def save_tuned(model_uri: str, target: str, options: Sequence[TunedOption], parameters: Collection[str]) -> str:
    """Copy a model to ``target`` with the options that were chosen for it, and what they were chosen by."""
    model = load_model(model_uri)
    roles = model.roles or count_roles(model.method.num_segments, [])
    publish_copy(location(model_uri), location(target), tuned_roles(roles, options, parameters))
    return location(target).uri


def tuned_roles(roles: SegmentRoles, options: Sequence[TunedOption], parameters: Collection[str]) -> SegmentRoles:
    """Return roles with the object channel, foreground rule and merging that are aligned best, as far as asked for.

    A tuned object channel is the foreground of every clip, unless rule or merging were tuned too.
    """
    if OBJECT_CHANNEL in parameters:
        channels = {int(option.value): option.alignment for option in options if option.parameter == OBJECT_CHANNEL}
        evidence = {**roles.evidence, "alignment": tuple(channels[segment] for segment in sorted(channels))}
        best = max(channels, key=channels.__getitem__)
        roles = replace(roles, object_segment=best, evidence=evidence, rule="fixed", merging=None)
    if FOREGROUND_RULE in parameters:
        roles = replace(roles, rule=cast(ForegroundRule, best_option(options, FOREGROUND_RULE).value))
    if MERGING in parameters:
        roles = replace(roles, merging=cast(MergingName, best_option(options, MERGING).value))
    return roles


def _masks_of(model: LoadedModel, probe: ClipProbe) -> Iterator[tuple[tuple[str, str | int], Tensor]]:
    """Yield each option with the foreground [t, h, w] that it gives."""
    soft = probe.segmentation.probabilities
    largest = soft.argmax(1)
    for segment in range(soft.shape[1]):
        yield (OBJECT_CHANNEL, segment), largest == segment
    roles = replace(model.roles or count_roles(soft.shape[1], []), rule=None, merging=None)
    for rule in _RULES:
        yield (FOREGROUND_RULE, rule), group_mask(soft, choose_grouping(probe.evidence, rule, roles).segments) > 0.5
    for name in get_args(MergingName):
        evidence = copy(probe.evidence)
        merged = replace(roles, merging=name)
        count_merged(evidence, merged, probe.images, probe.segmentation, probe.flow)
        if evidence.merged.any():
            yield (MERGING, name), group_mask(soft, choose_grouping(evidence, "motion", merged).segments) > 0.5


def _j(masks: Tensor, annotations: Sequence[Tensor | None]) -> Iterator[float]:
    for mask, annotation in zip(masks, annotations, strict=True):
        if annotation is not None:
            enlarged = F.interpolate(mask[None, None].float(), size=annotation.shape, mode="bilinear")[0, 0]
            yield float(region_similarity(enlarged > 0.5, annotation.to(mask.device)))

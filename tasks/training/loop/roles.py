"""Estimate from the training footage, without labels, which of a model's segments are foreground."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from copy import copy
from dataclasses import dataclass, replace
from functools import cache

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional as F

from model.foreground.choose import SegmentRoles, choose_grouping, count_merged, count_roles
from model.foreground.evidence import ClipEvidence, SegmentStatistics, moving_segments, object_segment
from model.foreground.saliency import motion_saliency
from model.images import resize_image
from model.methods.base import FrameReconstructor, Method, Segmenter
from model.optical_flow.dis import MIN_SIDE_PX, DisEstimator
from model.types import FramePair, PairPart, Segmentation
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import ClipIndex, FrameReader
from tasks.dataset.snapshot import DatasetPin
from tasks.experiment.config import DataConfig
from tasks.registry.model_files import LoadedModel
from tasks.training.data.loader import PairReader
from tasks.training.data.selection import training_clips

MAX_CLIPS = 64
"""Clips sampled, evenly spaced. With 64, a segment's foreground frequency has a standard error of about 6 %."""

FRAMES_PER_CLIP = 6
"""Frames sampled per clip, evenly spaced."""


@dataclass(frozen=True, kw_only=True, eq=False)
class ClipProbe:
    """A few frames of a clip, with a model's segmentation of them.

    Attributes:
        clip, frames: their indices in the reader.
        images: RGB in 0..255 [t, 3, H, W].
        later_images: the following frames, for methods that reconstruct frames.
        flow: [t, 2, H, W]; None if the clip has none.
        saliency: [t, h, w], the deviation of each pixel's flow from the global motion.
        evidence: statistics for choosing the clip's foreground segments.
    """

    clip: int
    frames: tuple[int, ...]
    images: Tensor
    later_images: Tensor | None
    flow: Tensor | None
    saliency: Tensor | None
    segmentation: Segmentation
    evidence: ClipEvidence


def find_roles(
    method: Segmenter, datasets: Sequence[DatasetPin], data: DataConfig | None = None, *, device: str = "cpu"
) -> SegmentRoles:
    """Estimate the role of each segment from a sample of the training clips.

    The foreground of each clip is chosen by motion (by appearance for single images), and how often each segment is
    chosen is counted. If the roles are stable, one choice from the motion of all clips counts for each of them. The
    single object segment for all footage is chosen by the statistics of AMD's paper.
    """
    reader = FrameReader(
        *(training_clips(open_dataset(pin.uri, pin.version), data or DataConfig()) for pin in datasets)
    )
    statistics = SegmentStatistics(method.num_segments)
    evidences = []
    for probe in probe_clips(method, reader, device=device):
        errors = probe.saliency
        if isinstance(method, FrameReconstructor) and probe.later_images is not None:
            errors = method.reconstruction_errors(probe.images, probe.later_images)
        statistics.update(probe.segmentation.probabilities, errors)
        evidences.append(probe.evidence)
    decisive = [evidence for evidence in evidences if evidence.has_motion] or evidences
    is_stable = isinstance(method, Method) and method.has_stable_roles
    means = statistics.means()
    usual = moving_segments(means) if is_stable else ()
    counted = count_roles(method.num_segments, (usual or choose_grouping(each).segments for each in decisive))
    return replace(counted, object_segment=object_segment(means), evidence=means, is_stable=is_stable)


def probe_clips(
    method: Segmenter, reader: FrameReader, *, num_clips: int = MAX_CLIPS, device: str = "cpu"
) -> Iterator[ClipProbe]:
    """Probe evenly spaced clips among those with stored optical flow, or among all if none has any."""
    clips = [number for number, clip in enumerate(reader.clips) if _shortest_gap(clip)] or range(len(reader.clips))
    return (probe_clip(method, reader, clips[place], device) for place in spread(len(clips), num_clips))


def foreground_finder(model: LoadedModel, reader: PairReader, *, device: str = "cpu") -> Callable[[int], Tensor]:
    """Return a function from a clip's index to the foreground indicator [k] of the model's segments.

    Each clip is probed on first use and cached. The result depends only on the model and the clip.
    """

    @cache
    def find(clip: int) -> Tensor:
        chosen = foreground_of(model, probe_clip(model.method, reader, clip, device))
        return torch.tensor([float(segment in chosen) for segment in range(model.method.num_segments)])

    return find


def foreground_of(model: LoadedModel, probe: ClipProbe) -> tuple[int, ...]:
    """Return the model's foreground segments in a clip, chosen as in inference."""
    if model.method.foreground:
        return model.method.foreground
    evidence = copy(probe.evidence)
    count_merged(evidence, model.roles, probe.images, probe.segmentation, probe.flow)
    return choose_grouping(evidence, "motion", model.roles).segments


def spread(count: int, wanted: int) -> list[int]:
    """Return up to ``wanted`` evenly spaced indices of ``range(count)``."""
    return sorted(set(np.linspace(0, count - 1, min(count, wanted)).round().astype(int).tolist())) if count else []


def _shortest_gap(clip: ClipIndex) -> int | None:
    """Return the shortest gap over which the clip has optical flow, None when there is none."""
    return min((gap for gap in clip.gaps if abs(gap) < clip.num_frames), key=abs, default=None)


def _flow_of(pairs: Sequence[FramePair], device: str) -> Tensor | None:
    """Return the stored optical flow of the pairs, or compute it; None for frames too small for that."""
    if pairs[0].flow.numel():
        return torch.stack([pair.flow for pair in pairs]).to(device)
    if min(pairs[0].image.shape[1:]) < MIN_SIDE_PX:
        return None
    estimator = DisEstimator()
    codes = [(estimator.encode(pair.image), estimator.encode(pair.later_image)) for pair in pairs]
    return estimator.flow(codes).to(device)


@torch.no_grad()
def probe_clip(
    method: Segmenter, reader: PairReader, number: int, device: str, *, within: range | None = None
) -> ClipProbe:
    """Segment a few evenly spaced frames of a clip, or of its frames ``within``. Missing optical flow is computed."""
    clip = reader.clips[number]
    gap = _shortest_gap(clip)
    if clip.flow_stride > 1 and len(within or range(clip.num_frames)) < FRAMES_PER_CLIP * clip.flow_stride:
        gap = None  # too few keyframes
    step = gap or min(1, clip.num_frames - 1)
    parts: list[PairPart] = ["image", "flow"] if gap else ["image"]
    if step and (not gap or isinstance(method, FrameReconstructor)):
        parts.append("later_image")
    paired = clip.flow_frames(gap) if gap else range(clip.num_frames - step)
    candidates = [frame for frame in within or paired if frame in paired]
    frames = [candidates[place] for place in spread(len(candidates), FRAMES_PER_CLIP)]
    pairs = [reader.read_pair(number, frame, step or 1, parts) for frame in frames]
    images = torch.stack([pair.image for pair in pairs]).to(device).float()
    flow = _flow_of(pairs, device) if step else None
    segmentation = method.segment(images, flow)
    evidence = ClipEvidence(method.num_segments)
    size = (int(segmentation.probabilities.shape[-2]), int(segmentation.probabilities.shape[-1]))
    # area averages, as tasks/segmentation compares saliency with masks of the network's size
    saliency = None if flow is None else motion_saliency(F.interpolate(flow, size=size, mode="area"))
    evidence.update(segmentation.probabilities, saliency, resize_image(images, size))
    return ClipProbe(
        clip=number,
        frames=tuple(frames),
        images=images,
        later_images=torch.stack([pair.later_image for pair in pairs]).to(device) if "later_image" in parts else None,
        flow=flow,
        saliency=saliency,
        segmentation=segmentation,
        evidence=evidence,
    )

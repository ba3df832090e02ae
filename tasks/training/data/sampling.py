"""Which frame pair trains at which step: a pure function of (seed, step, slot).

There is no shuffled list and no state. So training can resume at any step, and the global batch is the same for any
number of workers: slot s of a batch belongs to rank s % world_size.

A clip is drawn uniformly (not in proportion to its length), then a gap, then a frame among those that have a frame
``gap`` later in the clip (GWM, section 4.1 and its released sampler). Of several datasets that train together, one is
drawn first, in proportion to its frames. (The released code counts only frames that have optical flow over the first
two gaps, up to 3 % fewer on SegTrackv2.)

A method whose samples are expensive to prepare trains on a limited number of frames, evenly spaced over and within the
clips, so that all its samples fit in the cache.

Draws use raw Philox words: NumPy promises that a bit generator's stream never changes, which it does not promise for
``Generator.integers``.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Literal

import numpy as np

from tasks.base.errors import DatasetError
from tasks.base.text import plural
from tasks.dataset.frames import ClipIndex
from tasks.dataset.recipe import flow_frames

GapSampling = Literal["uniform", "released"]

_DRAWS_PER_SAMPLE = 4
"""Draws per requested distinct sample. Draws repeat, and this many nearly exhaust a short clip."""


@dataclass(frozen=True, kw_only=True)
class SampleKey:
    """One training sample: indices of clip and frame, the frame gap, and whether it is mirrored."""

    clip: int
    frame: int
    gap: int
    flip: bool


@dataclass(frozen=True, kw_only=True)
class DrawnClip:
    """A clip to sample from. ``step`` is the frame stride, and ``odds`` holds (gap, cumulative probability) pairs."""

    clip: int
    num_frames: int
    step: int = 1
    flow_stride: int = 1
    odds: tuple[tuple[int, float], ...] = ()

    def frames(self, gap: int) -> range:
        """Return the frames that can be sampled with this gap, those whose partner lies within the clip."""
        paired = flow_frames(self.num_frames, gap, self.flow_stride)
        if self.flow_stride > 1:
            step = math.ceil(self.step / self.flow_stride)
            return paired[(step - 1) // 2 :: step] or paired[-1:]
        first = ((self.step - 1) // 2 - paired.start) % self.step  # all gaps get the same frames, and share features
        return paired[first :: self.step] or paired[-1:]


@dataclass(frozen=True, kw_only=True)
class SamplingPlan:
    """The sampling distribution. ``sets`` has one entry per dataset: (cumulative probability, its clips)."""

    seed: int
    flip: bool
    sets: tuple[tuple[float, tuple[DrawnClip, ...]], ...]


def plan_sampling(
    *,
    seed: int,
    clips: Sequence[ClipIndex],
    gaps: Sequence[int] | None,
    gap_sampling: GapSampling = "uniform",
    flip: bool = False,
    max_training_frames: int | None = None,
    reads_flow: bool = True,
) -> SamplingPlan:
    """Build the sampling distribution, leaving out clips that are too short for every gap.

    Args:
        gaps: for all clips; None uses each clip's own.
        max_training_frames: maximum number of distinct frames per gap; None allows all.
        reads_flow: draw only the pairs that have optical flow, in clips that store it for keyframes.

    Raises:
        DatasetError: if no clip is left.
    """
    by_set: dict[int, list[DrawnClip]] = {}
    for index, clip in enumerate(clips):
        weights = gap_weights(clip.gaps if gaps is None else gaps, gap_sampling)
        drawn = DrawnClip(clip=index, num_frames=clip.num_frames, flow_stride=clip.flow_stride if reads_flow else 1)
        odds = _cumulative({gap: weight for gap, weight in weights.items() if drawn.frames(gap)})
        if odds:
            by_set.setdefault(clip.dataset, []).append(replace(drawn, odds=odds))
    if not by_set:
        longest = max((clip.num_frames for clip in clips), default=0)
        shown = sorted({gap for clip in clips for gap in clip.gaps}) if gaps is None else gaps
        if clips and not shown:
            raise DatasetError(
                "the clips were ingested without optical flow, so they have no frame gaps of their own: "
                "leave data.gaps_from=experiment and set data.gaps"
            )
        raise DatasetError(
            f"no clip can be trained on: the longest of {len(clips)} has {plural(longest, 'frame')} and the gaps are "
            f"{tuple(shown)}; ingest longer clips or train with smaller gaps"
        )
    frames = [sum(clip.num_frames for clip in of_set) for of_set in by_set.values()]
    upto = (np.cumsum(frames) / sum(frames)).tolist()
    sets = [tuple(of_set) for of_set in by_set.values()]
    if max_training_frames is not None:
        sets = [_thinned(of_set, max(1, max_training_frames // len(sets))) for of_set in sets]
    return SamplingPlan(seed=seed, flip=flip, sets=tuple(zip(upto, sets, strict=True)))


def _thinned(clips: Sequence[DrawnClip], max_training_frames: int) -> tuple[DrawnClip, ...]:
    """Subsample to ``max_training_frames`` frames, evenly spaced over and within the clips."""
    kept = clips[:: math.ceil(len(clips) / max_training_frames)]
    of_each = max_training_frames // len(kept)
    return tuple(replace(clip, step=math.ceil(clip.num_frames / of_each)) for clip in kept)


def gap_weights(gaps: Sequence[int], gap_sampling: GapSampling) -> dict[int, float]:
    """Return the probability of each gap.

    uniform: as the paper says.
    released: as the authors' code draws. It picks one of the unordered pairs of gaps, taken in the order 1, 2, -1, -2,
    and trains on the first of the pair: +1 in 3 pairs of 6, +2 in 2, -1 in 1 and -2 in none. Gaps are put in that
    order (forwards, then backwards, near before far) whatever order they are given in.
    """
    if gap_sampling == "uniform" or len(gaps) <= 1:
        return {gap: 1 / len(gaps) for gap in gaps}
    ordered = sorted(gaps, key=lambda gap: (gap < 0, abs(gap)))
    num_pairs = len(ordered) * (len(ordered) - 1) // 2
    return {gap: (len(ordered) - 1 - place) / num_pairs for place, gap in enumerate(ordered)}


def sample_for(plan: SamplingPlan, *, step: int, slot: int) -> SampleKey:
    """Return the sample in ``slot`` of the global batch of ``step``; both count from 0."""
    words = np.random.Philox(np.random.SeedSequence((plan.seed, step, slot))).random_raw(5)
    # Uniform in [0, 1). The dataset's draw must stay last, or runs of earlier releases would resume on other samples.
    at_clip, at_gap, at_frame, at_flip, at_set = ((words >> np.uint64(11)) * 2.0**-53).tolist()
    clips = next((clips for cumulative, clips in plan.sets if at_set < cumulative), plan.sets[-1][1])
    clip = clips[int(at_clip * len(clips))]
    gap = next((gap for gap, cumulative in clip.odds if at_gap < cumulative), clip.odds[-1][0])
    frames = clip.frames(gap)
    frame = frames[int(at_frame * len(frames))]
    return SampleKey(clip=clip.clip, frame=frame, gap=gap, flip=plan.flip and at_flip < 0.5)


def distinct_samples(plan: SamplingPlan, num_wanted: int) -> tuple[SampleKey, ...]:
    """Return the first ``num_wanted`` distinct samples that are drawn, or fewer if there are not that many."""
    drawn = (sample_for(plan, step=0, slot=slot) for slot in range(_DRAWS_PER_SAMPLE * num_wanted))
    return tuple(dict.fromkeys(drawn))[:num_wanted]


def batch_for(
    plan: SamplingPlan, *, step: int, global_batch_size: int, rank: int = 0, world_size: int = 1
) -> tuple[SampleKey, ...]:
    """Return the samples of ``step`` that belong to ``rank``."""
    return tuple(sample_for(plan, step=step, slot=slot) for slot in range(rank, global_batch_size, world_size))


def random_seed_for(seed: int, step: int, rank: int) -> int:
    """Return the seed of torch's generators for one step of one worker, which makes dropout reproducible."""
    return int(np.random.SeedSequence((seed, step, rank)).generate_state(1, np.uint64)[0] >> np.uint64(1))


def _cumulative(weights: dict[int, float]) -> tuple[tuple[int, float], ...]:
    return _cumulative_of(tuple((gap, weight) for gap, weight in weights.items() if weight > 0))


@lru_cache(maxsize=64)
def _cumulative_of(weights: tuple[tuple[int, float], ...]) -> tuple[tuple[int, float], ...]:
    total = sum(weight for _, weight in weights)
    sums = np.cumsum([weight / total for _, weight in weights]).tolist() if weights else []
    return tuple((gap, upto) for (gap, _), upto in zip(weights, sums, strict=True))

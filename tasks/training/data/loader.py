"""The data loader: prefetches and stacks the batches that ``sampling.py`` selects.

A few threads read the frame pairs, mirror them, run the method's ``prepare``, cache the samples up to a memory limit,
and stack them. Threads are enough because the work is in OpenCV, zstd, numba and torch, which all release the GIL.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Generator, Sequence
from typing import Protocol

import torch
from torch import Tensor

from model.threads import mapped
from model.types import FramePair, PairPart
from tasks.base.errors import ConfigError, DatasetError
from tasks.dataset.frames import ClipIndex
from tasks.dataset.keyframes import read_view, renew_lease, training_views
from tasks.dataset.windows import Window
from tasks.experiment.config import DataConfig, ExperimentConfig
from tasks.training.data.sampling import SampleKey, batch_for, plan_sampling

Sample = dict[str, Tensor]

_RENEW_SECONDS = 3600


class SampleMaker(Protocol):
    """A method, or its training wrapper, which turns frame pairs into samples."""

    @property
    def reads(self) -> Sequence[PairPart]:
        """Parts of a frame pair that ``prepare`` needs."""
        ...

    def prepare(self, pair: FramePair) -> Sample:
        """Turn one frame pair into a sample."""
        ...


class PairReader(Protocol):
    """A source of frame pairs: datasets or rendered scenes."""

    @property
    def clips(self) -> tuple[ClipIndex, ...]:
        """The clips, in the order of their indices."""
        ...

    def require_gaps(self, gaps: tuple[int, ...]) -> None:
        """Raise DatasetError unless every clip has optical flow over all of ``gaps``."""
        ...

    def read_pair(self, clip: int, frame: int, gap: int, parts: Sequence[PairPart] = ...) -> FramePair:
        """Return ``parts`` of a frame and the one ``gap`` later."""
        ...


class SampleCache:
    """An in-memory cache of prepared samples, limited in bytes.

    Nothing is evicted: every sample is equally likely at every step, so no eviction policy would raise the hit rate.
    """

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._samples: dict[SampleKey, Sample] = {}
        self._lock = threading.Lock()
        self.num_bytes = 0

    def get(self, key: SampleKey) -> Sample | None:
        """Return the sample, or None if it is not cached."""
        return self._samples.get(key)

    def offer(self, key: SampleKey, sample: Sample) -> None:
        """Keep the sample if it fits."""
        size = sum(tensor.numel() * tensor.element_size() for tensor in sample.values())
        with self._lock:
            if key not in self._samples and self.num_bytes + size <= self._max_bytes:
                self._samples[key] = sample
                self.num_bytes += size


class TrainingLoader:
    """Yields the batches of one worker. The batch of a step is deterministic, so iteration can start at any step."""

    def __init__(
        self,
        reader: PairReader,
        method: SampleMaker,
        config: ExperimentConfig,
        *,
        rank: int = 0,
        world_size: int = 1,
        num_threads: int = 2,
        pin_memory: bool = False,
        is_sampled: bool = False,
    ) -> None:
        """``pin_memory`` puts batches in page-locked memory, so that copying them to a GPU overlaps with computing.

        ``is_sampled`` says that the reader has chosen its frames and gaps already, so that all of them are drawn.
        """
        batch_size = config.optimisation.global_batch_size
        if batch_size < world_size:
            raise ConfigError(
                f"global_batch_size={batch_size} can not be shared by {world_size} workers; expected a sample for each"
            )
        gaps = config.data.gaps if config.data.gaps_from == "experiment" and not is_sampled else None
        require_flow(reader, method.reads, config.data)
        self._reader = reader
        self._method = method
        self._batch_size = batch_size
        self._rank = rank
        self._world_size = world_size
        self._num_threads = num_threads
        self._pin_memory = pin_memory
        self._cache = SampleCache(config.data.cache_mb * 2**20)
        self._plan = plan_sampling(
            seed=config.optimisation.seed,
            clips=reader.clips,
            gaps=gaps,
            gap_sampling=config.data.gap_sampling,
            flip=config.data.horizontal_flip,
            max_training_frames=None if is_sampled else config.method.max_training_frames,
            reads_flow="flow" in method.reads,
        )

    def keys(self, step: int) -> tuple[SampleKey, ...]:
        """Return which samples this worker trains on at ``step``."""
        return batch_for(
            self._plan,
            step=step,
            global_batch_size=self._batch_size,
            rank=self._rank,
            world_size=self._world_size,
        )

    def batch(self, step: int) -> Sample:
        """Read and stack the batch of ``step``; every value gets a first dimension of local batch size."""
        samples = [self._sample(key) for key in self.keys(step)]
        stacked = {name: torch.stack([sample[name] for sample in samples]) for name in samples[0]}
        return {name: value.pin_memory() for name, value in stacked.items()} if self._pin_memory else stacked

    def iterate(self, start_step: int, stop_step: int) -> Generator[tuple[int, Sample], None, None]:
        """Yield (step, batch) for ``range(start_step, stop_step)``, prefetching the following batches.

        Close the generator when leaving the loop early; its threads keep reading until then.
        """
        steps = range(start_step, stop_step)
        yield from mapped(lambda step: (step, self.batch(step)), steps, self._num_threads + 1)  # one is being consumed

    def _sample(self, key: SampleKey) -> Sample:
        kept = self._cache.get(key)
        if kept is not None:
            return kept
        pair = self._reader.read_pair(key.clip, key.frame, key.gap, self._method.reads)
        sample = self._method.prepare(mirrored(pair) if key.flip else pair)
        self._cache.offer(key, sample)
        return sample


def require_flow(reader: PairReader, reads: Sequence[PairPart], config: DataConfig) -> None:
    """Raise DatasetError, with the command that adds it, if the data lacks optical flow that a method reads."""
    gaps = config.gaps if config.gaps_from == "experiment" else ()
    if "flow" in reads:
        reader.require_gaps(gaps)
    if "flow_back" in reads:
        reader.require_gaps(tuple(-gap for gap in gaps))


def mirrored(pair: FramePair) -> FramePair:
    """Flip a frame pair horizontally, which also negates the x component of its optical flow."""
    sign = torch.tensor([-1.0, 1.0])[:, None, None]
    return FramePair(
        gap=pair.gap,
        image=pair.image.flip(-1),
        later_image=pair.later_image.flip(-1),
        flow=pair.flow.flip(-1) * sign,
        flow_back=pair.flow_back.flip(-1) * sign,
        mask=pair.mask.flip(-1),
        pseudo_label=pair.pseudo_label.flip(-1),
        tokens=pair.tokens.flip(1),
    )


class KeyframeReader:
    """Presents each window as a clip, whose pairs at gap 1 are its cached views."""

    def __init__(self, windows: Sequence[Window], producer: str) -> None:
        self._views = [views for views in map(training_views, windows) if views]
        self._producer = producer
        self._windows = windows
        self._leased_at = -math.inf
        if not self._views:
            raise DatasetError("the dataset has only single images: expected videos, so ingest some")
        self.clips = tuple(ClipIndex(num_frames=len(views) + 1, gaps=(1,)) for views in self._views)

    def require_gaps(self, gaps: tuple[int, ...]) -> None:
        """Do nothing, since every view has its optical flow."""

    def read_pair(self, clip: int, frame: int, gap: int, parts: Sequence[PairPart] = ()) -> FramePair:
        """Return a view with all its parts. Reading keeps the lease on all views alive."""
        if time.monotonic() - self._leased_at > _RENEW_SECONDS:
            self._leased_at = time.monotonic()
            renew_lease(self._windows, self._producer)
        return read_view(self._views[clip][frame], self._producer)

"""The video predictor: runs the stages on each chunk, then turns their result into full-resolution masks."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.errors import InputError
from model.foreground import ClipEvidence
from model.masks import Ids, Image, downscale, label_mask, upsample_ids
from model.masks.soft import resize_mask
from model.methods.base import Segmenter
from model.threads import prefetched
from model.video._batching import batch_size, batches, in_parallel, uses_batches
from model.video._chunk import Chunk, ChunkResult, Networks, OnBatch
from model.video._config import PredictorConfig
from model.video._flow import ChunkFlow, batches_with_flow
from model.video._identities import ClipIdentities, RemovedTracks
from model.video.stages.refinement import LearnedRefinement

FRAME_RATE = 24.0
"""Frames per second that are assumed for footage that states none."""
_MAX_BATCH_PIXELS = 2**25  # of the frames that wait for the refiner on a GPU: 100 MB, or four frames of 4K


class MissingFramesError(InputError):
    """``render`` got fewer frames than were segmented."""


@dataclass(frozen=True, kw_only=True, eq=False)
class FramePrediction:
    """The result for one frame. H and W are the frame's size, h and w the networks' resolution."""

    soft_mask: Float[Tensor, "H W"]
    """Foreground probability after refinement."""
    mask: Bool[np.ndarray, "H W"]
    """Where that probability exceeds 0.5."""
    ids: Ids
    """[H, W]: 0 for the background, else the id of the pixel's object. uint8, or uint16 once a clip exceeds 255."""
    confidence: Mapping[int, float]
    """Confidence in 0..1 of each object of the chunk."""
    segments: Float[Tensor, "k h w"]
    """Probabilities of the k segments before refinement; ``chunk.grouping`` names the foreground among them."""
    chunk: ChunkResult
    """The chunk that the frame belongs to."""
    removed: RemovedTracks = field(default_factory=RemovedTracks)
    """The tracks that were too small or too short, up to this frame; the last frame has the totals of the clip."""


@dataclass(frozen=True, kw_only=True, eq=False)
class _CoarseFrame:
    """One frame of a chunk at the networks' resolution, with the ids of the clip."""

    chunk: ChunkResult
    segments: Tensor
    foreground: Tensor
    ids: Ids
    confidence: Mapping[int, float]
    removed: RemovedTracks


class VideoPredictor:
    """Segments and tracks the moving objects of a video, without labels or prompts.

    ``predict`` handles a single shot that is in memory. Longer footage takes two passes in bounded memory:
    ``segment_chunk`` for each shot or minute, possibly in parallel, and then ``render`` over all frames.

    Args:
        config: the stages and their thresholds, usually one of ``model.video.presets``.
        networks: the trained networks that the stages use.
    """

    def __init__(self, config: PredictorConfig, networks: Networks) -> None:
        self.config, self.networks = config, networks
        if isinstance(networks.segmenter, torch.nn.Module):
            networks.segmenter.to(networks.device).eval()

    def with_segmenter(self, segmenter: Segmenter) -> VideoPredictor:
        """Return the same predictor with another network in its first stage, such as one adapted to a clip."""
        return VideoPredictor(self.config, replace(self.networks, segmenter=segmenter))

    def predict(self, frames: Sequence[Image], frame_rate: float = FRAME_RATE) -> Iterator[FramePrediction]:
        """Yield the prediction for each RGB frame, uint8 [H, W, 3], of one shot. An image is a shot of one frame."""
        chunk = self.segment_chunk(frames, stride=self.config.flow.stride_for(len(frames), frame_rate))
        return self.render([chunk], frames, frame_rate=frame_rate)

    def segment_chunk(
        self,
        frames: Iterable[Image],
        *,
        stride: int = 1,
        on_batch: OnBatch | None = None,
        on_frames: Callable[[int], None] = lambda count: None,
        on_progress: Callable[[float], None] = lambda fraction: None,
    ) -> ChunkResult:
        """Run the stages on the frames of one chunk, which contains no cut. The frames are read once.

        Args:
            frames: RGB, uint8 [H, W, 3], all of one size.
            stride: from ``config.flow.stride_for``.
            on_batch: receives each batch that the first stage has segmented, with the network's output.
            on_frames: receives the number of frames read so far.
            on_progress: receives the finished fraction of the work that follows the reading.

        Raises:
            InputError: if there is no frame.
        """
        config, networks = self.config, self.networks
        chunk = Chunk(
            networks=networks,
            flow_config=config.flow,
            flow=ChunkFlow(config.flow.static_camera_speed),
            stride=stride if networks.flow_estimator else 1,
            evidence=ClipEvidence(networks.segmenter.num_segments),
            on_batch=on_batch,
        )
        small = (downscale(frame, config.max_side_px) for frame in frames)
        with prefetched(batches_with_flow(small, networks.flow_estimator, config.flow, chunk.stride)) as source:
            for batch in source:
                chunk.flow.extend(batch.flows)
                chunk.spacing.observe(batch)
                for stage in config.stages:
                    stage.observe(chunk, batch)
                del batch  # frees its frames before the next ones are read
                on_frames(chunk.num_frames)
        if not chunk.num_frames:
            raise InputError("the clip has no frames: expected at least one")
        done, total = 0.0, sum(stage.relative_cost for stage in config.stages) or 1.0
        for stage in config.stages:
            chunk.on_progress = _rescaled(on_progress, done / total, stage.relative_cost / total)
            stage.run(chunk)
            done += stage.relative_cost
        return ChunkResult(
            segments=chunk.segments,
            grouping=chunk.grouping,
            evidence=chunk.evidence,
            tracks=chunk.tracks,
            is_refined=chunk.is_refined,
            is_stills=chunk.spacing.is_stills,
            warning=chunk.warning,
        )

    def render(
        self,
        chunks: Iterable[ChunkResult],
        frames: Iterable[Image],
        *,
        frame_rate: float = FRAME_RATE,
        duplicates: Set[int] = frozenset(),
    ) -> Iterator[FramePrediction]:
        """Link the tracks of a clip's chunks, and yield a refined prediction for every frame.

        Args:
            chunks: in order. Each is taken only when its first frame is due, so it may be computed lazily.
            frames: all frames of the clip at full resolution.
            frame_rate: of the frames that were segmented.
            duplicates: indices of frames that were not segmented because they repeat the previous frame.

        Raises:
            MissingFramesError: if ``frames`` ends before the chunks do.
        """
        pairs = _with_images(self._coarse_frames(chunks, frame_rate), frames, duplicates)
        refinement, refiner = self.config.refinement, self.networks.refiner
        if refinement is None:
            return map(self._finish, pairs)
        if isinstance(refinement, LearnedRefinement) and refiner is not None and uses_batches(self.networks.device):
            return in_parallel(lambda each: _prediction(*each), self._refined_in_batches(pairs, refinement, refiner))
        return in_parallel(self._finish, pairs)

    def refine(self, image: Image, soft: Float[Tensor, "H W"]) -> Float[Tensor, "H W"]:
        """Return a soft mask of the image's size after the preset's refinement; unchanged if it has none."""
        refinement = self.config.refinement
        return soft if refinement is None else refinement.refine(image, soft, self.networks.refiner)

    def _coarse_frames(self, chunks: Iterable[ChunkResult], frame_rate: float) -> Iterator[_CoarseFrame]:
        identities = ClipIdentities(self.config.track_filter, frame_rate)
        latest_ids: Ids = np.ones((1, 1), np.uint8)  # foreground without a track joins the nearest earlier object
        for chunk in chunks:
            confidence = identities.add_chunk(chunk.tracks, is_stills=chunk.is_stills) if chunk.tracks else {}
            for index, segments in enumerate(chunk.segments):
                foreground = chunk.segments.group(index, chunk.grouping.segments)
                if chunk.tracks and chunk.tracks.is_exact:
                    ids, soft = identities.renumber(chunk.tracks.ids[index]), foreground.numpy()
                    foreground = torch.from_numpy(soft * ((ids > 0) | (soft <= 0.5)))
                    latest_ids = ids if ids.any() else latest_ids
                elif chunk.tracks:
                    ids, keep = identities.relabel(chunk.tracks.ids[index])
                    foreground = foreground * torch.from_numpy(keep)
                    latest_ids = ids if ids.any() else latest_ids
                yield _CoarseFrame(
                    chunk=chunk,
                    segments=segments,
                    foreground=foreground,
                    ids=latest_ids,
                    confidence=confidence,
                    removed=identities.removed,
                )

    def _finish(self, pair: tuple[_CoarseFrame, Image]) -> FramePrediction:
        coarse, image = pair
        soft = resize_mask(coarse.foreground, image.shape[:2])
        return _prediction(coarse, soft if coarse.chunk.is_refined else self.refine(image, soft))

    def _refined_in_batches(
        self, pairs: Iterable[tuple[_CoarseFrame, Image]], refinement: LearnedRefinement, refiner: torch.nn.Module
    ) -> Iterator[tuple[_CoarseFrame, Float[Tensor, "H W"]]]:
        for batch in batches(pairs, lambda pair: batch_size(self.networks.device, pair[1].shape, _MAX_BATCH_PIXELS)):
            unrefined = [(image, coarse.foreground) for coarse, image in batch if not coarse.chunk.is_refined]
            refined = refinement.refine_batch(unrefined, refiner)
            for coarse, image in batch:
                yield (
                    coarse,
                    resize_mask(coarse.foreground, image.shape[:2]) if coarse.chunk.is_refined else next(refined),
                )


def _prediction(coarse: _CoarseFrame, soft: Float[Tensor, "H W"]) -> FramePrediction:
    mask, tracks = soft.numpy() > 0.5, coarse.chunk.tracks
    return FramePrediction(
        soft_mask=soft,
        mask=mask,
        ids=(upsample_ids if tracks and tracks.is_exact else label_mask)(mask, coarse.ids),
        confidence=coarse.confidence,
        segments=coarse.segments,
        chunk=coarse.chunk,
        removed=coarse.removed,
    )


def _with_images(
    coarse_frames: Iterator[_CoarseFrame], images: Iterable[Image], duplicates: Set[int]
) -> Iterator[tuple[_CoarseFrame, Image]]:
    coarse = None
    for index, image in enumerate(images):
        coarse = coarse if index in duplicates else next(coarse_frames, None)
        if coarse is None:  # the footage has grown since it was segmented
            return
        yield coarse, image
    if next(coarse_frames, None) is not None:
        raise MissingFramesError("got fewer frames than were segmented: expected the same footage in both passes")


def _rescaled(on_progress: Callable[[float], None], start: float, span: float) -> Callable[[float], None]:
    return lambda fraction: on_progress(start + span * fraction)

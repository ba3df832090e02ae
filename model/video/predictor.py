"""The video predictor: runs a pipeline on each chunk, then turns its result into full-resolution masks."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from itertools import chain, groupby

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.errors import InputError
from model.masks.ids import label_mask, object_extents, upsample_ids
from model.masks.regions import regions_in
from model.masks.resize import downscale
from model.masks.shapes import Ids, Image, Mask
from model.masks.soft import resize_mask
from model.masks.upsampling import paint_regions, upsample_regions
from model.methods.base import Segmenter
from model.video.batching import in_parallel
from model.video.cache import MeasurementCache
from model.video.chunk import ChunkResult, Networks, Observer, OnBatch, OnProgress, Reference, SegmentChunk
from model.video.kinds import UNKNOWN, Kind, KindSampler
from model.video.presets import PredictorConfig
from model.video.realtime import StreamIdentities, StreamTracks
from model.video.refinement import View, refine_all, with_neighbours
from model.video.spool import FrameSpool
from model.video.tracking.identities import RemovedTracks

_MAX_KEPT_FRACTION = 0.1  # of an object's coarse area; with less, refinement has rejected the object


def find_remnants(refined: Ids, coarse: Ids, min_area_fraction: float) -> Mask | None:
    """Return the pixels of the objects that refinement has all but erased in a frame; None if there are none.

    The track filter judges the coarse masks, so it does not see these specks.

    Args:
        refined: The id map after refinement.
        coarse: The id map before it, at any resolution.
        min_area_fraction: The size limit of the track filter. Only an object that fell below it can be a remnant.
    """
    before = {number: extent.area / coarse.size for number, extent in object_extents(coarse).items()}
    remnants = [
        number
        for number, extent in object_extents(refined).items()
        if before.get(number, 0.0) >= min_area_fraction
        and extent.area / refined.size < min(min_area_fraction, _MAX_KEPT_FRACTION * before.get(number, 0.0))
    ]
    return np.isin(refined, remnants) if remnants else None


FRAME_RATE = 24.0
"""Frames per second that are assumed for footage that states none."""


class MissingFramesError(InputError):
    """``render`` got fewer frames than were segmented."""


@dataclass(frozen=True, kw_only=True, eq=False)
class FramePrediction:
    """The result for one frame. H and W are the frame's size, h and w the networks' resolution."""

    probability: Float[Tensor, "_ _"]
    """Of the foreground after refinement, at any resolution; ``soft_mask`` has it at the frame's."""
    mask: Bool[np.ndarray, "H W"]
    """Where that probability exceeds 0.5."""
    ids: Ids
    """[H, W]: 0 for the background, else the id of the pixel's object. uint8, or uint16 once a clip exceeds 255."""
    confidence: Mapping[int, float]
    """Confidence in 0..1 of each object of the chunk."""
    kinds: Mapping[int, Kind] = field(default_factory=dict)
    """The kind of each object of the chunk; empty if the model knows none."""
    chunk: ChunkResult
    """The chunk that the frame belongs to."""
    place: int
    """Of the frame in that chunk."""
    removed: RemovedTracks = field(default_factory=RemovedTracks)
    """The tracks that were too small or too short, up to this frame; the last frame has the totals of the clip."""
    is_sharp: bool = False
    """Whether the mask comes from background subtraction, and was therefore not refined."""

    @property
    def segments(self) -> Float[Tensor, "k h w"]:
        """Probabilities of the k segments before refinement; ``chunk.grouping`` names the foreground among them."""
        return self.chunk.segments[self.place]

    @property
    def soft_mask(self) -> Float[Tensor, "H W"]:
        """The foreground probability of each pixel."""
        size = self.mask.shape
        return self.probability if self.probability.shape == size else resize_mask(self.probability, size)


@dataclass(frozen=True, kw_only=True, eq=False)
class _CoarseFrame:
    """One frame of a chunk at the networks' resolution, with the ids of the clip."""

    chunk: ChunkResult
    place: int
    foreground: Tensor
    is_sharp: bool
    own_ids: Ids
    ids: Ids
    """Those of the latest frame that has any."""
    confidence: Mapping[int, float]
    kinds: Mapping[int, Kind]
    removed: RemovedTracks


class VideoPredictor:
    """Segments and tracks the moving objects of a video, without labels or prompts.

    ``predict`` handles a single shot that is in memory. Longer footage takes two passes in bounded memory:
    ``segment_chunk`` for each shot or minute, possibly in parallel, and then ``render`` over all frames.

    Args:
        config: the pipeline and its settings, usually one of ``model.video.presets``.
        networks: the trained networks that the pipeline uses.
        only: the kinds of the objects to keep; empty keeps all.
    """

    def __init__(self, config: PredictorConfig, networks: Networks, only: Collection[str] = ()) -> None:
        self.only = only
        self.config = config
        self.networks = networks
        if isinstance(networks.segmenter, torch.nn.Module):
            networks.segmenter.to(networks.device).eval()

    def with_segmenter(self, segmenter: Segmenter) -> VideoPredictor:
        """Return the same predictor with another ``Networks.segmenter``, such as one adapted to a clip."""
        return VideoPredictor(self.config, replace(self.networks, segmenter=segmenter), self.only)

    def with_cache(self, cache: MeasurementCache | None) -> VideoPredictor:
        """Return the same predictor, which shares its measurements with all others that use this cache."""
        return VideoPredictor(self.config, replace(self.networks, cache=cache), self.only)

    def predict(self, frames: Sequence[Image], frame_rate: float = FRAME_RATE) -> Iterator[FramePrediction]:
        """Yield the prediction for each RGB frame, uint8 [H, W, 3], of one shot. An image is a shot of one frame."""
        chunk = self.segment_chunk(frames, frame_rate=frame_rate)
        return self.render([chunk], frames, frame_rate=frame_rate)

    def segment_chunk(
        self,
        frames: Iterable[Image],
        *,
        frame_rate: float = FRAME_RATE,
        shot: SegmentChunk | None = None,
        memory: Sequence[Reference] | None = None,
        on_batch: OnBatch = lambda batch, segmentation: None,
        on_frames: Callable[[int], None] = lambda count: None,
        on_progress: OnProgress = lambda fraction: None,
    ) -> ChunkResult:
        """Run the pipeline on the frames of one chunk, which contains no cut. The frames are read once.

        Args:
            frames: RGB, uint8 [H, W, 3], all of one size.
            frame_rate: converts the settings' durations into frames.
            shot: for a pipeline with a state, the result of ``Pipeline.start_shot``, the same within a shot.
            memory: for the default pipeline, ``ChunkResult.references`` of the shot's previous chunk.
            on_batch: receives each batch that ``Networks.segmenter`` has segmented, with its output.
            on_frames: receives the number of frames that have passed that network.
            on_progress: receives the finished fraction of the work that follows.

        Raises:
            InputError: if there is no frame.
        """
        config = self.config
        sam2 = config.sam2
        stored = FrameSpool(as_jpeg=True)

        def images() -> Iterator[Image]:
            frame = None
            for frame in frames:
                if sam2:
                    stored.append(downscale(frame, sam2.max_side_px))
                yield downscale(frame, config.max_side_px)
            if frame is None:
                raise InputError("the clip has no frames: expected at least one")

        whole = Observer(on_batch=on_batch, on_frames=on_frames, on_progress=on_progress)
        observer = replace(whole, on_progress=whole.between(0.0, 0.5)) if sam2 else whole
        networks = self.networks if memory is None else replace(self.networks, references=memory)
        sampler = networks.kinds and KindSampler(networks.kinds)
        read = sampler.keeping(images()) if sampler else images()
        result = (shot or config.pipeline.segment)(read, frame_rate, networks, observer)
        if sam2:
            result = sam2.track(replace(result, kinds={}), stored, frame_rate, self.networks, whole.between(0.5, 1.0))
            result = replace(result, tracks=result.tracks.as_one()) if config.is_for_subject else result
        return replace(result, kinds=sampler.classify(result.tracks.ids)) if sampler and not result.kinds else result

    def render(
        self,
        chunks: Iterable[ChunkResult],
        frames: Iterable[Image],
        *,
        frame_rate: float = FRAME_RATE,
        duplicates: Set[int] = frozenset(),
        only: Container[int] | None = None,
    ) -> Iterator[FramePrediction]:
        """Link the tracks of a clip's chunks, and yield a refined prediction for every frame.

        Args:
            chunks: in order. Each is taken only when its first frame is due, so it may be computed lazily.
            frames: all frames of the clip at full resolution.
            frame_rate: of the frames that were segmented.
            duplicates: indices of frames that were not segmented because they repeat the previous frame.
            only: indices of the frames to yield, which saves refining the others; None yields all.

        Raises:
            MissingFramesError: if ``frames`` ends before the chunks do.
        """
        pairs = _with_images(self._coarse_frames(chunks, frame_rate), frames, duplicates)
        if only is not None:
            pairs = (pair for index, pair in enumerate(pairs) if index in only)
        predictions = self._at_full_size(pairs)
        return map(self._of_wanted_kinds, predictions) if self.only else predictions

    def _of_wanted_kinds(self, found: FramePrediction) -> FramePrediction:
        """Remove the other objects last, so that the masks and ids of these stay the same."""
        wanted = [number for number, kind in found.kinds.items() if kind.name in self.only]
        is_removed = found.mask & ~np.isin(found.ids, wanted)
        probability = found.soft_mask * torch.from_numpy(~is_removed)
        return replace(found, probability=probability, mask=found.mask & ~is_removed, ids=found.ids * ~is_removed)

    def _at_full_size(self, pairs: Iterable[tuple[_CoarseFrame, View]]) -> Iterator[FramePrediction]:
        if self.config.refinement is None:
            return map(_upsampled, pairs)
        runs = groupby(pairs, lambda pair: pair[0].is_sharp)
        return chain.from_iterable(in_parallel(_upsampled, run) if sharp else self._refined(run) for sharp, run in runs)

    def refine(self, view: View, soft: Float[Tensor, "H W"]) -> Float[Tensor, "H W"]:
        """Return a soft mask of the image's size after the preset's refinement; unchanged if it has none."""
        refinement = self.config.refinement
        return soft if refinement is None else refinement.refine(view, soft, self.networks.refiner)

    def _refined(self, pairs: Iterable[tuple[_CoarseFrame, View]]) -> Iterator[FramePrediction]:
        waiting: deque[_CoarseFrame] = deque()

        def masks() -> Iterator[tuple[View, Tensor]]:
            for coarse, view in pairs:
                waiting.append(coarse)
                yield view, coarse.foreground

        refined = refine_all(self.config.refinement, masks(), self.networks.refiner)
        return in_parallel(lambda each: self._without_remnants(*each), ((waiting.popleft(), soft) for soft in refined))

    def _without_remnants(self, coarse: _CoarseFrame, soft: Float[Tensor, "h w"]) -> FramePrediction:
        found = _prediction(coarse, soft)
        min_area = self.config.track_filter.min_area(coarse.chunk.tracks.zoom)
        if (remnants := find_remnants(found.ids, coarse.own_ids, min_area)) is None:
            return found
        keep = ~remnants
        return _prediction(coarse, soft * torch.from_numpy(keep), (found.mask & keep, found.ids * keep))

    def _coarse_frames(self, chunks: Iterable[ChunkResult], frame_rate: float) -> Iterator[_CoarseFrame]:
        identities = StreamIdentities(self.config.track_filter, frame_rate)
        latest_ids: Ids = np.ones((1, 1), np.uint8)  # foreground without a track joins the nearest earlier object
        named = dict[int, Kind]()  # an object keeps its kind in later chunks
        for chunk in chunks:
            confidence = identities.add_chunk(chunk.tracks, is_stills=chunk.is_stills)
            found = {identities.clip_id(local): kind for local, kind in chunk.kinds.items()}
            named = {number: kind for number, kind in found.items() if number and kind.name != UNKNOWN} | named
            numbers = {*confidence, *found} - {0} if self.networks.kinds else ()
            kinds = {number: named.get(number) or found.get(number, Kind(UNKNOWN, 0.0)) for number in numbers}
            for index in range(len(chunk.segments)):
                foreground = chunk.segments.group(index, chunk.grouping.segments)
                if chunk.tracks.is_exact:
                    ids = identities.renumber(chunk.tracks.ids[index])
                    soft = foreground.numpy()
                    foreground = torch.from_numpy(soft * ((ids > 0) | (soft <= 0.5)))
                else:
                    ids, keep = identities.relabel(chunk.tracks.ids[index])
                    foreground = torch.from_numpy(foreground.numpy() * keep)
                latest_ids = ids if ids.any() else latest_ids
                yield _CoarseFrame(
                    chunk=chunk,
                    place=index,
                    foreground=foreground,
                    is_sharp=index in chunk.sharp_frames,
                    own_ids=ids,
                    ids=latest_ids,
                    confidence=confidence,
                    kinds=kinds,
                    removed=identities.removed,
                )


def _upsampled(pair: tuple[_CoarseFrame, View]) -> FramePrediction:
    coarse, (image, _) = pair
    tracks = coarse.chunk.tracks
    if not (isinstance(tracks, StreamTracks) or (tracks.is_exact and not coarse.own_ids.any())):
        return _prediction(coarse, resize_mask(coarse.foreground, image.shape[:2]))
    ids = np.zeros(image.shape[:2], coarse.own_ids.dtype)
    objects = upsample_regions(regions_in(coarse.own_ids), coarse.foreground.numpy(), ids.shape)  # as for live input
    return _prediction(coarse, coarse.foreground, (paint_regions(objects, ids), ids))


def _prediction(
    coarse: _CoarseFrame, soft: Float[Tensor, "h w"], painted: tuple[Bool[np.ndarray, "H W"], Ids] | None = None
) -> FramePrediction:
    if painted is None:
        mask = soft.numpy() > 0.5
        painted = mask, (upsample_ids if coarse.chunk.tracks.is_exact else label_mask)(mask, coarse.ids)
    return FramePrediction(
        probability=soft,
        mask=painted[0],
        ids=painted[1],
        confidence=coarse.confidence,
        kinds=coarse.kinds,
        place=coarse.place,
        chunk=coarse.chunk,
        removed=coarse.removed,
        is_sharp=coarse.is_sharp,
    )


def _with_images(
    coarse_frames: Iterator[_CoarseFrame], images: Iterable[Image], duplicates: Set[int]
) -> Iterator[tuple[_CoarseFrame, View]]:
    coarse = None
    for index, view in enumerate(with_neighbours(images)):
        coarse = coarse if index in duplicates else next(coarse_frames, None)
        if coarse is None:  # the footage has grown since it was segmented
            return
        yield coarse, View(view.image) if coarse.chunk.is_stills else view
    if next(coarse_frames, None) is not None:
        raise MissingFramesError("got fewer frames than were segmented: expected the same footage in both passes")

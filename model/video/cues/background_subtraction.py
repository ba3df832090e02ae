"""Background subtraction: the network of the real-time model, with what only a whole clip allows."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import reduce
from itertools import pairwise
from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.masks.regions import components
from model.masks.resize import resize_area, resize_fast, resize_linear
from model.masks.shapes import Image, Mask
from model.masks.soft import resize_mask
from model.networks.foreground_network import CELL_PX, NUM_CELL_PLANES, ForegroundNetwork
from model.types import CLEAR_CHANGE
from model.video.background import EVEN_LEVELS, Background, estimate_background, evenly_spaced, is_featureless
from model.video.batching import in_parallel
from model.video.cache import MeasurementCache, cached
from model.video.camera import CameraEstimation, CameraMotion, Stretch, aligned_samples
from model.video.change import changes
from model.video.chunk import Chunk, ChunkMasks, OnProgress
from model.video.foreground import ForegroundDetection, ForegroundDetector, FrameForeground
from model.video.pacing import EVERY_FRAME, Pacer, Pacing
from model.video.plate import in_one_light
from model.video.spool import FrameSpool, ProbabilitySpool, packed_cells


class Found(NamedTuple):
    """The foreground of one frame."""

    mask: Float[Tensor, "H W"]
    cells: Float[Tensor, "6 h w"] | None = None
    """Its centres and boxes, as ``packed_cells``; None if no ``DetectorNetwork`` has drawn the mask."""

    @classmethod
    def of(cls, found: FrameForeground) -> Found:
        """Convert the output of ``ForegroundDetector``."""
        return cls(torch.from_numpy(found.probability), None if found.cells is None else packed_cells(found.cells))


class Pass:
    """A list of ``Found`` on disk."""

    def __init__(self, frames: Iterable[Found | None] = ()) -> None:
        self.masks = ProbabilitySpool()
        self._cells = ProbabilitySpool()
        self._has_cells = False
        self._skipped = set[int]()
        self.extend(frames)

    def extend(self, frames: Iterable[Found | None]) -> None:
        """Append frames of one size; None stands for a skipped one."""
        for found in frames:
            if found is None:
                self._skipped.add(len(self.masks))
                self.masks.repeat()
                self._cells.repeat()
                continue
            mask, cells = found
            self._has_cells |= cells is not None
            no_centres = torch.zeros(NUM_CELL_PLANES, *(side // CELL_PX for side in mask.shape))
            self.masks.extend([mask])
            self._cells.extend([no_centres if cells is None else cells])

    def __getitem__(self, place: int) -> Found:
        return Found(self.masks.group(place), self._cells[place] if self._has_cells else None)

    def as_chunk(self, camera: CameraMotion, sharp_frames: Iterable[int]) -> ChunkMasks:
        """Return a pass over all frames of a chunk."""
        return ChunkMasks(
            camera=camera,
            masks=self.masks,
            sharp_frames=frozenset(sharp_frames),
            cells=self._cells if self._has_cells else None,
            skipped=frozenset(self._skipped),
        )


def mean_of(passes: Sequence[Found]) -> Found:
    """Average the masks. A pass counts for the cells as far as it sees an object there."""
    masks = torch.stack([each.mask for each in passes])
    if not (known := [each.cells for each in passes if each.cells is not None]):
        return Found(masks.mean(0))
    cells = torch.stack(known)
    weights = torch.from_numpy(np.stack([resize_area(mask.numpy(), cells.shape[2:]) for mask in masks]))[:, None] + 1e-3
    return Found(masks.mean(0), (weights * cells).sum(0) / weights.sum(0))


def with_plain_plate(background: Background) -> Background:
    """Return the model of a featureless background, whose usual colour replaces what objects have always hidden."""
    plate, spread, support = (each.copy() for each in (background.plate, background.spread, background.support))
    is_hidden = support == 0
    plate[is_hidden] = np.median(plate, (0, 1))
    spread[is_hidden] = np.median(spread)
    support[is_hidden] = 255
    return Background(plate=plate, spread=spread, support=support)


def unlike_plain_plate(image: Image) -> Bool[np.ndarray, "h w"]:
    """Return the pixels that do not have the colour of the image's featureless background."""
    return np.asarray(np.abs(image - np.median(image[::4, ::4], (0, 1))).max(2) > EVEN_LEVELS)


_STILL_SECONDS = 0.5  # the time that is assumed between stills
_WARP_BLUR = 1.4  # objects must be so much larger to stand out against a plate that is warped in every frame
_MOSTLY = 0.8  # of the prior

_StartDetector = Callable[[Image], ForegroundDetector]
"""Returns a detector that knows the plate, given the frame that it will get first."""


@dataclass(frozen=True, kw_only=True)
class BackgroundSubtraction:
    """Runs ``ForegroundDetector`` over each static stretch, first alone and then with the other cues as its prior.

    The first run unites a forward and a backward pass that each start without a plate, because an object that one pass
    misses is learned as background. Its regions must change at some time, because a false one can sustain itself. The
    second run starts from the temporal median of the stretch without the objects found so far, and also goes both ways.
    Starting from the plain median was 8 J worse, because it absorbs slow objects.
    """

    detection: ForegroundDetection = field(default_factory=ForegroundDetection)
    """The working resolution, and which parts of a frame the network skips."""
    min_object_px: float = 8.0
    """If the typical object is smaller than a square of this side at the working resolution, that is raised."""
    close_up_area: float = 0.01
    """A stretch is a close-up, and gets no plate, if the background is never seen behind half of the prior's mask and
    behind this fraction of the frame. That does not apply if the first run has found the objects."""
    pacing: Pacing = field(default_factory=Pacing)
    """Which frames the second run analyses."""

    def find(self, chunk: Chunk, network: ForegroundNetwork) -> ChunkMasks:
        """Return what the network finds without a prior; nothing while the camera moves."""
        change = self._find(chunk, chunk.camera, network)
        camera = self.zoomed_camera(chunk, change.masks)
        return self._find(chunk, camera, network) if camera else change

    def zoomed_camera(self, chunk: Chunk, masks: ProbabilitySpool) -> CameraMotion | None:
        """Return the camera with larger images, if ``masks`` has small objects and the frames have more detail."""
        _, rows, columns = masks.frame_shape
        height, width = chunk.images[0].shape[:2]
        zoom = width / columns if self.detection.zooms else 1.0
        min_px = self.min_object_px * (1.0 if chunk.camera.is_static else _WARP_BLUR)
        if zoom < 1.4 or (typical_px := _typical_size_px(masks)) >= min_px:
            return None
        pixels = round(rows * columns * min(zoom, 2 * self.min_object_px / typical_px) ** 2)
        larger = replace(self.detection, max_pixels=pixels).working_size(height, width)
        return _resized(chunk.camera, chunk.images, larger)

    def _find(self, chunk: Chunk, camera: CameraMotion, network: ForegroundNetwork) -> ChunkMasks:
        masks = ProbabilitySpool()
        seconds = _frame_seconds(chunk)
        for stretch in camera.stretches:
            images = stretch.images
            if not stretch.is_static:
                masks.extend([torch.zeros(images[0].shape[:2])] * len(images))
                continue
            runs = (self._masks(each, seconds, network) for each in (images, images[::-1]))
            forward, backward = in_parallel(ProbabilitySpool, runs)
            united = (torch.maximum(mask, backward.group(~index)) for index, mask in enumerate(forward.groups()))
            masks.extend(united if chunk.is_burst else _changing(united, stretch, chunk.frame_rate))
        return ChunkMasks(camera=camera, masks=masks)

    def _masks(self, images: Sequence[Image], seconds: float, network: ForegroundNetwork) -> Iterator[Tensor]:
        detector = ForegroundDetector(network, self.detection, CameraEstimation())
        return (torch.from_numpy(detector.update(image, seconds).probability) for image in images)

    def follow(self, chunk: Chunk, known: ChunkMasks, network: ForegroundNetwork, done: OnProgress) -> ChunkMasks:
        """Return the foreground of the moving stretches, against a plate that follows the camera.

        ``known`` has a registered camera, and the other cues' masks. A second, backward run gained too little.
        """
        masks = ProbabilitySpool()
        for stretch in known.camera.stretches:
            if stretch.is_static:
                masks.extend([torch.zeros(stretch.images[0].shape[:2])] * len(stretch.frames))
                continue
            detector = ForegroundDetector(network, self.detection, CameraEstimation(), following=network)
            for frame, image, step in zip(stretch.frames, stretch.images, (None, *stretch.steps), strict=True):
                prior = known.masks.group(frame).numpy()
                found = detector.update(image, _frame_seconds(chunk), prior if prior.max() > 0.5 else None, step)
                masks.extend([torch.from_numpy(found.probability)])
                done(len(masks) / len(chunk))
        return ChunkMasks(camera=known.camera, masks=masks)

    def complete(
        self,
        chunk: Chunk,
        first: ChunkMasks,
        prior: Float[Tensor, "t h w"],
        network: ForegroundNetwork,
        done: OnProgress,
        in_place: Mask | None = None,
    ) -> ChunkMasks:
        """Return the foreground of every frame, given that of ``find`` and that of the other cues.

        The regions ``in_place`` are known to move, although they may hardly change.
        """
        result = Pass()
        sharp = set[int]()
        for stretch in first.camera.stretches:
            size = stretch.images[0].shape[:2]
            own = prior[stretch.frames.start : stretch.frames.stop]
            samples = evenly_spaced(len(own))
            found = [first.masks.group(stretch.frames[index]) for index in samples]
            if stretch.is_static and (start := self._from_plate(chunk, stretch, own[samples], found, network)):
                result.extend(self._both_ways(chunk, stretch, start, dict(enumerate(own)), done))
                sharp.update(stretch.frames)
            elif stretch.is_static and not chunk.is_burst:
                changing = _changing(own, stretch, chunk.frame_rate, in_place)
                result.extend(Found(resize_mask(mask, size)) for mask in changing)
            else:
                result.extend(Found(resize_mask(mask, size)) for mask in own)
            done(len(result.masks) / len(chunk))
        return result.as_chunk(first.camera, sharp)

    def complete_samples(
        self,
        chunk: Chunk,
        first: ChunkMasks,
        prior: Float[Tensor, "n h w"],
        network: ForegroundNetwork,
        done: OnProgress,
    ) -> ChunkMasks | None:
        """Do the same for a single static stretch, given only its ``evenly_spaced`` frames; None for a close-up."""
        camera = _camera_for(chunk, first.masks)
        (stretch,) = camera.stretches
        if not (start := self._from_plate(chunk, stretch, prior, list(first.masks.groups()), network)):
            return None
        priors = dict(zip(evenly_spaced(len(chunk)), prior, strict=True))
        return Pass(self._both_ways(chunk, stretch, start, priors, done)).as_chunk(camera, stretch.frames)

    def _from_plate(
        self,
        chunk: Chunk,
        stretch: Stretch,
        prior: Float[Tensor, "n h w"],
        first: Sequence[Float[Tensor, "H W"]],
        network: ForegroundNetwork,
    ) -> _StartDetector | None:
        """Estimate the plate of a stretch from the masks of its ``evenly_spaced`` frames; None for a close-up."""
        found = np.array([mask.numpy() > 0.5 for mask in first])
        known = np.array([resize_linear(mask.numpy(), found.shape[1:]) > 0.5 for mask in prior])
        excluded = known | found
        if chunk.is_burst:  # where that leaves no sample, the first run has marked a ghost
            excluded = np.where(excluded.all(0), known, excluded)
        samples, objects = aligned_samples(stretch, list(excluded), has_margin=not chunk.is_burst)
        samples = in_one_light(samples, objects)
        background = estimate_background(samples, objects)
        is_hidden = (known & (background.support == 0)).mean() > max(self.close_up_area, known.mean() / 2)
        if is_featureless(samples[::2]):
            background = with_plain_plate(background)
        elif is_hidden and (known & found).sum() < _MOSTLY * known.sum():
            return None

        def start(image: Image) -> ForegroundDetector:
            detector = ForegroundDetector(network, self.detection, CameraEstimation())
            detector.start_from(background, zip(samples, objects, strict=True), image)
            return detector

        return start

    def _both_ways(
        self, chunk: Chunk, stretch: Stretch, start: _StartDetector, priors: dict[int, Tensor], done: OnProgress
    ) -> Iterator[Found | None]:
        """Yield the mean of a forward and a backward run, and None for the frames that the forward run has skipped.

        ``priors`` has the other cues' masks by position.
        """
        images = stretch.images
        last = len(images) - 1
        size = images[0].shape[:2]
        seconds = _frame_seconds(chunk)
        samples = evenly_spaced(len(images))
        is_plain = is_featureless(np.stack([images[index] for index in samples[::2]]))
        pacer = Pacer(EVERY_FRAME if chunk.is_stills else self.pacing)
        analysed = list[int]()

        def update(detector: ForegroundDetector, index: int, previous: int) -> FrameForeground:
            has_prior = index in priors and priors[index].max() > 0.5  # the other cues miss tiny and faint objects
            prior = resize_linear(priors[index].numpy(), size) if has_prior else None
            if is_plain and prior is not None:  # there, optical flow spreads far beyond the object
                prior = prior * unlike_plain_plate(images[index])
            stride = abs(index - previous)
            return detector.update(images[index], stride * seconds, prior, stride=stride)

        def forwards() -> Iterator[FrameForeground]:
            detector = start(images[0])
            for index, image in enumerate(images):
                if pacer.is_due(image, seconds) or index in samples:
                    found = update(detector, index, analysed[-1] if analysed else -1)
                    pacer.observe(found.probability > 0.5, found.camera_px)
                    analysed.append(index)
                    done((stretch.frames.start + index / 2) / len(chunk))
                    yield found

        def backwards() -> Iterator[FrameForeground]:
            detector = start(images[last])
            for previous, index in pairwise([last + 1, *reversed(analysed)]):
                yield update(detector, index, previous)
                done((stretch.frames.start + last - index / 2) / len(chunk))

        forward, backward = (Pass(map(Found.of, run())) for run in (forwards, backwards))
        places = {index: place for place, index in enumerate(analysed)}
        for index in range(len(images)):
            yield mean_of([forward[places[index]], backward[~places[index]]]) if index in places else None


def confirmed_motion(motion: Float[Tensor, "t h w"], change: ChunkMasks) -> tuple[Tensor, Tensor]:
    """Return the motion masks without the regions in which the network sees nothing, and its masks at their size.

    Optical flow also marks foliage, rain and insects. It adds the parts of an object that the plate has absorbed.
    """
    kept = motion.clone()
    changes = motion.clone()
    for frame in (frame for stretch in change.camera.stretches if stretch.is_static for frame in stretch.frames):
        changes[frame] = resize_mask(change.masks.group(frame), motion.shape[1:])
        kept[frame] = _confirmed(motion[frame], (changes[frame] > 0.5).numpy())
    return kept, changes


def _changing(
    masks: Iterable[Tensor], stretch: Stretch, frame_rate: float, known: Mask | None = None
) -> Iterator[Float[Tensor, "h w"]]:
    """Yield the masks of a stretch without the regions that hardly ever change, which appearance alone has marked."""
    samples = [stretch.frames[index] for index in evenly_spaced(len(stretch.frames))]
    strongest = reduce(np.maximum, changes(CameraMotion((stretch,)), samples, frame_rate))
    for mask in masks:
        is_changed = resize_linear(strongest, mask.shape) > CLEAR_CHANGE
        yield _confirmed(mask, is_changed if known is None else is_changed | known)


def _confirmed(soft: Float[Tensor, "h w"], evidence: Mask) -> Float[Tensor, "h w"]:
    """Remove the regions of which less than a tenth has ``evidence``."""
    labels = cv2.connectedComponents((soft > 0.5).numpy().view(np.uint8))[1].ravel()
    is_kept = 10 * np.bincount(labels, evidence.ravel()) > np.bincount(labels)
    is_kept[0] = True
    return soft * torch.from_numpy(is_kept[labels]).view(soft.shape)


def cached_masks(
    cache: MeasurementCache | None, chunk: Chunk, inputs: tuple[object, ...], run: Callable[[], ChunkMasks | None]
) -> ChunkMasks | None:
    """Return a run of background subtraction on a chunk, which otherwise depends only on ``inputs``."""
    if cache is None:
        return run()

    def without_camera() -> tuple[ProbabilitySpool, ProbabilitySpool | None, list[int], list[int]] | None:
        found = run()
        return (found.masks, found.cells, sorted(found.sharp_frames), sorted(found.skipped)) if found else None

    if (stored := cached(cache, (chunk.key, *inputs), without_camera)) is None:
        return None
    masks, cells, sharp, skipped = stored
    camera = _camera_for(chunk, masks)
    return ChunkMasks(
        camera=camera, masks=masks, cells=cells, sharp_frames=frozenset(sharp), skipped=frozenset(skipped)
    )


def _camera_for(chunk: Chunk, masks: ProbabilitySpool) -> CameraMotion:
    """Return the chunk's camera with its images at the size of the masks."""
    _, rows, columns = masks.frame_shape
    camera = chunk.camera
    return camera if camera.num_pixels == rows * columns else _resized(camera, chunk.images, (rows, columns))


def _frame_seconds(chunk: Chunk) -> float:
    return max(1 / chunk.frame_rate, _STILL_SECONDS * chunk.is_burst)


def _typical_size_px(masks: ProbabilitySpool) -> float:
    """Return the side of a square with the area of the component that holds the median foreground pixel."""
    regions = (components(masks.group(index).numpy() > 0.5, 4)[1] for index in evenly_spaced(len(masks)))
    areas = np.sort([region.area for each in regions for region in each])
    return float(areas[np.searchsorted(areas.cumsum(), areas.sum() / 2)] ** 0.5) if len(areas) else float("inf")


def _resized(camera: CameraMotion, images: Sequence[Image], size: tuple[int, int]) -> CameraMotion:
    frames = FrameSpool(as_jpeg=False)
    scale = np.divide(size, camera.size)[::-1]
    for image in images:
        frames.append(resize_fast(image, size))
    factors = scale[:, None] / np.append(scale, 1)
    return CameraMotion(
        tuple(
            Stretch(
                frames=each.frames,
                images=frames[each.frames.start : each.frames.stop],
                samples=each.samples and {index: transform * factors for index, transform in each.samples.items()},
            )
            for each in camera.stretches
        )
    )

"""Background subtraction: with a static camera, a learned comparison with the empty scene finds small objects too."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

import cv2
import numpy as np
import torch
from jaxtyping import Float, Int, UInt8
from torch import Tensor

from model.masks import Image
from model.masks.soft import resize_mask
from model.video._batching import batch_size, batches, run_batch
from model.video._chunk import Chunk, Networks, OnProgress
from model.video._spool import ProbabilitySpool
from model.video.background import Background, network_input
from model.video.cues._region_fusion import CellMaps, RegionFusion
from model.video.foreground import ForegroundDetection
from model.video.scene_context import SceneContext

_CELL_PX = 4


@dataclass(frozen=True, kw_only=True, eq=False)
class Change:
    """The foreground of a chunk after background subtraction."""

    masks: ProbabilitySpool
    sharp_frames: set[int]
    """The frames whose masks come from the plate. The others show a close-up or a moving camera, and need refining."""


@dataclass(frozen=True, kw_only=True)
class BackgroundSubtraction:
    """Compares the frames of each static stretch with the empty scene.

    The background model is a temporal median that leaves out the *prior*, the foreground of the other cues, so an
    object that pauses is not absorbed. ``ChangeNetwork`` fuses the difference to it with the differences to
    neighbouring frames and with the prior. The model is then estimated again without the objects that the network
    found; doing so three times was 4 J worse. ``RegionFusion`` keeps the prior where that is more reliable.
    """

    detection: ForegroundDetection = field(default_factory=ForegroundDetection)
    """The working resolution."""
    max_pixels: int = 240 * 426
    """Frames are resized to this many pixels."""
    max_enlargement: float = 2.0
    """Smaller frames are enlarged by at most this factor."""
    flat_gradient: int = 4
    """An area is flat if its 3 x 3 neighbourhoods span at most this many grey levels after a slight blur."""
    min_flat_inside: float = 0.3
    """A flat area of which a mask covers less than this fraction is background."""
    regions: RegionFusion = field(default_factory=RegionFusion)
    """Decides where the prior stays."""

    def resize(self, image: Image) -> Image:
        """Return a frame at the resolution that ``segment`` expects of the camera's stretches."""
        scale = min(self.max_enlargement, (self.max_pixels / (image.shape[0] * image.shape[1])) ** 0.5)
        size = [max(1, round(side * scale)) for side in image.shape[1::-1]]
        return np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_AREA if scale < 1 else cv2.INTER_CUBIC))

    def segment(
        self,
        chunk: Chunk,
        prior: Float[Tensor, "t h w"],
        has_appearance: bool,
        networks: Networks,
        on_progress: OnProgress,
    ) -> Change:
        """Return the foreground of every frame. ``has_appearance`` tells whether the prior is more than motion."""
        if networks.change is None or (chunk.is_burst and not has_appearance and _trusts_flow(chunk, prior)):
            return Change(masks=ProbabilitySpool(prior), sharp_frames=set())
        if chunk.is_burst and not has_appearance:  # failed flow also marks where an object was
            prior = torch.zeros_like(prior)
        masks, sharp = ProbabilitySpool(), set[int]()
        for stretch in chunk.camera.stretches:
            own = prior[stretch.frames.start : stretch.frames.stop]
            resized = (resize_mask(mask, stretch.images[0].shape[:2]) for mask in own)
            if not stretch.is_static:
                masks.extend(resized)
                continue
            context, changes = SceneContext(stretch), ProbabilitySpool()
            priors = ProbabilitySpool(map(self._without_halo, resized, stretch.images))
            background = _background(chunk, context, priors, networks)
            found = _detect(chunk, context, priors, background, range(len(own)), networks)
            for mask in map(self._without_halo, found, stretch.images):
                changes.extend([mask])
                on_progress((len(masks) + len(changes)) / len(chunk))
            fused, close_up = self._fuse(priors, changes, stretch.images, background, is_stills=chunk.is_stills)
            masks.extend(fused)
            sharp.update(stretch.frames if close_up < 0.5 else ())
        return Change(masks=masks, sharp_frames=sharp)

    def _fuse(
        self,
        priors: ProbabilitySpool,
        changes: ProbabilitySpool,
        frames: Sequence[Image],
        background: Background,
        *,
        is_stills: bool,
    ) -> tuple[Iterable[Float[Tensor, "h w"]], float]:
        """Return the change or the prior, by region, and the fraction of the prior that is a close-up."""
        maps = CellMaps(
            change=np.stack([_cells(255 * (mask > 0.5).byte().numpy()) for mask in changes.groups()]),
            prior=np.stack([_cells(255 * (mask > 0.5).byte().numpy()) for mask in priors.groups()]),
            edges=np.stack([_cells(_gradient(frame)) for frame in frames]),
            plate_edges=_cells(_gradient(background.plate)),
            hidden=_cells(background.support) == 0,
        )
        takes_prior, close_up = self.regions.select(maps, is_stills=is_stills)
        size = frames[0].shape[1::-1]
        chosen = (cv2.resize(each.view(np.uint8), size, interpolation=cv2.INTER_NEAREST) > 0 for each in takes_prior)
        return map(torch.where, map(torch.from_numpy, chosen), priors.groups(), changes.groups()), close_up

    def _flat_areas(self, frame: Image) -> Int[np.ndarray, "h w"]:
        """Label the connected areas without any edge; 0 elsewhere."""
        is_flat = _gradient(np.asarray(cv2.GaussianBlur(frame, (0, 0), 1.0), np.uint8)) <= self.flat_gradient
        return np.asarray(cv2.connectedComponents(is_flat.view(np.uint8), connectivity=4)[1])

    def _without_halo(self, mask: Float[Tensor, "h w"], frame: Image) -> Float[Tensor, "h w"]:
        """Remove the parts of a mask that no edge separates from a flat background, such as asphalt or sky."""
        inside = (mask > 0.5).numpy()
        if not inside.any():
            return mask
        areas = self._flat_areas(frame)
        sizes = np.bincount(areas.ravel())
        keep = np.bincount(areas[inside], minlength=len(sizes)) >= self.min_flat_inside * sizes
        keep[0] = True
        return mask * torch.from_numpy(keep[areas])


def _trusts_flow(chunk: Chunk, motion: Float[Tensor, "t h w"]) -> bool:
    """Return whether a burst keeps its motion masks: its median absorbs slow objects, and needs three frames."""
    return len(chunk) < 3 or (bool((motion > 0.5).any()) and not chunk.flow.fails)


def _background(chunk: Chunk, context: SceneContext, priors: ProbabilitySpool, networks: Networks) -> Background:
    has_margin = not chunk.is_burst  # a burst has no samples to spare
    known = [priors.group(index).numpy() > 0.5 for index in context.samples]
    first = context.background(known, has_margin=has_margin)
    found = _detect(chunk, context, priors, first, context.samples, networks)
    return context.background([a | (b.numpy() > 0.5) for a, b in zip(known, found, strict=True)], has_margin=has_margin)


def _detect(
    chunk: Chunk,
    context: SceneContext,
    priors: ProbabilitySpool,
    background: Background,
    indices: Sequence[int],
    networks: Networks,
) -> Iterator[Float[Tensor, "h w"]]:
    """Yield the change network's mask of each of these frames."""
    network, is_stills = networks.change, chunk.is_stills
    assert network is not None

    def inputs_of(index: int) -> list[UInt8[Tensor, "11 h w"]]:
        frame, neighbours, here = context.aligned(index, background, is_stills=is_stills)
        assert here is not None
        return [torch.from_numpy(network_input(frame, neighbours, here, priors.group(index).numpy()))]

    for batch in batches(indices, batch_size(networks.device, context.frames[0].shape)):
        yield from run_batch(lambda inputs: network(inputs).sigmoid(), list(map(inputs_of, batch)), networks.device)


def _gradient(image: Image) -> UInt8[np.ndarray, "h w"]:
    red, green, blue = cv2.split(cv2.morphologyEx(image, cv2.MORPH_GRADIENT, np.ones((3, 3), np.uint8)))
    return np.asarray(cv2.max(cv2.max(red, green), blue), np.uint8)


def _cells(image: UInt8[np.ndarray, "H W"]) -> UInt8[np.ndarray, "h w"]:
    size = [max(1, side // _CELL_PX) for side in image.shape[::-1]]
    return np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_AREA), np.uint8)

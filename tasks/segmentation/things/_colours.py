"""Masks of what moves, corrected by a network that is fitted to the colours of the clip (model/fitting.py).

::

    masks of what moves ---------------------------------+-> mean -> Otsu's threshold -> soft masks
       |                                                 |
       +-> dense CRF -> targets -> network               |
    all frames, reduced ---------> network --------------+

It needs no pretrained weights. The time of the fit does not depend on the clip's length. Memory does, so long clips
come in pieces.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

import cv2
import torch
from jaxtyping import Float
from torch import Tensor

from model.fitting import ClipNetwork, FitOptions, centred, fit_clip, otsu_threshold
from model.images import similar_size
from tasks.compute import mapped
from tasks.segmentation.masks import MaskRefiner, resized
from tasks.segmentation.motion import NeighbourFlows, Surroundings, moving_share
from tasks.visualisation.pictures import Picture

FIT_SIZE = (128, 224)
"""Rows and columns that the network sees of a 16:9 video; others have as many pixels."""

REFINED_SIDE = 427
"""Longer side at which the dense CRF refines targets: half of DAVIS at 480p, for a quarter of the time."""

MOST_GROWTH = 5.0
"""Times the area that moves: a fitted network that marks more has learnt the background, and is not used."""

_AT_ONCE = 16


class ColourFit:
    """One clip's frames, and the network that is fitted to them."""

    seen: Surroundings | None = None

    def __init__(self, options: FitOptions, refiner: MaskRefiner, device: torch.device) -> None:
        self._options, self._refiner, self._device = options, refiner, device
        self._watched = _WatchedFrames(options.num_frames)

    def watch(self, frames: Iterable[Picture]) -> Iterator[Picture]:
        """Yield the frames as they are, and copy them."""
        return self._watched.watch(frames)

    def find(
        self,
        moving: Float[Tensor, "t h w"],
        flows: NeighbourFlows,
        on_progress: Callable[[float], None],
        *,
        is_guess: bool = False,
    ) -> Float[Tensor, "t h w"]:
        """Return soft masks that agree with what moves and with the colours of the clip; none for a guess."""
        if is_guess or not moving.any():
            return torch.zeros_like(moving)
        size = self._watched.size
        return self._fit(torch.stack([resized(mask, size) for mask in moving]), self._watched, on_progress)

    def _fit(self, before: Tensor, watched: _WatchedFrames, on_fit: Callable[[float], None]) -> Tensor:
        """Return soft masks [t, h, w] that agree with ``before`` and with the colours of the clip."""
        options, images = self._options, torch.stack(watched.small)
        chosen = torch.tensor(list(watched.large))
        total, done = options.first_steps + options.second_steps, 0

        def step() -> None:
            nonlocal done
            done += 1
            on_fit(done / total)

        with torch.random.fork_rng():
            torch.manual_seed(options.seed)
            network = ClipNetwork(options.base_channels).to(memory_format=torch.channels_last).to(self._device)
        shown = images[chosen].to(self._device)
        first, moving = before[chosen], moving_share((before > 0.5).float().mean((1, 2)))
        targets = ((first + self._refined(watched, first)) / 2).to(self._device)
        weights = moving[chosen]
        fit_clip(
            network,
            shown,
            targets,
            options,
            num_steps=options.first_steps,
            scale=options.first_scale,
            weights=weights,
            on_step=step,
        )
        if options.second_steps:
            agreed = _mixed(first, _predicted(network, shown), weights)
            targets = self._refined(watched, agreed).to(self._device)
            fit_clip(network, shown, targets, options, num_steps=options.second_steps, on_step=step)
        mixed = _mixed(before, _predicted(network, images), moving)
        fitted = centred(mixed, otsu_threshold(mixed))
        return fitted if (fitted > 0.5).sum() <= MOST_GROWTH * (before > 0.5).sum() else before

    def _refined(self, watched: _WatchedFrames, soft: Tensor) -> Tensor:
        """Refine soft masks of the large frames by a dense CRF."""

        def refine(pair: tuple[Picture, Tensor]) -> Tensor:
            frame, mask = pair
            return resized(self._refiner.soft_mask(frame, resized(mask, frame.shape[:2])), watched.size)

        pairs = zip(watched.large.values(), soft, strict=True)
        return torch.stack(list(mapped(refine, pairs, self._refiner.num_threads)))


class _WatchedFrames:
    """Copies of the frames that stream by: all of them small, and some, evenly spread, large enough for the CRF."""

    def __init__(self, num_large: int) -> None:
        self.small: list[Tensor] = []
        self.large: dict[int, Picture] = {}
        self._num_large, self._stride = num_large, 1

    @property
    def size(self) -> tuple[int, int]:
        """Rows and columns of the small copies."""
        return int(self.small[0].shape[1]), int(self.small[0].shape[2])

    def watch(self, frames: Iterable[Picture]) -> Iterator[Picture]:
        """Yield the frames as they are, and copy them."""
        for index, frame in enumerate(frames):
            height, width = frame.shape[:2]
            size = similar_size(height, width, FIT_SIZE)
            small = cv2.resize(frame, size[::-1], interpolation=cv2.INTER_AREA)
            self.small.append(torch.from_numpy(small).permute(2, 0, 1))
            if index % self._stride == 0:
                self._keep(index, frame)
            yield frame

    def _keep(self, index: int, frame: Picture) -> None:
        height, width = frame.shape[:2]
        scale = min(1.0, REFINED_SIDE / max(height, width))
        size = (max(1, round(width * scale)), max(1, round(height * scale)))
        self.large[index] = cv2.resize(frame, size, interpolation=cv2.INTER_AREA)
        if len(self.large) > 2 * self._num_large:  # every second one goes, so that they stay evenly spread
            self._stride *= 2
            self.large = {kept: picture for kept, picture in self.large.items() if kept % self._stride == 0}


def _mixed(
    before: Float[Tensor, "t h w"], predicted: Float[Tensor, "t h w"], moving: Float[Tensor, " t"]
) -> Float[Tensor, "t h w"]:
    """Average masks from motion and those of the network, which stands alone where nothing moves."""
    share = moving[:, None, None] / 2
    return share * before + (1 - share) * predicted


@torch.no_grad()
def _predicted(network: ClipNetwork, images: Tensor) -> Tensor:
    """Average what the network makes of each image and of its mirror image, which is worth 0.3 J."""
    device, masks = next(network.parameters()).device, []
    for batch in images.split(_AT_ONCE):
        shown = batch.to(device).float()
        masks.append(((network(shown) + network(shown.flip(-1)).flip(-1)) / 2).cpu())
    return torch.cat(masks)

"""The network that turns a coarse mask into one that follows the edges of its image."""

from __future__ import annotations

from typing import cast

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

from model.networks.small_unet import SmallUNet, folded

_NUM_FEATURES = 14
_WIDTHS = (24, 48, 80, 128)
_NUM_BINS = 16  # per axis of the colour histograms
_CELL_PX = 8
_WINDOW_CELLS = (3, 9)  # sides of the windows of the local colour means


class MaskRefiner(SmallUNet):
    """Sees an image, a coarse mask, colour models fitted to that mask, and ``motion_evidence``.

    It is trained on composites with exact masks (``recipes/mask_refiner.py``), from which it learns to
    complete thin parts and to remove shadows and background between limbs.
    """

    def __init__(self) -> None:
        super().__init__(_NUM_FEATURES, _WIDTHS)

    def forward(
        self, images: Float[Tensor, "b 3 h w"], masks: Float[Tensor, "b h w"], motion: Float[Tensor, "b 3 h w"]
    ) -> Float[Tensor, "b h w"]:
        """Return foreground logits for RGB images in 0..255 and soft masks, with sides that are multiples of 16."""
        with torch.autocast(images.device.type, enabled=False):  # bfloat16 is too coarse for the colour models
            features = torch.cat([_features(images, masks[:, None]), motion], 1)
        return self.logits(features).float() + 4 * masks - 2

    def folded(self) -> MaskRefiner:
        """Return a faster copy for inference, whose first convolution also does the pixel unshuffling."""
        network = folded(self)
        first = cast(nn.Conv2d, network.get_submodule("stem.0.0"))
        first.weight.data = first.weight.reshape(-1, _NUM_FEATURES, 2, 2)
        first.stride = (2, 2)
        network.unshuffle = nn.Identity()
        return network


def _features(images: Float[Tensor, "b 3 h w"], masks: Float[Tensor, "b 1 h w"]) -> Float[Tensor, "b 11 h w"]:
    """Return the image in opponent colours, its edges, the mask, and each pixel's fit to the colour models."""
    # The square root separates dark objects from their shadows.
    red, green, blue = (images.contiguous() / 255).sqrt_().unbind(1)
    colours = torch.stack([(red + green + blue) / 1.5 - 1.2, 4 * (red - green), 2 * (red + green) - 4 * blue], 1)
    padded = F.pad(colours, (1, 1, 1, 1), mode="replicate")
    across = padded[..., 1:-1, 2:] - padded[..., 1:-1, :-2]
    down = padded[..., 2:, 1:-1] - padded[..., :-2, 1:-1]
    edges = across.square_().add_(down.square_()).sum(1, keepdim=True).sqrt_().sqrt_()
    weights = torch.cat([masks, 1 - masks], 1).square_().square_()  # uncertain pixels hardly count
    parts = [2 * colours, 4 * edges - 1, 4 * masks - 2, _histogram_log_ratios(colours, weights)]
    return torch.cat([*parts, *_local_distances(colours, weights)], 1)


def _histogram_log_ratios(colours: Float[Tensor, "b 3 h w"], weights: Float[Tensor, "b 2 h w"]) -> Tensor:
    """Return the log likelihood ratio [b, 2, h, w] of foreground and background: by a smoothed and a raw histogram."""
    centred = colours - colours.mean((2, 3), keepdim=True)
    spread = centred.square().mean((2, 3), keepdim=True).sqrt() + 0.03
    first, second, third = (centred * (3 / spread) + _NUM_BINS / 2).clamp(0, _NUM_BINS - 1).long().flatten(2).unbind(1)
    bins = ((first * _NUM_BINS + second) * _NUM_BINS + third)[:, None].expand(-1, 2, -1)
    counts = weights.new_zeros(len(bins), 2, _NUM_BINS**3).scatter_add_(2, bins, weights.flatten(2))
    raw = counts / (counts.sum(2, keepdim=True) + 1)
    smoothed = F.avg_pool3d(raw.unflatten(2, (_NUM_BINS,) * 3), 3, 1, 1).flatten(2)
    ratios = torch.stack([-(each + 1e-4).log().diff(dim=1)[:, 0] for each in (smoothed, raw)], 1)
    return ratios.gather(2, bins).view_as(weights) / 3


def _local_distances(colours: Float[Tensor, "b 3 h w"], weights: Float[Tensor, "b 2 h w"]) -> list[Tensor]:
    """Return each pixel's distances [b, 2, h, w] to the mean foreground and background colour in each window."""
    weights = weights + 1e-4
    weighted = (weights[:, :, None] * colours[:, None]).flatten(1, 2)
    sums = torch.cat([F.avg_pool2d(each, _CELL_PX) for each in (weights, weighted)], 1)
    distances = []
    for side in _WINDOW_CELLS:
        total, summed = F.avg_pool2d(sums, side, 1, side // 2).split([2, 6], 1)
        means = _upsampled(summed.unflatten(1, (2, 3)) / total[:, :, None])
        distances.append(4 * means.sub_(colours[:, None]).square_().sum(2).sqrt_().sqrt_() - 2)
    return distances


def _upsampled(cells: Float[Tensor, "*b rows columns"]) -> Float[Tensor, "*b h w"]:
    """Interpolate bilinearly by a matrix product per axis. ``F.interpolate`` is slower for so few channels."""
    identities = (torch.eye(side, dtype=cells.dtype, device=cells.device)[None] for side in cells.shape[-2:])
    rows, columns = (F.interpolate(each, scale_factor=_CELL_PX, mode="linear")[0] for each in identities)
    return rows.T @ cells @ columns

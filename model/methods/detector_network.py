"""The network of a trained detector: ``DetectorNetwork`` on a frame and a plate, without any state of its own."""

from __future__ import annotations

from collections.abc import Mapping
from typing import cast

import torch
from jaxtyping import Float, Num
from torch import Tensor, nn

from model.networks.foreground_network import DetectorNetwork, Objects, instances_in

# The planes of ``RunningPlate.features`` that a frame and a plate determine: the frame's colours, the plate's
# brightness, their signed differences, and the largest of those. The constants are the ones used there.
_PLANES = (0, 1, 2, 3, 4, 5, 6, 9)
_SETTLED_PLANE = 12
_SETTLED = 0.7
_CONTRAST = 0.4
_GAIN = (0.8, 4.0)
_USUAL_DEVIATION = 0.1


def tone_of(images: Num[Tensor, "b H W 3"]) -> Float[Tensor, "b 2"]:
    """Return the mean logarithmic brightness of each frame, and the factor that gives it a standard contrast."""
    grey = _levels(images[:, ::8, ::8].float().mean(3))
    gain = (_CONTRAST / (grey.std((1, 2)) + 1e-3)).clamp(*_GAIN)
    return torch.stack([grey.mean((1, 2)), gain], 1)


class FrameDetector(DetectorNetwork):
    """Finds the objects of a frame by their appearance, and by how they differ from a plate.

    A frame without a plate is its own. Frames are independent of each other, so they can be batched.
    """

    def __init__(self, width: int = 1) -> None:
        super().__init__(width)
        self.stem[0] = nn.Conv2d(len(_PLANES), cast(nn.Conv2d, self.stem[0]).out_channels, 2, 2, bias=False)
        self.cell_head.requires_grad_(False)  # its ghosts and boxes are not used

    def find(
        self, images: Num[Tensor, "b H W 3"], plates: Num[Tensor, "b H W 3"], tone: Float[Tensor, "b 2"] | None = None
    ) -> Objects:
        """Take RGB pixels from 0 to 255. A crop needs the ``tone`` of its whole frame."""
        mean, gain = (tone_of(images) if tone is None else tone).T[..., None, None, None]
        frame, plate = (_levels(each.permute(0, 3, 1, 2).contiguous().float()) for each in (images, plates))
        difference = frame - plate
        magnitude = difference.abs()
        planes = [
            (frame - mean) * (gain / _CONTRAST),
            (plate.mean(1, keepdim=True) - mean) * (gain / _CONTRAST),
            difference / ((magnitude + 0.05 / gain) * (0.1 / gain)).sqrt(),
            (magnitude.amax(1, keepdim=True) / _USUAL_DEVIATION).sqrt() - 0.5,
        ]
        return self.detect(torch.cat(planes, 1).permute(0, 2, 3, 1))

    def _stem(self, planes: Float[Tensor, "b c H W"]) -> Float[Tensor, "b d h w"]:
        return cast(Tensor, self.stem(planes))

    def state_from(self, narrower: Mapping[str, Tensor]) -> dict[str, Tensor]:
        """Return weights that compute what the bundled network, or a trained one of at most this width, computes.

        Further channels keep their random weights, and start without any effect on the others.
        """
        known = dict(narrower)
        if (stem := known["stem.0.weight"]).shape[1] > len(_PLANES):
            known["stem.0.weight"] = stem[:, _PLANES]
            known["stem.1.running_mean"] = known["stem.1.running_mean"] - _SETTLED * stem[:, _SETTLED_PLANE].sum((1, 2))
        state = {name: value.clone() for name, value in self.state_dict().items()}
        for name, value in known.items():
            corner = tuple(map(slice, value.shape))
            state[name][corner[:1]] = 0
            state[name][corner] = value
        return state


def decoded_cells(cells: Float[Tensor, "b 6 h w"]) -> tuple[Tensor, Tensor, Tensor]:
    """Return ``instances_in`` of a batch: the logits of centres and quality [b, h, w], and distances [b, 4, h, w]."""
    centres, quality, distances_px = instances_in(cells.transpose(0, 1).flatten(1, 2))
    rows = (cells.shape[0], cells.shape[2], cells.shape[3])
    return centres.reshape(rows), quality.reshape(rows), distances_px.reshape(4, *rows).transpose(0, 1)


def _levels(pixels: Float[Tensor, "*shape"]) -> Float[Tensor, "*shape"]:
    return ((pixels + 24) / 128).log()

"""The legacy student (``method.network=legacy``), which only stored models and unfinished trainings need.

It is a small U-Net that sees a frame, a plate of the whole chunk and the differences to neighbouring frames. It learns
the teacher's soft masks on random crops.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import ClassVar

import torch
from jaxtyping import Bool, Float, Num, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.losses.soft_iou import soft_iou
from model.methods.base import Method
from model.methods.realtime import StudentConfig
from model.networks.student import FRAME, NUM_CHANNELS, StudentNetwork, without_context
from model.types import FramePair, LossTerms, PairPart, Segmentation

_MAX_PIXELS = 192 * 320
_MAX_ENLARGEMENT = 1.5
_NUM_THUMBNAILS = 256
_THUMBNAIL_SIZE = (12, 16)
_ON_OBJECT = 0.6  # fraction of the crops that contain a randomly chosen foreground pixel
_CROSS_ENTROPY_WEIGHT = 4.0


class LegacyStudent(Method):
    """The network, and thumbnails of its latest training frames, by which it recognises unfamiliar footage."""

    reads: ClassVar[tuple[PairPart, ...]] = ("image", "context", "pseudo_label")
    foreground: tuple[int, ...] = (1,)
    has_own_loss: ClassVar[bool] = False
    thumbnails: Tensor

    def __init__(self, config: StudentConfig) -> None:
        super().__init__(config)
        self.config = config
        self.max_pixels = config.max_pixels or _MAX_PIXELS
        self.network = StudentNetwork()
        self.register_buffer("thumbnails", torch.zeros(_NUM_THUMBNAILS, 3, *_THUMBNAIL_SIZE, dtype=torch.uint8))

    def working_size(self, height: int, width: int) -> tuple[int, int]:
        """Return the rows and columns at which the network sees a frame; their product is at most ``max_pixels``."""
        scale = min(_MAX_ENLARGEMENT, (self.max_pixels / (height * width)) ** 0.5)
        rows = min(self.max_pixels, max(1, int(height * scale)))
        return rows, max(1, min(int(width * scale), self.max_pixels // rows))

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Return input and label flattened and padded, so that frames of any shape can be batched, and their size."""
        planes = torch.cat([pair.image, pair.context, pair.pseudo_label[None]]).flatten(1)
        return {
            "planes": F.pad(planes, (0, self.max_pixels - planes.shape[1])),
            "size": torch.tensor(pair.image.shape[1:]),
            "thumbnail": _thumbnails(pair.image[None])[0],
        }

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return cross entropy plus soft IoU loss on one random crop per sample."""
        self.thumbnails.copy_(torch.cat([batch["thumbnail"], self.thumbnails])[:_NUM_THUMBNAILS])
        sizes = batch["size"].tolist()
        on_objects = (batch["planes"][:, -1] > 127).cpu()  # one copy for the batch, because each waits for a GPU
        crops = torch.stack(
            [
                self._crop(planes[:, : h * w].view(-1, h, w), on_object[: h * w].view(h, w))
                for planes, on_object, (h, w) in zip(batch["planes"], on_objects, sizes, strict=True)
            ]
        )
        logits = self.network(crops[:, :NUM_CHANNELS]).float()
        labels = crops[:, -1].float() / 255
        cross_entropy = F.binary_cross_entropy_with_logits(logits, labels)
        overlap = ((1 - soft_iou(logits.sigmoid(), (labels > 0.5).float())) * (labels > 0.5).flatten(1).any(1)).mean()
        parts = {"cross_entropy": cross_entropy.detach(), "soft_iou_loss": overlap.detach()}
        return LossTerms(total=_CROSS_ENTROPY_WEIGHT * cross_entropy + overlap, parts=parts)

    def _crop(self, planes: UInt8[Tensor, "11 H W"], on_object: Bool[Tensor, "H W"]) -> UInt8[Tensor, "11 h w"]:
        crop = _random_crop(planes, on_object, self.config.crop_size)
        if _chance(self.config.context_dropout):
            crop[:NUM_CHANNELS] = without_context(crop[None, FRAME])[0]
        return crop

    @torch.no_grad()
    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Segment single images by appearance alone. Videos go through the stage ``StudentSegmentation``."""
        small = F.interpolate(images.float(), self.working_size(*images.shape[-2:]), mode="area")
        objects = self.network(without_context(small.round().byte())).float().sigmoid()
        return Segmentation(probabilities=torch.stack([1 - objects, objects], 1))

    def familiarity(self, images: UInt8[Tensor, "b 3 h w"]) -> Float[Tensor, " b"]:
        """Return each image's highest correlation, -1 to 1, with a training frame; 1 is the same view."""
        return (_layout(_thumbnails(images)) @ _layout(self.thumbnails.cpu()).T).amax(1)


def _thumbnails(images: UInt8[Tensor, "b 3 h w"]) -> UInt8[Tensor, "b 3 12 16"]:
    return F.adaptive_avg_pool2d(images[..., ::2, ::2].float(), _THUMBNAIL_SIZE).round().byte()


def _layout(thumbnails: UInt8[Tensor, "b 3 h w"]) -> Float[Tensor, "b d"]:
    """Return unit vectors of the compressed image gradients, which hardly depend on exposure and on single objects."""
    gradients = torch.cat([thumbnails.float().diff(dim=axis).flatten(1) for axis in (2, 3)], 1)
    return F.normalize(gradients.sign() * gradients.abs().sqrt())


def _chance(probability: float) -> bool:
    return float(torch.rand(())) < probability


def _random_crop(
    planes: UInt8[Tensor, "11 H W"], on_object: Bool[Tensor, "H W"], size: tuple[int, int]
) -> UInt8[Tensor, "11 h w"]:
    """Return a copy of a random crop. ``on_object`` is on the CPU. A frame that is too small is tiled."""
    foreground = on_object[::2, ::2].nonzero()
    if len(foreground) and _chance(_ON_OBJECT):
        centre = 2 * foreground[torch.randint(len(foreground), ())]
    else:
        centre = torch.rand(2) * torch.tensor(planes.shape[1:])
    corner = (centre - torch.rand(2) * torch.tensor(size)).long().tolist()
    top, left = (max(0, min(at, side - crop)) for at, side, crop in zip(corner, planes.shape[1:], size, strict=True))
    crop = planes[:, top : top + size[0], left : left + size[1]]
    repeats = [-(-wanted // side) for wanted, side in zip(size, crop.shape[1:], strict=True)]
    return crop.repeat(1, *repeats)[:, : size[0], : size[1]]

"""The trained detector (method ``detector``): the bundled network, fine-tuned on the objects that motion has verified.

It runs alone, with any camera and on single images. ``tasks/training/detector`` makes its samples, and
``model/video/detection.py`` tracks what it finds.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar, Literal, cast

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Num
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError
from model.masks.resize import resize_area
from model.masks.shapes import Image
from model.methods.base import Method, MethodConfig, PredictorKind, TrainingViews
from model.networks.foreground_network import SIZE_MULTIPLE, DetectorNetwork, Objects, instances_in, working_size
from model.types import FramePair, LossTerms, PairPart, Segmentation

# The planes of ``RunningPlate.features`` that a frame and a plate determine: the frame's colours, the plate's
# brightness, their signed differences, and the largest of those. The constants are the ones used there.
_PLANES = (0, 1, 2, 3, 4, 5, 6, 9)
_SETTLED_PLANE = 12
_SETTLED = 0.7
_CONTRAST = 0.4
_GAIN = (0.8, 4.0)
_USUAL_DEVIATION = 0.1

NUM_SCENES = 256

_SIZE = (224, 336)
_COLOUR_UNITS = (50, 10, 10)  # of L, a and b
_NUM_SCALES = 4
_NUM_VALUES = 3 * (len(_COLOUR_UNITS) + _NUM_SCALES)
_MAX_DISTANCE = 0.9  # the clips of one camera mostly have less than 0.6, and other places more than 1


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


class KnownScenery(nn.Module):
    """Quantiles of colour and texture of training frames. They recognise a camera, but not the rest of its field."""

    optional_state: ClassVar[tuple[str, ...]] = ("statistics", "holds_on_new_cameras", "holds_on_same_setup")

    statistics: Float[Tensor, "n c"]
    """Unused rows are zero."""
    holds_on_new_cameras: Bool[Tensor, ""]
    """Whether the detector was shown to be no worse than its teacher on held-out recordings of other scenery."""
    holds_on_same_setup: Bool[Tensor, ""]
    """Whether it has learned from labels, and so is also used where DINOv2 sees the same set-up in other colours."""

    def __init__(self) -> None:
        super().__init__()
        self.register_buffer("statistics", torch.zeros(NUM_SCENES, _NUM_VALUES))
        self.register_buffer("holds_on_new_cameras", torch.tensor(False))
        self.register_buffer("holds_on_same_setup", torch.tensor(False))

    def remember(self, images: Sequence[Image]) -> None:
        """Store up to ``NUM_SCENES`` frames."""
        self.statistics[: len(images)] = torch.from_numpy(np.stack(list(map(_describe, images))))

    def shows(self, image: Image) -> bool:
        """Return whether a frame is close to a stored one."""
        return bool(np.linalg.norm(self.statistics.cpu().numpy() - _describe(image), axis=1).min() < _MAX_DISTANCE)


def thumbnail(image: Image) -> Image:
    """Return a frame at the size at which scenery is compared."""
    return resize_area(image, _SIZE)


def _describe(image: Image) -> Float[np.ndarray, " c"]:
    lab = cv2.cvtColor(thumbnail(image), cv2.COLOR_RGB2Lab).astype(np.float32)
    values = [(np.quantile(lab[::2, ::2], (0.1, 0.5, 0.9), axis=(0, 1)) / _COLOUR_UNITS).ravel()]
    lightness = np.ascontiguousarray(lab[..., 0])
    for _ in range(_NUM_SCALES):
        values.append(np.log1p(np.quantile(np.abs(cv2.Laplacian(lightness, -1)), (0.5, 0.9, 0.99))))
        lightness = cv2.pyrDown(lightness)
    return np.concatenate(values).astype(np.float32)


_MAX_WIDTH = 4
_VIEW_CHANNELS = 384  # of the bundled head's DINOv2
_LOSS_WEIGHTS = {"cross_entropy": 4.0, "soft_iou_loss": 1.0, "centre_loss": 0.5, "box_loss": 0.75, "quality_loss": 2.0}
_SMOOTHING_PX = 400.0  # of the soft IoU; with less, a crop without a label would outweigh the others


@dataclass(frozen=True, kw_only=True)
class DetectorConfig(MethodConfig):
    """Settings of the detector and of its samples."""

    name: Literal["detector"] = "detector"
    num_segments: int = 2
    """Always 2: background and objects."""
    width: int = 1
    """Multiplies the channels of the bundled network, which has 0.5 million parameters."""
    max_pixels: int | None = None
    """Frames are resized to about this many pixels; None follows the size of the teacher's objects."""
    crop_px: int = 128
    """The side of a training sample."""
    num_rounds: int = 2
    """The steps are divided among the rounds. Each later round also learns from the tracks of the one before it."""
    for_streams: bool = False
    """The model must run on streams, so its first baseline is the bundled real-time model."""
    learns_from_head: bool = False
    """Set by the default training, whose head labels the windows in which the teacher finds little."""
    learned_from_sam2: bool = False
    """Set for the teacher ``default-sam2``, with which the model is not label-free."""

    def __post_init__(self) -> None:
        if self.num_segments != 2:
            raise InputError(f"num_segments={self.num_segments}: expected 2, background and objects")
        if not 1 <= self.width <= _MAX_WIDTH:
            raise InputError(f"width={self.width}: expected 1 to {_MAX_WIDTH}")
        if self.max_pixels is not None and self.max_pixels < 32 * 32:
            raise InputError(f"max_pixels={self.max_pixels}: expected at least 1024")
        if self.crop_px < 2 * SIZE_MULTIPLE or self.crop_px % SIZE_MULTIPLE:
            raise InputError(f"crop_px={self.crop_px}: expected a multiple of {SIZE_MULTIPLE}, from 32 on")
        if self.num_rounds < 1:
            raise InputError(f"num_rounds={self.num_rounds}: expected at least 1")

    @property
    def predictor(self) -> PredictorKind:
        """The network finds the objects itself."""
        return "objects"


class Detector(Method):
    """A ``FrameDetector`` with the resolution and the threshold that its training chose, and a memory of its field."""

    foreground: tuple[int, ...] = (1,)
    reads: ClassVar[tuple[PairPart, ...]] = ("image",)

    max_pixels: Tensor
    threshold: Tensor
    """The least mean score of a track."""

    def __init__(self, config: DetectorConfig) -> None:
        super().__init__(config)
        self.config = config
        self.network = FrameDetector(config.width)
        self.scenery = KnownScenery()
        self.views = TrainingViews(_VIEW_CHANNELS)
        self.register_buffer("max_pixels", torch.tensor(config.max_pixels or 224 * 400))
        self.register_buffer("threshold", torch.tensor(0.4))

    def train(self, mode: bool = True) -> Detector:
        """Keep the statistics of the batch normalisations frozen, so that no sample depends on the others."""
        super().train(mode)
        for layer in self.modules():
            if isinstance(layer, nn.BatchNorm2d):
                layer.eval()  # its scale and bias are still trained
        return self

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Raise InputError."""
        raise InputError("a detector learns from the tracks of a dataset, not from frame pairs: use gwm retrain")

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the mean loss of the samples, whose pixels and cells each have a weight."""
        found = self.network.find(batch["image"], batch["plate"], batch["tone"])
        found = Objects(*(each.float() for each in found))
        parts = _mask_losses(found.logits, batch["mask"].float(), batch["weights"])
        parts |= _object_losses(found.cells, batch["cells"])
        total = torch.stack([_LOSS_WEIGHTS[name] * part for name, part in parts.items()]).sum()
        return LossTerms(total=total, parts={name: part.detach() for name, part in parts.items()})

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Return the foreground of images without a plate; ``flow`` is ignored."""
        size = working_size(images.shape[2], images.shape[3], int(self.max_pixels))
        frames = F.interpolate(images.float(), size, mode="bilinear", antialias=True).permute(0, 2, 3, 1)
        objects = self.network.find(frames, frames).logits.sigmoid()
        return Segmentation(probabilities=torch.stack([1 - objects, objects], 1))


def _mask_losses(
    logits: Float[Tensor, "b H W"], masks: Float[Tensor, "b H W"], weights: Float[Tensor, "b H W"]
) -> dict[str, Tensor]:
    probability = logits.sigmoid()
    shared = (weights * probability * masks).sum((1, 2))
    union = (weights * (probability + masks)).sum((1, 2)) - shared
    return {
        "cross_entropy": F.binary_cross_entropy_with_logits(logits, masks, weights),
        "soft_iou_loss": 1 - ((shared + _SMOOTHING_PX) / (union + _SMOOTHING_PX)).mean(),
    }


def _object_losses(cells: Float[Tensor, "b 6 h w"], targets: Float[Tensor, "b 7 h w"]) -> dict[str, Tensor]:
    """The terms of ``instance_loss`` with a weight for each cell. They are means over samples, as workers need."""
    centres, quality, found = decoded_cells(cells)
    weights, heat, box_weights = targets[:, :3].unbind(1)
    true = targets[:, 3:]
    first, second, shared = ((d[:, 0] + d[:, 2]) * (d[:, 1] + d[:, 3]) for d in (found, true, found.minimum(true)))
    iou = (shared + 1) / (first + second - shared + 1)
    focal = F.binary_cross_entropy_with_logits(centres, heat, reduction="none") * (centres.sigmoid() - heat).square()
    return {
        "centre_loss": (weights * focal).sum() / len(cells),
        "box_loss": -(box_weights * iou.log()).sum() / len(cells),
        "quality_loss": F.binary_cross_entropy_with_logits(quality, iou.detach() * (box_weights > 0), weights),
    }

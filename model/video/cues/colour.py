"""Per-clip self-training without pretrained features: a U-Net learns the motion masks from the frames' colours."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError
from model.fitting import fit, mask_loss, seeded
from model.images import Normalisation, similar_size
from model.masks.resize import downscale, resize_area
from model.masks.shapes import Image
from model.masks.soft import resize_mask
from model.networks.unet import BlockUNet
from model.precision import computes_bfloat16
from model.threads import mapped
from model.video.chunk import OnProgress
from model.video.masks import mask_area, motion_reliability, otsu_threshold, recentre
from model.video.refinement import CrfRefinement, View

_SIZE_MULTIPLE = 32  # the U-Net downsamples five times
_PREDICTION_BATCH_SIZE = 16


class ColourNetwork(nn.Module):
    """A U-Net from an RGB image in 0..255 to a foreground probability."""

    def __init__(self, base_channels: int) -> None:
        super().__init__()
        self.network = BlockUNet(base_channels=base_channels, in_channels=3)
        self._normalise = Normalisation()

    def forward(self, images: Float[Tensor, "b 3 h w"]) -> Float[Tensor, "b h w"]:
        """Return the foreground probability of each pixel."""
        logits, _ = self.network(self._normalise(images))
        return logits[:, 0].float().sigmoid()

    @torch.no_grad()
    def predict(self, images: UInt8[Tensor, "n 3 h w"]) -> Float[Tensor, "n h w"]:
        """Return the probabilities on the CPU, averaged over each image and its horizontal flip."""
        batches = (batch.to(self._normalise.mean.device).float() for batch in images.split(_PREDICTION_BATCH_SIZE))
        return torch.cat([((self(batch) + self(batch.flip(-1)).flip(-1)) / 2).cpu() for batch in batches])


@dataclass(frozen=True, kw_only=True)
class ColourSelfTraining:
    """Takes the mean of the motion masks and of a U-Net that is trained on them from scratch.

    The errors of motion masks vary from frame to frame while the object's appearance does not, so a network that sees
    only colours learns the object and not the errors. The second of two rounds trains on the refined result of the
    first. The mean is cut at Otsu's threshold, because the network is often less sure of the object than of the rest.
    """

    input_size: tuple[int, int] = (128, 224)
    """Rows and columns at which the network sees a 16:9 frame. Other shapes get as many pixels."""
    num_frames: int = 32
    """Between this and twice this many evenly spaced frames get pseudo-labels, if the chunk has as many."""
    refinement: CrfRefinement = field(default_factory=lambda: CrfRefinement(max_side_px=427))
    """Refines the pseudo-labels."""
    first_steps: int = 150
    """Updates in the first round."""
    first_scale: float = 0.75
    """Factor on the input size in the first round, which halves its time."""
    second_steps: int = 75
    """Updates in the second round; 0 skips it."""
    batch_size: int = 4
    """Frames per update."""
    learning_rate: float = 2e-3
    """Initial rate of each round's cosine schedule."""
    base_channels: int = 16
    """Width of the U-Net."""
    contrast_jitter: float = 0.2
    """Range of the random gain of each colour channel."""
    brightness_jitter: float = 20.0
    """Range of the random offset of each colour channel, in levels of 255."""
    max_growth: float = 5.0
    """A result with more than this multiple of the motion masks' area shows the background, and is discarded."""
    seed: int = 0
    """Seeds the initial weights, the sampling and the augmentation."""

    def __post_init__(self) -> None:
        if min(self.num_frames, self.first_steps, self.batch_size, self.base_channels) < 1 or self.second_steps < 0:
            raise InputError(f"{self}: expected counts of at least 1, and second_steps of at least 0")

    def complete(
        self, large: Sequence[Image], masks: Float[Tensor, "t h w"], device: torch.device, on_progress: OnProgress
    ) -> Float[Tensor, "t _h _w"]:
        """Train the network on the frames and their motion masks, and combine its masks with those."""
        size = similar_size(large[0].shape[0], large[0].shape[1], self.input_size)
        images = torch.stack([torch.from_numpy(resize_area(image, size)).permute(2, 0, 1) for image in large])
        motion = torch.stack([resize_mask(mask, size) for mask in masks])
        chosen = list(range(0, len(images), max(1, len(images) // self.num_frames)))
        frames = [downscale(large[index], self.refinement.max_side_px) for index in chosen]
        reliability = motion_reliability(mask_area(motion))
        with seeded(self.seed):
            network = ColourNetwork(self.base_channels).to(memory_format=torch.channels_last).to(device)
        inputs = images[chosen].to(device)
        seeds = motion[chosen]
        weights = reliability[chosen]
        total = self.first_steps + self.second_steps

        def progress(done: int) -> Callable[[int, Tensor], None]:
            return lambda step, _: on_progress((done + step + 1) / total)

        labels = ((seeds + self._refine(frames, seeds)) / 2).to(device)
        self.train(network, *_downscale(inputs, labels, self.first_scale), weights, self.first_steps, progress(0))
        if self.second_steps:
            labels = self._refine(frames, _mix(seeds, network.predict(inputs), weights)).to(device)
            self.train(network, inputs, labels, torch.ones(len(inputs)), self.second_steps, progress(self.first_steps))
        mixed = _mix(motion, network.predict(images), reliability)
        result = recentre(mixed, otsu_threshold(mixed))
        return result if (result > 0.5).sum() <= self.max_growth * (motion > 0.5).sum() else motion

    def train(
        self,
        network: ColourNetwork,
        images: UInt8[Tensor, "n 3 h w"],
        labels: Float[Tensor, "n h w"],
        weights: Float[Tensor, " n"],
        num_steps: int,
        on_step: Callable[[int, Tensor], None] = lambda step, loss: None,
    ) -> None:
        """Train the network with colour jitter and flips. Frames are sampled in proportion to ``weights``."""
        device = images.device
        generator = torch.Generator().manual_seed(self.seed)

        def loss_at_step(_: int) -> Tensor:
            batch = torch.multinomial(weights, self.batch_size, replacement=True, generator=generator)
            contrast, brightness = torch.rand(2, self.batch_size, 3, 1, 1, generator=generator).sub(0.5).to(device)
            image = images[batch].float() * (1 + self.contrast_jitter * contrast) + self.brightness_jitter * brightness
            label = labels[batch]
            if torch.rand((), generator=generator) < 0.5:
                image = image.flip(-1)
                label = label.flip(-1)
            with torch.autocast(device.type, dtype=torch.bfloat16, enabled=computes_bfloat16(device)):
                predicted = network(image)
            return mask_loss(predicted.float(), label)

        parameters = network.train().parameters()
        fit(parameters, loss_at_step, num_steps=num_steps, learning_rate=self.learning_rate, on_step=on_step)
        network.eval()

    def _refine(self, frames: list[Image], masks: Float[Tensor, "n h w"]) -> Float[Tensor, "n h w"]:
        def refine(pair: tuple[Image, Tensor]) -> Tensor:
            frame, mask = pair
            return resize_mask(self.refinement.refine(View(frame), resize_mask(mask, frame.shape[:2])), mask.shape)

        return torch.stack(list(mapped(refine, zip(frames, masks, strict=True), torch.get_num_threads())))


def _downscale(images: Tensor, labels: Tensor, scale: float) -> tuple[Tensor, Tensor]:
    size = tuple(_SIZE_MULTIPLE * max(1, round(scale * side / _SIZE_MULTIPLE)) for side in images.shape[-2:])
    small = F.interpolate(images.float(), size=size, mode="area").byte()
    return small, F.interpolate(labels[:, None], size=size, mode="area")[:, 0]


def _mix(
    motion: Float[Tensor, "t h w"], predicted: Float[Tensor, "t h w"], reliability: Float[Tensor, " t"]
) -> Float[Tensor, "t h w"]:
    """Average the motion masks and the network's masks. Where an object pauses, only the network counts."""
    weight = reliability[:, None, None] / 2
    return weight * motion + (1 - weight) * predicted

"""Measures a self-supervised segmentation network by fine-tuning it on PASCAL VOC2012 (AMD, Table 2).

This is the only training on labels in the project. Its result is a score: the fine-tuned network is not saved as a
model, and nothing else reads it.

::

    <root>/JPEGImages/<name>.jpg
    <root>/SegmentationClass/<name>.png           palette PNG: 0 background, 1 to 20 classes, 255 not annotated
    <root>/ImageSets/Segmentation/<split>.txt     a name on each line
"""

from __future__ import annotations

import hashlib
import io
import logging
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn
from torch.nn import functional as F

from model.threads import prefetched
from tasks.base.errors import DatasetError, FootageError, InputError
from tasks.base.progress import OnProgress, no_progress
from tasks.base.text import decode_text
from tasks.decoding.annotations import WHITE, decode_labels
from tasks.decoding.images import decode_image
from tasks.evaluation.benchmarks.files import require_size
from tasks.registry.model_files import load_model, read_description
from tasks.storage.location import Location, location

NUM_CLASSES = 21
NOT_ANNOTATED = 255
CHECKPOINT_EVERY_STEPS = 500


@dataclass(frozen=True, kw_only=True)
class FineTuning:
    """Hyperparameters. Steps, batch size, learning rate and its decay are the paper's; the others are common values."""

    num_steps: int = 40_000
    batch_size: int = 16
    learning_rate: float = 0.01
    decay_power: float = 0.9
    crop_px: int = 512
    scales: tuple[float, float] = (0.5, 2.0)
    momentum: float = 0.9
    weight_decay: float = 5e-4
    seed: int = 0


@dataclass(frozen=True, kw_only=True)
class VocScores:
    """Intersection over union of each class, None for one that no image of the split has, and their mean."""

    num_images: int
    by_class: tuple[float | None, ...]

    @property
    def mean(self) -> float:
        """Mean IoU over the classes that occur."""
        return float(np.mean([value for value in self.by_class if value is not None]))


def fine_tune_on_voc(
    model_uri: str,
    root: str,
    out: str,
    settings: FineTuning | None = None,
    *,
    device: str = "cpu",
    on_progress: OnProgress = no_progress,
) -> VocScores:
    """Fine-tune the model's segmentation network with a new last layer on ``train``, and score it on ``val``.

    Checkpoints go to the folder ``out``, one per model and settings, and a repeated call resumes from them.

    Raises:
        InputError: The model has no dilated ResNet.
        DatasetError: The folder does not have the layout of VOC2012.
        FootageError: An annotation is invalid.
    """
    settings = settings or FineTuning()
    train = VocSplit(root, "train")
    val = VocSplit(root, "val")
    for split in (train, val):  # a bad annotation must not surface after hours of training
        for name in split.names:
            split.read(name)
    network = classifier_of(model_uri, settings.seed).to(device).train()
    optimiser = torch.optim.SGD(
        network.parameters(), settings.learning_rate, settings.momentum, weight_decay=settings.weight_decay
    )
    checkpoint = checkpoint_of(location(out), model_uri, train.names, settings)
    start = _restore(checkpoint, network, optimiser, device)
    with prefetched(_batches(train, settings, start)) as batches:
        for step, (images, labels) in enumerate(batches, start=start):
            for group in optimiser.param_groups:
                group["lr"] = settings.learning_rate * (1 - step / settings.num_steps) ** settings.decay_power
            logits = _logits(network, images.to(device))
            loss = F.cross_entropy(logits, labels.to(device), ignore_index=NOT_ANNOTATED)
            optimiser.zero_grad()
            loss.backward()
            optimiser.step()
            on_progress(step + 1, settings.num_steps, f"loss {loss.item():.3f}")
            if (step + 1) % CHECKPOINT_EVERY_STEPS == 0 or step + 1 == settings.num_steps:
                _store(checkpoint, network, optimiser, step + 1)
    return score_classes(network.eval(), val, device)


def checkpoint_of(out: Location, model_uri: str, names: Sequence[str], settings: FineTuning) -> Location:
    """Return the checkpoint of this fine-tuning, named by a hash of weights, training images and settings."""
    weights = read_description(location(model_uri))["weights_sha256"]
    digest = hashlib.sha256(repr((weights, names, settings)).encode()).hexdigest()
    checkpoint = out / f"voc2012-{digest[:12]}.pt"
    nameless = out / "voc2012.pt"  # of release 0.1.0
    if nameless.exists() and not checkpoint.exists():
        logging.getLogger(__name__).warning(
            "%s does not record its model, so training restarts: if it belongs to %s, stop, rename it to %s, "
            "and run the command again",
            nameless.uri,
            model_uri,
            checkpoint.name,
        )
    return checkpoint


class VocSplit:
    """Images of a split with their classes."""

    def __init__(self, root: str, split: str) -> None:
        """Read the names; raise DatasetError when the list is missing or empty."""
        self._root = location(root)
        listing = self._root / "ImageSets" / "Segmentation" / f"{split}.txt"
        self.names = decode_text(listing.read_bytes(), listing.uri).split() if listing.exists() else []
        if not self.names:
            raise DatasetError(
                f"no names in {listing.uri}: expected the folder VOC2012 with JPEGImages, SegmentationClass and "
                "ImageSets/Segmentation"
            )

    def read(self, name: str) -> tuple[NDArray[np.uint8], NDArray[np.uint8]]:
        """Return an image [H, W, 3] and the class of each pixel [H, W]."""
        pixels = decode_image((self._root / "JPEGImages" / f"{name}.jpg").read_bytes(), name).image
        file = self._root / "SegmentationClass" / f"{name}.png"
        labels = decode_labels(file.read_bytes(), file.uri)
        require_size(file.uri, labels.shape, pixels.shape[:2])
        if labels.max() >= NUM_CLASSES:
            raise FootageError(
                "annotation_mismatch", f"{file.uri} has a label beyond {NUM_CLASSES - 1}; expected the classes of VOC"
            )
        return pixels, np.where(labels == WHITE, NOT_ANNOTATED, labels).astype(np.uint8)


def classifier_of(model_uri: str, seed: int) -> nn.Module:
    """Return a model's segmentation network with a randomly initialised last layer for VOC's classes."""
    from model.networks.dilated_resnet import DilatedSegmenter  # timm takes seconds to import

    network = getattr(load_model(model_uri).method, "network", None)
    if not isinstance(network, DilatedSegmenter):
        raise InputError(f"{model_uri} has a different network: expected a dilated ResNet, as AMD and IMAS have")
    torch.manual_seed(seed)
    last = network.head[-1]
    assert isinstance(last, nn.Conv2d)
    network.head[-1] = nn.Conv2d(last.in_channels, NUM_CLASSES, 1)
    return network


def score_classes(network: nn.Module, split: VocSplit, device: str = "cpu") -> VocScores:
    """Compute the IoU of each class at the images' original sizes, ignoring void pixels."""
    confusion = np.zeros((NUM_CLASSES, NUM_CLASSES), np.int64)
    for name in split.names:
        pixels, classes = split.read(name)
        with torch.no_grad():
            image = torch.from_numpy(np.require(pixels, requirements=["C", "W"])).permute(2, 0, 1)[None]
            found = _logits(network, image.to(device).float()).argmax(1)[0].cpu().numpy()
        known = classes != NOT_ANNOTATED
        pairs = NUM_CLASSES * classes[known].astype(np.int64) + found[known]
        confusion += np.bincount(pairs, minlength=NUM_CLASSES**2).reshape(NUM_CLASSES, NUM_CLASSES)
    union = confusion.sum(0) + confusion.sum(1) - confusion.diagonal()
    by_class = [float(hit / all_) if all_ else None for hit, all_ in zip(confusion.diagonal(), union, strict=True)]
    return VocScores(num_images=len(split.names), by_class=tuple(by_class))


def _logits(network: nn.Module, images: Tensor) -> Tensor:
    return F.interpolate(network(images)[0], images.shape[-2:], mode="bilinear", align_corners=False)


def _batches(split: VocSplit, settings: FineTuning, start: int) -> Iterator[tuple[Tensor, Tensor]]:
    """Yield the batches from step ``start`` on; each depends on its step alone."""
    for step in range(start, settings.num_steps):
        random = np.random.default_rng((settings.seed, step))
        names = random.choice(split.names, settings.batch_size)
        samples = [_augmented(*split.read(str(name)), settings, random) for name in names]
        images, labels = (torch.from_numpy(np.stack(part)) for part in zip(*samples, strict=True))
        yield images.permute(0, 3, 1, 2).float(), labels.long()


def _augmented(
    pixels: NDArray[np.uint8], classes: NDArray[np.uint8], settings: FineTuning, random: np.random.Generator
) -> tuple[NDArray[np.uint8], NDArray[np.uint8]]:
    """Apply a random scale, flip and square crop; padding is black and void."""
    scale = random.uniform(*settings.scales)
    side = settings.crop_px
    pixels = np.asarray(cv2.resize(pixels, None, fx=scale, fy=scale), np.uint8)
    classes = np.asarray(cv2.resize(classes, pixels.shape[1::-1], interpolation=cv2.INTER_NEAREST_EXACT), np.uint8)
    if random.random() < 0.5:
        pixels = pixels[:, ::-1]
        classes = classes[:, ::-1]
    top, left = (int(random.integers(max(0, length - side) + 1)) for length in classes.shape)
    image = np.zeros((side, side, 3), np.uint8)
    labels = np.full((side, side), NOT_ANNOTATED, np.uint8)
    part = classes[top : top + side, left : left + side]
    labels[: part.shape[0], : part.shape[1]] = part
    image[: part.shape[0], : part.shape[1]] = pixels[top : top + side, left : left + side]
    return image, labels


def _store(checkpoint: Location, network: nn.Module, optimiser: torch.optim.Optimizer, step: int) -> None:
    buffer = io.BytesIO()
    torch.save({"step": step, "network": network.state_dict(), "optimiser": optimiser.state_dict()}, buffer)
    checkpoint.write_bytes(buffer.getvalue())


def _restore(checkpoint: Location, network: nn.Module, optimiser: torch.optim.Optimizer, device: str) -> int:
    """Load the last checkpoint, if there is one; return the number of steps that are done."""
    if not checkpoint.exists():
        return 0
    state = torch.load(io.BytesIO(checkpoint.read_bytes()), map_location=device, weights_only=True)
    network.load_state_dict(state["network"])
    optimiser.load_state_dict(state["optimiser"])
    return int(state["step"])

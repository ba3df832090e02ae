"""What a benchmark is: sequences of frames with masks for some of them, and how published numbers average them.

Addresses only, so that all of it travels between processes; one frame or mask is read at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from tasks.decoding.annotations import decode_annotation
from tasks.decoding.images import decode_image
from tasks.errors import FootageError
from tasks.footage import FootageItem, iterate_frames, open_footage
from tasks.visualisation.pictures import Picture

MaskDecoder = Callable[[bytes, str], NDArray[np.bool_]]
"""Turns the bytes of a file, and its name for messages, into a mask [H, W], true for foreground."""


@dataclass(frozen=True, kw_only=True)
class MaskFiles:
    """The mask of one frame. Several files: one for each object; a pixel of any object is foreground."""

    addresses: tuple[str, ...]
    decode: MaskDecoder = decode_annotation

    def read(self) -> NDArray[np.bool_]:
        """Return the union of the files' masks, bool [H, W].

        Decoded in this process, unlike footage: whoever evaluates chose the benchmark, and the header limits the
        number of pixels before any is decoded.
        Raises FootageError: "corrupt", "too_large", or "annotation_mismatch" for files of different sizes.
        """
        masks = []
        for address in self.addresses:
            with open_footage(address) as file:
                masks.append(self.decode(file.read(), address))
            if masks[-1].shape != masks[0].shape:
                raise FootageError(
                    "annotation_mismatch",
                    f"{address} is {masks[-1].shape} (rows, columns), {self.addresses[0]} is {masks[0].shape}: "
                    "expected the masks of one frame to have one size",
                )
        union: NDArray[np.bool_] = np.logical_or.reduce(masks)
        return union


@dataclass(frozen=True, kw_only=True)
class BenchmarkSequence:
    """One clip with annotations; a still image is a clip of one frame.

    annotations: mask of each frame, None for a frame without one.
    central_square: whether frames and masks are cropped to it.
    """

    name: str
    footage: FootageItem
    annotations: tuple[MaskFiles | None, ...]
    central_square: bool = False

    def frames(self) -> Generator[Picture, None, None]:
        """Yield the frames in order, uint8 RGB [H, W, 3]."""
        if self.footage.kind == "image":  # decoded here, like masks: a process for each image would take longer
            with open_footage(self.footage.uri) as file:
                picture = decode_image(file.read(), self.footage.uri).image
            yield crop_central_square(picture) if self.central_square else picture
            return
        for frame in iterate_frames(self.footage):
            yield frame.image

    def annotation(self, frame: int) -> NDArray[np.bool_] | None:
        """Return the mask [H, W] of a frame, None where there is none; raises FootageError like ``MaskFiles.read``."""
        files = self.annotations[frame] if frame < len(self.annotations) else None
        if files is None:
            return None
        return crop_central_square(files.read()) if self.central_square else files.read()

    @property
    def num_annotated(self) -> int:
        """Number of frames with a mask."""
        return sum(files is not None for files in self.annotations)


@dataclass(frozen=True, kw_only=True)
class BenchmarkFamily:
    """A dataset that models are scored on, wherever a copy of it lies.

    read: finds all sequences below a folder or URI, by name. Raises DatasetError naming a folder that is missing.
    copies: number of annotated frames of each published sequence, by the name of the copy where several are in use.
    num_images: published number of still images; None for videos.
    headline_protocol: how the headline is averaged, a key of ``model.metrics.video.PROTOCOLS``.
    """

    read: Callable[[str], dict[str, BenchmarkSequence]]
    copies: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    num_images: int | None = None
    headline_protocol: str = "gwm"

    @property
    def of_images(self) -> bool:
        """Whether it holds still images."""
        return self.num_images is not None

    @property
    def published(self) -> tuple[str, ...]:
        """Names of the sequences that published numbers average; none where nothing is published."""
        return tuple(next(iter(self.copies.values()), ()))


@dataclass(frozen=True, kw_only=True)
class Benchmark:
    """Sequences to score a model on, under the name that numbers are filed under.

    coverage: how much of the published benchmark this is, such as ``10 of 20 sequences``.
    notes: how it differs from what is published, in words.
    """

    name: str
    root: str
    family: BenchmarkFamily
    sequences: tuple[BenchmarkSequence, ...]
    coverage: str
    notes: tuple[str, ...] = ()


def crop_central_square(pixels: NDArray[Any]) -> NDArray[Any]:
    """Return the central square of an image or mask, as torchvision's ``CenterCrop`` of the shorter side takes it."""
    height, width = pixels.shape[:2]
    side = min(height, width)
    top, left = round((height - side) / 2), round((width - side) / 2)
    return np.ascontiguousarray(pixels[top : top + side, left : left + side])

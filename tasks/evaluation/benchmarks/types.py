"""The data types of a benchmark: sequences, their annotations, and how published results average them.

They hold only URIs, so they can be sent to other processes. Frames and masks are read one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from model.masks.shapes import Image
from tasks.base.errors import FootageError
from tasks.decoding.annotations import decode_annotation
from tasks.decoding.images import decode_image
from tasks.footage.files import open_footage
from tasks.footage.frames import iterate_frames
from tasks.footage.search import FootageItem

MaskDecoder = Callable[[bytes, str], NDArray[np.bool_]]
"""Turns the bytes of a file, and its name for messages, into a mask [H, W], true for foreground."""


@dataclass(frozen=True, kw_only=True)
class MaskFiles:
    """The mask of one frame: one file, or one file per object. ``ignored`` marks pixels that are not scored."""

    addresses: tuple[str, ...]
    decode: MaskDecoder = decode_annotation
    ignored: MaskFiles | None = None

    def read(self) -> NDArray[np.bool_]:
        """Return the union of the files' masks, bool [H, W].

        Unlike footage, masks are decoded without a sandbox: the user chose the benchmark, and the pixel limit is
        checked on the header before decoding.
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

    Attributes:
        annotations: The mask of each frame, or None where a frame has none.
        central_square: Crop frames and masks to their central square.
        category: The group in which CDnet averages this video's F-measure; None in other benchmarks.
    """

    name: str
    footage: FootageItem
    annotations: tuple[MaskFiles | None, ...]
    central_square: bool = False
    category: str | None = None

    def frames(self) -> Generator[Image, None, None]:
        """Yield the frames in order, uint8 RGB [H, W, 3]."""
        if self.footage.kind == "image":  # decoded here, since a sandbox per image would be slow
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

    def ignored(self, frame: int) -> NDArray[np.bool_] | None:
        """Return the pixels [H, W] of an annotated frame that are not scored; None if the benchmark scores all."""
        files = self.annotations[frame]
        return files.ignored.read() if files and files.ignored else None

    @property
    def num_annotated(self) -> int:
        """Number of frames with a mask."""
        return sum(files is not None for files in self.annotations)


@dataclass(frozen=True, kw_only=True)
class BenchmarkFamily:
    """The definition of a benchmark, independent of where its files are.

    Attributes:
        read: Finds all sequences below a folder or URI. Raises DatasetError naming a missing folder.
        copies: Annotated frames per published sequence, for each release of the dataset that is in use.
        num_images: Published number of still images; None for videos.
        headline_protocol: How the main score is averaged, a key of ``model.metrics.video.PROTOCOLS``.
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
        """Names of the sequences in the published split, if there is one."""
        return tuple(next(iter(self.copies.values()), ()))


@dataclass(frozen=True, kw_only=True)
class Benchmark:
    """The sequences to score, under the name that their scores are reported with.

    Attributes:
        coverage: How much of the published benchmark this is, such as ``10 of 20 sequences``.
        notes: How it differs from the published benchmark, and warnings about its annotations.
    """

    name: str
    root: str
    family: BenchmarkFamily
    sequences: tuple[BenchmarkSequence, ...]
    coverage: str
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class ObjectSummary:
    """Scores of a benchmark that annotates each object by itself.

    Attributes:
        rows: One row per annotated object, or per sequence if the measures are not defined for single objects.
        averages: By measure, with 1 as the best; the first is the headline.
        notes: How the annotations depart from the benchmark's conventions, and how they were scored.
        errors: Pictures of misses and false finds as data URIs, by their title.
    """

    rows: list[dict[str, Any]]
    averages: dict[str, float]
    notes: tuple[str, ...] = ()
    errors: Mapping[str, str] = field(default_factory=dict)


def crop_central_square(pixels: NDArray[Any]) -> NDArray[Any]:
    """Return the central square of an image or mask, as torchvision's ``CenterCrop`` of the shorter side takes it."""
    height, width = pixels.shape[:2]
    side = min(height, width)
    top, left = round((height - side) / 2), round((width - side) / 2)
    return np.ascontiguousarray(pixels[top : top + side, left : left + side])

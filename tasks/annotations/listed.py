"""A frame as a file of labels lists it, before its footage is known."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import PurePosixPath

import numpy as np

from model.video.kinds import UNKNOWN
from tasks.base.errors import InputError
from tasks.dataset.annotations import Annotation
from tasks.footage.search import FootageItem

MAX_FILE_BYTES = 256 << 20
MAX_KIND_CHARACTERS = 80

UNNAMED_CLASSES = ("object", "foreground", UNKNOWN)
"""What the project's own exports call an object without a kind."""

_MAX_ASPECT_ERROR = 0.02


@dataclass(frozen=True, kw_only=True)
class ListedFrame:
    """All objects of one frame or image.

    Attributes:
        file: the URI of the labels.
        name: the image as that file names it, with any folders. Of a numbered frame, only the folders count.
        frame: its position in a video, from 0, if the file gives one.
        size: the rows and columns that the file states.
        in_pixels: the boxes are in pixels of the footage instead of fractions.
        footage: if the file identifies it.
    """

    file: str
    name: str = ""
    objects: tuple[Annotation, ...]
    frame: int | None = None
    size: tuple[int, int] | None = None
    in_pixels: bool = False
    footage: FootageItem | None = None

    def __str__(self) -> str:
        return f"frame {self.frame} (from 0)" if self.frame is not None else self.name

    @cached_property
    def digest(self) -> str:
        """A hash of the file's place and of all that it says about the frame."""
        return hashlib.sha256(repr(replace(self, footage=None)).encode()).hexdigest()[:16]

    def fitted(self, size: tuple[int, ...]) -> tuple[Annotation, ...]:
        """Return the objects within a frame of ``size`` (rows, columns). Raises InputError if they fit another."""
        if self.size and abs(np.log(self.size[1] / self.size[0] * size[0] / size[1])) > _MAX_ASPECT_ERROR:
            raise InputError(
                f"the labels are for {self.size[1]}x{self.size[0]} pixels, and the footage has {size[1]}x{size[0]}: "
                "expected the same shape, so label the upright, uncropped frames"
            )
        boxes = np.reshape([each.box for each in self.objects], (-1, 4))
        boxes = (boxes / np.tile(size[1::-1], 2) if self.in_pixels else boxes).clip(0, 1).round(6)
        is_inside = (boxes[:, 2:] - boxes[:, :2]).min(1) > 0
        if 2 * is_inside.sum() < len(boxes):
            raise InputError(
                f"most boxes are empty or lie outside the {size[1]}x{size[0]} pixels of the footage: expected labels "
                "that were drawn at this size"
            )
        inside = zip(self.objects, boxes.tolist(), is_inside, strict=True)
        return tuple(replace(each, box=tuple(box)) for each, box, is_kept in inside if is_kept)


def kind_named(name: object) -> str | None:
    """Return the kind that a class name stands for."""
    kind = " ".join(str("" if name is None else name).split())[:MAX_KIND_CHARACTERS]
    return None if kind.casefold() in ("", *UNNAMED_CLASSES) else kind


def path_of(uri: str) -> PurePosixPath:
    """Return a URI as a path, in which an archive is a folder without its extension."""
    member, link, archive = uri.partition("::")
    if not link:
        return PurePosixPath(uri)
    return path_of(archive).with_suffix("") / member.partition("://")[2]

"""Gives exports the transparency of the footage, which the analysis sees over a checkerboard."""

from __future__ import annotations

from collections.abc import Generator
from dataclasses import replace

import numpy as np

from model.masks.shapes import Image
from tasks.base.errors import FootageError
from tasks.footage.frames import DecodeOptions, Frame, iterate_frames
from tasks.footage.search import FootageItem


class SourceAlpha:
    """Decodes a clip once more, with its alpha, as soon as one of its frames has transparency."""

    def __init__(self, item: FootageItem, options: DecodeOptions) -> None:
        self._item = item
        self._sources = self._decoded(replace(options, keeps_alpha=True))
        self._latest: Frame | None = None

    def close(self) -> None:
        """End the decoder."""
        self._sources.close()

    def restore(self, frame: Frame, rgba: Image) -> Image:
        """Return a cut-out that is nowhere more opaque than its frame. Frames must come in order."""
        if not frame.has_alpha:
            return rgba
        while self._latest is None or self._latest.index < frame.index:
            self._latest = next(self._sources)
        source = self._latest.image
        if source.shape != rgba.shape:  # an opaque file among others
            return rgba
        restored = np.where(source[..., 3:] < 255, source, rgba)
        restored[..., 3] = np.minimum(source[..., 3], rgba[..., 3])
        return restored

    def _decoded(self, options: DecodeOptions) -> Generator[Frame]:
        yield from iterate_frames(self._item, options)
        raise FootageError("changed", f"{self._item.uri} has fewer frames than when it was first read")

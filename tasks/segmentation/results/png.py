"""Encodes the PNG files of a result.

Masks consist of long runs, so they need neither PNG's row filters nor more than run-length matching. Pillow cannot
turn the filters off, and zlib-ng finds runs several times as fast as zlib. So the two files of a 1080p frame take 2 ms
here and 15 ms with Pillow, which would slow the real-time model by far more than a tenth.
"""

from __future__ import annotations

import io
import struct
import zlib
from pathlib import Path

import numpy as np
import PIL.Image
from numpy.typing import NDArray
from PIL.PngImagePlugin import PngInfo
from zlib_ng import zlib_ng

from model.masks.shapes import Ids, Image
from tasks.segmentation.provenance import CHUNK

_SIGNATURE = b"\x89PNG\r\n\x1a\n"

# colour types
_GREY = 0
_INDEXED = 3


def png_bytes(picture: Image, text: str | None = None) -> bytes:
    """Encode a single picture, such as the overlay of a photo, with ASCII ``text`` in the provenance chunk."""
    info = PngInfo()
    stream = io.BytesIO()
    if text is not None:
        info.add_text(CHUNK, text)
    PIL.Image.fromarray(picture).save(stream, "PNG", compress_level=1, compress_type=zlib.Z_RLE, pnginfo=info)
    return stream.getvalue()


class MaskFolder:
    """Writes masks or label maps as ``NNNNN.png``. One that repeats, as in an empty scene, is compressed once.

    With a ``palette`` [256, 3], those of 8 bits are stored as indexed images.
    """

    def __init__(self, folder: Path, palette: NDArray[np.uint8] | None = None) -> None:
        folder.mkdir(exist_ok=True)
        self._folder = folder
        self._palette = palette
        self._last: Ids | None = None
        self._pixels = b""

    def write(self, frame: int, plane: Ids, text: str | None) -> None:
        """Write the image [H, W] of a frame, with ASCII ``text`` in the provenance chunk."""
        if self._last is None or not _are_equal(self._last, plane):
            self._last = plane
            self._pixels = _compress(plane)
        height, width = plane.shape
        palette = self._palette if plane.dtype == np.uint8 else None
        colour_type = _GREY if palette is None else _INDEXED
        chunks = {
            b"IHDR": struct.pack(">IIBB3x", width, height, 8 * plane.itemsize, colour_type),
            b"PLTE": None if palette is None else palette.tobytes(),
            b"tEXt": None if text is None else f"{CHUNK}\0{text}".encode("latin-1"),
            b"IDAT": self._pixels,
            b"IEND": b"",
        }
        body = b"".join(_chunk(kind, content) for kind, content in chunks.items() if content is not None)
        (self._folder / f"{frame:05d}.png").write_bytes(_SIGNATURE + body)


def _are_equal(first: Ids, second: Ids) -> bool:
    """Compare two planes; a few of their rows show most differences."""
    return first.dtype == second.dtype and np.array_equal(first[::16], second[::16]) and np.array_equal(first, second)


def _compress(plane: Ids) -> bytes:
    height, width = plane.shape
    rows = np.zeros((height, 1 + width * plane.itemsize), np.uint8)  # each begins with its filter type, none
    rows[:, 1:] = np.ascontiguousarray(plane, plane.dtype.newbyteorder(">")).view(np.uint8)
    compressor = zlib_ng.compressobj(1, strategy=zlib.Z_RLE)
    return compressor.compress(rows.data) + compressor.flush()


def _chunk(kind: bytes, content: bytes) -> bytes:
    return struct.pack(">I", len(content)) + kind + content + struct.pack(">I", zlib.crc32(kind + content))

"""Encodes the PNG files of a result.

Masks consist of long runs, so they need neither PNG's row filters nor more than run-length matching. Pillow cannot
turn the filters off, and zlib-ng finds runs several times as fast as zlib.
"""

from __future__ import annotations

import io
import struct
import zlib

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


def png_bytes(picture: Image | Ids, text: str | None = None, palette: NDArray[np.uint8] | None = None) -> bytes:
    """Encode a grey [H, W] or RGB [H, W, 3] image as PNG, with ASCII ``text`` in the provenance chunk.

    With a ``palette`` [256, 3], a uint8 image [H, W] is stored as an indexed PNG.
    """
    if picture.ndim != 2:
        info = PngInfo()
        stream = io.BytesIO()
        if text is not None:
            info.add_text(CHUNK, text)
        PIL.Image.fromarray(picture).save(stream, "PNG", compress_level=1, compress_type=zlib.Z_RLE, pnginfo=info)
        return stream.getvalue()
    return plane_png_bytes(picture, compress_plane(picture), text, palette)


def compress_plane(picture: Image | Ids) -> bytes:
    """Return the PNG pixel data of an image [H, W]. Equal images can share it."""
    height, width = picture.shape
    rows = np.zeros((height, 1 + width * picture.itemsize), np.uint8)  # each begins with its filter type, none
    rows[:, 1:] = np.ascontiguousarray(picture, picture.dtype.newbyteorder(">")).view(np.uint8)
    compressor = zlib_ng.compressobj(1, strategy=zlib.Z_RLE)
    return compressor.compress(rows.data) + compressor.flush()


def plane_png_bytes(
    picture: Image | Ids, pixels: bytes, text: str | None, palette: NDArray[np.uint8] | None = None
) -> bytes:
    """Do what ``png_bytes`` does for an image [H, W], given ``compress_plane(picture)``."""
    height, width = picture.shape
    colour_type = _GREY if palette is None else _INDEXED
    chunks = {
        b"IHDR": struct.pack(">IIBB3x", width, height, 8 * picture.itemsize, colour_type),
        b"PLTE": None if palette is None else palette.tobytes(),
        b"tEXt": None if text is None else f"{CHUNK}\0{text}".encode("latin-1"),
        b"IDAT": pixels,
        b"IEND": b"",
    }
    return _SIGNATURE + b"".join(_chunk(kind, content) for kind, content in chunks.items() if content is not None)


def _chunk(kind: bytes, content: bytes) -> bytes:
    return struct.pack(">I", len(content)) + kind + content + struct.pack(">I", zlib.crc32(kind + content))

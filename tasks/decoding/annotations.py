"""Reads ground-truth masks in the usual encodings, for benchmarks and for ingest.

=====================================================  ==========================================================
encoding                                               read as
=====================================================  ==========================================================
black and white (1, 8 or 16 bits, float, any palette)  binary mask, white is foreground
the same with antialiased edges or JPEG artefacts      binary mask, thresholded at half of its white
grey levels 1, 2, ... (8 or 16 bits), palette indices  object ids; 255 is void
flat colours on black (or else on white)               one object per colour; a white border is void
transparent background                                 opaque pixels are foreground
COCO polygons, plain or compressed RLE                 binary mask (``decode_coco_mask``)
=====================================================  ==========================================================

A file with more than one plausible reading is refused, with a message that names its encoding.
"""

from __future__ import annotations

import warnings
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageOps

from tasks.base.errors import FootageError
from tasks.base.limits import DecodeLimits
from tasks.decoding.images import is_deep, load_picture

Labels = NDArray[np.int32]
Mask = NDArray[np.bool_]

WHITE = -1
"""Label of white pixels: void in a label map, foreground in a binary mask (which has no other label)."""

COLOUR_IDS = 1 << 24
"""A colour outside the PASCAL VOC colour map has the id ``COLOUR_IDS + 0xRRGGBB``, the same in every frame."""

_LIMITS = DecodeLimits()
_RGB_WHITE = 0xFFFFFF
_MAX_GREY_ID = 50  # brighter greys may be soft edges, or the agreement of five annotators in steps of 51 (CUB)
_MIN_FIXED_PALETTE = 64  # entries; a shorter palette may have been optimised, and so reordered, for each file
_BORDER_PX = 12  # how far void borders, antialiasing and JPEG ringing reach from an object
_EXPECTED = "expected white objects on black, or a palette PNG with 0 for background, ids from 1 and 255 for void"


def _voc_colour(index: int) -> int:
    """Return 0xRRGGBB of an index in the colour map of PASCAL VOC and DAVIS, which interleaves the index's bits."""
    return sum((index >> bit & 1) << (23 - 8 * (bit % 3) - bit // 3) for bit in range(8))


_COLOUR_LABELS = {_voc_colour(index): index for index in range(255)} | {_voc_colour(255): WHITE, _RGB_WHITE: WHITE}


class _AmbiguousError(Exception):
    """The pixels have no single reading as a mask; the message names their encoding."""


def decode_annotation(data: bytes, name: str, limits: DecodeLimits = _LIMITS, *, soft: bool = False) -> Mask:
    """Decode a mask file to bool [H, W], true for any object and false for void; see ``decode_labels``."""
    labels = decode_labels(data, name, limits, soft=soft)
    return labels > 0 if (labels > 0).any() else labels == WHITE


def decode_labels(data: bytes, name: str, limits: DecodeLimits = _LIMITS, *, soft: bool = False) -> Labels:
    """Decode a mask file to int32 [H, W]: 0 for background, positive object ids, and ``WHITE``.

    Args:
        data: Content of the file.
        name: Name of the file, for error messages.
        limits: Limit on the number of pixels, checked before any is decoded.
        soft: Grey levels are degrees of foreground, as in saliency benchmarks: 128 and above count.

    Raises:
        FootageError: "corrupt", "too_large", or "annotation_mismatch" for an ambiguous encoding.
    """
    picture = load_picture(data, name, limits)
    encoding = f"{picture.format}, mode {picture.mode}"
    try:
        return _read_picture(ImageOps.exif_transpose(picture), picture.format in ("JPEG", "MPO"), soft)
    except _AmbiguousError as error:
        raise FootageError("annotation_mismatch", f"{name} ({encoding}) has {error}; {_EXPECTED}") from None


def _read_picture(picture: Image.Image, is_jpeg: bool, soft: bool) -> Labels:
    if is_deep(picture):
        return _read_deep(np.asarray(picture), soft)
    if picture.mode == "L" and not picture.has_transparency_data:
        return _read_grey(np.asarray(picture), 255, is_jpeg, soft)
    if picture.mode == "P" and (labels := _read_indices(picture)) is not None:
        return labels
    rgba = np.asarray(picture.convert("RGBA"))
    rgb = rgba[..., :3]
    alpha = rgba[..., 3]
    opaque = alpha > alpha.max() / 2
    if not opaque.all():
        colours = np.unique(_packed(rgb[opaque] if opaque.any() else rgb))
        if len(colours) > _MAX_GREY_ID or not rgb.any() or (len(colours) == 1 and _is_grey(rgb[opaque])):
            return _binary(opaque)  # a silhouette or a cutout: its colours say nothing
        if opaque.any():  # else the alpha channel is unused
            rgb = rgb * opaque[..., None]
            if colours[0] == 0 and not _surrounds(~opaque, rgb.any(-1)):
                raise _AmbiguousError("both black and transparent regions, either of which may be the background")
    return _read_grey(rgb[..., 0], 255, is_jpeg, soft) if _is_grey(rgb) else _read_colours(rgb, is_jpeg)


def _is_grey(rgb: NDArray[np.uint8]) -> bool:
    """Return whether all pixels are grey. Rounding in a colour conversion may have tinted a bright mask slightly."""
    tint = np.abs(rgb[..., 1:].astype(np.int16) - rgb[..., :1]).max(initial=0)
    return bool(tint <= (8 if rgb.max(initial=0) > _MAX_GREY_ID else 0))


def _read_indices(picture: Image.Image) -> Labels | None:
    """Return the indices of a palette image as labels, or None if its colours carry the meaning."""
    indices = np.asarray(picture)
    used = np.flatnonzero(np.bincount(indices.ravel()))
    palette = np.array(picture.getpalette() or [], np.uint8).reshape(-1, 3)
    is_fixed = len(palette) >= _MIN_FIXED_PALETTE and not palette[0].any() and bool((palette != palette[:, :1]).any())
    colours = _packed(np.pad(palette, ((0, 256 - len(palette)), (0, 0))))[used]
    if picture.has_transparency_data and np.asarray(picture.convert("RGBA"))[indices != 0, 3].min(initial=255) == 0:
        return None
    has_background = bool(np.isin(colours, (0, _RGB_WHITE)).any()) or picture.has_transparency_data
    if len(set(colours.tolist())) == len(used) and (
        _RGB_WHITE in colours[used != 255] or (has_background and not is_fixed)
    ):
        return None
    return np.where(indices == 255, WHITE, indices.astype(np.int32))


def _read_deep(values: NDArray[Any], soft: bool) -> Labels:
    """Read 16-bit, 32-bit and floating-point grey."""
    if not np.isfinite(values).all():
        raise _AmbiguousError("values that are not finite")
    if (values != np.round(values)).any():
        if values.min() < 0 or values.max() > 1:
            raise _AmbiguousError(f"fractional values from {values.min():g} to {values.max():g}")
        return _binary(values > 0.5)
    if values.min() < 0:  # the usual "ignore" label of signed arrays
        return np.where(values < 0, WHITE if values.max() > 0 else 0, values).astype(np.int32)
    return _read_grey(values.astype(np.int32), 255 if values.max() <= 255 else 65535, False, soft)


def _read_grey(values: NDArray[Any], white_level: int, is_jpeg: bool, soft: bool) -> Labels:
    """Tell a binary mask with soft edges from a map of ids: ids form flat regions, soft edges do not."""
    peak = int(values.max())
    white = values == white_level
    greys = (values > 0) & ~white
    if not greys.any():
        return _binary(white)
    if is_jpeg and peak <= _MAX_GREY_ID:
        raise _AmbiguousError(f"ids up to {peak}, which JPEG compression has altered")
    are_small = values.max(initial=0, where=greys) <= _MAX_GREY_ID
    if soft and (not are_small or (white.any() and not _surrounds(white, greys))):
        return _binary(values > white_level / 2)
    flat = _flat(values)
    if are_small:
        is_binary = is_jpeg or (flat[white].any() and not flat[greys].any())
    else:
        margin = peak // 8 if is_jpeg else 0
        between = (values > margin) & (values < peak - max(margin, 1))  # 254: where SegTrackv2's objects overlap
        if not between.any() and not white.any() and not is_jpeg:
            return values.astype(np.int32)
        is_binary = not between.any() or flat[between].mean() < 0.25
        if not is_binary and (is_jpeg or (white.any() and (_surrounds(greys, white) or not _surrounds(white, greys)))):
            raise _AmbiguousError("flat regions of grey beside brighter ones, which may be objects, shadows or void")
    if is_binary:
        return _binary(values > (peak + 1) // 2)  # 128 for 8 bits, as in the code of DAVIS2016
    if values.min() > 0 and values.min() != peak and not white.any():
        raise _AmbiguousError(f"grey levels from {values.min()} to {peak} and no background of 0")
    return np.where(white, WHITE, values.astype(np.int32))


def _read_colours(rgb: NDArray[np.uint8], is_jpeg: bool) -> Labels:
    """Give each flat colour an id. The background is black, or white where there is no black."""
    packed = _packed(rgb)
    colours, inverse = np.unique(packed, return_inverse=True)
    num_edge_colours = len(colours) - len(np.unique(packed[_flat(packed)]))
    if is_jpeg or num_edge_colours > 2:  # a thin object and a thin void border have no flat pixel either
        return _read_blended(rgb)
    if colours[0] != 0 and colours[-1] != _RGB_WHITE:
        raise _AmbiguousError(f"{len(colours)} colours, none of them black or white for the background")
    ids = np.array([_COLOUR_LABELS.get(colour, COLOUR_IDS + colour) for colour in colours.tolist()], np.int32)
    if colours[0] != 0:
        ids[-1] = 0
    labels: Labels = ids[inverse].reshape(packed.shape)
    white = (packed == _RGB_WHITE) & (labels == WHITE)
    if white.any() and not _surrounds(white, labels > 0):
        raise _AmbiguousError("coloured objects and a separate white region, which may be an object or void")
    return labels


def _read_blended(rgb: NDArray[np.uint8]) -> Labels:
    """Read one colour on black, with antialiased edges or JPEG artefacts, as a binary mask."""
    pixels = rgb.astype(np.float32)
    lit = rgb.max(-1) > _MAX_GREY_ID
    if lit.any() and not lit.all():
        colour = np.median(pixels[lit], axis=0)
        coverage = np.clip(pixels @ colour / max(colour @ colour, 1), 0, 1)
        other = np.abs(pixels - coverage[..., None] * colour).max(-1) > 96  # beyond the chroma error of JPEG
        if other.sum() <= 0.01 * lit.sum() and _surrounds(lit, coverage > 0.5):
            return _binary(coverage > 0.5)
    raise _AmbiguousError("several colours that blend into each other, as after JPEG compression or resizing")


def _packed(rgb: NDArray[np.uint8]) -> NDArray[np.int32]:
    """Return 0xRRGGBB of each pixel."""
    return rgb[..., 0].astype(np.int32) << 16 | rgb[..., 1].astype(np.int32) << 8 | rgb[..., 2]


def _binary(mask: Mask) -> Labels:
    return mask * np.int32(WHITE)


def _flat(values: NDArray[Any]) -> Mask:
    """Return where a pixel equals its eight neighbours."""
    gradient = cv2.morphologyEx(values.astype(np.float32), cv2.MORPH_GRADIENT, np.ones((3, 3), np.uint8))
    return np.asarray(gradient == 0)


def _surrounds(border: Mask, objects: Mask) -> bool:
    """Return whether nearly all of ``border`` lies within ``_BORDER_PX`` of ``objects``."""
    near = cv2.dilate(objects.astype(np.uint8), np.ones((2 * _BORDER_PX + 1,) * 2, np.uint8))
    return bool(near[border].mean() > 0.95)


def decode_coco_mask(segmentation: Any, size: tuple[int, int], name: str) -> Mask:
    """Decode COCO polygons, plain RLE or compressed RLE to bool [H, W]; None and [] are empty masks.

    Raises:
        FootageError: "annotation_mismatch" if it is malformed or does not have ``size`` (rows, columns).
    """
    try:
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # of NumPy 2, about pycocotools
            return _read_coco([] if segmentation is None else segmentation, size)
    except (KeyError, TypeError, ValueError) as error:
        detail = f"expected COCO polygons or RLE for {size[0]} rows and {size[1]} columns"
        raise FootageError("annotation_mismatch", f"{name} is not a valid mask ({error}); {detail}") from error


def _read_coco(segmentation: Any, size: tuple[int, int]) -> Mask:
    from pycocotools import mask as coco  # type: ignore[import-untyped]  # not needed in the decoding sandbox

    if isinstance(segmentation, list):
        polygons = [np.asarray(polygon, np.float64).ravel() for polygon in segmentation]
        if any(len(each) % 2 or not (np.abs(each) < 10 * max(size)).all() for each in polygons):
            raise ValueError("a polygon has an odd number of coordinates, or lies far outside the frame")
        areas = [each.tolist() for each in polygons if len(each) >= 6]  # four numbers would be read as a box
        return np.asarray(coco.decode(coco.frPyObjects(areas, *size)).any(-1)) if areas else np.zeros(size, bool)
    counts = segmentation["counts"]
    if tuple(segmentation.get("size", size)) != size:
        raise ValueError(f"its RLE has the size {segmentation['size']}")
    if not isinstance(counts, str):
        return np.repeat(np.arange(len(counts)) % 2 == 1, counts).reshape(size, order="F")
    mask = coco.decode({"size": list(size), "counts": counts})
    if coco.encode(mask)["counts"].decode() != counts:  # pycocotools accepts runs that end too early
        raise ValueError("its compressed RLE does not cover the frame")
    return np.asarray(mask, bool)

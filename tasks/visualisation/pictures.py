"""Draws mask overlays, colour-coded optical flow, soft segments and contact sheets, all as uint8 RGB.

Training, reports and overlay videos share them, so a mask looks the same everywhere.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from model.masks.ids import MAX_8_BIT_ID, Extent, object_extents
from model.masks.resize import halved
from model.masks.shapes import Ids, Image
from tasks.base.errors import InputError

FOREGROUND_COLOUR = (255, 72, 58)
"""Coral red: rare in natural backgrounds, and distinct from green, blue and grey."""

# Chosen by farthest-point sampling in CIELAB; those that resemble foliage or skin come late. The DAVIS palette is too
# dark for overlays, and its colours 1 and 9, or 3 and 11, differ only in brightness.
_OVERLAY_COLOURS = (
    FOREGROUND_COLOUR, (0, 150, 255), (255, 225, 0), (0, 210, 90), (225, 60, 255),
    (0, 240, 240), (165, 60, 120), (165, 255, 0), (255, 180, 255), (210, 135, 0),
    (105, 105, 45), (255, 195, 150), (165, 75, 45), (0, 150, 165), (135, 165, 0),
    (195, 240, 150), (255, 0, 165), (15, 150, 90), (255, 120, 150), (0, 90, 255),
)  # fmt: skip

# Okabe and Ito's colour-blind-safe palette (jfly.uni-koeln.de/color, 2008), most distinct pairs first.
_SEGMENT_COLOURS = np.array([
    (0, 114, 178), (230, 159, 0), (0, 158, 115), (204, 121, 167),
    (240, 228, 66), (86, 180, 233), (213, 94, 0), (0, 0, 0),
], np.float32)  # fmt: skip

_OPACITY = 0.45  # of masks in overlays
_SEGMENT_OPACITY = 0.8  # the frame stays visible beneath the colours, to show what each segment covers
_GAP_PX = 4  # between the tiles of a contact sheet
_LABEL_GRID = 64
_LABEL_HEIGHT = 0.05  # of an object's id label, as a fraction of the frame's shorter side


def _object_palette() -> NDArray[np.uint8]:
    """Return the PASCAL VOC palette, which DAVIS also uses: the bits of each id spread over red, green and blue."""
    ids = np.arange(256)
    colours = np.zeros((256, 3), np.uint8)
    for bit in range(7, -1, -1):
        for channel in range(3):
            colours[:, channel] |= ((ids >> channel & 1) << bit).astype(np.uint8)
        ids >>= 3
    return colours


OBJECT_PALETTE = _object_palette()
"""Colour [256, 3] of each object by its id; 0 is the background."""


def palette_colour(number: int) -> tuple[int, int, int]:
    """Return an object's colour in the DAVIS palette, which repeats after 255 objects."""
    red, green, blue = OBJECT_PALETTE[(number - 1) % MAX_8_BIT_ID + 1].tolist()
    return red, green, blue


def object_colour(number: int) -> tuple[int, int, int]:
    """Return an object's colour in overlays, on pages and in ``gwm review``. The colours repeat after 20 objects."""
    return _OVERLAY_COLOURS[(number - 1) % len(_OVERLAY_COLOURS)]


def objects_overlay(
    frame: Image,
    ids: Ids,
    *,
    numbered: bool,
    extents: Mapping[int, Extent] | None = None,
    kinds: Mapping[int, tuple[str, float]] | None = None,
) -> Image:
    """Draw each object of the label map ``ids`` [H, W] in its own colour, and with its id if ``numbered``.

    A caller that has ``object_extents(ids)`` passes them as ``extents``. ``kinds`` are written after the ids.
    """
    picture = frame.copy()
    outline = _outline_width(frame)
    extents = object_extents(ids) if extents is None else extents
    for number, extent in extents.items():
        box = extent.box(outline)
        _mark(picture[box], (ids[box] == number).view(np.uint8), object_colour(number), _OPACITY, outline)
    for number, extent in extents.items() if numbered or kinds else ():
        text = f"{number} {kinds[number][0]}" if kinds and number in kinds else str(number)
        _write_number(picture, (ids[extent.box()] == number).view(np.uint8), extent, text)
    return picture


def _outline_width(frame: Image) -> int:
    return max(1, round(min(frame.shape[:2]) / 240))


def _write_number(picture: Image, mask: NDArray[np.uint8], extent: Extent, text: str) -> None:
    """Draw an id at the point of the mask, cropped to ``extent``, that is farthest from its boundary."""
    height = max(8, round(_LABEL_HEIGHT * min(picture.shape[:2])))
    step = 1 + min(mask.shape) // _LABEL_GRID  # a large object is searched on a coarser grid
    inside = cv2.copyMakeBorder(mask[::step, ::step], 1, 1, 1, 1, cv2.BORDER_CONSTANT)  # the frame's border counts too
    deepest = cv2.minMaxLoc(cv2.distanceTransform(inside, cv2.DIST_L2, cv2.DIST_MASK_3))[3]
    column, row = (step * (each - 1) + 1 for each in deepest)
    font = cv2.FONT_HERSHEY_SIMPLEX
    thickness = max(1, height // 10)
    scale = cv2.getFontScaleFromHeight(font, height, thickness)
    (width, _), _ = cv2.getTextSize(text, font, scale, thickness)
    left, bottom = extent.left + column - width // 2, extent.top + row + height // 2
    # The outline is two shifted copies, because OpenCV 5 spaces the letters of a thicker stroke more widely.
    for shift, level in ((-thickness, 0), (thickness, 0), (0, 255)):
        cv2.putText(picture, text, (left + shift, bottom + shift), font, scale, (level,) * 3, thickness, cv2.LINE_AA)


def overlay(
    frame: Image, mask: NDArray[Any], *, opacity: float = _OPACITY, colour: tuple[int, int, int] = FOREGROUND_COLOUR
) -> Image:
    """Draw a mask [H, W] (bool, or 0 and not 0) over a frame: translucent fill and a solid outline inside the mask."""
    picture = frame.copy()
    _mark(picture, np.ascontiguousarray(mask != 0).view(np.uint8), colour, opacity, _outline_width(frame))
    return picture


def _mark(picture: Image, mask: NDArray[np.uint8], colour: tuple[int, int, int], opacity: float, outline: int) -> None:
    """Draw a mask of 0 and 1 into the picture, with an outline of ``outline`` pixels."""
    left, top, width, height = cv2.boundingRect(mask)
    if not width:
        return
    # Draw only inside the bounding box: frames may be large and are mostly background.
    around = np.s_[max(0, top - outline) : top + height + outline, max(0, left - outline) : left + width + outline]
    inside = mask[around]
    region = picture[around]
    kernel = cv2.getStructuringElement(cv2.MORPH_ELLIPSE, (2 * outline + 1, 2 * outline + 1))
    border = inside - cv2.erode(inside, kernel, borderType=cv2.BORDER_CONSTANT, borderValue=1)
    solid = cv2.repeat(np.array([[colour]], np.uint8), *inside.shape)
    cv2.copyTo(cv2.addWeighted(region, 1 - opacity, solid, opacity, 0), inside, region)
    cv2.copyTo(solid, border, region)


def flow_picture(flow: NDArray[np.floating[Any]], *, max_px: float | None = None) -> Image:
    """Colour-code optical flow [2, H, W] in pixels: hue is direction, saturation is magnitude.

    Motion to the right is red, down is yellow to green, left is cyan, up is violet; no or unknown motion is white.
    ``max_px`` is the magnitude of full saturation; None uses the largest magnitude of this flow.
    """
    columns, rows = np.nan_to_num(flow.astype(np.float32), posinf=0.0, neginf=0.0)
    length, direction = cv2.cartToPolar(columns, rows, angleInDegrees=True)
    longest = float(length.max(initial=0.0)) if max_px is None else max_px
    saturation = np.minimum(length / max(longest, np.finfo(np.float32).tiny), 1)
    colours = cv2.cvtColor(np.dstack([direction, saturation, np.ones_like(length)]), cv2.COLOR_HSV2RGB)
    return np.asarray(np.rint(255 * colours), np.uint8)


def flow_wheel(side: int) -> Image:
    """Draw the colour wheel that is the legend of ``flow_picture``, on a white square."""
    centred = (np.arange(side) + 0.5) / side * 2 - 1
    towards = np.stack(np.meshgrid(centred, centred))
    return flow_picture(np.where(np.hypot(*towards) > 1, 0, towards), max_px=1)


def segments_picture(probabilities: NDArray[np.floating[Any]], *, frame: Image) -> Image:
    """Blend one colour per segment by the soft segments [k, h, w], over a frame and at its size."""
    colours = _SEGMENT_COLOURS[np.arange(len(probabilities)) % len(_SEGMENT_COLOURS)]
    blended = np.einsum("khw,kc->hwc", probabilities.astype(np.float32), colours)
    enlarged = cv2.resize(blended, frame.shape[1::-1], interpolation=cv2.INTER_LINEAR)
    blended = enlarged * _SEGMENT_OPACITY + frame.astype(np.float32) * (1 - _SEGMENT_OPACITY)
    return np.asarray(np.clip(np.rint(blended), 0, 255), np.uint8)


def mask_picture(mask: NDArray[Any]) -> Image:
    """Show a mask [H, W] in white on black."""
    return np.repeat(np.where(mask != 0, np.uint8(255), np.uint8(0))[..., None], 3, axis=2)


def resized(picture: Image, *, height: int) -> Image:
    """Scale an image to ``height`` pixels, keeping its aspect ratio. Downscaling uses area averaging."""
    width = max(1, round(picture.shape[1] * height / picture.shape[0]))
    method = cv2.INTER_AREA if height < picture.shape[0] else cv2.INTER_LINEAR
    result: Image = cv2.resize(halved(picture, (height, width)), (width, height), interpolation=method)
    return result


def jpeg_bytes(picture: Image, *, quality: int = 82) -> bytes:
    """Encode a picture as JPEG; 82 keeps outlines crisp at half the size of 95."""
    encoded, data = cv2.imencode(".jpg", cv2.cvtColor(picture, cv2.COLOR_RGB2BGR), [cv2.IMWRITE_JPEG_QUALITY, quality])
    if not encoded:
        raise InputError(f"jpeg_bytes(picture={picture.shape}): can not be encoded; expected at least 1x1 pixels")
    return bytes(data)


def contact_sheet(rows: Sequence[Sequence[Image]], *, height: int) -> Image:
    """Tile rows of images at one height, separated by white gaps."""
    if not rows or not all(rows):
        raise InputError(f"contact_sheet of {[len(row) for row in rows]} pictures: expected at least one in each row")
    strips = []
    for row in rows:
        tiles = [_with_margin(resized(picture, height=height), right=_GAP_PX) for picture in row]
        strips.append(cv2.hconcat(tiles))
    widest = max(strip.shape[1] for strip in strips)
    padded = [_with_margin(strip, bottom=_GAP_PX, right=widest - strip.shape[1]) for strip in strips]
    return np.ascontiguousarray(cv2.vconcat(padded)[:-_GAP_PX, :-_GAP_PX])


def _with_margin(picture: Image, *, bottom: int = 0, right: int) -> Image:
    return np.pad(picture, ((0, bottom), (0, right), (0, 0)), constant_values=255)

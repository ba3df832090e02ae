"""The recent packets of a camera, from which clips are cut, and the pictures of its objects."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping

import cv2
import numpy as np

from model.masks.regions import Region
from model.masks.resize import downscale
from model.masks.shapes import Image
from tasks.decoding.packets import Packet, PacketFormat
from tasks.visualisation.pictures import jpeg_bytes, object_colour

_MAX_BUFFER_BYTES = 256 << 20
_THUMBNAIL_SIDE = 320
_CONTEXT = 1.6  # a thumbnail shows this many times the object's box
_MASK_OPACITY = 0.4
_DIMMED = 0.55  # the brightness of a thumbnail outside its object
_MAX_SEAM_LEVELS = 12  # the median difference between consecutive frames of one view


class PacketBuffer:
    """Whole groups of pictures (GOPs), since a copied clip has to start at an I-frame."""

    def __init__(self) -> None:
        self._groups: deque[tuple[PacketFormat, list[Packet]]] = deque()
        self._num_bytes = 0

    def add(self, packets: Iterable[Packet], packet_format: PacketFormat, *, shift: float, keep_from: float) -> None:
        """Append packets, whose times ``shift`` is added to, and forget what no clip from ``keep_from`` on needs."""
        groups = self._groups
        for packet in packets:
            if packet.is_keyframe:
                groups.append((packet_format, []))
            if groups:
                groups[-1][1].append(packet._replace(seconds=packet.seconds + shift))
                self._num_bytes += len(packet.data)
        while self._num_bytes > _MAX_BUFFER_BYTES or (len(groups) > 1 and groups[1][1][0].seconds <= keep_from):
            self._num_bytes -= sum(len(packet.data) for packet in groups.popleft()[1])

    def cut(self, start: float, end: float) -> tuple[list[Packet], PacketFormat] | None:
        """Return the packets from the last I-frame at or before ``start`` up to ``end``; None if there are none."""
        first = max((at for at, (_, group) in enumerate(self._groups) if group[0].seconds <= start), default=0)
        groups = [each for each in list(self._groups)[first:] if each[1][0].seconds <= end]
        if not groups:
            return None
        packets = [packet for kind, group in groups if kind.codec == groups[0][0].codec for packet in group]
        last = max(at for at, packet in enumerate(packets) if packet.seconds <= end)
        return packets[: last + 1], groups[0][0]


def preview(image: Image, objects: Mapping[int, Region], working_size: tuple[int, ...]) -> bytes:
    """Return a frame with the masks of its objects, as JPEG."""
    filled = image.copy()
    outlines = {n: _outlines(region, working_size, image) for n, region in objects.items()}
    for number, each in outlines.items():
        cv2.fillPoly(filled, each, object_colour(number))
    picture = np.asarray(cv2.addWeighted(filled, _MASK_OPACITY, image, 1 - _MASK_OPACITY, 0), np.uint8)
    for number, each in outlines.items():
        cv2.polylines(picture, each, True, object_colour(number), 1, cv2.LINE_AA)
    return jpeg_bytes(picture)


def thumbnail(image: Image, region: Region, working_size: tuple[int, ...]) -> bytes:
    """Return a 4:3 crop around an object, which is outlined while all else is dimmed, as JPEG."""
    outlines = _outlines(region, working_size, image)
    inside = np.zeros_like(image)
    cv2.fillPoly(inside, outlines, (1, 1, 1))
    picture = np.where(inside, image, cv2.convertScaleAbs(image, alpha=_DIMMED))
    left, top, width, height = cv2.boundingRect(np.concatenate(outlines))
    rows = round(max(_CONTEXT * height, _CONTEXT * width * 3 / 4, min(image.shape[:2]) / 3))
    rows = min(rows, image.shape[0])
    columns = min(max(width, rows * 4 // 3), image.shape[1])
    top = min(max(0, top + (height - rows) // 2), image.shape[0] - rows)
    left = min(max(0, left + (width - columns) // 2), image.shape[1] - columns)
    cv2.polylines(picture, outlines, True, (255, 210, 63), max(1, round(columns / 120)), cv2.LINE_AA)
    return jpeg_bytes(downscale(picture[top : top + rows, left : left + columns], _THUMBNAIL_SIDE))


def is_same_view(first: Image, second: Image) -> bool:
    """Return whether one clip may join two frames."""
    small = [downscale(each, 64) for each in (first, second)]
    return first.shape == second.shape and bool(np.median(cv2.absdiff(small[0], small[1])) <= _MAX_SEAM_LEVELS)


def _outlines(region: Region, working_size: tuple[int, ...], image: Image) -> list[Image]:
    scale = np.array(image.shape[1::-1]) / working_size[::-1]
    contours, _ = cv2.findContours(region.mask.astype(np.uint8), cv2.RETR_EXTERNAL, cv2.CHAIN_APPROX_SIMPLE)
    return [((each + np.array((region.left, region.top)) + 0.5) * scale).astype(np.int32) for each in contours]

"""Some pixels of a frame, packed: a correction may concern every frame of a long clip."""

from __future__ import annotations

import io
import zipfile
import zlib
from collections.abc import Mapping
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Bool, UInt8

from tasks.errors import InputError


@dataclass(frozen=True, kw_only=True)
class Region:
    """The pixels inside a rectangle of the frame that belong to something; ``bits`` has eight to a byte."""

    top: int
    left: int
    height: int
    width: int
    bits: bytes

    @classmethod
    def of(cls, mask: Bool[np.ndarray, "H W"]) -> Region | None:
        """Pack a mask; None where it is empty."""
        left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
        if not width:
            return None
        inside = mask[top : top + height, left : left + width]
        bits = zlib.compress(np.packbits(inside, axis=1).tobytes(), 1)
        return cls(top=top, left=left, height=height, width=width, bits=bits)

    @property
    def window(self) -> tuple[slice, slice]:
        """Rows and columns of the rectangle."""
        return slice(self.top, self.top + self.height), slice(self.left, self.left + self.width)

    def inside(self) -> Bool[np.ndarray, "h w"]:
        """Return the mask inside the rectangle."""
        rows = np.frombuffer(zlib.decompress(self.bits), np.uint8).reshape(self.height, -1)
        return np.unpackbits(rows, axis=1, count=self.width).astype(bool)

    def mask(self, size: tuple[int, int]) -> Bool[np.ndarray, "H W"]:
        """Return the mask of the whole frame."""
        whole = np.zeros(size, bool)
        whole[self.window] = self.inside()
        return whole


@dataclass(frozen=True, kw_only=True, eq=False)
class Effect:
    """What a click or a stroke changes, by frame.

    is_spread: whether all frames were looked at, not only its own. seen: the ids that were found in its frame, smaller:
    they tell which object is meant when the clip is segmented anew. key_frames: in which an outline was looked for.
    """

    regions: Mapping[int, Region]
    seen: UInt8[np.ndarray, "h w"]
    is_spread: bool = False
    key_frames: tuple[int, ...] = ()

    def pack(self) -> bytes:
        """Return it as a NumPy archive."""
        stream = io.BytesIO()
        boxes = [
            (frame, each.top, each.left, each.height, each.width, len(each.bits))
            for frame, each in self.regions.items()
        ]
        np.savez(
            stream,
            boxes=np.array(boxes, np.int64).reshape(-1, 6),
            bits=np.frombuffer(b"".join(each.bits for each in self.regions.values()), np.uint8),
            seen=self.seen,
            is_spread=np.array(self.is_spread),
            key_frames=np.array(self.key_frames, np.int64),
        )
        return stream.getvalue()

    @classmethod
    def unpack(cls, data: bytes, name: str) -> Effect:
        """Read what ``pack`` returned; raises InputError that names the file for anything else."""
        try:
            with np.load(io.BytesIO(data), allow_pickle=False) as stored:
                boxes, bits, seen = stored["boxes"], stored["bits"].tobytes(), stored["seen"]
                is_spread, key_frames = bool(stored["is_spread"]), tuple(map(int, stored.get("key_frames", ())))
            regions, begin = {}, 0
            for frame, top, left, height, width, length in boxes.tolist():
                packed = bits[begin : begin + length]
                regions[frame] = Region(top=top, left=left, height=height, width=width, bits=packed)
                begin += length
        except (ValueError, KeyError, OSError, EOFError, zipfile.BadZipFile) as error:
            raise InputError(f"{name} is damaged ({error}): restore it, or undo that correction") from error
        return cls(regions=regions, seen=seen, is_spread=is_spread, key_frames=key_frames)

"""The stored masks of a correction, which can have one in every frame of a long clip."""

from __future__ import annotations

import io
import zipfile
from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np

from model.masks.regions import PackedRegion
from model.masks.shapes import Ids
from tasks.base.errors import InputError


@dataclass(frozen=True, kw_only=True, eq=False)
class Effect:
    """The masks that a click or a stroke produced.

    Attributes:
        regions: The mask in each affected frame.
        predicted_ids: Downsampled predicted id map of the edited frame, to match object ids after a new segmentation.
        is_propagated: Whether propagation to the other frames has finished.
        keyframes: The frames that SAM 2 segmented during propagation.
    """

    regions: Mapping[int, PackedRegion]
    predicted_ids: Ids
    is_propagated: bool = False
    keyframes: tuple[int, ...] = ()

    def pack(self) -> bytes:
        """Serialise as an ``.npz`` archive."""
        stream = io.BytesIO()
        boxes = [
            (frame, each.top, each.left, each.height, each.width, len(each.bits))
            for frame, each in self.regions.items()
        ]
        np.savez(
            stream,
            boxes=np.array(boxes, np.int64).reshape(-1, 6),
            bits=np.frombuffer(b"".join(each.bits for each in self.regions.values()), np.uint8),
            seen=self.predicted_ids,
            is_spread=np.array(self.is_propagated),
            key_frames=np.array(self.keyframes, np.int64),
        )
        return stream.getvalue()

    @classmethod
    def unpack(cls, data: bytes, name: str) -> Effect:
        """Read the output of ``pack``; raises InputError, naming the file, if it is damaged."""
        try:
            with np.load(io.BytesIO(data), allow_pickle=False) as stored:
                boxes = stored["boxes"]
                bits = stored["bits"].tobytes()
                predicted_ids = stored["seen"]
                is_propagated = bool(stored["is_spread"])
                keyframes = tuple(map(int, stored.get("key_frames", ())))
            regions = {}
            start = 0
            for frame, top, left, height, width, length in boxes.tolist():
                packed = bits[start : start + length]
                regions[frame] = PackedRegion(top=top, left=left, height=height, width=width, bits=packed)
                start += length
        except (ValueError, KeyError, OSError, EOFError, zipfile.BadZipFile) as error:
            raise InputError(f"{name} is damaged ({error}): restore it, or undo that correction") from error
        return cls(regions=regions, predicted_ids=predicted_ids, is_propagated=is_propagated, keyframes=keyframes)

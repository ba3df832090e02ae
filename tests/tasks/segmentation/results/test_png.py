"""Our PNG encoder against the decoders of Pillow and libpng."""

from __future__ import annotations

import io
from pathlib import Path

import cv2
import numpy as np
import pytest
from PIL import Image

from tasks.segmentation.provenance import CHUNK
from tasks.segmentation.results.png import MaskFolder
from tasks.visualisation.pictures import OBJECT_PALETTE


@pytest.mark.parametrize("dtype", [np.uint8, np.uint16])
@pytest.mark.parametrize(("height", "top", "bottom"), [(1, 0, 1), (64, 0, 0), (70, 0, 0), (70, 0, 70), (70, 32, 38)])
def test_label_maps_decode_to_what_was_encoded(dtype: type, height: int, top: int, bottom: int, tmp_path: Path) -> None:
    ids = np.zeros((height, 9), dtype)
    ids[top:bottom] = np.random.default_rng(0).integers(1, np.iinfo(dtype).max, (bottom - top, 9))
    MaskFolder(tmp_path).write(3, ids[:, ::-1], '{"frame":3}')
    data = (tmp_path / "00003.png").read_bytes()
    with Image.open(io.BytesIO(data)) as image:
        assert (image.mode, image.text) == ("L" if dtype is np.uint8 else "I;16", {CHUNK: '{"frame":3}'})
        assert np.array_equal(image, ids[:, ::-1])
    assert np.array_equal(cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_UNCHANGED), ids[:, ::-1])


def test_an_indexed_image_has_its_palette(tmp_path: Path) -> None:
    ids = np.arange(256, dtype=np.uint8).reshape(8, 32)
    MaskFolder(tmp_path, OBJECT_PALETTE).write(0, ids, None)
    with Image.open(tmp_path / "00000.png") as image:
        assert np.array_equal(image, ids)
        assert np.array_equal(image.convert("RGB"), OBJECT_PALETTE[ids])

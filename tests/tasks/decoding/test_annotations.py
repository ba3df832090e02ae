"""One known mask, written in each usual encoding, is read back as it was; ambiguous files are refused."""

from __future__ import annotations

import io
from collections.abc import Callable
from typing import Any

import cv2
import numpy as np
import pytest
from PIL import Image
from pycocotools import mask as coco

from tasks.base.errors import FootageError
from tasks.decoding.annotations import WHITE, decode_annotation, decode_coco_mask, decode_labels
from tests.shared import SHARED, shared_or_skip

SIZE = (90, 160)
ROWS, COLUMNS = np.mgrid[: SIZE[0], : SIZE[1]]
LEFT, RIGHT = np.hypot(ROWS - 40, COLUMNS - 40), np.hypot(ROWS - 50, COLUMNS - 120)
IDS = ((LEFT < 25) + 2 * (RIGHT < 20)).astype(np.uint8)
MASK = IDS > 0
BORDERED = np.where(~MASK & ((LEFT < 30) | (RIGHT < 25)), 3, IDS).astype(np.uint8)  # 3 is the void border
COVERAGE = np.clip(np.maximum(25 - LEFT, 20 - RIGHT) / 2 + 0.5, 0, 1)
NOISE = np.random.default_rng(0).integers(0, 256, (*SIZE, 3), np.uint8)
BLACK = (0, 0, 0)
PURE_WHITE = (255, 255, 255)
RED = (128, 0, 0)
GREEN = (0, 128, 0)
CREAM = (224, 224, 192)


def encoded(picture: Any, kind: str = "PNG", **options: Any) -> bytes:
    file = io.BytesIO()
    (picture if isinstance(picture, Image.Image) else Image.fromarray(picture)).save(file, kind, **options)
    return file.getvalue()


def painted(ids: Any, *values: Any, dtype: Any = np.uint8) -> Any:
    return np.array(values, dtype)[ids.astype(int)]


def indexed(indices: Any, *colours: tuple[int, int, int]) -> Image.Image:
    picture = Image.fromarray(indices.astype(np.uint8))
    picture.putpalette([value for colour in colours for value in colour])
    return picture


def blended(*colour: int) -> Any:
    return np.round(COVERAGE[..., None] * colour).astype(np.uint8).squeeze()


LONG_PALETTE = [BLACK, *((index, 255 - index, 7) for index in range(1, 255)), CREAM]
TWO_OBJECTS: dict[str, Callable[[], bytes]] = {
    "ids": lambda: encoded(IDS),
    "ids with void": lambda: encoded(painted(BORDERED, 0, 1, 2, 255)),
    "spread ids": lambda: encoded(painted(IDS, 0, 100, 200)),
    "spread ids with void": lambda: encoded(painted(BORDERED, 0, 38, 75, 255)),
    "16-bit ids": lambda: encoded(painted(IDS, 0, 1001, 2001, dtype=np.uint16)),
    "signed ids": lambda: encoded(painted(BORDERED, 0, 1, 2, -1, dtype=np.int32), "TIFF"),
    "ids in one channel": lambda: encoded(painted(IDS, BLACK, (1, 0, 0), (2, 0, 0))),
    "fixed palette": lambda: encoded(indexed(painted(BORDERED, 0, 1, 2, 255), *LONG_PALETTE)),
    "shuffled palette": lambda: encoded(indexed(painted(BORDERED, 2, 3, 0, 1), GREEN, PURE_WHITE, BLACK, RED)),
    "palette without black": lambda: encoded(indexed(IDS, (68, 1, 84), (33, 145, 140), (253, 231, 37))),
    "palette with transparency": lambda: encoded(indexed(IDS, (9, 9, 200), RED, GREEN), transparency=0),
    "colours": lambda: encoded(painted(IDS, BLACK, (255, 0, 0), (0, 0, 255))),
    "colours on white": lambda: encoded(painted(IDS, PURE_WHITE, RED, GREEN)),
    "colours with white void": lambda: encoded(painted(BORDERED, BLACK, RED, GREEN, PURE_WHITE)),
    "colours with VOC's void": lambda: encoded(painted(BORDERED, BLACK, RED, GREEN, CREAM)),
    "translucent colours": lambda: encoded(painted(IDS, (9, 9, 9, 0), (*RED, 100), (*GREEN, 100))),
}
BINARY: dict[str, Callable[[], bytes]] = {
    "0 and 1": lambda: encoded(painted(MASK, 0, 1)),
    "0 and 128": lambda: encoded(painted(MASK, 0, 128)),
    "0 and 255": lambda: encoded(painted(MASK, 0, 255)),
    "16 and 235": lambda: encoded(painted(MASK, 16, 235), "JPEG"),
    "1 bit": lambda: encoded(MASK),
    "16 bits": lambda: encoded(painted(MASK, 0, 65535, dtype=np.uint16)),
    "16 bits, antialiased": lambda: encoded((COVERAGE * 65535).astype(np.uint16)),
    "float": lambda: encoded(COVERAGE.astype(np.float32), "TIFF"),
    "white first": lambda: encoded(indexed(~MASK, PURE_WHITE, BLACK)),
    "grey palette, antialiased": lambda: encoded(Image.fromarray(blended(255)).convert("P")),
    "antialiased": lambda: encoded(blended(255)),
    "antialiased colour": lambda: encoded(blended(*RED)),
    "JPEG": lambda: encoded(painted(MASK, 0, 255), "JPEG", quality=50),
    "JPEG saved as PNG": lambda: encoded(Image.open(io.BytesIO(BINARY["JPEG"]()))),
    "JPEG of a colour": lambda: encoded(painted(MASK, BLACK, (255, 0, 0)), "JPEG"),
    "lossy WebP": lambda: encoded(painted(MASK, BLACK, PURE_WHITE), "WEBP"),
    "opaque RGBA": lambda: encoded(painted(MASK, (*BLACK, 255), (*PURE_WHITE, 255))),
    "unused alpha": lambda: encoded(painted(MASK, (*BLACK, 0), (*PURE_WHITE, 0))),
    "white with alpha": lambda: encoded(painted(MASK, (*PURE_WHITE, 0), (*PURE_WHITE, 255))),
    "black with alpha": lambda: encoded(painted(MASK, (*BLACK, 0), (*BLACK, 255))),
    "grey with alpha": lambda: encoded(painted(MASK, (255, 0), (0, 255))),
    "premultiplied alpha": lambda: encoded(blended(255, 255, 255, 255)),
    "cutout": lambda: encoded(np.dstack([NOISE, blended(255)])),
    "black on a transparent index": lambda: encoded(indexed(MASK, PURE_WHITE, BLACK), transparency=0),
}


@pytest.mark.parametrize(
    ("name", "soft"),
    [(name, False) for name in BINARY | TWO_OBJECTS]
    + [(name, True) for name in BINARY | TWO_OBJECTS if not name.startswith(("spread", "16-bit"))],  # degrees there
)
def test_the_foreground_is_the_same_in_every_encoding(name: str, soft: bool) -> None:
    wrong = decode_annotation((BINARY | TWO_OBJECTS)[name](), name, soft=soft) != MASK
    is_exact = not any(word in name for word in ("JPEG", "antialiased", "float", "premultiplied", "cutout", "WebP"))
    assert wrong.sum() <= (0 if is_exact else 0.02 * MASK.sum())


@pytest.mark.parametrize("name", TWO_OBJECTS)
def test_objects_keep_separate_ids(name: str) -> None:
    labels = decode_labels(TWO_OBJECTS[name](), name)
    (first,), (second,) = (np.unique(labels[number == IDS]) for number in (1, 2))
    assert first != second
    assert min(first, second) > 0
    assert np.unique(labels[BORDERED == 3]).tolist() in ([0], [WHITE])


def test_the_colours_of_davis_are_its_ids() -> None:
    path = shared_or_skip(SHARED / "data/davis17/Annotations/480p/dogs-jump/00000.png")
    indices = np.asarray(Image.open(path))
    assert np.array_equal(decode_labels(path.read_bytes(), "a"), indices)
    assert np.array_equal(decode_labels(encoded(Image.open(path).convert("RGB")), "a"), indices)


@pytest.mark.parametrize("picture", [np.zeros(SIZE, np.uint8), np.full((*SIZE, 4), (255, 255, 255, 0), np.uint8)])
def test_an_empty_mask_is_empty(picture: Any) -> None:
    assert not decode_annotation(encoded(picture), "a").any()


@pytest.mark.parametrize(
    ("picture", "kind", "message"),
    [
        (painted(IDS, 0, 128, 255), "PNG", "flat regions of grey"),
        (painted(IDS, 0, 128, 255), "JPEG", "flat regions of grey"),
        (painted(IDS, 2, 1, 3), "PNG", "no background of 0"),
        (IDS, "JPEG", "JPEG compression has altered"),
        (painted(IDS, BLACK, RED, GREEN), "JPEG", "colours that blend"),
        (NOISE, "PNG", "colours that blend"),
        (painted(IDS, BLACK, RED, PURE_WHITE), "PNG", "separate white region"),
        (painted(MASK, RED, GREEN), "PNG", "none of them black or white"),
        (painted(IDS, (*BLACK, 0), (*BLACK, 255), (*RED, 255)), "PNG", "both black and transparent"),
        (COVERAGE.astype(np.float32) * 7, "TIFF", "fractional values"),
    ],
)
def test_ambiguous_encodings_are_refused_by_name(picture: Any, kind: str, message: str) -> None:
    with pytest.raises(FootageError, match=rf"a.png \({kind}, mode \w+\) has .*{message}.*expected"):
        decode_annotation(encoded(picture, kind), "a.png")


def test_coco_masks() -> None:
    box = cv2.rectangle(np.zeros(SIZE, np.uint8), (10, 20), (49, 59), 1, -1)
    compressed = {"size": list(SIZE), "counts": coco.encode(np.asfortranarray(box))["counts"].decode()}
    plain = {"size": list(SIZE), "counts": [10 * 90 + 20, *[40, 50] * 39, 40, 30 + 110 * 90]}
    halves = [[10, 20, 30, 20, 30, 60, 10, 60], [30, 20, 50, 20, 50, 60, 30, 60], [1, 1, 5, 5]]
    for segmentation in (compressed, plain, halves):
        assert np.array_equal(decode_coco_mask(segmentation, SIZE, "a"), box)
    assert not decode_coco_mask([], SIZE, "a").any()
    too_short = coco.encode(np.asfortranarray(box[:, :100]))["counts"].decode()
    for wrong in ({**plain, "size": [160, 90]}, {"counts": [5, 5]}, {"counts": too_short}, {}, [[1, 2, 3]], "text"):
        with pytest.raises(FootageError, match="track 1 is not a valid mask"):
            decode_coco_mask(wrong, SIZE, "track 1")

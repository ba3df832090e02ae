"""A picture's ICC profile is applied. The expected colours follow from the primaries of Display P3 and sRGB."""

import io
import struct

import numpy as np
import pytest
from PIL import Image, ImageCms

from tasks.decoding.images import decode_image

SRGB = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
P3_PRIMARIES = {b"rXYZ": (0.5151, 0.2412, -0.0011), b"gXYZ": (0.292, 0.6922, 0.0419), b"bXYZ": (0.1571, 0.0666, 0.7841)}
STORED = (200, 70, 50)
SHOWN = (217, 56, 37)


def display_p3():
    profile = bytearray(SRGB)
    for tag, primary in P3_PRIMARIES.items():
        (offset,) = struct.unpack_from(">I", profile, profile.index(tag) + 4)
        struct.pack_into(">3i", profile, offset + 8, *(round(65536 * value) for value in primary))
    return bytes(profile)


@pytest.mark.parametrize(("kind", "mode"), [("JPEG", "RGB"), ("PNG", "RGBA"), ("PNG", "P"), ("HEIF", "RGB")])
@pytest.mark.parametrize(
    ("profile", "expected"),
    [(display_p3(), SHOWN), (SRGB, STORED), (b"damaged", STORED)],
    ids=["P3", "sRGB", "damaged"],
)
def test_colours_are_those_that_a_viewer_shows(kind, mode, profile, expected):
    picture = Image.new("RGB", (64, 64), STORED).convert(mode, palette=Image.Palette.ADAPTIVE)
    picture.save(file := io.BytesIO(), kind, icc_profile=profile, quality=98)
    decoded = decode_image(file.getvalue(), "photo")
    np.testing.assert_allclose(decoded.image.mean((0, 1)), expected, atol=3)
    assert decoded.is_plain_jpeg == (kind == "JPEG" and expected == STORED)

"""Colours of video against the definitions of its standards: ITU-R BT.601, BT.709 and BT.2100."""

from __future__ import annotations

from pathlib import Path

import av
import numpy as np
import pytest

from tests.decoded import frames_of

BT601 = (0.299, 0.114)
BT709 = (0.2126, 0.0722)
BT2020 = (0.2627, 0.0593)
"""Share of red and of blue in the luma."""
PQ = 16
HLG = 18
COLOUR = (200, 60, 40)


def codes_of(rgb: tuple[float, ...], luma: tuple[float, float], *, bits: int = 8, full: bool = False) -> list[int]:
    """Y, Cb and Cr of a colour of 0 to 1: BT.709, 3.2 to 3.4; BT.2100, tables 6 and 9."""
    red, green, blue = rgb
    of_red, of_blue = luma
    y = of_red * red + (1 - of_red - of_blue) * green + of_blue * blue
    cb = (blue - y) / (2 - 2 * of_blue)
    cr = (red - y) / (2 - 2 * of_red)
    if full:
        return [round(255 * y), round(128 + 255 * cb), round(128 + 255 * cr)]
    step = 2 ** (bits - 8)
    return [round((16 + 219 * y) * step), round((128 + 224 * cb) * step), round((128 + 224 * cr) * step)]


def plain_video(path: Path, codes: list[int], size: tuple[int, int], *, bits: int = 8, **tags: int) -> Path:
    """Two frames of one colour, without loss."""
    width, height = size
    kind = np.uint8 if bits == 8 else np.uint16
    planes = np.concatenate(
        [
            np.full(width * height, codes[0], kind),
            *(np.full(width * height // 4, code, kind) for code in codes[1:]),
        ]
    )
    with av.open(str(path), "w") as container:
        stream = container.add_stream("libx264", rate=25)
        stream.width = width
        stream.height = height
        stream.pix_fmt = "yuv420p" if bits == 8 else "yuv420p10le"
        stream.options = {"qp": "0", "preset": "ultrafast"}
        for name, value in tags.items():
            setattr(stream.codec_context, name, value)
        for _ in range(2):
            frame = av.VideoFrame.from_ndarray(planes.reshape(height * 3 // 2, width), format=stream.pix_fmt)
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    return path


@pytest.mark.parametrize(
    ("size", "tags", "luma"),
    [
        ((320, 240), {}, BT601),
        ((720, 576), {}, BT601),
        ((1280, 720), {}, BT709),  # as players take it
        ((720, 1280), {}, BT709),
        ((320, 240), {"colorspace": 1}, BT709),
        ((1280, 720), {"colorspace": 6}, BT601),
        ((320, 240), {"colorspace": 1, "color_range": 2}, BT709),
    ],
)
def test_a_video_is_read_by_its_own_matrix_and_range_or_as_players_do(
    tmp_path: Path, size: tuple[int, int], tags: dict[str, int], luma: tuple[float, float]
) -> None:
    codes = codes_of(tuple(value / 255 for value in COLOUR), luma, full=tags.get("color_range") == 2)
    image = frames_of(plain_video(tmp_path / "a.mp4", codes, size, **tags))[0].image
    assert np.abs(image.astype(int) - COLOUR).max() <= 2


def light_of(code: float) -> float:
    """IEC 61966-2-1."""
    return code / 12.92 if code <= 0.04045 else ((code + 0.055) / 1.055) ** 2.4


def pq(nits: np.ndarray) -> np.ndarray:
    """BT.2100, table 4, from light to signal."""
    power = (nits / 10_000) ** 0.1593017578125
    return ((0.8359375 + 18.8515625 * power) / (1 + 18.6875 * power)) ** 78.84375


def hlg(light: np.ndarray) -> np.ndarray:
    """BT.2100, table 5, from the light of a display of 1000 nits to the signal."""
    light = light / 1000
    scene = light * (light @ (0.2627, 0.6780, 0.0593)) ** (1 / 1.2 - 1)
    bright = 0.17883277 * np.log(12 * np.maximum(scene, 1 / 12) - 0.28466892) + 0.55991073
    return np.where(scene <= 1 / 12, np.sqrt(3 * scene), bright)


@pytest.mark.parametrize(("transfer", "signal"), [(PQ, pq), (HLG, hlg)])
@pytest.mark.parametrize("colour", [COLOUR, (60, 120, 200), (128, 128, 128), (20, 20, 20), (255, 255, 255)])
def test_hdr_video_is_as_bright_and_colourful_as_in_sdr(tmp_path: Path, transfer: int, signal, colour) -> None:
    """White is 203 nits in HDR (BT.2408). BT.2087 has the matrix from BT.709's primaries to BT.2020's."""
    matrix = np.array([(0.6274, 0.3293, 0.0433), (0.0691, 0.9195, 0.0114), (0.0164, 0.0880, 0.8956)])
    nits = 203 * matrix @ [light_of(value / 255) for value in colour]
    codes = codes_of(tuple(signal(nits)), BT2020, bits=10)
    tags = {"colorspace": 9, "color_primaries": 9, "color_trc": transfer, "color_range": 1}
    image = frames_of(plain_video(tmp_path / "a.mp4", codes, (64, 48), bits=10, **tags))[0].image
    assert np.abs(image.astype(int) - colour).max() <= 4


def test_the_brightest_light_of_hdr_is_white(tmp_path: Path) -> None:
    codes = codes_of((1.0, 1.0, 1.0), BT2020, bits=10)
    tags = {"colorspace": 9, "color_primaries": 9, "color_trc": PQ, "color_range": 1}
    assert frames_of(plain_video(tmp_path / "a.mp4", codes, (64, 48), bits=10, **tags))[0].image.min() == 255

"""Recordings for ``benchmarks.watch``, made from the reference data."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from fractions import Fraction
from itertools import cycle, islice
from pathlib import Path

import av
import cv2
import numpy as np
from numpy.typing import NDArray

from benchmarks.footage import require
from tests.shared import DAVIS, SHARED

DATA = SHARED / "data"
Frames = Iterable[NDArray[np.uint8]]
PASSAGE_SECONDS = (4.0, 8.0)
"""When the pasted object enters and leaves. Its feet are at ``PASSAGE_Y`` of the height."""
PASSAGE_Y = 0.8


def read(name: str) -> tuple[list[NDArray[np.uint8]], int]:
    """Return the frames of a reference video, and its frame rate."""
    with av.open(str(require(DATA / f"{name}.mp4"))) as container:
        rate = round(container.streams.video[0].average_rate)
        return [frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)], rate


def write(path: Path, frames: Frames, rate: int, size: tuple[int, int] | None = None) -> Path:
    """Encode like a surveillance camera: H.264 without B-frames, with a keyframe every two seconds."""
    with av.open(str(path), "w") as container:
        options = {"preset": "veryfast", "crf": "23", "bf": "0", "g": str(2 * rate)}
        stream = container.add_stream("libx264", rate=rate, options=options)
        for number, image in enumerate(frames):
            if number == 0:
                stream.width, stream.height = size or image.shape[1::-1]
            container.mux(stream.encode(av.VideoFrame.from_ndarray(image, format="rgb24")))
        container.mux(stream.encode())
    return path


def concatenate(path: Path, parts: list[Path]) -> Path:
    """Join videos of ``write`` without encoding them again."""
    with av.open(str(path), "w") as output:
        with av.open(str(parts[0])) as first:
            stream = output.add_stream_from_template(first.streams.video[0], opaque=True)
        offset = Fraction(0)
        for part in parts:
            with av.open(str(part)) as source:
                track = source.streams.video[0]
                for packet in filter(lambda each: each.size, source.demux(track)):
                    packet.pts = packet.dts = packet.pts + round(offset / track.time_base)
                    packet.stream = stream
                    output.mux(packet)
                offset += track.duration * track.time_base
    return path


def back_and_forth(frames: list[NDArray[np.uint8]], count: int) -> Frames:
    """Prolong a short clip without a jump."""
    return islice(cycle([*frames, *frames[-2:0:-1]]), count)


def with_passage(frames: Frames, rate: int, seconds: tuple[float, float] = PASSAGE_SECONDS) -> Iterator[NDArray]:
    """Paste a cow of DAVIS, a fifth of the frame high, so that it crosses from left to right."""
    image = cv2.imread(str(require(DAVIS / "JPEGImages/480p/cows/00000.jpg")))[..., ::-1]
    mask = cv2.imread(str(DAVIS / "Annotations/480p/cows/00000.png"), cv2.IMREAD_GRAYSCALE)
    left, top, width, height = cv2.boundingRect(mask)
    sprite = np.dstack([image, mask])[top : top + height, left : left + width]
    for number, frame in enumerate(frames):
        rows, columns = frame.shape[:2]
        part = (number / rate - seconds[0]) / (seconds[1] - seconds[0])
        small = cv2.resize(sprite, None, fx=rows / 5 / height, fy=rows / 5 / height, interpolation=cv2.INTER_AREA)
        x = part * (columns + small.shape[1]) - small.shape[1]
        layer = cv2.warpAffine(small, np.array([[1, 0, x], [0, 1, (PASSAGE_Y - 0.2) * rows]]), (columns, rows))
        yield np.where(layer[..., 3:] > 127, layer[..., :3], frame)


def _rain(frames: Frames, rate: int) -> Iterator[NDArray[np.uint8]]:
    """Add bright streaks, in showers of a few seconds."""
    random = np.random.default_rng(0)
    for number, frame in enumerate(frames):
        streaks = np.zeros_like(frame)
        for x, y in random.integers(0, frame.shape[1::-1], (round(120 * max(0, np.sin(number / rate * 0.7))), 2)):
            cv2.line(streaks, (x, y), (x + 3, y + 18), (70, 70, 70), 1, cv2.LINE_AA)
        yield cv2.add(frame, streaks)


def _light(frames: Frames, rate: int) -> Iterator[NDArray[np.uint8]]:
    """Let the shadows of clouds pass, and switch a light every seven seconds."""
    for number, frame in enumerate(frames):
        seconds = number / rate
        x = np.linspace(0, 1, frame.shape[1])[None, :, None]
        cloud = 1 - 0.35 * np.clip(3 * np.sin(2 * x - 0.5 * seconds) - 1.5, 0, 1)
        yield np.clip(frame * cloud * (1.3 if seconds // 7 % 2 else 1.0), 0, 255).astype(np.uint8)


EMPTY_SCENES: dict[str, tuple[str, Callable[[Frames, int], Frames]]] = {
    "wind": ("nothing_moves/fixed_waving_tree", lambda frames, _: frames),
    "water": ("nothing_moves/fixed_river", lambda frames, _: frames),
    "yard": ("nothing_moves/fixed_empty_yard", lambda frames, _: frames),
    "rain": ("nothing_moves/fixed_empty_yard", _rain),
    "light": ("nothing_moves/fixed_empty_office", _light),
}
"""Real clips without a moving object, and what is drawn onto them."""


def quiet_1080p(folder: Path) -> tuple[Path, int]:
    """Return two minutes of an enlarged empty office with one passage of four seconds, and the number of frames."""
    office = read("nothing_moves/fixed_empty_office")[0]
    size = (1920, 1080)
    quiet = write(folder / "quiet.mp4", back_and_forth(office[:26], 100), 25, size)
    busy = write(folder / "busy.mp4", with_passage(back_and_forth(office[:26], 100), 25, (0, 4)), 25, size)
    return concatenate(folder / "office.mp4", [quiet] * 15 + [busy] + [quiet] * 14), 3000

"""Perceptual video hashing: re-encoded, rescaled or trimmed copies of a clip have similar fingerprints.

A clip is split into ``NUM_PARTS`` parts of equal length. The frames of each part are averaged, and each average is
hashed with pHash (64 bits from the low DCT frequencies of a 32x32 image). Temporal averaging follows Esmaeili,
Fatourechi and Ward, "A robust and fast video copy detection system using content-based fingerprinting" (IEEE TIFS
2011): the average hardly depends on which frames a copy kept.

Fingerprints are compared by Hamming distance. ``MAX_DISTANCE`` lies between that of copies (up to about 20 bits) and
that of different parts of one sequence (about 60 and more) or of different sequences (100 and more).
"""

from __future__ import annotations

import cv2
import imagehash
import numpy as np
from numpy.typing import NDArray
from PIL import Image

NUM_PARTS = 4
NUM_BITS = 64 * NUM_PARTS
NUM_BYTES = NUM_BITS // 8

MAX_DISTANCE = 31
"""Largest Hamming distance between the fingerprints of near-duplicates."""

SIDE = 32
"""Side of the thumbnails that are averaged, which is the size that pHash works on."""

MIN_CONTRAST = 2.0
"""Minimum standard deviation of each average, in grey levels: without contrast, all clips hash alike."""

_MAX_BINS = 16 * NUM_PARTS  # the boundaries of the parts are accurate to half a bin

Thumbnail = NDArray[np.float32]


class FingerprintBuilder:
    """Accumulates the frames of a clip of unknown length in at most ``_MAX_BINS`` sums of thumbnails."""

    def __init__(self) -> None:
        self._bins: list[tuple[Thumbnail, int]] = []
        self._span = 1  # frames in a full bin

    def add(self, grey: NDArray[np.uint8]) -> None:
        """Add the next frame, uint8 [H, W], of any size."""
        thumbnail = np.asarray(cv2.resize(grey, (SIDE, SIDE), interpolation=cv2.INTER_AREA), dtype=np.float32)
        if self._bins and self._bins[-1][1] < self._span:
            self._bins[-1] = _sum(self._bins[-1], (thumbnail, 1))
        else:
            if len(self._bins) == _MAX_BINS:
                self._bins = [_sum(*self._bins[at : at + 2]) for at in range(0, _MAX_BINS, 2)]
                self._span *= 2
            self._bins.append((thumbnail, 1))

    def finish(self) -> bytes | None:
        """Return the fingerprint, NUM_BYTES long; None without frames, or if a part has too little contrast."""
        if not self._bins:
            return None
        averages = _averages(self._bins)
        if min(float(average.std()) for average in averages) < MIN_CONTRAST:
            return None
        return b"".join(np.packbits(_phash(average)).tobytes() for average in averages)


class RecordingFingerprint:
    """The fingerprint of a long recording, which all its excerpts get.

    All recordings of a fixed camera have the same average. So only a quarter of the bits are its pHash, and the others
    are the signs of random projections of where and when something moved (SimHash; Charikar, STOC 2002).
    """

    def __init__(self) -> None:
        self._sum = np.zeros((SIDE, SIDE))
        self._count = 0
        self._projections = np.zeros(NUM_BITS - 64)
        self._random = np.random.RandomState(0)  # unlike that of a Generator, its stream never changes

    def add_image(self, image: NDArray[np.uint8]) -> None:
        """Add an RGB thumbnail."""
        self._sum += cv2.resize(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY), (SIDE, SIDE), interpolation=cv2.INTER_AREA)
        self._count += 1

    def add_activity(self, activity: NDArray[np.float32]) -> None:
        """Add the activity [t, rows, columns] of the next thumbnails."""
        from scipy.ndimage import gaussian_filter  # slow import

        blurred = gaussian_filter(activity**2, 1).reshape(len(activity), -1)  # a copy has other noise and frame times
        by_cell = np.random.RandomState(1).standard_normal((blurred.shape[1], len(self._projections)))
        by_time = self._random.standard_normal((len(blurred), len(self._projections)))
        self._projections += ((blurred - blurred.mean(0)) @ by_cell * by_time).sum(0)

    def finish(self, *, has_motion: bool) -> bytes:
        """Return the fingerprint. Recordings of one scene without motion are all near-duplicates."""
        scene = _phash((self._sum / self._count).astype(np.float32)).ravel()
        return np.packbits(np.r_[scene, self._projections > 0] if has_motion else ~np.tile(scene, NUM_PARTS)).tobytes()


def near_duplicates(stored: NDArray[np.uint64], wanted: bytes) -> list[tuple[int, int]]:
    """Return (index, distance) of the stored fingerprints within MAX_DISTANCE of ``wanted``, nearest first.

    ``stored`` has one fingerprint per column, [4, N]. A linear scan of a million takes about 10 ms, so it has no index.
    """
    distances = np.bitwise_count(stored ^ np.frombuffer(wanted, np.uint64)[:, None]).sum(axis=0, dtype=np.uint16)
    near = np.flatnonzero(distances <= MAX_DISTANCE)
    return sorted(zip(near.tolist(), distances[near].tolist(), strict=True), key=lambda found: found[1])


def _phash(thumbnail: Thumbnail) -> NDArray[np.bool_]:
    image = Image.fromarray(np.rint(thumbnail).clip(0, 255).astype(np.uint8))
    return np.asarray(imagehash.phash(image, hash_size=8, highfreq_factor=SIDE // 8).hash, dtype=np.bool_)


def _averages(bins: list[tuple[Thumbnail, int]]) -> list[Thumbnail]:
    """Return one average per part. A bin belongs to the part of its midpoint; an empty part uses the nearest bin."""
    counts = np.array([count for _, count in bins])
    middles = (np.cumsum(counts) - counts / 2) / counts.sum()
    parts = np.minimum((middles * NUM_PARTS).astype(int), NUM_PARTS - 1)
    averages = []
    for part in range(NUM_PARTS):
        inside = np.flatnonzero(parts == part)
        if not len(inside):
            inside = np.array([np.abs(middles - (part + 0.5) / NUM_PARTS).argmin()])
        total = sum(bins[at][0] for at in inside)
        averages.append(np.asarray(total / counts[inside].sum(), dtype=np.float32))
    return averages


def _sum(first: tuple[Thumbnail, int], second: tuple[Thumbnail, int]) -> tuple[Thumbnail, int]:
    return first[0] + second[0], first[1] + second[1]

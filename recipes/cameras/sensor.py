"""What a camera does to a scene: haze, night, optics, noise, analogue transmission and compression."""

from __future__ import annotations

import cv2
import numpy as np

from model.masks.resize import resize_area, resize_nearest
from model.masks.shapes import Image
from recipes.cameras.noise import COLUMNS, GRID, ROWS, SIZE, MovingNoise, coloured, log_uniform
from recipes.sprites import Array

_BLOCKS = (ROWS // 8, COLUMNS // 8)


class Sensor:
    """A random camera. With ``is_real`` it does less, since a real video has all of this already.

    With ``is_faint`` it adds no haze and less noise, which would hide the figures of a scene in ``LowVisibility``.
    """

    def __init__(self, rng: np.random.Generator, *, is_real: bool, is_faint: bool = False) -> None:
        self._rng = rng
        amount = 0.6 if is_real else 1.0
        contrast = 1 - log_uniform(rng, 0.2, 0.88, 0.25 * amount * (not is_faint))
        depth = GRID[..., 1] / ROWS * rng.choice([0, 1]) * rng.uniform(0, 0.6) * (1 - contrast)
        exposure = log_uniform(rng, 0.25, 0.6, 0.07 * contrast) or rng.lognormal(0.05, 0.15)
        self._gain = coloured((contrast * rng.uniform(1, 1.3) + depth) * exposure)
        self._offset = (exposure - self._gain) * rng.uniform(120, 220)
        self._blur_px = (rng.uniform(0.3, 0.9) + log_uniform(rng, 0.2, 0.8, 0.3)) * amount
        self._sharpening = log_uniform(rng, 0.3, 1.5, 0.4 * amount)
        self._flicker = log_uniform(rng, 0.003, 0.04, 0.25)
        noisiness = 0.3 if is_faint else max(0.4, contrast)
        self._noise = log_uniform(rng, 0.5, 8, 0.85 * amount) * noisiness
        self._grain = int(rng.choice(4, p=(0.35, 0.35, 0.2, 0.1)))
        self._flatness = int(rng.choice([1, 1, 3]))
        self._colour_noise = log_uniform(rng, 0.3, 1.2, 0.6)
        self._is_grey = rng.random() < 0.22
        self._edge_noise = log_uniform(rng, 0.02, 0.25, 0.45 * amount)  # of the local contrast
        self._line_jitter_px = log_uniform(rng, 0.1, 0.6, 0.2 * amount)
        self._chroma_px = int(log_uniform(rng, 3, 8, 0.3 * amount))
        self._quality = int(log_uniform(rng, 30, 98, 0.7 * amount))
        self._skipped_change = log_uniform(rng, 1.5, 6, 0.25 * amount) * noisiness
        self._last: Image | None = None

    def record(self, image: Array) -> Image:
        """Return the frame that the camera stores."""
        rng = self._rng
        image = np.asarray(cv2.GaussianBlur(image * self._gain + self._offset, (5, 5), self._blur_px), np.float32)
        if self._line_jitter_px:
            shifts = np.c_[rng.normal(0, self._line_jitter_px, ROWS), np.zeros(ROWS)].astype(np.float32)
            image = np.asarray(cv2.remap(image, GRID + shifts[:, None], None, 1, None, cv2.BORDER_REFLECT), np.float32)
        noise = self._random_noise()
        if self._sharpening or self._edge_noise:
            detail = image - np.asarray(cv2.blur(image, (5, 5)), np.float32)
            image = image + self._sharpening * detail  # many cameras do this, which puts a halo around objects
            if self._edge_noise:  # like mosquito noise and dot crawl
                image += noise * np.asarray(cv2.blur(np.abs(detail), (3, 3)), np.float32) * (3 * self._edge_noise)
        levels = cv2.addWeighted(image, rng.normal(1, self._flicker), noise, self._noise, 0, dtype=cv2.CV_8U)
        return self._encoded(np.asarray(levels, np.uint8))

    def _random_noise(self) -> Array:
        noise = coloured(MovingNoise(self._rng, self._grain, flatness=self._flatness)())
        if self._colour_noise:
            planes = [MovingNoise(self._rng, min(3, self._grain + 1), flatness=self._flatness)() for _ in range(2)]
            noise += self._colour_noise * np.asarray(cv2.merge([planes[0], -0.5 * planes[0], planes[1]]), np.float32)
        return noise

    def _encoded(self, image: Image) -> Image:
        grey = cv2.cvtColor(image, cv2.COLOR_RGB2GRAY)
        if self._is_grey:
            image = np.asarray(cv2.cvtColor(grey, cv2.COLOR_GRAY2RGB))
        elif self._chroma_px:  # analogue video smears colours along the rows
            smeared = cv2.cvtColor(cv2.blur(image, (self._chroma_px, 2)), cv2.COLOR_RGB2YCrCb)
            smeared[..., 0] = grey
            image = np.asarray(cv2.cvtColor(smeared, cv2.COLOR_YCrCb2RGB))
        if self._quality:
            quality = min(100, self._quality + int(self._rng.integers(6)))
            image = np.asarray(cv2.imdecode(cv2.imencode(".jpg", image, [cv2.IMWRITE_JPEG_QUALITY, quality])[1], 1))
        if self._skipped_change and self._last is not None and self._rng.random() > 0.08:
            # Between I-frames, a video codec repeats the blocks that have hardly changed.
            change = resize_area(cv2.absdiff(image, self._last)[..., 1], _BLOCKS)
            cv2.copyTo(self._last, resize_nearest((change < self._skipped_change).view(np.uint8), SIZE), image)
        self._last = image
        return image

"""Measures the raw change in a window of a dataset, for a training's labels."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from jaxtyping import Float

from model.metrics.quality import Masks
from model.video.change import changes_in
from model.video.predictor import FRAME_RATE
from tasks.dataset.frames import FrameReader
from tasks.dataset.windows import Window
from tasks.prediction.clips import stored_clip


def window_changes(
    window: Window, frames: Sequence[int], objects: Masks | None = None
) -> list[Float[np.ndarray, "h w"]]:
    """Return the change of ascending frames, given by their index in the clip. See ``changes_in`` for ``objects``."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    rate = stored_clip(reader, 0, window.frames).frame_rate or FRAME_RATE
    images = (reader.read_image(0, frame).permute(1, 2, 0).contiguous().numpy() for frame in window.frames)
    return changes_in(images, [window.frames.index(frame) for frame in frames], rate, objects)

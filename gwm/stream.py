"""Masks frame by frame, for live input."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import ArrayLike, NDArray

if TYPE_CHECKING:
    from PIL.Image import Image

    from tasks.prediction.live import LiveSegmenter

logger = logging.getLogger("gwm")


@dataclass(frozen=True, kw_only=True, eq=False)
class Prediction:
    """The objects in one frame, from `Predictor.predict` or `Stream.update`.

    Attributes:
        index: The frame's position in the clip, from 0.
        mask: The foreground, ``bool [h, w]``.
        ids: The id of each pixel's object, with 0 for the background; ``uint8 [h, w]``, or ``uint16`` once the clip
            has more than 255 objects. A stream always gives ``int32``.
        boxes: By id, ``(left, top, width, height)`` in pixels of each object that is visible in this frame.
        confidence: By id, the confidence from 0 to 1 in each of these objects, where there is an estimate.
    """

    index: int
    mask: NDArray[np.bool_]
    ids: NDArray[np.uint8] | NDArray[np.uint16] | NDArray[np.int32]
    boxes: dict[int, tuple[int, int, int, int]]
    confidence: dict[int, float]


class Stream:
    """Segments and tracks the frames of one camera as they arrive. Create it with `Predictor.stream`.

    ```python
    stream = gwm.Predictor.from_pretrained("realtime").stream(fps=25)
    for frame in camera:
        found = stream.update(frame)
        found.mask, found.ids, found.boxes
    ```

    Its memory does not grow. Ids count from 1, and start again only after 2 147 483 647 objects. Each camera needs a
    stream of its own, and one thread at a time may use it. The streams of a predictor share its network.
    """

    def __init__(self, _segmenter: LiveSegmenter) -> None:
        self._segmenter = _segmenter
        self._has_warned = self._has_warned_of_scene = False

    @property
    def is_camera_moving(self) -> bool:
        """Whether the camera has left its position within the last second."""
        return self._segmenter.is_camera_moving

    def update(self, frame: ArrayLike | Image, timestamp: float | None = None) -> Prediction:
        """Return the objects in the next frame, without delay. The first frame has none.

        The first time that the background model cannot follow a moving camera, a warning goes to the logger ``gwm``.
        So does the first scene on which a trained detector has not been shown to work; the bundled model then runs.

        Args:
            frame: One RGB frame, in any form that `segment` takes, of the size of the first. It is not kept.
            timestamp: When it was taken, in seconds on any increasing clock. Pass it with every frame if frames may be
                dropped. Without it, a frame follows the last one by one frame period.

        Raises:
            InputError: If the frame or the timestamp is invalid. The stream then continues as if it had not got them.
        """
        from gwm.arguments import as_numbers

        found = self._segmenter.update(frame, as_numbers(timestamp=timestamp).get("timestamp"))
        index = self._segmenter.num_frames - 1
        if self._segmenter.is_unreliable and not self._has_warned:
            self._has_warned = True
            logger.warning(
                "the camera moves in frame %d too fast or too close to the scenery to be followed, so the masks are "
                "unreliable; for recordings of such a camera, the default pipeline is the better choice",
                index,
            )
        if self._segmenter.scene_warning and not self._has_warned_of_scene:
            self._has_warned_of_scene = True
            logger.warning("frame %d: %s", index, self._segmenter.scene_warning)
        return Prediction(index=index, **found._asdict())

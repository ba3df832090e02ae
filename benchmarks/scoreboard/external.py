"""The peers GSOC (OpenCV's contrib modules) and ByteTrack (supervision), which run in an environment of their own.

    uv venv build/peers
    uv pip install --python build/peers opencv-contrib-python-headless supervision==0.34.1
    uv pip install --python build/peers --no-deps supervision==0.26.1    # a release that still has ByteTrack
    python -m benchmarks scoreboard --peers-python build/peers/bin/python

The contrib build would overwrite the project's OpenCV. That interpreter runs this file as a script.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Literal

import cv2
import numpy as np
from numpy.typing import NDArray


def run(python: str, peer: Literal["gsoc", "bytetrack"], arrays: Sequence[NDArray[np.generic]]) -> NDArray[np.generic]:
    """Return GSOC's masks [t, h, w] of frames, or label maps [t, h, w] whose blobs have ByteTrack's ids."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "arrays.npy")
        np.save(file, np.stack(arrays))
        subprocess.run([python, "-P", __file__, peer, file], check=True)
        return np.load(file)


def _gsoc(frames: NDArray[np.uint8]) -> Iterator[NDArray[np.bool_]]:
    """Learn the background in a first pass, like the other peers."""
    subtractor = cv2.bgsegm.createBackgroundSubtractorGSOC()
    for frame in frames[::-1]:
        subtractor.apply(frame)
    return (subtractor.apply(frame) > 0 for frame in frames)


def _bytetrack(label_maps: NDArray[np.uint16]) -> Iterator[NDArray[np.uint16]]:
    """Track the blobs' boxes with the default settings. All blobs get the score 1; untracked ones are dropped."""
    import supervision
    from scipy.ndimage import find_objects

    tracker = supervision.ByteTrack()
    for labels in label_maps:
        blobs = {label: box for label, box in enumerate(find_objects(labels), 1) if box}
        boxes = np.array([(x.start, y.start, x.stop, y.stop) for y, x in blobs.values()], float).reshape(-1, 4)
        detections = supervision.Detections(boxes, confidence=np.ones(len(boxes)), class_id=np.array(list(blobs), int))
        tracked = tracker.update_with_detections(detections)
        ids = np.zeros(int(labels.max()) + 1, np.uint16)
        ids[tracked.class_id] = tracked.tracker_id
        yield ids[labels]


if __name__ == "__main__":
    cv2.setNumThreads(1)
    np.save(sys.argv[2], np.stack(list({"gsoc": _gsoc, "bytetrack": _bytetrack}[sys.argv[1]](np.load(sys.argv[2])))))

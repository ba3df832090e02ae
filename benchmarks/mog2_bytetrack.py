"""The peer of ``speed``: MOG2 at 400 columns and ByteTrack write masks, id maps and an overlay of VIDEO into FOLDER."""

from __future__ import annotations

import sys
from pathlib import Path

import av
import cv2
import numpy as np
import supervision

# as in the real-time model
_WIDTH = 400
_MIN_AREA_PX = 18


def main(video: str, out: str) -> None:
    subtractor = cv2.createBackgroundSubtractorMOG2()
    tracker = supervision.ByteTrack()
    for name in ("masks", "objects"):
        Path(out, name).mkdir(parents=True)
    with av.open(video) as source, av.open(f"{out}/overlay.mp4", "w") as overlay:
        given = source.streams.video[0]
        stream = overlay.add_stream("libx264", given.average_rate, {"preset": "ultrafast", "qp": "24"})
        stream.width, stream.height = size = given.width, given.height
        for index, frame in enumerate(source.decode(given)):
            image = frame.to_ndarray(format="rgb24")
            moves = subtractor.apply(cv2.resize(image, (_WIDTH, _WIDTH * size[1] // size[0]))) == 255
            count, labels, stats, _ = cv2.connectedComponentsWithStats(cv2.medianBlur(moves.view(np.uint8), 3))
            blobs = np.flatnonzero(stats[1:, 4] >= _MIN_AREA_PX) + 1
            boxes = supervision.xywh_to_xyxy(stats[blobs, :4].astype(float))
            tracked = tracker.update_with_detections(supervision.Detections(boxes, None, np.ones(len(blobs)), blobs))
            numbers = np.zeros(count, np.uint8)
            numbers[tracked.class_id] = tracked.tracker_id % 255 + 1
            ids = cv2.resize(numbers[labels], size, interpolation=cv2.INTER_NEAREST)
            cv2.imwrite(f"{out}/masks/{index:05d}.png", (ids > 0) * np.uint8(255))
            cv2.imwrite(f"{out}/objects/{index:05d}.png", ids)
            cv2.add(image, (100, 0, 0, 0), image, ids)
            overlay.mux(stream.encode(av.VideoFrame.from_ndarray(image, format="rgb24")))
        overlay.mux(stream.encode())


if __name__ == "__main__":
    main(*sys.argv[1:])

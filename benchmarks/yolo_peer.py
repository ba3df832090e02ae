"""The peer of ``speed``: YOLO26n-seg segments VIDEO with its default settings, and writes an overlay into FOLDER.

Its weights are random, so it finds nothing. The time therefore lacks that of masks and of a tracker.
"""

from __future__ import annotations

import os
import sys


def main(video: str, out: str) -> None:
    os.environ["YOLO_OFFLINE"] = "true"  # no usage statistics and no downloads
    os.environ["YOLO_CONFIG_DIR"] = out
    from ultralytics import YOLO

    for _ in YOLO("yolo26n-seg.yaml").predict(video, stream=True, save=True, project=out, verbose=False):
        pass


if __name__ == "__main__":
    main(*sys.argv[1:])

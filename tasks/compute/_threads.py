"""The size of the thread pools of torch and OpenCV."""

from __future__ import annotations


def use_threads(number: int) -> None:
    """Let torch and OpenCV use this many threads in this process."""
    import cv2
    import torch  # takes seconds

    torch.set_num_threads(number)
    cv2.setNumThreads(number)

"""The size of the thread pools of torch and OpenCV."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager


def use_threads(number: int) -> None:
    """Let torch and OpenCV use this many threads in this process."""
    import cv2
    import torch  # takes seconds

    torch.set_num_threads(number)
    cv2.setNumThreads(number)


@contextmanager
def limited_threads(number: int) -> Iterator[None]:
    """Like ``use_threads``, for the duration of the block."""
    import cv2
    import torch

    of_torch, of_opencv = torch.get_num_threads(), cv2.getNumThreads()
    use_threads(number)
    try:
        yield
    finally:
        torch.set_num_threads(of_torch)
        cv2.setNumThreads(of_opencv)

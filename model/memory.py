"""Limits the freed memory that glibc's allocator holds on to."""

from __future__ import annotations

import ctypes

_M_ARENA_MAX = -8  # of malloc.h


def return_free_memory() -> None:
    """Return freed heap memory to the operating system (``malloc_trim``, about 50 ms), if the C library can.

    Short-lived large arrays between long-lived small ones fragment the heap, by gigabytes in a minute of video.
    """
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)


def use_single_arena() -> None:
    """Make threads started from now on share one malloc arena, so that they reuse each other's freed memory."""
    if (set_option := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        set_option(_M_ARENA_MAX, 1)

"""Controls how much freed memory glibc's allocator holds on to."""

from __future__ import annotations

import ctypes

# of malloc.h
_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3
_M_ARENA_MAX = -8


def return_free_memory() -> None:
    """Return freed heap memory to the operating system (``malloc_trim``, about 50 ms), if the C library can.

    Short-lived large arrays between long-lived small ones fragment the heap, by gigabytes in a minute of video.
    """
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)


def use_single_arena() -> None:
    """Make threads started from now on share one malloc arena, so that they reuse each other's freed memory."""
    _set_option(_M_ARENA_MAX, 1)


def reuse_frame_memory() -> None:
    """Keep the memory of a freed frame for the next one. By default the kernel gets it back, and zeroes it again."""
    _set_option(_M_MMAP_THRESHOLD, 32 << 20)  # glibc's maximum, enough for 4K
    _set_option(_M_TRIM_THRESHOLD, 128 << 20)


def _set_option(option: int, value: int) -> None:
    if (mallopt := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        mallopt(option, value)

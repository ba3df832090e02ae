"""Memory that is free, but that the C library keeps."""

from __future__ import annotations

import ctypes

_M_ARENA_MAX = -8  # of malloc.h


def return_free_memory() -> None:
    """Give free memory back to the system, where the C library can; glibc takes a twentieth of a second.

    Large arrays that come and go, with small ones kept in between, leave holes that the next large one does not fit.
    A minute of video took 8 GB by them, of which 5 were free.
    """
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is not None:
        trim(0)


def share_free_memory() -> None:
    """Let all threads that start from now on use what one of them has freed; glibc keeps that for each by itself."""
    if (set_option := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        set_option(_M_ARENA_MAX, 1)

"""Translations of legacy settings whose unit has changed, for ``former_keywords``."""

from __future__ import annotations

from collections.abc import Callable

_FRAME_RATE = 24.0  # for which the settings in frames were chosen
_PATCH_PX = 14


def in_seconds(name: str) -> Callable[[int], dict[str, float]]:
    """Translate a number of frames into the duration ``name``."""
    return lambda num_frames: {name: num_frames / _FRAME_RATE}


def as_frame_rate(stride: int) -> dict[str, float]:
    """Translate the stride of the optical flow into ``max_frame_rate``."""
    return {"max_frame_rate": _FRAME_RATE / stride}


def in_patches(name: str) -> Callable[[tuple[int, int]], dict[str, int]]:
    """Translate an image size in pixels into the number ``name`` of DINOv2's patches."""
    return lambda size: {name: (size[0] // _PATCH_PX) * (size[1] // _PATCH_PX)}


def in_frames(name: str) -> property:
    """Read the duration ``name`` as a number of frames."""
    return property(lambda settings: round(getattr(settings, name) * _FRAME_RATE))


def as_size(name: str) -> property:
    """Read the number ``name`` of patches as the rows and columns of a 16:9 image."""
    return property(
        lambda self: tuple(_PATCH_PX * round(side * (getattr(self, name) / 144) ** 0.5) for side in (9, 16))
    )

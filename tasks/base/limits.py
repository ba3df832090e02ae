"""Limits on the size, length and decoding time of footage."""

from __future__ import annotations

from dataclasses import asdict, dataclass, fields
from typing import ClassVar

from tasks.base.errors import FootageError, InputError

_GIBIBYTE = 1 << 30
_HOUR = 3600.0

DEFAULT_FRAME_RATE = 25.0
"""Assumed for a stream without timestamps and without a frame rate, as FFmpeg does."""

IMAGE_FRAME_RATE = 24.0
"""Assumed for a sequence of images: the rate of DAVIS (Perazzi et al., CVPR 2016, section 3)."""


@dataclass(frozen=True, kw_only=True)
class DecodeLimits:
    """Limits on decoding. ``GWM_DECODE_<FIELD>`` in the environment overrides one. All numbers must be above 0.

    Attributes:
        max_bytes: Size of a video file. 64 GiB is six hours at 25 Mbit/s, twice the bit rate of 1080p cameras.
        max_image_bytes: Size of an image or mask file. 256 MiB holds the largest allowed frame uncompressed.
        max_frame_pixels: Pixels per frame. 8192 x 8192 is twice 8K, and takes 200 MB as RGB.
        max_frames: Frames per clip, including those that ``fps`` skips; 6 hours at 60 frames per second.
        max_duration_seconds: Duration of a clip; 6 hours, the length at which recorders split files.
        cpu_seconds: CPU time per clip. The longest allowed clip must decode in real time.
        wall_seconds: Wall-clock time per clip, not counting the caller's own work between frames.
        stall_seconds: Wall-clock time per frame. An 8K frame takes half a second on one core.
        memory_mb: Decoder memory. H.264 may keep 17 reference frames: 3.0 GB at 10-bit 8K, with two RGB copies.
        threads: Decoder threads. Each needs its own memory, and an actor has one CPU.
        follow_links: Whether symbolic links may point outside the input folder.
        frame_rate: Frames per second of image folders, TIFF stacks, and raw H.264, H.265 and MJPEG streams that declare
            none. By default, 24 is assumed for images and 25 for streams, with a warning.
    """

    __pydantic_config__ = {"extra": "forbid"}  # noqa: RUF012 - read by pydantic, not a field

    max_bytes: int = 64 * _GIBIBYTE
    max_image_bytes: int = _GIBIBYTE // 4
    max_frame_pixels: int = 8192 * 8192
    max_frames: int = 6 * 3600 * 60
    max_duration_seconds: float = 6 * _HOUR
    cpu_seconds: float = 6 * _HOUR
    wall_seconds: float = 6 * _HOUR
    stall_seconds: float = 60.0
    memory_mb: int = 4096
    threads: int = 1
    follow_links: bool = False
    frame_rate: float | None = None

    replaces_times: ClassVar[bool] = False
    """Whether ``frame_rate`` also holds for a video with times of its own. The setting applies to no such video."""

    def __post_init__(self) -> None:
        for field in fields(self):
            value = getattr(self, field.name)
            if field.name != "follow_links" and value is not None and not value > 0:
                raise InputError(f"{environment_name(field.name)}={value}: expected a number above 0")
        if not 0.01 <= self.assumed_frame_rate <= 1000:
            got = f"{environment_name('frame_rate')}={self.frame_rate}"
            raise InputError(f"{got}: expected frames per second from 0.01 to 1000")

    @property
    def assumed_frame_rate(self) -> float:
        """The frame rate of a raw stream that declares none."""
        return DEFAULT_FRAME_RATE if self.frame_rate is None else self.frame_rate

    @property
    def image_frame_rate(self) -> float:
        """The rate at which a sequence of images plays."""
        return self.frame_rate or IMAGE_FRAME_RATE

    def with_rate(self, frame_rate: float) -> DecodeLimits:
        """Return these limits with the true rate that the user has stated for particular footage."""
        return _WithStatedRate(**asdict(self) | {"frame_rate": frame_rate})

    def frame_rate_notice(self, assumed: float | None) -> str | None:
        """Return the warning for footage that declares no frame rate; None if the user has set one."""
        if self.frame_rate is not None:
            return None
        return (
            f"the footage has no frame rate, so {assumed or DEFAULT_FRAME_RATE:g} frames per second are assumed: "
            f"set {environment_name('frame_rate')} to the true rate"
        )

    def check_bytes(self, num_bytes: int, name: str, *, is_image: bool = False) -> None:
        """Raise FootageError for a file that is too large."""
        field = "max_image_bytes" if is_image else "max_bytes"
        if num_bytes > getattr(self, field):
            raise FootageError("too_large", f"{name} has {num_bytes} bytes; {self.expected(field, 'bytes')}")

    def check_frame_size(self, width: int, height: int, name: str) -> None:
        """Raise FootageError for a frame with too many pixels."""
        if width * height > self.max_frame_pixels:
            expected = self.expected("max_frame_pixels", "pixels")
            raise FootageError("too_large", f"{name} is {width}x{height}; {expected}")

    def check_length(self, num_frames: int, seconds: float, name: str) -> None:
        """Raise FootageError for a clip with too many frames or of too long a duration."""
        if num_frames > self.max_frames:
            raise FootageError("too_large", f"{name} has {num_frames} frames or more; {self.expected('max_frames')}")
        if not seconds <= self.max_duration_seconds:
            limit = self.expected("max_duration_seconds", "seconds")
            raise FootageError("too_large", f"{name} lasts {seconds:.6g} seconds or more; {limit}")

    def expected(self, field: str, unit: str = "") -> str:
        """Return the end of an error message: a limit, and the variable that changes it."""
        value = f"{getattr(self, field)} {unit}".strip()
        return f"expected at most {value} ({environment_name(field)})"


class _WithStatedRate(DecodeLimits):
    replaces_times = True


def environment_name(field: str) -> str:
    """Return the environment variable that overrides a limit."""
    return f"GWM_DECODE_{field.upper()}"

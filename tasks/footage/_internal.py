"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.footage._files import IMAGE_EXTENSIONS
from tasks.footage._search import is_davis_sequence
from tasks.footage._times import Clock, capture_clock, is_image_sequence, playback_clock
from tasks.footage._transparency import SourceAlpha

__all__ = [
    "IMAGE_EXTENSIONS",
    "Clock",
    "SourceAlpha",
    "capture_clock",
    "is_davis_sequence",
    "is_image_sequence",
    "playback_clock",
]

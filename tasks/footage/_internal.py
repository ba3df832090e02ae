"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.footage._discovery import Discovery
from tasks.footage._files import IMAGE_EXTENSIONS
from tasks.footage._frames import further_streams
from tasks.footage._identity import stream_id
from tasks.footage._parts import stream_uri, whole_uri
from tasks.footage._search import is_davis_sequence
from tasks.footage._streams import split_streams, stream_item
from tasks.footage._times import Clock, capture_clock, frame_durations, is_image_sequence, playback_clock
from tasks.footage._transparency import SourceAlpha

__all__ = [
    "IMAGE_EXTENSIONS",
    "Clock",
    "Discovery",
    "SourceAlpha",
    "capture_clock",
    "frame_durations",
    "further_streams",
    "is_davis_sequence",
    "is_image_sequence",
    "playback_clock",
    "split_streams",
    "stream_id",
    "stream_item",
    "stream_uri",
    "whole_uri",
]

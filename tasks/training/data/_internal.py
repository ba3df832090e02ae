"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.training.data._detector.labels import Teachers, teacher_ids
from tasks.training.data._detector.motion import Motion, read_footage
from tasks.training.data._detector.rounds import NO_OBJECTS, DetectorRounds, has_labels
from tasks.training.data._detector.tracks import is_alone, moves, near_objects, size_px, tracks_in, travel_px
from tasks.training.data._teachers import HEAD_PREFIX, head_key

__all__ = [
    "HEAD_PREFIX",
    "NO_OBJECTS",
    "DetectorRounds",
    "Motion",
    "Teachers",
    "has_labels",
    "head_key",
    "is_alone",
    "moves",
    "near_objects",
    "read_footage",
    "size_px",
    "teacher_ids",
    "tracks_in",
    "travel_px",
]

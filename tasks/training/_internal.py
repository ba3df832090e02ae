"""What other packages of the project import from this one, without the promise of its public API."""

from tasks._presets import Override, parse_overrides, read_preset
from tasks.training.data._internal import (
    HEAD_PREFIX,
    Motion,
    head_key,
    is_alone,
    moves,
    near_objects,
    read_footage,
    size_px,
    teacher_ids,
    tracks_in,
    travel_px,
)
from tasks.training.driver._continuation import hold_out, inherited_overrides, stored_gap_overrides
from tasks.training.driver._former import restoring_overrides
from tasks.training.driver._scaling import hardware_overrides
from tasks.training.driver._train import registered

__all__ = [
    "HEAD_PREFIX",
    "Motion",
    "Override",
    "hardware_overrides",
    "head_key",
    "hold_out",
    "inherited_overrides",
    "is_alone",
    "moves",
    "near_objects",
    "parse_overrides",
    "read_footage",
    "read_preset",
    "registered",
    "restoring_overrides",
    "size_px",
    "stored_gap_overrides",
    "teacher_ids",
    "tracks_in",
    "travel_px",
]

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
from tasks.training.driver._scaling import cpu_batch_size, legacy_size_overrides
from tasks.training.driver._train import registered
from tasks.training.state._internal import TakenOverError, adopt_curves, one_at_a_time

__all__ = [
    "HEAD_PREFIX",
    "Motion",
    "Override",
    "TakenOverError",
    "adopt_curves",
    "cpu_batch_size",
    "head_key",
    "hold_out",
    "inherited_overrides",
    "is_alone",
    "legacy_size_overrides",
    "moves",
    "near_objects",
    "one_at_a_time",
    "parse_overrides",
    "read_footage",
    "read_preset",
    "registered",
    "size_px",
    "stored_gap_overrides",
    "teacher_ids",
    "tracks_in",
    "travel_px",
]

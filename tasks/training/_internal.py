"""What other packages of the project import from this one, without the promise of its public API."""

from tasks._presets import Override, parse_overrides, read_preset
from tasks.training.driver._continuation import hold_out, inherited_overrides
from tasks.training.driver._former import restoring_overrides

__all__ = ["Override", "hold_out", "inherited_overrides", "parse_overrides", "read_preset", "restoring_overrides"]

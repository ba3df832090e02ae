"""Describes a predictor by plain values."""

from __future__ import annotations

from dataclasses import fields, is_dataclass


def values_of(config: object) -> object:
    """Return the values of nested dataclasses in their order, without the names of their fields."""
    if is_dataclass(config):
        return (type(config).__name__, *(values_of(getattr(config, each.name)) for each in fields(config)))
    if isinstance(config, tuple | list):
        return tuple(map(values_of, config))
    return getattr(config, "__qualname__", config)  # the repr of a function holds its address

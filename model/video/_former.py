"""Settings that earlier releases had, which are accepted with a warning and have no effect."""

from __future__ import annotations

import warnings
from dataclasses import dataclass


@dataclass(frozen=True)
class WithFormerSettings:
    """Base of settings whose ``InitVar`` fields are deprecated."""

    def __post_init__(self, *values: object) -> None:
        former = [each for each in self.__dataclass_fields__.values() if str(each.type).startswith("InitVar")]
        for setting, value in zip(former, values, strict=True):
            if value != setting.default:
                message = f"{type(self).__name__}.{setting.name} has no effect any more and can be left out"
                warnings.warn(message, DeprecationWarning, stacklevel=3)

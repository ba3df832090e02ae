"""Flow parameter types that Prefect validates before a run starts.

Prefect's form offers the allowed values, and ``prefect deployment run`` rejects others. The constraints are in the JSON
schema only, so a caller from Python, such as the command line, gets the flow's own, more detailed errors.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

from pydantic import WithJsonSchema

from pipelines.runtime.environment import AUTO, EXPERIMENTS
from tasks.experiment.config import available_presets


def one_of(names: Iterable[str]) -> WithJsonSchema:
    """Restrict a string parameter to these values: ``Annotated[str, one_of(...)]``."""
    return WithJsonSchema({"type": "string", "enum": list(names)})


Preset = Annotated[str, one_of(available_presets(EXPERIMENTS))]
"""Name of a preset in ``pipelines/experiments``."""

PresetOrAuto = Annotated[str, one_of([AUTO, *available_presets(EXPERIMENTS)])]
"""The same, or ``auto`` to let the flow choose."""

CrfName = Annotated[str, one_of(("gwm", "rcf"))]
"""Settings of the dense CRF (model/dense_crf)."""

Natural = Annotated[int, WithJsonSchema({"type": "integer", "minimum": 0})]
"""A non-negative integer, such as a version or a count."""

Share = Annotated[float, WithJsonSchema({"type": "number", "minimum": 0, "maximum": 1})]
"""A fraction, from 0 to 1."""

Seconds = Annotated[float, WithJsonSchema({"type": "number", "minimum": 0})]

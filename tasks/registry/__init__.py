"""MLflow runs, registered models and their aliases, and the two-file format in which a model is stored.

``imports`` is imported by name, since it loads timm and torch.
"""

from importlib import import_module
from typing import Any


def __getattr__(name: str) -> Any:
    """Import the manual's ``load_motion_model`` on first use, so that commands which only read start without torch."""
    if name != "load_motion_model":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return import_module("tasks.registry.model_files").load_motion_model

"""The entry point for serving. Logged models name this module, so it must not be moved or renamed."""

from tasks.tracking.served_model import _load_pyfunc

__all__ = ["_load_pyfunc"]

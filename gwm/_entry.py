"""What every function of the Python API does before and after its own work."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from gwm._system import require_supported_system
from gwm.clashes import require_own_packages


@contextmanager
def entry_point() -> Iterator[None]:
    """Check the system and the packages, set the libraries' variables, and keep the secrets of URIs out of errors."""
    require_supported_system()
    require_own_packages()
    from tasks.credentials import redacted_errors
    from tasks.environment import settle_environment

    with redacted_errors():
        settle_environment()
        yield

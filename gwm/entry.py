"""What every function of the Python API does before and after its own work."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from gwm.clashes import require_own_packages


@contextmanager
def entry_point() -> Iterator[None]:
    """Check the system and the packages, set the libraries' variables, and keep the secrets of URIs out of errors."""
    require_supported_system()
    require_own_packages()
    from tasks.base.credentials import redacted_errors
    from tasks.base.environment import settle_environment

    with redacted_errors():
        settle_environment()
        yield


class UnsupportedSystemError(ImportError):
    """The operating system lacks what the video sandbox and the file locks need."""


def require_supported_system() -> None:
    """Raise UnsupportedSystemError on Windows, and on any other system without the POSIX modules."""
    try:
        import fcntl  # noqa: F401
        import resource  # noqa: F401

        if sys.platform != "win32":
            return
    except ImportError:
        pass
    raise UnsupportedSystemError(
        "gwm needs Linux or macOS. On Windows, use WSL 2 (the Windows Subsystem for Linux): run `wsl --install`, "
        "then install and run gwm in its terminal"
    )

"""Refuses Windows with one message, before the import of a POSIX module fails."""

from __future__ import annotations

import sys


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

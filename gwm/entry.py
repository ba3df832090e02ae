"""What every function of the Python API does before and after its own work.

It refuses an unsupported system, and another module named ``model``, ``tasks`` or ``pipelines`` that shadows or has
overwritten a package of gwm.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import metadata, util
from pathlib import Path

_PACKAGES = ("model", "tasks", "pipelines")
_FOLDER = Path(__file__).resolve().parents[1]
_ADVICE = "install gwm in an environment of its own, as `uv tool install` does"


class PackageClashError(ImportError):
    """Another module has the same name as one of the project's packages."""


def require_own_packages() -> None:
    """Raise PackageClashError if a module of the user's shadows one of the project's packages."""
    for name in _PACKAGES:
        spec = util.find_spec(name)
        found = Path(spec.origin).resolve() if spec and spec.origin else None
        if found != _FOLDER / name / "__init__.py":
            raise PackageClashError(
                f"gwm has a package called {name}, but Python finds {found or 'none'}: rename that, or start Python "
                f"where it is neither in the current folder nor in PYTHONPATH, or {_ADVICE}"
            )


def overwritten(error: ImportError) -> PackageClashError | None:
    """Explain an import that failed because another distribution overwrote the project's files; else return None."""
    owners = metadata.packages_distributions()
    for name in _PACKAGES:
        if others := sorted(set(owners.get(name, ())) - {"gwm"}):
            return PackageClashError(
                f"{error}; gwm and {', '.join(others)} both install a package called {name}, and overwrote each "
                f"other's files: {_ADVICE}"
            )
    return None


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

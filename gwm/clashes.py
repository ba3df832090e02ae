"""Detect when another module named ``model``, ``tasks`` or ``pipelines`` shadows or overwrites a package of gwm."""

from __future__ import annotations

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

"""The version of the running code: the release, and the git commit when it runs from a checkout."""

from __future__ import annotations

import subprocess
from functools import lru_cache
from pathlib import Path

from tasks.base.release import VERSION


@lru_cache(maxsize=1)
def code_version() -> str:
    """Return ``0.2.0 git:<commit>``, with ``+changes`` when tracked files differ from it, or the release alone."""
    root = Path(__file__).resolve().parents[2]
    if (root / ".git").exists():
        commit = _git(root, "rev-parse", "HEAD")
        if commit:
            changed = _git(root, "status", "--porcelain", "--untracked-files=no")
            return f"{VERSION} git:{commit}{'+changes' if changed else ''}"
    return VERSION


def _git(root: Path, *arguments: str) -> str | None:
    try:
        answer = subprocess.run(
            ["git", "-C", str(root), *arguments], capture_output=True, text=True, timeout=120, check=False
        )
    except (OSError, subprocess.TimeoutExpired):  # no git on this machine, or a disk that hangs
        return None
    return answer.stdout.strip() if answer.returncode == 0 else None

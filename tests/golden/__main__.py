"""``python -m tests.golden DIR [--only a,b] [--davis ROOT]``: one line per archive, exit 1 when any misses."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from tests.golden.checks import CHECKS, COMPANIONS


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.golden",
        description="Hold the project against recorded numbers. Every file of DIR needs a check and must pass it.",
    )
    parser.add_argument("directory", type=Path, metavar="DIR", help="folder with the archives")
    parser.add_argument("--only", metavar="NAME,NAME", help=f"check only these of: {', '.join(CHECKS)}")
    parser.add_argument(
        "--davis", type=Path, metavar="ROOT", help="DAVIS root with Annotations/480p; default: DIR/../data/davis16"
    )
    options = parser.parse_args(arguments)
    if not options.directory.is_dir():
        parser.error(f"{options.directory} is not a folder: give the one that holds the archives")
    archives = {
        path.stem if path.suffix == ".npz" else path.name: path
        for path in sorted(options.directory.iterdir())
        if not path.name.startswith(".") and path.name not in COMPANIONS
    }
    if options.only is not None:
        wanted = [name.strip() for name in options.only.split(",")]
        if unknown := [name for name in wanted if name not in CHECKS or name not in archives]:
            parser.error(f"no archive with a check: {', '.join(unknown)}; expected some of {', '.join(archives)}")
        archives = {name: archives[name] for name in wanted}
    davis_root = options.davis or options.directory.resolve().parent / "data" / "davis16"
    passed = [_check(name, path, davis_root) for name, path in archives.items()]
    return 0 if passed and all(passed) else 1


def _check(name: str, path: Path, davis_root: Path) -> bool:
    """Check one archive, print its line, and return whether it passed."""
    error = "nothing compared"
    passed = False
    try:
        if name not in CHECKS:
            raise ValueError("no check is known for this file")
        comparisons = CHECKS[name](path, davis_root)
        missed = [comparison for comparison in comparisons if not comparison.passed]
        passed = bool(comparisons) and not missed
        error = f"largest relative error {np.max([comparison.relative_error for comparison in comparisons]):.1e}"
        detail = "; ".join(map(str, missed)) or f"{len(comparisons)} quantities"
    except Exception as problem:  # a broken archive becomes a line, and the others go on
        detail = f"{type(problem).__name__}: {problem}"
    sys.stdout.write(f"{'ok  ' if passed else 'MISS'}  {path.name:<32}  {error:<31}  {detail}\n")
    return passed


if __name__ == "__main__":
    sys.exit(main())

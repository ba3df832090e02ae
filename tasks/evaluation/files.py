"""The files of an evaluation on any benchmark: the work that lets it resume, its scores and its page."""

from __future__ import annotations

import hashlib
import json
import pickle
import shutil
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from tasks.base.errors import ConfigError
from tasks.evaluation.sequence import SequenceResult
from tasks.storage.location import Location, location, prove_writable

KEPT_SECONDS = 24 * 3600.0
"""Long enough for a retry or a manual restart; after that, the benchmark's files may have changed."""

_WORK = "evaluations"
_CODE = Path(__file__).parents[2]


def require_writable(json_file: str | None, report: str | None) -> None:
    """Check before scoring that the results can be written; raises StorageError or ConfigError."""
    if json_file is not None and location(json_file).is_folder():
        raise ConfigError(f"scores can not be written to {json_file}, a folder: name a file, such as scores.json")
    for folder in (location(json_file).parent if json_file else None, location(report) if report else None):
        if folder is not None:
            prove_writable(folder)


def write_scores(
    document: Mapping[str, Any], to_html: Callable[[], str], json_file: str | None, report: str | None
) -> dict[str, str | None]:
    """Write the scores to ``json_file`` and the page into the folder ``report``, if given; return both addresses."""
    if json_file:
        location(json_file).write_bytes(json.dumps(document, indent=1).encode())
    page = location(report) / "index.html" if report else None
    if page:
        page.write_bytes(to_html().encode())
    return {"json": json_file, "page": page.uri if page else None}


def work_folder(root: str | Path, *inputs: object) -> Location:
    """Return the folder from which an evaluation resumes. The ``repr`` of each input must identify it completely."""
    return location(root) / _WORK / hashlib.sha256(repr(inputs).encode()).hexdigest()[:20]


class FinishedSequences:
    """Cached results of scored sequences, which are valid for one version of the code and one set of inputs."""

    def __init__(self, home: Path, *inputs: object) -> None:
        """Delete expired caches."""
        for folder in (home / _WORK).glob("*"):
            if time.time() - folder.stat().st_mtime > KEPT_SECONDS:
                shutil.rmtree(folder, ignore_errors=True)
        code = max(file.stat().st_mtime_ns for layer in ("model", "tasks") for file in (_CODE / layer).rglob("*.py"))
        self._folder = work_folder(home, code, *inputs).local_path

    def read(self, name: str) -> SequenceResult | None:
        """Return the result of a sequence, None when it has to be scored."""
        with suppress(FileNotFoundError):
            result = pickle.loads((self._folder / name).read_bytes())
            assert isinstance(result, SequenceResult)
            return result
        return None

    def keep(self, result: SequenceResult) -> None:
        """Store the result of a sequence."""
        location(self._folder / result.scores.name).write_bytes(pickle.dumps(result))

    def forget(self) -> None:
        """Delete the results, when the evaluation is complete."""
        shutil.rmtree(self._folder, ignore_errors=True)

"""Caches the results of scored sequences, so that an interrupted evaluation resumes with the remaining ones."""

from __future__ import annotations

import hashlib
import pickle
import shutil
import time
from contextlib import suppress
from pathlib import Path

from tasks.evaluation._sequence import SequenceResult
from tasks.storage import location

KEPT_SECONDS = 24 * 3600.0
"""Long enough for a retry or a manual restart; after that, the benchmark's files may have changed."""

_CODE = Path(__file__).parents[2]


class FinishedSequences:
    """Results of sequences, in a folder named by a hash of the code and of all inputs of the evaluation."""

    def __init__(self, home: Path, *inputs: object) -> None:
        """Delete expired caches. The ``repr`` of each of the ``inputs`` must identify it completely."""
        kept = home / "evaluations"
        for folder in kept.glob("*"):
            if time.time() - folder.stat().st_mtime > KEPT_SECONDS:
                shutil.rmtree(folder, ignore_errors=True)
        code = max(file.stat().st_mtime_ns for layer in ("model", "tasks") for file in (_CODE / layer).rglob("*.py"))
        digest = hashlib.sha256(repr((code, *inputs)).encode()).hexdigest()
        self._folder = kept / digest[:20]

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

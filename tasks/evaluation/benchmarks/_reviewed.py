"""The benchmark ``reviewed``: clips saved in ``gwm review``, whose corrected masks serve as ground truth."""

from __future__ import annotations

import json
from pathlib import Path

from tasks.errors import DatasetError
from tasks.evaluation.benchmarks._types import BenchmarkFamily, BenchmarkSequence, MaskFiles
from tasks.segmentation import RESULT_FILE, footage_of
from tasks.storage import location


def _read(root: str) -> dict[str, BenchmarkSequence]:
    """Return every saved clip; saving declares the masks of all its frames correct."""
    results = sorted(location(root).local_path.glob(f"*/{RESULT_FILE}"))
    found = {result.parent.name: _sequence(result.parent) for result in results if _is_reviewed(result)}
    videos = {name: sequence for name, sequence in found.items() if sequence.footage.kind != "image"}
    if not videos:
        raise DatasetError(
            f"{root}: no clip was saved in gwm review: run that, and press Save in clips whose masks are right"
        )
    return videos


def _is_reviewed(result: Path) -> bool:
    return "review" in json.loads(result.read_bytes())


def _sequence(folder: Path) -> BenchmarkSequence:
    masks = sorted((folder / "masks").iterdir())
    return BenchmarkSequence(
        name=folder.name,
        footage=footage_of(folder),
        annotations=tuple(MaskFiles(addresses=(str(mask),)) for mask in masks),
    )


REVIEWED = BenchmarkFamily(read=_read)

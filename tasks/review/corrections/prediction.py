"""What the predictor said about a clip's objects. Saving overwrites it in ``result.json``, so a copy is kept."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from tasks.base.documents import read_json
from tasks.base.errors import InputError
from tasks.base.release import stamped, unstamped
from tasks.segmentation.objects import FoundObject, ObjectTally, read_ids, read_objects
from tasks.segmentation.results.result_folder import RESULT_FILE
from tasks.storage.location import location

PREDICTED_FOLDER = "found"
"""Keeps the predicted id maps and the ``UncorrectedObjects`` once corrected ones have replaced them."""

_FILE = "objects.json"


@dataclass(frozen=True, kw_only=True)
class UncorrectedObjects:
    """The objects of a clip before any correction, and the warning that its result had."""

    objects: tuple[FoundObject, ...]
    doubt: str | None

    @classmethod
    def read(cls, result: Path) -> UncorrectedObjects:
        """Read it from the result folder of a clip; raises InputError if its copy is damaged."""
        kept = result / PREDICTED_FOLDER
        if not kept.exists():
            return cls(objects=read_objects(result), doubt=json.loads((result / RESULT_FILE).read_bytes()).get("doubt"))
        file = kept / _FILE
        if not file.exists():
            return cls._reconstruct(result)
        try:
            return TypeAdapter(cls).validate_python(unstamped(read_json(location(file)), str(file)))
        except (ValidationError, AttributeError) as error:
            raise InputError(f"{file} is damaged: expected the predicted objects; restore or delete it") from error

    @classmethod
    def _reconstruct(cls, result: Path) -> UncorrectedObjects:
        """Releases up to 0.6.0 kept only the id maps, so the confidence of a deleted object is unknown."""
        confidence = {each.id: each.confidence for each in read_objects(result)}
        tally = ObjectTally()
        for frame, file in sorted((int(file.stem), file) for file in (result / PREDICTED_FOLDER).glob("*.png")):
            tally.add(frame, read_ids(file))
        return cls(objects=tally.objects(confidence), doubt=None)

    def write(self, result: Path) -> None:
        """Store it beside the predicted id maps of a result folder."""
        (result / PREDICTED_FOLDER / _FILE).write_text(json.dumps(stamped(asdict(self))), encoding="utf-8")

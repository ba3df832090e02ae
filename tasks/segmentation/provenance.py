"""The provenance of masks: which model and footage they came from. ``gwm trace`` reads it.

::

    out/<clip>/provenance.json     the model, its training run, the footage and its hash
    out/<clip>/masks/NNNNN.png     the same plus the frame index, in a tEXt chunk named CHUNK

Both name local files without their folders (``tasks/base/local_paths.py``), which parsing restores where it can.
A single PNG can therefore be traced after it was moved or renamed, unless a tool that rewrote it dropped the chunk.
The record has no timestamp of its own, so the same footage and model give byte-identical files.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Annotated, Any, Literal

from pydantic import AfterValidator, BaseModel, ConfigDict, ValidationError

from tasks.base.credentials import conceal, map_strings
from tasks.base.errors import InputError
from tasks.base.local_paths import hide_path, restore_path
from tasks.base.release import code_version, refuse_newer
from tasks.decoding.images import load_picture
from tasks.footage.search import FootageItem
from tasks.registry.model_files import Provenance

if TYPE_CHECKING:
    from tasks.prediction.spec import LoadedPredictor

PROVENANCE_FILE = "provenance.json"
CHUNK = "gwm"

_Uri = Annotated[str, AfterValidator(conceal)]  # on reading too, since a stored URI may hold a secret


class MaskModel(BaseModel):
    """The model that made the masks.

    ``reference`` is the user's model reference with any alias resolved to a version; ``uri`` is the model's folder.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    reference: _Uri
    uri: str
    weights_sha256: str
    experiment: str
    provenance: Provenance


class MaskProvenance(BaseModel):
    """Everything that the masks of a clip were made from.

    Attributes:
        format: 2 for corrected masks, so that releases without corrections refuse them; 3 with ``supervised_model``;
            4 with ``labelled_frames``.
        source_sha256: Hash of the footage, which is also its ``video_id`` in a dataset.
        adapted_steps: Training steps on this clip before it was segmented.
        crf: Settings of the dense CRF.
        supervised_model: The network that made the masks, if it was trained on human masks.
        labelled_frames: How many frames with a user's labels the model has learned from, if any.
        corrected: Whether the masks were corrected manually.
        frame: The frame index; set only in the chunk of a mask.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    format: Literal[1, 2, 3, 4] = 1
    project_version: str
    clip: str
    source: _Uri
    source_sha256: str
    model: MaskModel
    adapted_steps: int | None = None
    crf: str | None = None
    supervised_model: str | None = None
    labelled_frames: int | None = None
    corrected: Literal[True] | None = None
    frame: int | None = None

    def to_json(self) -> str:
        """Return the record as ASCII JSON."""
        return json.dumps(self._shareable(), indent=1)

    def of_frame(self, frame: int) -> str:
        """Return the text of the PNG chunk for one frame."""
        return json.dumps(self._shareable() | {"frame": frame}, separators=(",", ":"))

    def _shareable(self) -> dict[str, Any]:
        record: dict[str, Any] = map_strings(self.model_dump(mode="json", exclude_none=True), hide_path)
        return record


def provenance_of(item: FootageItem, source_sha256: str, loaded: LoadedPredictor) -> MaskProvenance:
    """Return the provenance for the masks that a predictor makes of ``item``, without any adaptation to it."""
    model = loaded.model
    preset = loaded.spec.preset
    return MaskProvenance(
        format=4 if model.num_labelled_frames else 3 if preset.supervised_model else 1,
        project_version=code_version(),
        clip=item.clip,
        source=item.uri,
        source_sha256=source_sha256,
        model=MaskModel(
            reference=loaded.spec.reference or model.uri,
            uri=model.uri,
            weights_sha256=model.weights_sha256,
            experiment=model.experiment.name,
            provenance=model.provenance,
        ),
        crf=preset.crf,
        supervised_model=preset.supervised_model,
        labelled_frames=model.num_labelled_frames or None,
    )


def places_of(reference: str | None, uri: str, trained: Provenance) -> list[str]:
    """Return the paths and URIs that a record has of a model, and of what it was trained from."""
    return [*filter(None, (reference, uri, trained.initial_model)), *(pin.uri for pin in trained.datasets)]


def read_chunk(png: bytes, name: str) -> MaskProvenance | None:
    """Return the provenance inside a mask, or None if it has none.

    Raises FootageError when ``png`` is no PNG, InputError when its provenance is malformed.
    """
    text = getattr(load_picture(png, name, formats=("PNG",)), "text", {}).get(CHUNK)
    return None if text is None else parse_provenance(text, name)


def parse_provenance(text: str | bytes, name: str) -> MaskProvenance:
    """Parse the output of ``to_json`` or ``of_frame``. Raises InputError, which mentions the file ``name``."""
    try:
        stored = MaskProvenance.model_validate_json(text)
        return MaskProvenance.model_validate(map_strings(stored.model_dump(), restore_path))
    except ValidationError as error:
        first = error.errors()[0]
        if any(item["loc"] == ("format",) for item in error.errors()):
            record = json.loads(text)
            refuse_newer(record["format"], 4, f"the provenance in {name}", record.get("project_version"))
        raise InputError(
            f"{name}: its provenance can not be understood ({'.'.join(map(str, first['loc']))}: {first['msg']}); "
            "expected what gwm segment writes, of this release or an earlier one"
        ) from error

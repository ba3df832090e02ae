"""The types of correction, their file format, and the function that applies them to a predicted id map.

``corrections.json`` lists the corrections in order and is small enough to read. The masks that a click or a stroke
produces take seconds to compute, so they are stored too, in ``corrections/<id>.npz``.
"""

from __future__ import annotations

import io
import json
import uuid
import zipfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Annotated, Literal, TypeVar

import numpy as np
from pydantic import BaseModel, ConfigDict, Field, TypeAdapter, ValidationError

from model.masks.ids import MAX_8_BIT_ID, MAX_ID
from model.masks.regions import PackedRegion
from model.masks.shapes import Ids, Mask, Pixel, component_at
from tasks.base.documents import load_json
from tasks.base.errors import InputError
from tasks.base.release import stamped, unstamped

_Fact = TypeVar("_Fact")

ObjectId = Annotated[int, Field(ge=1, le=MAX_ID)]
ObjectOrBackground = Annotated[int, Field(ge=0, le=MAX_ID)]
FrameIndex = Annotated[int, Field(ge=0)]
Coordinate = Annotated[int, Field(ge=0, lt=1 << 16)]


class _Correction(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")

    id: str = Field(pattern=r"^[0-9a-f]{12}$")


class Click(_Correction):
    """A click that assigns the region around it to ``object``; 0 is the background."""

    do: Literal["click"] = "click"
    frame: FrameIndex
    x: Coordinate
    y: Coordinate
    object: ObjectOrBackground


class Prompt(_Correction):
    """A click that prompts SAM 2 to segment ``object`` again. Its effect holds masks of the whole object.

    Attributes:
        adds: Whether it is a positive click.
        merges: Whether the new masks are added to the object's masks instead of replacing them. True for positive
            clicks, except those in files of format 2, which must keep producing the masks that were saved.
    """

    do: Literal["outline"] = "outline"
    frame: FrameIndex
    x: Coordinate
    y: Coordinate
    object: ObjectId
    adds: bool
    merges: bool = False


class Stroke(_Correction):
    """A brush stroke of ``radius`` pixels through ``points`` (x, y); object 0 erases."""

    do: Literal["stroke"] = "stroke"
    frame: FrameIndex
    points: tuple[tuple[int, int], ...] = Field(min_length=1, max_length=10_000)
    radius: float = Field(gt=0, le=4096)
    object: ObjectOrBackground


class Name(_Correction):
    """Name an object; an empty string removes its name."""

    do: Literal["name"] = "name"
    object: ObjectId
    name: str = Field(max_length=80)


class Join(_Correction):
    """Merge ``object`` into the object ``into``."""

    do: Literal["join"] = "join"
    object: ObjectId
    into: ObjectId


class Split(_Correction):
    """Split a track: from ``frame`` on, ``object`` has the id ``into``."""

    do: Literal["part"] = "part"
    object: ObjectId
    frame: FrameIndex
    into: ObjectId


class Delete(_Correction):
    """Remove an object from all frames."""

    do: Literal["delete"] = "delete"
    object: ObjectId


class Confirm(_Correction):
    """Lock a frame: later clicks and strokes in other frames do not propagate into it."""

    do: Literal["confirm"] = "confirm"
    frame: FrameIndex


PixelEdit = Click | Prompt | Stroke
Correction = Annotated[Click | Prompt | Stroke | Name | Join | Split | Delete | Confirm, Field(discriminator="do")]

MAX_FILE_BYTES = 256 << 20  # of corrections.json; the longest stroke takes 140 kB

_NEWEST_FORMAT = 4  # 2 added prompts, 3 added ``Prompt.merges``, 4 added ids above 255
_CORRECTIONS = TypeAdapter(tuple[Correction, ...])
_CORRECTION: TypeAdapter[Correction] = TypeAdapter(Correction)


@dataclass(frozen=True, kw_only=True, eq=False)
class Effect:
    """The masks that a click or a stroke produced.

    Attributes:
        regions: The mask in each affected frame.
        predicted_ids: Downsampled predicted id map of the edited frame, to match object ids after a new segmentation.
        is_propagated: Whether propagation to the other frames has finished.
        keyframes: The frames that SAM 2 segmented during propagation.
    """

    regions: Mapping[int, PackedRegion]
    predicted_ids: Ids
    is_propagated: bool = False
    keyframes: tuple[int, ...] = ()

    def pack(self) -> bytes:
        """Serialise as an ``.npz`` archive."""
        stream = io.BytesIO()
        boxes = [
            (frame, each.top, each.left, each.height, each.width, len(each.bits))
            for frame, each in self.regions.items()
        ]
        np.savez(
            stream,
            boxes=np.array(boxes, np.int64).reshape(-1, 6),
            bits=np.frombuffer(b"".join(each.bits for each in self.regions.values()), np.uint8),
            seen=self.predicted_ids,
            is_spread=np.array(self.is_propagated),
            key_frames=np.array(self.keyframes, np.int64),
        )
        return stream.getvalue()

    @classmethod
    def unpack(cls, data: bytes, name: str) -> Effect:
        """Read the output of ``pack``; raises InputError, naming the file, if it is damaged."""
        try:
            with np.load(io.BytesIO(data), allow_pickle=False) as stored:
                boxes = stored["boxes"]
                bits = stored["bits"].tobytes()
                predicted_ids = stored["seen"]
                is_propagated = bool(stored["is_spread"])
                keyframes = tuple(map(int, stored.get("key_frames", ())))
            regions = {}
            start = 0
            for frame, top, left, height, width, length in boxes.tolist():
                packed = bits[start : start + length]
                regions[frame] = PackedRegion(top=top, left=left, height=height, width=width, bits=packed)
                start += length
        except (ValueError, KeyError, OSError, EOFError, zipfile.BadZipFile) as error:
            raise InputError(f"{name} is damaged ({error}): restore it, or undo that correction") from error
        return cls(regions=regions, predicted_ids=predicted_ids, is_propagated=is_propagated, keyframes=keyframes)


def new_id() -> str:
    """Return a random correction id, which stays unique when two people correct clips of the same folder."""
    return uuid.uuid4().hex[:12]


def parse_correction(fields: Mapping[str, object]) -> Correction:
    """Validate a correction; raises InputError that names the invalid field."""
    try:
        return _CORRECTION.validate_python(fields)
    except ValidationError as error:
        raise InputError(f"invalid correction: {_first_error(error)}") from error


def corrections_json(corrections: Sequence[Correction], segmentation: str) -> bytes:
    """Return the content of ``corrections.json``. ``segmentation`` identifies the masks that were corrected.

    The file uses the oldest format that can hold the corrections, so that older releases open it where they can.
    """
    version = max((3 if each.merges else 2 for each in corrections if isinstance(each, Prompt)), default=1)
    version = 4 if _highest_id(corrections) > MAX_8_BIT_ID else version
    records = (each.model_dump(mode="json", exclude={"merges"} if version < 3 else None) for each in corrections)
    lines = ",\n".join(json.dumps(each, ensure_ascii=False) for each in records)
    header = json.dumps(stamped({"segmentation": segmentation}, version))
    return f'{header[:-1]}, "corrections": [\n{lines}\n]}}\n'.encode()


def read_corrections(data: bytes, name: str) -> tuple[tuple[Correction, ...], str]:
    """Parse the output of ``corrections_json``; raises InputError that names the file, or NewerReleaseError."""
    try:
        record = unstamped(load_json(data, name, MAX_FILE_BYTES), name, known=_NEWEST_FORMAT)
        return _CORRECTIONS.validate_python(record["corrections"]), str(record["segmentation"])
    except ValidationError as error:
        detail = _first_error(error)
    except (ValueError, KeyError, AttributeError, TypeError) as error:
        if isinstance(error, InputError):
            raise
        detail = str(error)
    raise InputError(f"{name} is not a valid corrections file ({detail}): restore it, or delete it to start over")


def _first_error(error: ValidationError) -> str:
    first = error.errors()[0]
    return f"{'.'.join(map(str, first['loc']))}: {first['msg']}"


def apply_corrections(
    predicted: Ids, frame: int, corrections: Sequence[Correction], effects: Mapping[str, Effect]
) -> Ids:
    """Apply corrections, in order, to the predicted id map of a frame. ``effects`` is keyed by correction id.

    Edits made in this frame take precedence: an edit propagated from another frame never overwrites their pixels,
    and changes nothing once the frame is locked.
    """
    if not corrections:
        return predicted
    ids = predicted.astype(np.uint16)
    user_set = np.zeros(predicted.shape, bool)
    is_locked = False
    for each in corrections:
        match each:
            case Click() | Prompt() | Stroke():
                region = effects[each.id].regions.get(frame)
                if region is not None and (each.frame == frame or not is_locked):
                    _paint(ids, user_set, each, region, is_edited_frame=each.frame == frame)
            case Join():
                ids[ids == each.object] = each.into
            case Split() if frame >= each.frame:
                ids[ids == each.object] = each.into
            case Delete():
                ids[ids == each.object] = 0
            case Confirm():
                is_locked |= each.frame == frame
    return ids


def _paint(ids: Ids, user_set: Mask, edit: PixelEdit, region: PackedRegion, *, is_edited_frame: bool) -> None:
    """Apply an edit in place to ``ids`` and to ``user_set``, the pixels that the user has set directly."""
    inside = region.inside()
    box = region.box
    if isinstance(edit, Prompt):
        if is_edited_frame and user_set[edit.y, edit.x]:  # a click on a stroke overrides that stroke
            user_set &= ~component_at(user_set, (edit.x, edit.y))
        if not edit.merges:
            ids[(ids == edit.object) & ~user_set] = 0
    if is_edited_frame and not isinstance(edit, Prompt):
        user_set[box] |= inside
    else:
        inside &= ~user_set[box]
    ids[box][inside] = edit.object


def prompts_for(object_id: int, corrections: Sequence[Correction]) -> list[Prompt]:
    """Return the prompts of one object."""
    return [each for each in corrections if isinstance(each, Prompt) and each.object == object_id]


def prompt_points(object_id: int, corrections: Sequence[Correction]) -> dict[int, dict[Pixel, bool]]:
    """Return an object's prompts as ``{frame: {point: is positive}}``."""
    points: dict[int, dict[Pixel, bool]] = {}
    for each in prompts_for(object_id, corrections):
        points.setdefault(each.frame, {})[each.x, each.y] = each.adds
    return points


def edits_to_propagate(corrections: Sequence[Correction]) -> list[PixelEdit]:
    """Return the clicks and strokes that have to be propagated.

    Of consecutive prompts of the same kind for one object in one frame, the last one includes the others.
    """

    def group(each: Correction) -> object:
        return (each.frame, each.object, each.merges) if isinstance(each, Prompt) else each.id

    return [last for _, (*_, last) in groupby(corrections, group) if isinstance(last, PixelEdit)]


def object_names(corrections: Sequence[Correction]) -> dict[int, str]:
    """Return the latest name of each named object. An unnamed object takes the name of one that is merged into it."""
    names: dict[int, str] = {}
    for each in corrections:
        if isinstance(each, Name):
            names[each.object] = each.name.strip()
        elif isinstance(each, Join) and not names.get(each.into):
            names[each.into] = names.get(each.object, "")
    return {object_id: name for object_id, name in names.items() if name}


def with_split_parts(predicted: Mapping[int, _Fact], corrections: Sequence[Correction]) -> dict[int, _Fact]:
    """Return a fact about each predicted object, such as its confidence, also for the parts that were split off it."""
    facts = dict(predicted)
    for each in corrections:
        if isinstance(each, Split) and each.object in facts:
            facts[each.into] = facts[each.object]
    return facts


def named_ids(correction: Correction) -> list[int]:
    """Return the objects that a correction refers to or creates."""
    return [number for key in ("object", "into") if (number := getattr(correction, key, 0))]


def review_record(corrections: Sequence[Correction]) -> dict[str, object]:
    """Return the ``review`` field of ``result.json``."""
    return {
        **edited_frames(corrections),
        "corrections": [each.id for each in corrections],
        "masks_edited": not all(isinstance(each, Name | Confirm) for each in corrections),
        "supervised_model": "SAM 2" if any(isinstance(each, Prompt) for each in corrections) else None,
    }


def removed_objects(corrections: Sequence[Correction]) -> set[int]:
    """Return the objects that were deleted or merged into others, and have not been painted since."""
    removed: set[int] = set()
    for each in corrections:
        if isinstance(each, Join | Delete):
            removed.add(each.object)
        elif isinstance(each, PixelEdit):
            removed.discard(each.object)
    return removed


def edited_frames(corrections: Sequence[Correction]) -> dict[str, list[int]]:
    """Return the frames with a click or a stroke and the locked frames, under the keys of ``result.json``."""
    touched = {each.frame for each in corrections if isinstance(each, PixelEdit)}
    locked = {each.frame for each in corrections if isinstance(each, Confirm)}
    return {"touched_frames": sorted(touched), "confirmed_frames": sorted(locked)}


def _highest_id(corrections: Sequence[Correction]) -> int:
    return max((number for each in corrections for number in named_ids(each)), default=0)


def unused_id(used: Sequence[int], corrections: Sequence[Correction]) -> int:
    """Return an object id that was never used; raises InputError after ``MAX_ID``."""
    if (highest := max((*used, _highest_id(corrections)))) == MAX_ID:
        raise InputError(f"an id map holds at most {MAX_ID} objects: merge or delete some")
    return highest + 1

"""What a person corrected in a clip, as data: masks are a function of what was found and of this.

``corrections.json`` lists it in order, small enough to read. The pixels that a click or a stroke changed, in its frame
and in others, took seconds to find: they lie in ``corrections/<id>.npz``.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Annotated, Literal

import numpy as np
from jaxtyping import UInt8
from pydantic import BaseModel, ConfigDict, Field, TypeAdapter, ValidationError

from tasks.errors import InputError
from tasks.release import stamped, unstamped
from tasks.review.pixels import Effect, Ids, Mask, Region, part_at

ObjectId = Annotated[int, Field(ge=1, le=255)]
Paint = Annotated[int, Field(ge=0, le=255)]
Frame = Annotated[int, Field(ge=0)]
Pixel = Annotated[int, Field(ge=0, lt=1 << 16)]


class _Correction(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")

    id: str = Field(pattern=r"^[0-9a-f]{12}$")


class Click(_Correction):
    """Somebody pointed at a thing, which becomes part of ``object``; 0 is the background."""

    do: Literal["click"] = "click"
    frame: Frame
    x: Pixel
    y: Pixel
    object: Paint


class Outline(_Correction):
    """Somebody pointed at what ``object`` lacked, or had too much, and it was outlined anew.

    Its effect holds whole masks. With ``merges`` they are added to the object's masks, otherwise they replace them.
    """

    do: Literal["outline"] = "outline"
    frame: Frame
    x: Pixel
    y: Pixel
    object: ObjectId
    adds: bool
    merges: bool = False


class Stroke(_Correction):
    """Somebody drew a line of ``radius`` pixels through ``points`` (x, y) with a brush; 0 erases."""

    do: Literal["stroke"] = "stroke"
    frame: Frame
    points: tuple[tuple[int, int], ...] = Field(min_length=1, max_length=10_000)
    radius: float = Field(gt=0, le=4096)
    object: Paint


class Name(_Correction):
    """An object has a name; an empty one takes it away."""

    do: Literal["name"] = "name"
    object: ObjectId
    name: str = Field(max_length=80)


class Join(_Correction):
    """Two objects are one: ``object`` becomes part of ``into``."""

    do: Literal["join"] = "join"
    object: ObjectId
    into: ObjectId


class Part(_Correction):
    """What follows from ``frame`` on is another object, ``into``."""

    do: Literal["part"] = "part"
    object: ObjectId
    frame: Frame
    into: ObjectId


class Delete(_Correction):
    """It is no object."""

    do: Literal["delete"] = "delete"
    object: ObjectId


class Confirm(_Correction):
    """A frame is right as it is: what is corrected in others later does not reach it."""

    do: Literal["confirm"] = "confirm"
    frame: Frame


Painted = Click | Outline | Stroke
Correction = Annotated[Click | Outline | Stroke | Name | Join | Part | Delete | Confirm, Field(discriminator="do")]

_NEWEST_FORMAT = 3
_Corrections = TypeAdapter(tuple[Correction, ...])
_One: TypeAdapter[Correction] = TypeAdapter(Correction)


def new_id() -> str:
    """Return a name for a correction that no other has, also where two people correct clips of one folder."""
    return uuid.uuid4().hex[:12]


def parse_correction(given: Mapping[str, object]) -> Correction:
    """Check a correction; raises InputError that names what is wrong with it."""
    try:
        return _One.validate_python(given)
    except ValidationError as error:
        raise InputError(f"no correction: {_first_fault(error)}") from error


def corrections_json(corrections: Sequence[Correction], segmentation: str) -> bytes:
    """Return the content of the file. segmentation: names what was corrected."""
    # A file uses the oldest format that can hold it, so that older releases open it where they can.
    number = max((3 if each.merges else 2 for each in corrections if isinstance(each, Outline)), default=1)
    listed = (each.model_dump(mode="json", exclude={"merges"} if number < 3 else None) for each in corrections)
    lines = ",\n".join(json.dumps(each, ensure_ascii=False) for each in listed)
    head = json.dumps(stamped({"segmentation": segmentation}, number))
    return f'{head[:-1]}, "corrections": [\n{lines}\n]}}\n'.encode()


def read_corrections(data: bytes, name: str) -> tuple[tuple[Correction, ...], str]:
    """Return what ``corrections_json`` got; raises InputError that names the file, or NewerReleaseError."""
    try:
        record = unstamped(json.loads(data), name, known=_NEWEST_FORMAT)
        return _Corrections.validate_python(record["corrections"]), str(record["segmentation"])
    except ValidationError as error:
        detail = _first_fault(error)
    except (ValueError, KeyError, AttributeError, TypeError) as error:
        if isinstance(error, InputError):
            raise
        detail = str(error)
    raise InputError(f"{name} holds no corrections ({detail}): restore it, or remove it to begin anew")


def _first_fault(error: ValidationError) -> str:
    first = error.errors()[0]
    return f"{'.'.join(map(str, first['loc']))}: {first['msg']}"


def corrected(
    found: UInt8[np.ndarray, "H W"], frame: int, corrections: Sequence[Correction], effects: Mapping[str, Effect]
) -> UInt8[np.ndarray, "H W"]:
    """Return the ids of a frame after all corrections, in their order. effects: by the ids of the corrections.

    What a person did in a frame stands: there, nothing that was corrected in another frame reaches the same pixels, and
    nothing at all once the frame is confirmed.
    """
    if not corrections:
        return found
    ids, by_hand, is_confirmed = found.copy(), np.zeros(found.shape, bool), False
    for each in corrections:
        match each:
            case Click() | Outline() | Stroke():
                region = effects[each.id].regions.get(frame)
                if region is not None and (each.frame == frame or not is_confirmed):
                    _paint(ids, by_hand, each, region, is_own_frame=each.frame == frame)
            case Join():
                ids[ids == each.object] = each.into
            case Part() if frame >= each.frame:
                ids[ids == each.object] = each.into
            case Delete():
                ids[ids == each.object] = 0
            case Confirm():
                is_confirmed |= each.frame == frame
    return ids


def _paint(ids: Ids, by_hand: Mask, done: Painted, region: Region, *, is_own_frame: bool) -> None:
    """Change the ids of a frame, and which of its pixels a person has set."""
    inside, window = region.inside(), region.window
    if isinstance(done, Outline):
        if is_own_frame and by_hand[done.y, done.x]:  # a click takes back what was drawn there
            by_hand &= ~part_at(by_hand, (done.x, done.y))
        if not done.merges:
            ids[(ids == done.object) & ~by_hand] = 0
    if is_own_frame and not isinstance(done, Outline):
        by_hand[window] |= inside
    else:
        inside &= ~by_hand[window]
    ids[window][inside] = done.object


def outlines_of(number: int, corrections: Sequence[Correction]) -> list[Outline]:
    """Return the clicks that outlined an object."""
    return [each for each in corrections if isinstance(each, Outline) and each.object == number]


def clicks_on(number: int, corrections: Sequence[Correction]) -> dict[int, dict[tuple[int, int], bool]]:
    """Return, by frame, column and row of the clicks that outlined an object, and whether each is of it."""
    clicks: dict[int, dict[tuple[int, int], bool]] = {}
    for each in outlines_of(number, corrections):
        clicks.setdefault(each.frame, {})[each.x, each.y] = each.adds
    return clicks


def to_spread(corrections: Sequence[Correction]) -> list[Painted]:
    """Return what is looked for in other frames: of clicks in a row that outline the same in one frame, the last."""

    def outlined(each: Correction) -> object:
        return (each.frame, each.object, each.merges) if isinstance(each, Outline) else each.id

    return [last for _, (*_, last) in groupby(corrections, outlined) if isinstance(last, Painted)]


def names_of(corrections: Sequence[Correction]) -> dict[int, str]:
    """Return the names of objects by id; the last one counts."""
    names = {each.object: each.name.strip() for each in corrections if isinstance(each, Name)}
    return {number: name for number, name in names.items() if name}


def gone(corrections: Sequence[Correction]) -> set[int]:
    """Return the ids of objects that were deleted or joined to others, and of which nothing was marked since."""
    ids: set[int] = set()
    for each in corrections:
        if isinstance(each, Join | Delete):
            ids.add(each.object)
        elif isinstance(each, Painted):
            ids.discard(each.object)
    return ids


def frames_of(corrections: Sequence[Correction]) -> dict[str, list[int]]:
    """Return in which frames a person changed something, and which ones were confirmed."""
    touched = {each.frame for each in corrections if isinstance(each, Painted)}
    confirmed = {each.frame for each in corrections if isinstance(each, Confirm)}
    return {"touched_frames": sorted(touched), "confirmed_frames": sorted(confirmed)}


def free_id(used: Sequence[int], corrections: Sequence[Correction]) -> int:
    """Return an id that no object ever had; raises InputError when all 255 are taken."""
    named = [value for each in corrections for key in ("object", "into") if (value := getattr(each, key, 0))]
    if (highest := max((*used, *named), default=0)) == 255:
        raise InputError("255 objects are as many as a picture of ids can hold: join or delete some")
    return highest + 1

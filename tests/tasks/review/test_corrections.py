"""Corrections as data: what they make of a frame, how they are written and read, and what is refused."""

from __future__ import annotations

import numpy as np
import pytest

from model.masks.regions import PackedRegion
from tasks.base.errors import InputError, NewerReleaseError
from tasks.review.corrections import (
    Click,
    Confirm,
    Delete,
    Effect,
    Join,
    Name,
    Split,
    Stroke,
    apply_corrections,
    corrections_json,
    edited_frames,
    object_names,
    parse_correction,
    read_corrections,
    unused_id,
)
from tasks.review.predicted import match_objects, remap_ids

FOUND = np.array([[1, 1, 0, 0, 2, 2]] * 3, np.uint8)


def name(number: int) -> str:
    return f"{number:012x}"


def row(columns: list[int]) -> np.ndarray:
    mask = np.zeros(FOUND.shape, bool)
    mask[:, columns] = True
    return mask


def effect(**columns: list[int]) -> Effect:
    """Regions by frame: ``f3=[0, 1]`` has two columns in frame 3."""
    regions = {int(frame[1:]): PackedRegion.of(row(each)) for frame, each in columns.items()}
    return Effect(regions=regions, predicted_ids=FOUND)


def click(number: int, frame: int, target: int) -> Click:
    return Click(id=name(number), frame=frame, x=0, y=0, object=target)


def test_a_region_comes_back_as_it_was() -> None:
    random = np.random.default_rng(0)
    for shape in ((1, 1), (7, 9), (64, 33)):
        mask = random.random(shape) < 0.2
        mask[shape[0] // 2, shape[1] // 2] = True
        region = PackedRegion.of(mask)
        assert region is not None
        np.testing.assert_array_equal(region.mask(shape), mask)
    assert PackedRegion.of(np.zeros((4, 4), bool)) is None


def test_an_effect_is_read_as_it_was_written() -> None:
    written = effect(f0=[1, 2], f7=[3])
    read = Effect.unpack(written.pack(), "a.npz")
    assert (read.regions, read.is_propagated) == (written.regions, False)
    np.testing.assert_array_equal(read.predicted_ids, FOUND)
    for damaged in (b"", b"nothing", written.pack()[:-40]):
        with pytest.raises(InputError, match=r"a\.npz is damaged"):
            Effect.unpack(damaged, "a.npz")


def test_corrections_are_applied_in_their_order() -> None:
    steps = [click(1, 0, 3), Join(id=name(2), object=3, into=1), Delete(id=name(3), object=2)]
    effects = {name(1): effect(f0=[2], f5=[3])}
    for frame, expected in ((0, [1, 1, 1, 0, 0, 0]), (5, [1, 1, 0, 1, 0, 0]), (6, [1, 1, 0, 0, 0, 0])):
        assert apply_corrections(FOUND, frame, steps, effects)[0].tolist() == expected
    assert apply_corrections(FOUND, 0, steps[:1], effects)[0].tolist() == [1, 1, 3, 0, 2, 2]
    assert FOUND[0].tolist() == [1, 1, 0, 0, 2, 2]  # as it was


def test_an_object_is_another_one_from_a_frame_on() -> None:
    steps = [Split(id=name(1), object=1, frame=4, into=3)]
    assert [apply_corrections(FOUND, frame, steps, {})[0, 0] for frame in (3, 4, 9)] == [1, 3, 3]


def test_what_a_person_did_in_a_frame_is_not_undone_from_another() -> None:
    steps = [click(1, 0, 0), click(2, 8, 5)]
    effects = {name(1): effect(f0=[0]), name(2): effect(f8=[0, 1, 2], f0=[0, 1, 2])}
    assert apply_corrections(FOUND, 0, steps, effects)[0].tolist() == [0, 5, 5, 0, 2, 2]
    assert (
        apply_corrections(FOUND, 0, [Confirm(id=name(3), frame=0), *steps[1:]], effects)[0].tolist()
        == FOUND[0].tolist()
    )
    assert apply_corrections(FOUND, 8, [Confirm(id=name(3), frame=8), *steps[1:]], effects)[0].tolist() == [
        5,
        5,
        5,
        0,
        2,
        2,
    ]


def test_the_file_says_all_in_plain_words() -> None:
    steps = [
        click(1, 3, 2),
        Stroke(id=name(2), frame=4, points=((1, 2), (3, 4)), radius=2.5, object=0),
        Name(id=name(3), object=2, name="Zoë </script>"),
        Confirm(id=name(4), frame=9),
    ]
    data = corrections_json(steps, "abc")
    assert read_corrections(data, "f") == (tuple(steps), "abc")
    assert data.decode().count("\n") == len(steps) + 2
    assert object_names([*steps, Name(id=name(5), object=1, name=" ")]) == {2: "Zoë </script>"}
    assert edited_frames(steps) == {"touched_frames": [3, 4], "confirmed_frames": [9]}


@pytest.mark.parametrize(
    ("data", "error", "message"),
    [
        (b'{"format": 5, "release": "9.0", "corrections": []}', NewerReleaseError, "install gwm 9.0"),
        (b'{"format": 1', InputError, "corrections.json is not valid JSON"),
        (b"[]", InputError, "not a valid corrections file"),
        (
            b'{"segmentation": "", "corrections": [{"id": "../elsewhere", "do": "delete", "object": 1}]}',
            InputError,
            "id",
        ),
        (b'{"segmentation": "", "corrections": [{"id": "000000000000", "do": "fly"}]}', InputError, "fly"),
    ],
)
def test_other_files_are_refused(data: bytes, error: type[Exception], message: str) -> None:
    with pytest.raises(error, match=message):
        read_corrections(data, "corrections.json")


def test_an_object_that_can_not_be_is_refused() -> None:
    with pytest.raises(InputError, match="object"):
        parse_correction({"id": name(1), "do": "delete", "object": 65_536})


def test_objects_are_recognised_in_a_new_segmentation() -> None:
    """Object 1 is 2 now, 2 is 1, 3 was not found, and 7 was marked by a person alone."""
    old = np.array([[1, 1, 1, 0, 2, 2, 3, 3]], np.uint8)
    new = np.array([[2, 2, 2, 2, 1, 1, 0, 0]], np.uint8)
    known = match_objects([(old, new)])
    assert known == {1: 2, 2: 1}
    steps = (Join(id=name(1), object=3, into=1), click(2, 0, 7), click(3, 0, 0), Delete(id=name(4), object=2))
    found = remap_ids(steps, known, used=[1, 2, 7])
    assert [(getattr(each, "object", None), getattr(each, "into", None)) for each in found] == [
        (3, 2),
        (8, None),
        (0, None),
        (1, None),
    ]


def test_no_id_is_used_twice() -> None:
    assert unused_id([1, 2], [Join(id=name(1), object=7, into=1)]) == 8
    with pytest.raises(InputError, match="65535 objects"):
        unused_id([65_535], [])

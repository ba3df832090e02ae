"""FBMS59 as distributed and as Motion Grouping prepares it, with the traps of its masks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

import cv2
import numpy as np
import pytest

from tasks.base.errors import DatasetError, FootageError
from tasks.evaluation.benchmarks import BENCHMARKS, open_benchmark
from tasks.evaluation.benchmarks.fbms59 import decode_mask
from tasks.evaluation.benchmarks.types import BenchmarkSequence

HEIGHT, WIDTH = 7, 5  # portrait
(NUM_ANNOTATED,) = BENCHMARKS["fbms59"].copies.values()
WHITE = (255, 255, 255)
BLACK = (0, 0, 0)
BLUE = (0, 0, 255)
RED = (200, 0, 0)
DIM = (20, 20, 20)


def ppm(row: Sequence[tuple[int, int, int]]) -> bytes:
    return f"P6\n{WIDTH} {HEIGHT}\n255\n".encode() + np.array([row] * HEIGHT, np.uint8).tobytes()


def pgm(value: int) -> bytes:
    return f"P5\n{WIDTH} {HEIGHT}\n255\n".encode() + bytes([value] * HEIGHT * WIDTH)


def write_video(
    root: Path,
    name: str,
    annotated: Sequence[int],
    *,
    first: int = 1,
    mask: bytes = pgm(200),
    mask_name: Callable[[int], str] = "{:03d}.pgm".format,
    part: str = "Testset",
) -> Path:
    """60 frames as distributed, numbered from ``first``; ``annotated``: numbers in the names of masks."""
    truth = root / part / name / "GroundTruth"
    truth.mkdir(parents=True)
    jpeg = cv2.imencode(".jpg", np.zeros((HEIGHT, WIDTH), np.uint8))[1].tobytes()
    for index in range(60):
        (truth.parent / f"{name}_{first + index:04d}.jpg").write_bytes(jpeg)
    for number in annotated:
        (truth / f"{name}_{mask_name(number)}").write_bytes(mask)
    (truth.parent / f"{name}.bmf").write_text("1 1\n")
    return truth


def opened(root: Path, name: str) -> BenchmarkSequence:
    return open_benchmark("fbms59", str(root), [name]).sequences[0]


def annotated_places(root: Path, name: str) -> list[int]:
    return [index for index, files in enumerate(opened(root, name).annotations) if files is not None]


def test_only_annotated_frames_have_a_mask(tmp_path: Path) -> None:
    write_video(tmp_path, "cars1", (1, 10, 19))
    write_video(tmp_path, "bear01", (1, 20), part="Trainingset")
    benchmark = open_benchmark("fbms59", str(tmp_path))
    (cars,) = benchmark.sequences  # training videos are scored only when named
    assert annotated_places(tmp_path, "cars1") == [0, 9, 18]
    assert cars.annotation(9).shape == (HEIGHT, WIDTH)
    assert cars.annotation(10) is None
    assert (benchmark.coverage, benchmark.notes) == ("1 of 30 sequences", ())
    assert open_benchmark("fbms59", str(tmp_path), ["bear01"]).coverage == "0 of 30 sequences, 1 other"


@pytest.mark.parametrize(
    ("name", "level", "is_foreground"),
    [
        ("cars1", 25, False),  # 25 / 255 = 0.098
        ("cars1", 26, True),
        ("cars1", 255, True),
        ("marple7", 12, False),  # 0.047
        ("marple7", 13, True),
        ("marple2", 102, False),  # exactly 0.4
        ("marple2", 103, True),
    ],
)
def test_thresholds_by_video(tmp_path: Path, name: str, level: int, is_foreground: bool) -> None:
    write_video(tmp_path, name, (1,), mask=pgm(level))
    mask = opened(tmp_path, name).annotation(0)
    assert mask.all() == mask.any() == is_foreground


def test_of_coloured_masks_white_is_background_and_prob_does_not_count(tmp_path: Path) -> None:
    coloured = ppm([WHITE, BLACK, BLUE, RED, DIM])
    truth = write_video(tmp_path, "people2", (1, 20), mask=coloured, mask_name="{:04d}_gt.ppm".format)
    for number in (1, 2):
        (truth / f"people2_{number:04d}_gt_PROB.ppm").write_bytes(ppm([BLACK] * WIDTH))
        (truth / f"people2_{number:03d}.pgm").write_bytes(pgm(0))
        (truth / f"people2_{number:03d}.jpg").write_bytes(b"CIS leaves its own masks here")
    assert annotated_places(tmp_path, "people2") == [0, 19]
    # objects of several colours become one; pure blue is 0.114 grey, just above the threshold
    assert opened(tmp_path, "people2").annotation(0)[0].tolist() == [False, False, True, True, False]


def test_numbers_in_names_decide_and_else_count_from_one(tmp_path: Path) -> None:
    write_video(tmp_path, "cars1", (454, 464), first=454)
    assert annotated_places(tmp_path, "cars1") == [0, 10]
    write_video(tmp_path, "people2", (1, 20), first=454)
    assert annotated_places(tmp_path, "people2") == [0, 19]  # no such numbers among the frames


def test_what_is_missing_is_told(tmp_path: Path) -> None:
    truth = write_video(tmp_path, "cars1", (1, 19))
    (note,) = open_benchmark("fbms59", str(tmp_path)).notes
    assert note == "cars1 has masks for 2 of its 60 frames where 3 are published"
    (truth.parent / "cars1_0019.jpg").unlink()
    with pytest.raises(DatasetError, match=r"cars1: frames 19 are annotated but missing; there are 59 frames"):
        open_benchmark("fbms59", str(tmp_path))
    (truth / "mask.pgm").write_bytes(pgm(0))
    with pytest.raises(DatasetError, match=r"mask.pgm: no frame number"):
        open_benchmark("fbms59", str(tmp_path))


def write_prepared(folder: Path, names: Sequence[str], num_frames: int) -> None:
    picture = cv2.imencode(".png", np.full((HEIGHT, WIDTH), 255, np.uint8))[1].tobytes()
    for name in names:
        for kind, count in (("JPEGImages", num_frames), ("Annotations", NUM_ANNOTATED[name])):
            (folder / kind / name).mkdir(parents=True)
            for index in range(count):
                (folder / kind / name / f"{index + 1:05d}.png").write_bytes(picture)


def test_prepared_layout_with_the_whole_test_set(tmp_path: Path) -> None:
    write_prepared(tmp_path / "FBMS_clean", list(NUM_ANNOTATED), 42)
    benchmark = open_benchmark("fbms59", str(tmp_path))
    assert benchmark.coverage == "30 of 30 sequences"
    assert sum(sequence.num_annotated for sequence in benchmark.sequences) == 367
    assert opened(tmp_path / "FBMS_clean", "cars1").annotation(0).all()  # the folder itself is taken as well


def test_annotated_frames_alone_are_refused(tmp_path: Path) -> None:
    write_prepared(tmp_path / "FBMS_val", ["cars1"], 3)
    for root in (tmp_path, tmp_path / "FBMS_val"):
        with pytest.raises(DatasetError, match=r"FBMS_val holds the annotated frames only.*FBMS_clean"):
            open_benchmark("fbms59", str(root))


@pytest.mark.parametrize(("data", "message"), [(b"GIF89a", "corrupt"), (b"P5\n1 1\n65535\n\x01\x00", "8-bit grey")])
def test_masks_of_another_format_are_refused(data: bytes, message: str) -> None:
    with pytest.raises(FootageError, match=message):
        decode_mask(data, "a.pgm", threshold=0.1, white_is_background=False)

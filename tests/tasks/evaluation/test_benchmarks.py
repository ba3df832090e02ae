"""Benchmarks are read in place, in the layouts in which they circulate; what is missing is named."""

from __future__ import annotations

from pathlib import Path

import cv2
import numpy as np
import pytest

from tasks.base.errors import ConfigError, DatasetError, FootageError
from tasks.evaluation.benchmarks import BENCHMARKS, open_benchmark
from tasks.evaluation.benchmarks.files import check_annotations
from tasks.evaluation.benchmarks.types import MaskFiles, crop_central_square
from tasks.visualisation.video import VideoWriter
from tests.shared import DAVIS, SHARED, shared_or_skip
from tests.tasks.support.moving_square import square_clip, write_davis
from tests.tasks.support.small_images import FOLDERS, grey_image, write_image, write_images

HEIGHT, WIDTH = 6, 4  # portrait, so that a swap of the axes shows


def square(top: int, left: int, value: int = 255) -> np.ndarray:
    mask = np.zeros((HEIGHT, WIDTH), np.uint8)
    mask[top : top + 2, left : left + 2] = value
    return mask


def write_files(folder: Path, count: int, picture: np.ndarray | None = None) -> None:
    """The same small picture under the names 00000.png, 00001.png, ..."""
    data = cv2.imencode(".png", square(0, 0) if picture is None else picture)[1].tobytes()
    folder.mkdir(parents=True, exist_ok=True)
    for index in range(count):
        (folder / f"{index:05d}.png").write_bytes(data)


def write_segtrack(root: Path, name: str, count: int, *, masks: int | None = None) -> None:
    write_files(root / "JPEGImages" / name, count)
    write_files(root / "Annotations" / name, count if masks is None else masks)


def names_of(benchmark: str, root: Path, names: list[str] | None = None) -> list[str]:
    return [sequence.name for sequence in open_benchmark(benchmark, str(root), names).sequences]


def test_davis_layout(tmp_path: Path) -> None:
    frames, masks = square_clip(3)
    write_davis(tmp_path, {"dog": (frames, [None, *masks[1:]]), "camel": square_clip(2), "bear": square_clip(2)})
    assert names_of("davis16", tmp_path) == ["camel", "dog"]  # the split's order; bear is not in it
    assert names_of("davis16", tmp_path, ["bear", "bear"]) == ["bear"]
    (dog,) = open_benchmark("davis16", str(tmp_path), ["dog"]).sequences
    assert all(np.array_equal(got, frame) for got, frame in zip(dog.frames(), frames, strict=True))
    assert [dog.annotation(index) is None for index in range(4)] == [True, False, False, True]
    assert np.array_equal(dog.annotation(2), masks[2])


def test_footage_outside_the_split_is_scored_when_there_is_nothing_else(tmp_path: Path) -> None:
    write_davis(tmp_path, {"bear": square_clip(2), "boat": square_clip(2)})
    assert names_of("davis16", tmp_path) == ["bear", "boat"]


def test_real_davis() -> None:
    (libby,) = open_benchmark("davis16", str(shared_or_skip(DAVIS)), ["libby"]).sequences
    assert next(iter(libby.frames())).shape == (480, 854, 3)
    annotation = libby.annotation(0)
    assert annotation.shape == (480, 854)
    assert 0.001 < annotation.mean() < 0.5
    assert libby.num_annotated == 49


def test_rendered_layout_pairs_masks_with_frames_in_order(tmp_path: Path) -> None:
    frames, masks = square_clip(4)
    (tmp_path / "footage").mkdir()
    with VideoWriter(tmp_path / "footage/fox.mp4", fps=25) as writer:
        for frame in frames:
            writer.write(frame)
    for index, mask in enumerate(masks):
        write_image(tmp_path / f"truth/fox/masks/{index:05d}.png", mask.astype(np.uint8) * 255)
    (fox,) = open_benchmark("rendered", str(tmp_path)).sequences
    decoded = list(fox.frames())
    assert (fox.name, len(decoded)) == ("fox", 4)
    assert np.abs(decoded[2].astype(int) - frames[2]).mean() < 10
    assert np.array_equal(fox.annotation(2), masks[2])
    assert check_annotations(open_benchmark("rendered", str(tmp_path))) == ()
    (tmp_path / "truth/fox/masks/00001.png").unlink()  # every later mask would go to the wrong frame
    with pytest.raises(FootageError, match="fox has 4 frames and 3 masks"):
        check_annotations(open_benchmark("rendered", str(tmp_path)))


def test_every_annotation_is_checked_against_its_frame(tmp_path: Path) -> None:
    frames, masks = square_clip(5)
    clips = {"late": [*masks[:4], masks[4][:-2]], "bare": [None] * 5, "early": [masks[0], *[None] * 4]}
    clips |= {"empty": [mask & False for mask in masks], "inverted": [~mask for mask in masks]}
    root = str(write_davis(tmp_path, {name: (frames, each) for name, each in clips.items()}))
    for name, message in (("late", "00004.png is 96x70, its frame 96x72"), ("bare", "no annotated"), ("early", "none")):
        with pytest.raises(FootageError, match=message):
            check_annotations(open_benchmark("davis16", root, [name]))
    empty, inverted = check_annotations(open_benchmark("davis16", root, ["empty", "inverted"]))
    assert empty == "empty: all annotations are empty"
    assert inverted.startswith("inverted: the foreground covers the image border")


def test_one_real_mask_in_several_encodings() -> None:
    root = shared_or_skip(SHARED / "cases/05_annotations")
    found = {each.name: each.annotation(0) for each in open_benchmark("davis16", str(root)).sequences}
    found |= {path.stem: MaskFiles(addresses=(str(path),)).read() for path in (root / "more").iterdir()}
    assert len(found) == 5
    truth = cv2.imread(str(root / "Annotations/480p/plain/00000.png"), cv2.IMREAD_GRAYSCALE) == 255
    assert [name for name, mask in found.items() if not np.array_equal(mask, truth)] == []


def test_unknown_names_list_what_there_is(tmp_path: Path) -> None:
    root = str(write_davis(tmp_path, {"dog": square_clip(2), "camel": square_clip(2)}))
    with pytest.raises(ConfigError, match=r"'davis17'.*davis16, segtrackv2, fbms59, cdnet, rendered, reviewed, cub"):
        open_benchmark("davis17", root)
    with pytest.raises(ConfigError, match=r"cat, cow: not in davis16.*camel, dog"):
        open_benchmark("davis16", root, ["dog", "cat", "cow"])
    with pytest.raises(ConfigError, match="no sequence"):
        open_benchmark("davis16", root, [])


@pytest.mark.parametrize(
    ("benchmark", "present", "message"),
    [
        ("davis16", [], "no folder .*JPEGImages/480p; expected"),
        ("davis16", ["JPEGImages/480p/dog"], "no folder .*Annotations/480p; expected"),
        ("davis16", ["JPEGImages/480p/dog", "Annotations/480p"], "same names"),
        ("segtrackv2", ["JPEGImages"], "no folder .*Annotations; expected"),
        ("fbms59", [], "no folder .*JPEGImages; expected Testset"),
        ("rendered", ["footage"], "no folder .*truth; expected"),
        ("rendered", ["footage", "truth"], "same name"),
        ("ecssd", [], "no folder .*images; expected ECSSD/images and"),
        ("duts", ["DUTS/DUTS-TE/DUTS-TE-Image"], "no folder .*/DUTS/DUTS-TE/DUTS-TE-Mask"),
        ("duts", ["DUTS/DUTS-TE/DUTS-TE-Image", "DUTS/DUTS-TE/DUTS-TE-Mask"], "0 images and 0 masks"),
    ],
)
def test_missing_folders_are_named(tmp_path: Path, benchmark: str, present: list[str], message: str) -> None:
    for folder in present:
        (tmp_path / folder).mkdir(parents=True)
    with pytest.raises(DatasetError, match=message):
        open_benchmark(benchmark, str(tmp_path))


@pytest.mark.slow
def test_a_whole_benchmark_has_all_its_frames_and_masks(tmp_path: Path) -> None:
    (counts,) = BENCHMARKS["davis16"].copies.values()
    assert sum(counts.values()) == 1376  # Perazzi et al., CVPR 2016
    for name, count in counts.items():
        for kind in ("JPEGImages", "Annotations"):
            write_files(tmp_path / kind / "480p" / name, count)
    full = open_benchmark("davis16", str(tmp_path))
    assert (full.coverage, full.notes) == ("20 of 20 sequences", ())
    (tmp_path / "JPEGImages/480p/dog/00012.png").unlink()
    (tmp_path / "Annotations/480p/cows/00103.png").unlink()
    with pytest.raises(DatasetError, match=r"cows has masks for 103 of its 104.*dog has masks for 59.*missing: 12"):
        open_benchmark("davis16", str(tmp_path))
    (note,) = open_benchmark("davis16", str(tmp_path), ["dog"]).notes
    assert note == "dog has masks for 59 of its 59 frames where 60 are published (missing: 12)"
    assert note in open_benchmark("davis16", str(tmp_path), list(counts)).notes  # as the error message advises


@pytest.mark.parametrize(("copy", "total"), [(0, 976), (1, 1066)])
def test_both_copies_of_segtrack_are_told_apart_by_counting(tmp_path: Path, copy: int, total: int) -> None:
    for name, count in list(BENCHMARKS["segtrackv2"].copies.values())[copy].items():
        write_segtrack(tmp_path, name, count)
    benchmark = open_benchmark("segtrackv2", str(tmp_path))
    assert sum(sequence.num_annotated for sequence in benchmark.sequences) == total
    assert benchmark.coverage == "14 of 14 sequences"
    (note,) = benchmark.notes
    assert f"the copy of {total} frames" in note


def test_a_part_of_segtrack_says_how_it_differs(tmp_path: Path) -> None:
    write_segtrack(tmp_path, "worm", 243, masks=154)
    assert "976" in open_benchmark("segtrackv2", str(tmp_path)).notes[0]
    write_segtrack(tmp_path, "bird_of_paradise", 98)
    assert "different copies" in open_benchmark("segtrackv2", str(tmp_path)).notes[0]
    write_segtrack(tmp_path, "worm", 243, masks=200)
    notes = open_benchmark("segtrackv2", str(tmp_path), ["worm"]).notes
    assert notes[0] == "worm has masks for 200 of its 243 frames where 154 or 243 are published"


@pytest.mark.parametrize("folder", ["Annotations", "GroundTruth"])
def test_objects_in_folders_of_their_own_become_one_mask(tmp_path: Path, folder: str) -> None:
    write_files(tmp_path / "JPEGImages/birdfall", 30)
    truth = tmp_path / folder / "birdfall"
    write_files(truth, 30, square(0, 0))  # merged masks beside them do not count
    write_files(truth / "1", 30, square(0, 0))
    write_files(truth / "2", 29, square(3, 1))  # the second object leaves before the end
    (birdfall,) = open_benchmark("segtrackv2", str(tmp_path)).sequences
    assert np.array_equal(birdfall.annotation(0), (square(0, 0) | square(3, 1)) > 0)
    assert np.array_equal(birdfall.annotation(29), square(0, 0) > 0)
    write_files(truth / "2", 1, np.zeros((2, 2), np.uint8))
    with pytest.raises(FootageError, match=r"\(2, 2\).*\(6, 4\).*one size"):
        birdfall.annotation(0)


def test_masks_are_foreground_above_the_middle(tmp_path: Path) -> None:
    """255 + 255 is 254 in eight bits, which the preparation of Motion Grouping leaves where two objects overlap."""
    write_files(tmp_path / "JPEGImages/girl", 21)
    write_files(tmp_path / "Annotations/girl", 21, np.array([[255, 254, 129, 128, 1]], np.uint8))
    mask = open_benchmark("segtrackv2", str(tmp_path)).sequences[0].annotation(0)
    assert mask[0].tolist() == [True, True, True, False, False]


@pytest.mark.parametrize("name", FOLDERS)
@pytest.mark.parametrize("inside", [True, False])
def test_layouts_of_still_images(tmp_path: Path, name: str, inside: bool) -> None:
    write_images(tmp_path, name, ["b", "a", "a_1"])
    root = tmp_path / FOLDERS[name][0].partition("/")[0] if inside else tmp_path
    benchmark = open_benchmark(name, str(root))
    assert [image.name for image in benchmark.sequences] == ["a", "a_1", "b"]
    assert benchmark.coverage == f"3 of {BENCHMARKS[name].num_images} images"
    (picture,) = benchmark.sequences[0].frames()
    mask = benchmark.sequences[0].annotation(0)
    assert picture.shape == ((12, 12, 3) if name == "cub" else (20, 12, 3))  # a square, or portrait
    assert mask.shape == picture.shape[:2]
    assert mask.any()
    assert not mask.all()


@pytest.mark.parametrize(
    ("height", "width", "top", "left"),
    # torchvision's CenterCrop rounds half a pixel to the even side
    [(20, 12, 4, 0), (12, 20, 0, 4), (12, 21, 0, 4), (7, 10, 0, 2), (9, 9, 0, 0)],
)
def test_central_square(height: int, width: int, top: int, left: int) -> None:
    pixels = np.arange(height * width).reshape(height, width)
    side = min(height, width)
    assert np.array_equal(crop_central_square(pixels), pixels[top : top + side, left : left + side])


def test_images_and_masks_are_paired_by_order(tmp_path: Path) -> None:
    for path in ("002.Laysan/x", "001.Black/z", "001.Black/y"):
        write_image(tmp_path / f"test_images/{path}.jpg", grey_image(90))
        write_image(tmp_path / f"test_segmentations/{path}_mask.png", grey_image(255))
    images = open_benchmark("cub", str(tmp_path)).sequences
    assert [image.name for image in images] == ["001.Black/y", "001.Black/z", "002.Laysan/x"]
    assert [Path(image.annotations[0].addresses[0]).stem for image in images] == ["y_mask", "z_mask", "x_mask"]


def test_images_without_a_mask_are_refused(tmp_path: Path) -> None:
    masks = write_images(tmp_path, "ecssd", ["a", "b", "c"])
    (masks / "b.png").unlink()
    with pytest.raises(DatasetError, match=r"3 images and 2 masks; images without a mask: b; masks .* none"):
        open_benchmark("ecssd", str(tmp_path))
    write_image(masks / "d.png", grey_image(255))  # equal counts again, but everything after b would be shifted
    with pytest.raises(DatasetError, match=r"3 images and 3 masks; .* mask: b; masks without an image: d"):
        open_benchmark("ecssd", str(tmp_path))


def test_masks_of_images_are_cut_at_half(tmp_path: Path) -> None:
    """CUB averages five annotators, so flat regions of grey are degrees of foreground."""
    masks = write_images(tmp_path, "ecssd", ["a"])
    (image,) = open_benchmark("ecssd", str(tmp_path)).sequences
    levels = np.array([[0, 51, 127, 128, 204, 255]], np.uint8)
    write_image(masks / "a.png", np.kron(levels, np.ones((30, 30), np.uint8)))
    assert image.annotation(0)[0, ::30].tolist() == [False, False, False, True, True, True]
    write_image(masks / "a.png", np.array([[0, 1]], np.uint8))
    assert image.annotation(0).tolist() == [[False, True]]
    (masks / "a.png").write_bytes((masks / "a.png").read_bytes()[:40])
    with pytest.raises(FootageError, match="corrupt"):
        image.annotation(0)

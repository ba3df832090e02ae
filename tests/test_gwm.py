"""The Python API: argument checks, frames in memory, array-like masks, and results that cross processes."""

from __future__ import annotations

import inspect
import io
import json
import pickle
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from PIL import Image

import gwm
from tasks.base import errors
from tasks.footage.arrays import MemoryFootage
from tasks.footage.discovery import discover
from tasks.footage.frames import iterate_frames
from tests.tasks.segmentation.runs.test_segment import write_frames

RANDOM = np.random.default_rng(0)
VIDEO = RANDOM.integers(0, 256, (5, 21, 35, 3), np.uint8)  # odd sides, and noise that no lossy codec keeps
TALL = RANDOM.integers(0, 256, (2, 240, 65, 3), np.uint8)
GREY = VIDEO[..., :1].repeat(3, axis=3)
MASKS = RANDOM.random((6, 7, 9)) > 0.5


@pytest.fixture(scope="module")
def footage(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return Path(write_frames(tmp_path_factory.mktemp("footage") / "fox", 3))


@pytest.mark.slow
def test_a_temporary_result_lives_as_long_as_any_part_of_it(footage: Path) -> None:
    masks = gwm.segment(footage, quick=True).masks
    assert masks[:].shape[0] == 3
    folder = masks._temporary.path
    del masks
    assert not folder.exists()
    assert (gwm.segment(footage, quick=True).folder / "overlay.mp4").exists()


@pytest.mark.slow
def test_an_array_gives_the_masks_of_the_same_frames_on_disk(footage: Path, tmp_path: Path) -> None:
    on_disk = gwm.segment(footage, quick=True, min_seconds=0)
    video = np.stack(list(on_disk.frames))
    clip = gwm.segment(video, quick=True, min_seconds=0, formats="coco", out=tmp_path / "out")
    assert on_disk.masks[:].any()
    assert np.array_equal(clip.masks, on_disk.masks)
    assert len(json.loads((clip.folder / "coco.json").read_text())["images"]) == 3
    other = gwm.segment(Image.fromarray(video[0]), quick=True, out=tmp_path / "out")
    assert (other.masks.shape, len(clip.masks[:])) == ((1, *video.shape[1:3]), 3)


def through_one_buffer() -> Iterator[np.ndarray]:
    buffer = np.empty_like(VIDEO[0])
    for frame in VIDEO:
        buffer[:] = frame
        yield buffer


def animated_png() -> Image.Image:
    first, *others = map(Image.fromarray, VIDEO)
    first.save(file := io.BytesIO(), "PNG", save_all=True, append_images=others)
    return Image.open(file)


SOURCES: dict[str, tuple[Callable[[], Any], np.ndarray]] = {
    "array": (lambda: VIDEO, VIDEO),
    "view": (lambda: VIDEO[::-1, ::-1, :, ::-1], VIDEO[::-1, ::-1, :, ::-1]),
    "tall noise": (lambda: TALL, TALL),
    "floats": (lambda: VIDEO / 255, VIDEO),
    "int64": (lambda: VIDEO.astype(np.int64), VIDEO),
    "tensor": (lambda: (torch.from_numpy(VIDEO).permute(0, 3, 1, 2) / 255).requires_grad_(), VIDEO),
    "grey": (lambda: VIDEO[..., 0], GREY),
    "opaque RGBA, then RGB": (lambda: [Image.fromarray(VIDEO[0]).convert("RGBA"), *VIDEO[1:]], VIDEO),
    "PIL images": (lambda: map(Image.fromarray, VIDEO), VIDEO),
    "animation": (animated_png, VIDEO),
    "reused buffer": (through_one_buffer, VIDEO),
    "one array": (lambda: VIDEO[0], VIDEO[:1]),
    "one tensor": (lambda: torch.from_numpy(VIDEO[0]).permute(2, 0, 1), VIDEO[:1]),
    "one grey PIL image": (lambda: Image.fromarray(VIDEO[0, ..., 0]), GREY[:1]),
}


@pytest.mark.parametrize("kind", SOURCES)
def test_frames_in_memory_are_decoded_exactly(kind: str, tmp_path: Path) -> None:
    make, expected = SOURCES[kind]
    file = MemoryFootage(make(), 30000 / 1001).write(tmp_path)
    frames = list(iterate_frames(discover([str(file)]).items[0]))
    assert np.array_equal([frame.image for frame in frames], expected)
    assert [frame.time_seconds for frame in frames] == pytest.approx(np.arange(len(expected)) * 1001 / 30000)
    assert list(tmp_path.iterdir()) == [file]


def test_an_iterator_that_turns_bad_leaves_no_file(tmp_path: Path) -> None:
    with pytest.raises(gwm.InputError, match="frame 5 of source is 35x20, but frame 0 is 35x21"):
        MemoryFootage(iter([*VIDEO, VIDEO[0, 1:]])).write(tmp_path)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"source": None}, "source is of type NoneType"),
        ({"source": b"\0\0\0 ftyp"}, "source is of type bytes"),
        ({"source": ""}, "source='': expected a path"),
        ({"source": []}, "source has no frames"),
        ({"source": VIDEO[:0]}, "source has no frames"),
        ({"source": ["a.mp4", "b.mp4"]}, r"frame 0 of source is a path \(a.mp4\)"),
        ({"source": [*VIDEO, None]}, "frame 5 of source is of type NoneType"),
        ({"source": [*VIDEO, VIDEO[0, 1:]]}, "frame 5 of source is 35x20"),
        ({"source": [*VIDEO, np.zeros((21, 35, 4), np.uint8)]}, "frame 5 of source has transparency"),
        ({"source": VIDEO[None]}, "without a batch axis"),
        ({"source": VIDEO.transpose(3, 0, 1, 2)}, r"looks like \[3, t, h, w\]"),
        ({"source": VIDEO.transpose(1, 2, 3, 0)}, r"has shape \(35, 3, 5\).*time as the first axis"),
        ({"source": VIDEO[:3, ..., 0]}, "one RGB image or three grey frames"),
        ({"source": VIDEO.astype(np.float32)}, "float32 values from 0 to 255.*divide by 255"),
        ({"source": VIDEO / 127.5 - 1}, "from -1 to 1.*undo any normalisation"),
        ({"source": VIDEO * np.nan}, "from nan to nan"),
        ({"source": VIDEO.astype(np.uint16) * 257}, "uint16 values from 0 to 65535"),
        ({"source": VIDEO > 0}, "has dtype bool"),
        ({"source": "missing.mp4"}, "nothing at .*missing.mp4"),
        ({"source": "a.mp4", "fps": 0}, "fps=0.0: expected frames per second"),
        ({"fps": 0}, "fps=0.0: expected frames per second"),
        ({"fps": "30"}, "fps='30': expected a number"),
        ({"out": 3}, "out=3: expected a local folder"),
        ({"model": torch.nn.ReLU()}, r"model=ReLU\(\): expected realtime, models:/"),
        ({"quick": "no"}, "quick='no': expected True or False"),
        ({"resting": [1]}, r"resting=\[1\]: expected True or False"),
        ({"formats": "gif"}, "format gif: expected"),
        ({"formats": [1]}, r"formats=\[1\]: expected a name"),
        ({"objects": 0, "formats": "rgba"}, "objects=0: expected object ids"),
        ({"objects": "12", "formats": "rgba"}, "objects='12': expected object ids"),
        ({"min_size": "1%"}, "min_size='1%': expected a number"),
        ({"min_seconds": float("nan")}, "min_seconds=nan"),
        ({"on_progress": True}, "on_progress=True: expected a function"),
    ],
)
def test_a_bad_argument_is_named_before_any_work(arguments: dict[str, Any], message: str, tmp_path: Path) -> None:
    with pytest.raises(gwm.InputError, match=message) as caught:
        gwm.segment(**{"source": VIDEO, "out": tmp_path / "out", **arguments})
    assert len(str(caught.value)) < 400
    assert not [path for path in tmp_path.rglob("*") if path.is_file()]


def test_a_folder_of_several_videos_is_refused_with_their_names(tmp_path: Path) -> None:
    for name in ("a.mp4", "b.mp4"):
        (tmp_path / name).touch()
    with pytest.raises(gwm.InputError, match=r"contains 2 clips \(.*a\.mp4, .*b\.mp4\), expected one"):
        gwm.segment(tmp_path)


@pytest.fixture(scope="module")
def masks(tmp_path_factory: pytest.TempPathFactory) -> gwm.Masks:
    folder = tmp_path_factory.mktemp("masks")
    for index, mask in enumerate(MASKS):
        Image.fromarray(mask.astype(np.uint8) * 255).save(folder / f"{index:05}.png")
    return gwm.Masks(folder)


@pytest.mark.slow
def test_masks_are_indexed_like_an_array(masks: gwm.Masks) -> None:
    parts = [0, -1, 6, np.int8(-2), 1.5, True, None, ..., [], [4, -6, 4], np.array([[0], [5]]), torch.tensor([1, 2, 3])]
    parts += [slice(None), slice(4, 2), slice(None, None, -2), MASKS[:, 0, 0], MASKS[:, :, 0], MASKS[0], MASKS]
    random = np.random.default_rng(0)
    tuples = [tuple(parts[at] for at in random.choice(len(parts), size)) for size in range(5) for _ in range(300)]
    num_valid = 0
    for index in (*parts, *tuples):
        try:
            expected = MASKS[index]
        except IndexError:
            with pytest.raises(IndexError):
                masks[index]
        else:
            np.testing.assert_array_equal(masks[index], expected, str(index), strict=True)
            num_valid += 1
    assert num_valid > 600


def test_masks_read_only_the_frames_that_are_indexed(masks: gwm.Masks, monkeypatch: pytest.MonkeyPatch) -> None:
    assert masks.shape == MASKS.shape
    read: list[int] = []
    monkeypatch.setattr(masks, "_read", lambda frame: read.append(frame) or MASKS[frame])
    masks[[4, 1, 4], 2], masks[5, 1:3], masks[np.arange(6) == 3]
    assert read == [1, 4, 5, 3]


def test_a_missing_folder_is_an_error_instead_of_no_masks(tmp_path: Path) -> None:
    with pytest.raises(gwm.InputError, match=r"no masks in .*gone"):
        gwm.Masks(tmp_path / "gone")


RESEND_AND_DIE = """
import os, pickle, signal, sys
clip = pickle.load(sys.stdin.buffer)
assert clip.folder.is_relative_to(os.path.realpath(os.environ["TMPDIR"]))
sys.stdout.buffer.write(pickle.dumps((clip, clip.masks)))
sys.stdout.flush()
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.slow
def test_results_outlive_a_killed_worker_which_leaves_no_folder(
    footage: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    video = np.stack([np.asarray(Image.open(file)) for file in sorted(footage.iterdir())])
    clip = gwm.segment(video, quick=True, min_seconds=0)
    expected = np.asarray(clip.masks)
    sent = pickle.dumps(clip)
    objects = pickle.dumps(clip.objects)
    del clip
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    worker = subprocess.run([sys.executable, "-c", RESEND_AND_DIE], input=sent, stdout=subprocess.PIPE, check=False)
    deadline = time.monotonic() + 60
    while list(tmp_path.iterdir()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    clip, masks = pickle.loads(worker.stdout)
    assert expected.any()
    assert np.array_equal(clip.masks, expected)
    assert np.array_equal(masks, expected)
    assert np.array_equal(np.any([each.masks[:] for each in pickle.loads(objects)], axis=0), expected)
    assert np.array_equal(list(clip.frames), video)


def test_every_error_can_be_pickled() -> None:
    arguments = {"FootageError": ("corrupt", "cut"), "ErrorBudgetError": ("x", {"a": 1}), "AblationError": ("x", [{}])}
    kinds = inspect.getmembers(errors, lambda kind: inspect.isclass(kind) and issubclass(kind, gwm.GwmError))
    for name, kind in kinds:
        error = kind(*arguments.get(name, ("message",)))
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), vars(copy)) == (kind, str(error), vars(error))


def test_a_dataset_can_be_pickled() -> None:
    dataset = gwm.load_dataset(Path(__file__).parent / "resources/dataset_v2")
    copy = pickle.loads(pickle.dumps(dataset))  # as the workers of a DataLoader get it
    assert len(copy) == len(dataset)
    assert copy[0]["image"].equal(dataset[0]["image"])


@pytest.mark.parametrize("arguments", [{"uri": None}, {"version": "3"}, {"masks": True}])
def test_a_bad_argument_of_load_dataset_is_named(arguments: dict[str, Any]) -> None:
    with pytest.raises(gwm.InputError, match=f"^{next(iter(arguments))}="):
        gwm.load_dataset(**{"uri": "dataset", **arguments})

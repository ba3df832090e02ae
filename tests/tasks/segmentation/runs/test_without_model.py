"""Any video in, masks out, without a model: scenes whose moving objects are known, read back by other tools."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import av
import cv2
import numpy as np
import pytest
from numpy.typing import NDArray
from PIL import Image
from pycocotools.coco import COCO

import gwm
from model.video import presets
from model.video.cues.colour import ColourSelfTraining
from tasks.base.errors import InputError
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.runs.clip_run import SegmentOptions
from tasks.segmentation.runs.segment import SegmentResult, segment
from tasks.synthetic.random_scenes import random_scene
from tasks.synthetic.scene import Scene
from tasks.visualisation.video import VideoWriter

SIZE = (144, 256)
NUM_FRAMES = 10

# seeds of scenes
MOVING = 7
TRAVELLING = 2

SHORT_FIT = ColourSelfTraining(num_frames=5, first_steps=30, second_steps=10)


def scene(seed: int, *, num_objects: int) -> Scene:
    return random_scene(seed, SIZE, num_frames=NUM_FRAMES, num_objects=num_objects)


def write(path: Path, frames: Sequence[NDArray[np.uint8]]) -> Path:
    with VideoWriter(path, fps=25, crf=10) as writer:
        for frame in frames:
            writer.write(frame)
    return path


def run(videos: Sequence[Path], out: Path, *, formats: tuple[str, ...] = (), quick: bool = False) -> SegmentResult:
    spec = PredictorSpec.choose(quick=quick)
    spec = spec if quick else replace(spec, preset=presets.NO_FEATURES.with_settings(colour=SHORT_FIT))
    return segment(list(map(str, videos)), spec.load(), out, SegmentOptions(formats=formats))


def read_masks(folder: Path) -> NDArray[np.bool_]:
    return np.asarray(gwm.Masks(folder / "masks"))


@pytest.fixture(scope="module")
def moving(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, NDArray[np.bool_]]:
    """A video with one moving object, segmented in all formats, and the object's true masks."""
    root = tmp_path_factory.mktemp("moving")
    known = scene(MOVING, num_objects=1)
    video = write(root / "fox.mp4", [known.frame(time) for time in range(NUM_FRAMES)])
    run([video], root / "out", formats=("coco", "ytvis", "cutout", "green"))
    return root / "out/fox", np.stack([known.masks(time).any(0) for time in range(NUM_FRAMES)])


@pytest.mark.slow
def test_a_moving_object_is_found(moving: tuple[Path, NDArray[np.bool_]]) -> None:
    folder, truth = moving
    masks = read_masks(folder)
    assert (masks & truth).sum() / (masks | truth).sum() > 0.6
    record = json.loads((folder / "result.json").read_text())
    assert record["foreground"]["rule"] == "method"
    assert record["model"]["experiment"] == "motion"


@pytest.mark.slow
def test_a_moving_object_is_found_where_every_frame_is_there_twice(tmp_path: Path) -> None:
    known = scene(TRAVELLING, num_objects=1)
    times = [time for time in range(NUM_FRAMES) for _ in range(2)]
    run([write(tmp_path / "twice.mp4", [known.frame(time) for time in times])], tmp_path / "out", quick=True)
    masks = read_masks(tmp_path / "out/twice")
    truth = np.stack([known.masks(time).any(0) for time in times])
    assert (masks & truth).sum() / (masks | truth).sum() > 0.7


@pytest.mark.slow
@pytest.mark.parametrize("quick", [True, False])
def test_an_object_that_pauses_is_still_found(tmp_path: Path, quick: bool) -> None:
    known = scene(TRAVELLING, num_objects=1)
    times = [*range(6), *[5] * 8, *range(6, NUM_FRAMES)]
    run([write(tmp_path / "pause.mp4", [known.frame(time) for time in times])], tmp_path / "out", quick=quick)
    masks = read_masks(tmp_path / "out/pause")[7:13]
    truth = known.masks(5).any(0)
    assert (masks & truth).sum() / (masks | truth).sum() > 0.7


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:__array__ implementation:DeprecationWarning")  # of pycocotools
def test_other_tools_read_the_same_masks(moving: tuple[Path, NDArray[np.bool_]]) -> None:
    folder, _ = moving
    masks = read_masks(folder)
    coco = COCO(str(folder / "coco.json"))
    for annotation in coco.loadAnns(coco.getAnnIds()):
        mask = masks[annotation["image_id"] - 1]
        assert np.array_equal(coco.annToMask(annotation).astype(bool), mask)
        x, y, width, height = annotation["bbox"]
        assert mask[y : y + height, x : x + width].sum() == mask.sum() == annotation["area"]
    assert len(coco.getAnnIds()) == masks.any((1, 2)).sum()
    (video,), (track,) = (json.loads((folder / "ytvis.json").read_text())[key] for key in ("videos", "annotations"))
    assert video["length"] == len(track["segmentations"]) == NUM_FRAMES
    with av.open(str(folder / "cutout.mov")) as cutout:
        alpha = np.stack([frame.to_ndarray(format="rgba")[..., 3] for frame in cutout.decode(video=0)])
    assert ((alpha > 127) != masks).sum() < 0.15 * masks.sum()  # matting moves the edge
    with av.open(str(folder / "green.mp4")) as green:
        pictures = np.stack([frame.to_ndarray(format="rgb24") for frame in green.decode(video=0)]).astype(int)
    assert np.abs(pictures[~masks] - (0, 177, 64)).mean() < 12


@pytest.mark.slow
@pytest.mark.parametrize("quick", [True, False])
def test_where_nothing_moves_the_masks_are_empty(tmp_path: Path, quick: bool) -> None:
    still = scene(1, num_objects=1)
    travelling = scene(TRAVELLING, num_objects=0)
    grain = np.random.default_rng(0).normal(0, 2, (NUM_FRAMES, *SIZE, 3))
    noisy = np.clip(still.frame(0) + grain, 0, 255).astype(np.uint8)
    videos = [
        write(tmp_path / "tripod.mp4", list(noisy)),
        write(tmp_path / "travelling.mp4", [travelling.frame(time) for time in range(NUM_FRAMES)]),
    ]
    for clip in run(videos, tmp_path / "out", quick=quick).clips:
        assert clip.mean_share < 0.001, clip.name
    assert "nothing moves" in (tmp_path / "out/tripod/index.html").read_text()


@pytest.mark.slow
def test_a_cut_parts_the_clip(tmp_path: Path) -> None:
    scenes = [scene(seed, num_objects=1) for seed in (MOVING, TRAVELLING)]
    frames = [each.frame(time) for each in scenes for time in range(NUM_FRAMES)]
    run([write(tmp_path / "film.mp4", frames)], tmp_path / "out", quick=True)
    pieces = json.loads((tmp_path / "out/film/result.json").read_text())["pieces"]
    assert [piece["first_frame"] for piece in pieces] == [0, NUM_FRAMES]


def test_unknown_formats_are_refused_before_the_work(tmp_path: Path) -> None:
    with pytest.raises(InputError, match="format gif: expected png, coco"):
        run([tmp_path / "missing.mp4"], tmp_path / "out", formats=("gif",))


@pytest.mark.slow
def test_python_gets_masks_frames_and_a_copy(tmp_path: Path) -> None:
    known = scene(MOVING, num_objects=1)
    for time in range(4):
        (tmp_path / "fox").mkdir(exist_ok=True)
        cv2.imwrite(str(tmp_path / f"fox/{time}.png"), known.frame(time)[..., ::-1])
    shares: list[float] = []
    clip = gwm.segment(tmp_path / "fox", quick=True, on_progress=shares.append)
    assert (clip.masks.shape, len(clip.masks), clip.masks[1:3].dtype) == ((4, *SIZE), 4, np.dtype(bool))
    assert np.array_equal(np.asarray(clip.masks)[2], clip.masks[2])
    assert sum(1 for _ in clip.frames) == 4
    assert shares == sorted(shares)
    assert shares[-1] == 1
    assert "<video" in clip._repr_html_()
    saved = clip.save(tmp_path / "saved")
    assert (saved / "overlay.mp4").exists()


def test_masks_come_in_the_order_of_their_frames(tmp_path: Path) -> None:
    for number, width in ((99999, 1), (100000, 2)):  # after an hour the names get longer
        Image.new("L", (width, 1)).save(tmp_path / f"{number}.png")
    assert [mask.shape for mask in gwm.Masks(tmp_path)] == [(1, 1), (1, 2)]

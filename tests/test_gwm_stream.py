"""The bundled ``realtime`` model, on live frames and on files. The tests hold for any usable weights."""

from __future__ import annotations

import json
import logging
import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest
from typer.testing import CliRunner

import gwm
from model.video import presets
from pipelines.cli import app
from tasks.base.settings import Settings
from tasks.prediction.spec import PredictorSpec
from tasks.registry.registry import resolve_model
from tasks.weights.bundled import MOTION_MODEL

_NOISE = cv2.GaussianBlur(np.random.default_rng(0).uniform(0, 255, (64, 400, 3)), (0, 0), 2)
GROUND = (110 + 4 * (_NOISE - 128)).clip(0, 255).astype(np.uint8)


def passing(lefts: list[int | None]) -> tuple[np.ndarray, np.ndarray]:
    """Return frames of 64 x 112 pixels with a red box at these columns, and their true masks."""
    frames = np.stack([GROUND[:, :112]] * len(lefts))
    masks = np.zeros((len(lefts), 64, 112), bool)
    for mask, left in zip(masks, lefts, strict=True):
        if left is not None:
            mask[22:42, left : left + 16] = True
    frames[masks] = (230, 30, 30)
    return frames, masks


FRAMES, TRUTH = passing([*[None] * 6, *range(0, 42, 3), *[42] * 10])  # it enters, and then rests


def iou(first: np.ndarray, second: np.ndarray) -> float:
    return (first & second).sum() / (first | second).sum()


@pytest.fixture
def predictor() -> gwm.Predictor:
    return gwm.Predictor.from_pretrained("realtime")


def test_a_stream_finds_the_object_without_delay(predictor: gwm.Predictor) -> None:
    stream = predictor.stream(fps=10)
    found = [stream.update(frame) for frame in FRAMES]
    assert [each.index for each in found] == list(range(30))
    assert not any(each.mask.any() or each.boxes for each in found[:6])
    for each, truth in zip(found[10:], TRUTH[10:], strict=True):
        assert iou(each.mask, truth) > 0.7
        assert np.array_equal(each.ids, each.mask)
        assert each.boxes == {1: cv2.boundingRect(np.uint8(each.mask))}
        assert 0.5 < each.confidence[1] <= 1


@pytest.mark.slow
def test_a_file_gets_the_masks_of_the_stream_across_chunks(
    predictor: gwm.Predictor, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tasks.prediction.clips.MAX_CHUNK_FRAMES", 12)
    frames = FRAMES.copy()
    frames[11:13] = frames[0]  # hidden at the first boundary; it rests at the second
    stream = predictor.stream(10, min_size=0)
    clip = predictor.segment(frames, fps=10, min_size=0, min_seconds=0)
    live = np.stack([stream.update(frame).mask for frame in frames])
    assert (np.asarray(clip.masks) != live).sum() <= 2  # a chunk stores its probabilities in 16 bits
    assert iou(live[24:], TRUTH[24:]) > 0.7
    assert {10, 14, 29} <= set(clip.objects[0].frames)


def test_timestamps_replace_the_frame_rate_and_any_form_of_frame_is_taken(predictor: gwm.Predictor) -> None:
    timed = predictor.stream()
    plain = predictor.stream()
    buffer = FRAMES[0].copy()
    steps = []
    update = timed._segmenter._stream.update
    timed._segmenter._stream.update = lambda image, seconds: steps.append(seconds) or update(image, None)
    for frame, timestamp in zip(FRAMES[4:10], (1e9, 1e9 + 0.5, 1e9 + 2.5, None, 7, 8), strict=True):
        buffer[:] = frame[..., ::-1]  # as OpenCV delivers it
        found = timed.update(buffer[..., ::-1], timestamp)
        assert np.array_equal(found.ids, plain.update(frame.transpose(2, 0, 1) / 255).ids)
    assert found.boxes
    assert steps == [None, 0.5, 2, None, None, 1]


def test_ids_exceed_16_bits(predictor: gwm.Predictor) -> None:
    stream = predictor.stream(fps=10)
    stream._segmenter._stream._num_ids = 70_000
    *_, found = map(stream.update, FRAMES[3:12])
    assert list(found.boxes) == [found.ids.max()] == [70_001]


def test_bad_input_is_refused_and_the_stream_goes_on(predictor: gwm.Predictor) -> None:
    stream = predictor.stream()
    stream.update(FRAMES[0], 5)
    for arguments, message in [
        ((None,), "frame 1 is of type NoneType"),
        ((FRAMES[:2],), "frame 1 has shape"),
        ((FRAMES[1, :32],), "frame 1 is 112x32, but frame 0 is 112x64"),
        ((FRAMES[1], 5), "expected increasing seconds"),
        ((FRAMES[1], float("inf")), "expected increasing seconds"),
        ((FRAMES[1], "now"), "expected a number"),
    ]:
        with pytest.raises(gwm.InputError, match=message):
            stream.update(*arguments)
    assert stream.update(FRAMES[1], 1e7).index == 1
    for fps in (0, None, "25"):
        with pytest.raises(gwm.InputError, match="fps="):
            predictor.stream(fps)
    with pytest.raises(gwm.InputError, match=r'from_pretrained\("realtime"\)'):
        gwm.Predictor.from_pretrained(MOTION_MODEL).stream()


@pytest.mark.slow
def test_a_camera_that_cannot_be_followed_and_stills_get_advice(
    predictor: gwm.Predictor, caplog: pytest.LogCaptureFixture
) -> None:
    def warnings(frames: np.ndarray) -> str:
        caplog.clear()
        with caplog.at_level(logging.WARNING, "gwm"):
            list(predictor.predict(frames, fps=10))
        return caplog.text

    pan = np.stack([GROUND[:, left : left + 112] for left in range(0, 48, 3)])
    assert "the camera moves" not in warnings(pan)
    for index, frame in enumerate(pan):  # parallax: four bands at different depths
        for band, speed in enumerate((1, 5, 2, 4)):
            rows = slice(16 * band, 16 * band + 16)
            frame[rows] = np.roll(GROUND[rows], -speed * index, 1)[:, :112]
    assert "the camera moves" in warnings(pan)
    assert "without --model" in warnings(FRAMES[8:9])
    assert "burst of stills" in warnings(FRAMES[8:11])
    assert "realtime" not in warnings(FRAMES[:14])
    stream = predictor.stream(fps=10)
    for frame in pan:
        stream.update(frame)
    assert stream.is_camera_moving
    assert caplog.text.count("the camera moves in frame") == 1


@pytest.mark.slow
@pytest.mark.parametrize(("fps", "is_pan"), [(1, False), (12, True)])
def test_a_mount_that_creeps_is_no_moving_camera(predictor: gwm.Predictor, fps: int, is_pan: bool) -> None:
    stream = predictor.stream(fps=fps)
    flags = []
    for index in range(30):
        stream.update(cv2.warpAffine(GROUND, np.array([[1, 0, -0.1 * index], [0, 1, 0]]), (112, 64)))
        flags.append(stream.is_camera_moving)
    assert any(flags) == is_pan


@pytest.mark.slow
def test_the_command_analyses_at_the_given_resolution(tmp_path: Path) -> None:
    for index, frame in enumerate(FRAMES[3:14]):
        (tmp_path / "road").mkdir(exist_ok=True)
        cv2.imwrite(str(tmp_path / f"road/{index:02}.png"), frame)

    def run(*options: str) -> tuple[int, str]:
        arguments = ["segment", str(tmp_path / "road"), "--out", str(tmp_path / "out"), *options]
        result = CliRunner().invoke(app, arguments)
        return result.exit_code, result.output

    keys = []
    for options in ((), ("--max-pixels", "8000")):
        assert run("--model", "realtime", *options)[0] == 0
        keys.append((tmp_path / "out/road/masks/00009.png").stat().st_ino)
    assert keys[0] != keys[1]  # not reused
    assert json.loads((tmp_path / "out/road/provenance.json").read_text())["model"]["reference"] == "realtime"
    assert "expected width times height" in run("--model", "realtime", "--max-pixels", "720")[1]
    assert "does not apply" in run("--model", str(MOTION_MODEL), "--max-pixels", "8000")[1]

    coarse = gwm.Predictor.from_pretrained("realtime", max_pixels=64 * 112)._loaded.predictor
    assert next(coarse.predict(list(FRAMES[:1]))).segments.shape == (2, 64, 112)
    detection = PredictorSpec(preset=presets.DEFAULT, max_pixels=8000).config.pipeline.change.detection
    assert (detection.max_pixels, detection.zooms) == (8000, False)


def test_a_model_in_a_folder_of_that_name_is_still_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "realtime").mkdir()  # such as an output folder
    bundled = resolve_model("realtime", Settings())
    shutil.copytree(bundled, "realtime", dirs_exist_ok=True)
    assert resolve_model("realtime", Settings()) == tmp_path / "realtime" != bundled

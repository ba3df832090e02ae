"""Footage in, masks out: real files are decoded and encoded, and the method's masks are known."""

from __future__ import annotations

import json
from collections.abc import Callable
from fractions import Fraction
from pathlib import Path

import av
import cv2
import numpy as np
import pytest
from torch import Tensor

from model.optical_flow.dis import DisEstimator
from model.types import Segmentation
from tasks.base.errors import FootageError, InputError, StorageError
from tasks.segmentation.results.gallery import read_page
from tasks.segmentation.results.result_folder import RESULT_FILE, ResultFolder
from tasks.segmentation.runs.clip_run import SegmentProgress
from tasks.segmentation.runs.segment import SegmentResult, segment
from tasks.storage.location import Location, location
from tasks.visualisation.video import VideoWriter
from tests.tasks.evaluation.test_report import Links
from tests.tasks.support.moving_square import HEIGHT, WIDTH, ColourMethod, loaded, overlap, square_clip
from tests.tasks.support.predictors import in_memory

TIMES = [0.0, 0.1, 0.15, 0.5, 0.9, 1.0]


def write_video(path: Path, num_frames: int, *, fps: float = 25, times: list[float] | None = None) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    with VideoWriter(path, fps=fps, crf=10) as writer:
        for index, frame in enumerate(square_clip(num_frames)[0]):
            writer.write(frame, times[index] if times else None)
    return path


def write_frames(folder: Path, num_frames: int, **size: int) -> Path:
    folder.mkdir(parents=True)
    for index, frame in enumerate(square_clip(num_frames, **size)[0]):
        cv2.imwrite(str(folder / f"{index:05d}.png"), cv2.cvtColor(frame, cv2.COLOR_RGB2BGR))
    return folder


def run(
    inputs: list[Path | str],
    out: Path,
    *,
    method: ColourMethod | None = None,
    flow: bool = True,
    on_progress: Callable[[SegmentProgress], None] = lambda now: None,
) -> SegmentResult:
    estimator = DisEstimator("ultrafast") if flow else None
    model = loaded(method or ColourMethod())
    return segment([str(path) for path in inputs], in_memory(model, estimator), out, on_progress=on_progress)


def read_mask(path: Path) -> np.ndarray:
    mask = cv2.imread(str(path), cv2.IMREAD_UNCHANGED)
    assert mask.ndim == 2
    assert set(np.unique(mask)) <= {0, 255}
    return mask == 255


def read_video(path: Path) -> tuple[list[np.ndarray], list[float]]:
    with av.open(str(path)) as container:
        frames = list(container.decode(video=0))
        return [frame.to_ndarray(format="rgb24").astype(int) for frame in frames], [float(f.time) for f in frames]


@pytest.fixture(scope="module")
def mixed(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, SegmentResult, list[SegmentProgress]]:
    """One run over a video, frames of an odd size, an image, a text file and a file that does not exist."""
    root = tmp_path_factory.mktemp("mixed")
    write_video(root / "a/fox.mp4", 6, times=TIMES)
    write_frames(root / "b/hare", 4, height=71, width=95)
    write_frames(root / "c", 1)
    (root / "bad.mp4").write_bytes(b"this is no video at all")
    inputs = [root / "a/*.mp4", root / "b/hare", root / "c/00000.png", root / "bad.mp4", root / "missing.mp4"]
    seen: list[SegmentProgress] = []
    return root / "out", run(inputs, root / "out", on_progress=seen.append), seen


@pytest.mark.slow
def test_any_input_becomes_masks_an_overlay_and_pages(mixed):
    out, result, _ = mixed
    assert [(clip.name, clip.num_frames, clip.rule) for clip in result.clips] == [
        ("fox", 6, "motion"),
        ("hare", 4, "motion"),
        ("00000", 1, "appearance"),
    ]
    assert sorted(path.name for path in out.iterdir()) == ["00000", "fox", "hare", "index.html"]
    folders = ["masks", "objects"]
    pages = ["index.html", "overlay.mp4", "poster.jpg"]
    hidden = [".footage.json", ".frames.jsonl", ".summary.json"]
    files = sorted([*hidden, "provenance.json", "result.json", *folders, *pages])
    assert sorted(path.name for path in (out / "fox").iterdir()) == files
    masks = sorted((out / "fox/masks").iterdir())
    assert [path.name for path in masks] == [f"{index:05d}.png" for index in range(6)]
    truth = square_clip(6)[1]
    assert min(overlap(read_mask(path), mask) for path, mask in zip(masks, truth, strict=True)) > 0.85
    record = json.loads((out / "fox/result.json").read_text())
    assert record["model"]["weights_sha256"] == "0" * 64
    assert record["foreground"] == {"segments": [1], "rule": "motion", "label_free": True}


@pytest.mark.slow
def test_the_overlay_shows_the_object_at_the_times_of_the_footage(mixed):
    out, _, _ = mixed
    drawn, times = read_video(out / "fox/overlay.mp4")
    assert times == pytest.approx(TIMES, abs=1e-3)
    frames, masks = square_clip(6)
    outside = ~cv2.dilate(masks[3].astype(np.uint8), np.ones((9, 9), np.uint8)).astype(bool)
    assert np.abs(drawn[3] - frames[3])[outside].mean() < 8
    assert drawn[3][masks[3]].mean(0)[0] > 200
    assert read_video(out / "hare/overlay.mp4")[0][0].shape == (72, 96, 3)  # H.264 needs even sizes
    assert read_mask(out / "hare/masks/00003.png").shape == (71, 95)
    assert cv2.imread(str(out / "00000/overlay.png")).shape == (HEIGHT, WIDTH, 3)


def test_rejected_inputs_are_listed_with_reasons(mixed):
    _, result, _ = mixed
    rejected = {Path(rejection.source).name: rejection.reason for rejection in result.rejections}
    assert rejected == {"bad.mp4": "not_video", "missing.mp4": "not_found"}
    assert "missing.mp4" in Path(result.page).read_text()


def test_pages_load_only_files_beside_them(mixed):
    out, _, _ = mixed
    links = Links((out / "fox/index.html").read_text())
    assert "script" not in links.tags
    assert all(address.startswith("data:image/jpeg") or address == "overlay.mp4" for address in links.fetched)
    assert Links((out / "index.html").read_text()).fetched == []


def test_progress_counts_every_frame_twice(mixed):
    _, _, seen = mixed
    assert {(now.clip, now.clip_number, now.num_clips) for now in seen if now.clip == "fox"} == {("fox", 0, 4)}
    for stage, expected in (("segmenting", 6), ("writing", 6)):
        of_fox = [now for now in seen if (now.clip, now.stage) == ("fox", stage)]
        assert (of_fox[-1].frames_done, of_fox[-1].frames_total) == (expected, 6)


@pytest.mark.slow
def test_high_speed_footage_keeps_its_times(tmp_path):
    times = [float(index * Fraction(1, 5000)) for index in range(40)]
    run([write_video(tmp_path / "fox.mp4", 40, fps=1000, times=times)], tmp_path / "out", flow=False)
    assert read_video(tmp_path / "out/fox/overlay.mp4")[1] == times


def test_without_usable_input_nothing_is_written(tmp_path):
    (tmp_path / "bad.mp4").write_bytes(b"this is no video at all")
    with pytest.raises(FootageError, match="no input could be used"):
        run([tmp_path / "bad.mp4"], tmp_path / "out")
    with pytest.raises(InputError, match="no footage found"):
        run([tmp_path / "missing.mp4"], tmp_path / "out")
    (tmp_path / "file").write_text("a file")
    with pytest.raises(StorageError, match="can not make the folder"):
        run([write_frames(tmp_path / "fox", 2)], tmp_path / "file")


def test_a_second_run_replaces_results_only(tmp_path):
    footage = write_frames(tmp_path / "fox", 3)
    out = tmp_path / "out"
    run([footage], out, flow=False)
    left_behind = out / f".fox.{'0' * 32}.partial"  # as a killed run leaves it
    left_behind.mkdir()
    other = out / f".fox.2.{'0' * 32}.partial"  # of another clip, whose run may still be working
    other.mkdir()
    (footage / "00002.png").unlink()
    run([footage], out, flow=False)
    assert len(list((out / "fox/masks").iterdir())) == 2
    assert sorted(out.iterdir()) == sorted([other, out / "fox", out / "index.html"])

    (out / "fox" / RESULT_FILE).unlink()  # now it could be anybody's folder
    with pytest.raises(StorageError, match="in the way"):
        run([footage], out, flow=False)
    assert len(list((out / "fox/masks").iterdir())) == 2


def test_an_interrupted_run_leaves_no_result(tmp_path):
    def stop(now: SegmentProgress) -> None:
        if now.stage == "writing" and now.frames_done == 2:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        run([write_frames(tmp_path / "fox", 4)], tmp_path / "out", flow=False, on_progress=stop)
    assert list((tmp_path / "out").iterdir()) == []


@pytest.mark.slow
def test_a_stopped_run_goes_on_with_the_clips_that_are_left(tmp_path):
    write_frames(tmp_path / "in/fox", 3)
    write_frames(tmp_path / "in/hare", 2)
    seen: list[SegmentProgress] = []

    def segmented(stop_at: str | None = None, flow: bool = False) -> list[str]:
        seen.clear()

        def watch(now: SegmentProgress) -> None:
            seen.append(now)
            if now.clip == stop_at:
                raise KeyboardInterrupt

        try:
            result = run([tmp_path / "in"], tmp_path / "out", flow=flow, on_progress=watch)
            assert [(clip.name, clip.num_frames) for clip in result.clips] == [("fox", 3), ("hare", 2)]
            assert list(read_page(location(result.page))) == ["fox", "hare"]
        except KeyboardInterrupt:
            assert stop_at is not None
        return sorted({now.clip for now in seen if now.stage == "segmenting"})

    assert segmented(stop_at="hare") == ["fox", "hare"]
    assert segmented() == ["hare"]
    assert segmented() == []
    (tmp_path / "out/fox/masks/00001.png").unlink()
    assert segmented() == ["fox"]
    assert segmented(flow=True) == ["fox", "hare"]


def test_a_result_on_s3_is_whole_or_absent(s3_root: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class PulledPlugError(BaseException):
        """Ends an upload like a power cut: nothing of ours catches it."""

    def no_upload(*_: object) -> None:
        raise PulledPlugError

    results = ResultFolder(location(s3_root))
    place = location(s3_root) / "fox"

    def publish(*names: str) -> None:
        results.require_free("fox")
        with results.scratch("fox") as folder:
            for name in names:
                (folder / name).write_text(name)
            results.publish(folder, "fox")

    publish(RESULT_FILE, "0.png", "1.png")
    with monkeypatch.context() as killed:
        killed.setattr(Location, "upload", no_upload)
        with pytest.raises(PulledPlugError):
            publish(RESULT_FILE, "0.png")
    assert not (place / RESULT_FILE).exists()  # neither the old result nor the new one
    publish(RESULT_FILE, "0.png")
    assert [file.name for file in place.list()] == ["0.png", RESULT_FILE]
    (place / RESULT_FILE).delete()
    with pytest.raises(StorageError, match="in the way"):
        results.require_free("fox")


def test_frames_without_foreground_are_counted(tmp_path):
    class LosesIt(ColourMethod):
        def segment(self, images: Tensor, flow: Tensor | None = None) -> Segmentation:
            found = super().segment(images).probabilities
            found[4:, 2] += found[4:, 1]
            found[4:, 1] = 0.0
            return Segmentation(probabilities=found)

    result = run([write_frames(tmp_path / "fox", 6)], tmp_path / "out", method=LosesIt())
    assert result.clips[0].num_empty_frames == 2
    assert not read_mask(tmp_path / "out/fox/masks/00005.png").any()
    assert "empty in 2 of 6 frames" in Path(result.page).read_text()


def test_a_video_has_one_size_and_a_possible_frame_rate(tmp_path):
    with pytest.raises(InputError, match="between 0 and 1000"):
        VideoWriter(tmp_path / "a.mp4", fps=0)
    with VideoWriter(tmp_path / "b.mp4", fps=5) as writer:
        writer.write(np.zeros((16, 16, 3), np.uint8))
        with pytest.raises(InputError, match=r"expected \(16, 16\)"):
            writer.write(np.zeros((18, 16, 3), np.uint8))


def test_footage_that_is_away_for_a_while_is_segmented_after_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("a", "b"):
        write_frames(tmp_path / "disk/footage" / name, 3)

    def unplug(now: SegmentProgress) -> None:
        if now.stage == "writing" and (tmp_path / "disk").exists():
            (tmp_path / "disk").rename(tmp_path / "away")

    monkeypatch.setattr("tasks.storage.retries.time.sleep", lambda _: (tmp_path / "away").rename(tmp_path / "disk"))
    result = run([tmp_path / "disk/footage"], tmp_path / "out", on_progress=unplug)
    assert ([clip.name for clip in result.clips], result.rejections) == (["a", "b"], ())

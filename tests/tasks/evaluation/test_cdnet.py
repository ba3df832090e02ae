"""CDnet's layout, labels and F-measure on a small tree, against values computed by hand."""

from __future__ import annotations

import json
from pathlib import Path

import cv2
import numpy as np
import pytest

from model.video import presets
from model.video.chunk import Networks
from model.video.predictor import VideoPredictor
from tasks.base.errors import DatasetError, FootageError
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.benchmarks.files import check_annotations
from tasks.evaluation.job import EvaluationJob
from tasks.evaluation.page import render_report
from tasks.evaluation.report import EvaluatedModel, EvaluationReport
from tasks.evaluation.scores import ORACLE_PER_FRAME
from tasks.evaluation.sequence import evaluate_sequence
from tests.tasks.support.moving_square import HEIGHT, WIDTH, ColourMethod, square_clip

STRIPES = (255, 255, 255, 50, 170, 85)


def write_video(folder: Path, labels: list[tuple[int, ...]], roi_rows: int = HEIGHT) -> None:
    """Write a red square of 24 x 24 in rows 24 to 47, which is what the method predicts.

    ``labels`` has, for each scored frame, the labels of the square's six stripes of 4 rows (96 pixels each). The frames
    before and after these are outside the temporal ROI, and labelled as motion everywhere.
    """
    for part in ("input", "groundtruth"):
        (folder / part).mkdir(parents=True)
    for number, (frame, mask) in enumerate(zip(*square_clip(len(labels) + 2), strict=True), 1):
        truth = np.full(mask.shape, 255, np.uint8)
        if 2 <= number <= len(labels) + 1:
            truth[~mask] = 0
            truth[mask] = np.repeat(labels[number - 2], 96)
        cv2.imwrite(str(folder / f"input/in{number:06d}.png"), frame[..., ::-1])
        cv2.imwrite(str(folder / f"groundtruth/gt{number:06d}.png"), truth)
    (folder / "temporalROI.txt").write_text(f"2 {len(labels) + 1}\r\n")
    roi = np.zeros((HEIGHT + 2, WIDTH + 2), np.uint8)  # oversized, and therefore cropped
    roi[:roi_rows] = 255
    cv2.imwrite(str(folder / "ROI.bmp"), roi)


@pytest.mark.slow
def test_scores_of_a_small_tree(tmp_path: Path) -> None:
    write_video(tmp_path / "baseline/road", [STRIPES, (255, 0, 0, 0, 0, 0)])  # TP 3 + 1, FP 1 + 5 stripes
    write_video(tmp_path / "baseline/hall", [STRIPES, STRIPES], roi_rows=32)  # TP 2; the second frame is blanked below
    cv2.imwrite(str(tmp_path / "baseline/hall/groundtruth/gt000003.png"), np.full((HEIGHT, WIDTH), 85, np.uint8))
    write_video(tmp_path / "shadow/yard", [STRIPES])  # TP 3, FP 1, and below FN 2
    truth = cv2.imread(path := str(tmp_path / "shadow/yard/groundtruth/gt000002.png"), cv2.IMREAD_GRAYSCALE)
    truth[60:62] = 255
    cv2.imwrite(path, truth)
    benchmark = open_benchmark("cdnet", str(tmp_path))
    assert check_annotations(benchmark) == ()
    predictor = VideoPredictor(presets.TRAINED_METHOD, Networks(segmenter=ColourMethod()))
    results = {each.name: evaluate_sequence(predictor, each, num_pictured=1) for each in benchmark.sequences}
    assert results["hall"].scores.frames == (1,)  # a frame without a scored pixel is skipped
    assert results["road"].scores.values("J", ORACLE_PER_FRAME) == pytest.approx([3 / 4, 1 / 6])
    report = EvaluationReport(
        job=EvaluationJob(model_uri=""),
        benchmark=benchmark,
        model=EvaluatedModel(reference="", weights_sha256="", experiment="colour", num_segments=3),
        sequences=tuple(result.scores for result in results.values()),
        created="",
        seconds=1,
    )
    found = json.loads(json.dumps(report.document()))["f_measure"]
    overall = (11 / 14 + 2 / 3) / 2
    assert found["videos"] == pytest.approx({"road": 8 / 14, "hall": 1, "yard": 6 / 9})
    assert found["categories"] == pytest.approx({"baseline": 11 / 14, "shadow": 2 / 3})
    assert found["overall"] == report.metrics()["cdnet/F-measure/cdnet/label-free"] == pytest.approx(overall)
    assert report.headline.value == pytest.approx((3 / 4 + 1 / 6 + 1 + 1 / 2) / 4)
    assert "72.6 <small>F-measure" in render_report(report, {name: each.rows for name, each in results.items()})


def test_faults_of_the_tree_are_named(tmp_path: Path) -> None:
    with pytest.raises(DatasetError, match=r"no videos in .* expected <category>/<video>/"):
        open_benchmark("cdnet", str(tmp_path))
    write_video(video := tmp_path / "dataset/baseline/road", [STRIPES], roi_rows=0)
    with pytest.raises(FootageError, match="every pixel of sequence road is unknown or outside the ROI"):
        check_annotations(open_benchmark("cdnet", str(tmp_path)))
    cv2.imwrite(str(video / "ROI.bmp"), np.full((8, 8), 255, np.uint8))
    with pytest.raises(FootageError, match=r"ROI\.bmp is 8x8, its frame 96x72"):
        check_annotations(open_benchmark("cdnet", str(tmp_path)))
    write_video(tmp_path / "dataset/shadow/road", [STRIPES])
    with pytest.raises(DatasetError, match="baseline has a video road too"):
        open_benchmark("cdnet", str(tmp_path))
    (video / "groundtruth/gt000002.png").unlink()
    with pytest.raises(DatasetError, match=r"frames 2 are within temporalROI\.txt but not in both"):
        open_benchmark("cdnet", str(tmp_path))
    for text in ("2", "3 2", "1 9", "a b"):
        (video / "temporalROI.txt").write_text(text)
        with pytest.raises(DatasetError, match="expected the numbers of the first and the last scored frame"):
            open_benchmark("cdnet", str(tmp_path))

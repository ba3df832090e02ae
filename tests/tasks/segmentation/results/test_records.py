"""What the records and the page of a clip say of its source, and when they doubt the masks."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

import gwm
from model.video import presets
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.results.finished import read_any_summary
from tasks.segmentation.results.result_folder import RESULT_FILE
from tasks.segmentation.runs.warnings import Findings, empty_result_warning
from tests.tasks.segmentation.runs.test_segment import run, write_frames, write_video


@pytest.mark.slow
def test_records_name_the_files_that_frames_were_read_from(tmp_path: Path) -> None:
    numbered = write_frames(tmp_path / "numbered", 4)
    folder = tmp_path / "my frames"
    folder.mkdir()
    files = ["IMG_9.png", "IMG_10.png", "IMG_10b.png", "IMG_11.png"]
    for old, new in zip(sorted(numbered.iterdir()), files, strict=True):
        old.rename(folder / new)
    clip = gwm.segment(folder, out=tmp_path / "out", quick=True, formats=["coco", "ytvis"])
    assert sorted(path.name for path in (clip.folder / "masks").iterdir()) == [
        f"{number:05d}.png" for number in range(4)
    ]
    assert json.loads((clip.folder / RESULT_FILE).read_text())["files"] == files
    expected = [f"my frames/{name}" for name in files]
    coco, ytvis = (json.loads((clip.folder / f"{name}.json").read_text()) for name in ("coco", "ytvis"))
    assert [image["file_name"] for image in coco["images"]] == expected
    assert ytvis["videos"][0]["file_names"] == expected
    assert "IMG_10b.png" in (clip.folder / "index.html").read_text()


def test_an_empty_mask_where_much_moves_is_doubted(tmp_path: Path) -> None:
    run([write_frames(tmp_path / "fox", 2)], tmp_path / "out", flow=False)
    _, found = read_any_summary(tmp_path / "out/fox")
    moving = 150.0
    resting = 10.0
    empty = replace(found, shares=(0.0, 0.0))
    assert empty_result_warning(found, Findings(change=moving), PredictorSpec()) is None
    assert empty_result_warning(empty, Findings(change=resting), PredictorSpec()) is None
    nearly = replace(found, shares=(0.1, *[0.0] * 19))
    assert (
        empty_result_warning(nearly, Findings(change=moving, usual_change=resting), PredictorSpec()) is None
    )  # the daylight drifts
    assert "only 1 of 20 frames" in str(
        empty_result_warning(nearly, Findings(change=moving, usual_change=moving), PredictorSpec())
    )
    assert "--max-pixels" in str(
        empty_result_warning(empty, Findings(change=moving, has_static_camera=True), PredictorSpec())
    )
    assert "fills the frame" in str(empty_result_warning(empty, Findings(change=moving), PredictorSpec()))
    assert "gwm retrain" in str(empty_result_warning(empty, Findings(change=resting, is_hazy=True), PredictorSpec()))
    assert "without --quick" in str(
        empty_result_warning(empty, Findings(change=moving), PredictorSpec(preset=presets.NO_FEATURES_QUICK))
    )
    assert "--resting" in str(
        empty_result_warning(empty, Findings(change=moving), PredictorSpec(preset=presets.DEFAULT))
    )
    assert "name the folder of its frames" in str(
        empty_result_warning(replace(empty, kind="image", source="/a/0.png"), Findings(change=resting), PredictorSpec())
    )
    assert "--model" in str(
        empty_result_warning(empty, Findings(change=moving), PredictorSpec(reference="models:/birds/1"))
    )


def test_a_new_commit_alone_recomputes_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    video = write_video(tmp_path / "a.mp4", 3)
    record = tmp_path / "out/a" / RESULT_FILE
    run([video], tmp_path / "out")
    written = record.stat().st_mtime_ns
    monkeypatch.setattr("tasks.segmentation.provenance.code_version", lambda: "0.3.0.dev9999+gabc")
    run([video], tmp_path / "out")
    assert record.stat().st_mtime_ns == written

"""Options of the flows that score and segment: adaptation, dense CRF, still images, and where results go."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import cv2
import pytest

from pipelines.evaluate import evaluate_model
from pipelines.resolve import require_model_name
from pipelines.segment import segment_footage
from tasks.base.errors import ConfigError, DatasetError, InputError, StorageError
from tasks.evaluation.evaluate import require_writable
from tests.tasks.support.moving_square import square_clip, write_davis
from tests.tasks.support.small_images import write_images
from tests.tasks.support.tiny_models import saved_model


@pytest.mark.usefixtures("prefect_server")
def test_each_clip_is_segmented_by_a_model_adapted_to_it(rendered: Path, tmp_path: Path) -> None:
    model = saved_model(tmp_path / "model")
    out = tmp_path / "out"
    clip = sorted((rendered / "footage").glob("*.mp4"))[0]
    still = tmp_path / "still"
    still.mkdir()
    shutil.copy(sorted((rendered / "truth").rglob("*.png"))[0], still / "0.png")
    moving, alone = segment_footage([str(clip), str(still)], model, str(out), adapt_steps=2, crf="gwm")["clips"]
    assert moving["status"].startswith("adapted in 2 steps at rate 1.5e-05 on ")
    assert alone["status"] == "not adapted: 1 frame make no pair at the gaps of the training"
    assert len(list((out / clip.stem / "masks").glob("*.png"))) == 6
    record = json.loads((out / clip.stem / "result.json").read_text())
    assert (record["adaptation"]["num_steps"], record["adaptation"]["skipped"], record["crf"]) == (2, None, "gwm")
    assert "adapted in 2 steps" in (out / clip.stem / "index.html").read_text()


@pytest.mark.usefixtures("prefect_server")
def test_scores_before_and_after_adaptation_stand_side_by_side(rendered: Path, tmp_path: Path) -> None:
    model = saved_model(tmp_path / "model")
    file = tmp_path / "scores.json"
    result = evaluate_model(model, "rendered", str(rendered), json_file=str(file), adapt_steps=2, crf="rcf")
    for row in result["sequences"]:
        assert all(", CRF rcf" in column for column in row if column[:2] in ("J ", "F "))
        assert {"J label-free, CRF rcf", "J label-free, CRF rcf, adapted"} <= set(row)
        assert row["adaptation"] == "done"
    document = json.loads(file.read_text())
    assert (document["headline"]["value"], document["headline"]["crf"]) == (result["headline"], "rcf")
    assert document["adapted"]["headline"]["value"] == result["adapted_headline"]
    assert document["adapted"]["model"]["reference"].endswith("adapted to each sequence in 2 steps")
    assert str(tmp_path) not in file.read_text()
    assert {record["num_steps"] for record in document["adapted"]["adaptation"].values()} == {2}
    assert [path.name for path in tmp_path.glob("scores*")] == ["scores.json"]


@pytest.mark.usefixtures("prefect_server")
def test_still_images_are_scored_by_the_same_flow(tmp_path: Path) -> None:
    model = saved_model(tmp_path / "model")
    with pytest.raises(DatasetError, match=r"no folder .*; expected ECSSD/images"):
        evaluate_model(model, "ecssd", str(tmp_path))
    write_images(tmp_path, "ecssd", ["a", "b"], height=40, width=30)
    file = tmp_path / "scores.json"
    report = tmp_path / "report"
    result = evaluate_model(model, "ecssd", str(tmp_path), json_file=str(file), report=str(report), crf="rcf")
    assert result["coverage"] == "2 of 1000 images"
    assert {row["image, worst first"] for row in result["sequences"]} == {"a", "b"}
    assert {"J label-free, CRF rcf", "accuracy label-free, CRF rcf"} <= set(result["sequences"][0])
    assert [row["labels used"] for row in result["averages"]] == ["no", "no", "yes", "yes"]
    document = json.loads(file.read_text())
    assert (document["headline"]["value"], document["headline"]["crf"]) == (result["headline"], "rcf")
    assert "masks refined by a dense CRF, rcf" in Path(result["page"]).read_text()
    assert result["mlflow_run"] is None
    for options, error, message in (
        ({"sequences": ["dog"]}, ConfigError, "dog: not in ecssd"),
        ({"network_size": "huge"}, InputError, "network size 'huge'"),
        ({"features": "motion"}, InputError, "merging by motion needs optical flow"),
        ({"crf": "sharp"}, InputError, "crf='sharp': expected one of gwm, rcf"),
        ({"adapt_steps": 2}, ConfigError, "no motion to adapt to"),
    ):
        with pytest.raises(error, match=message):
            evaluate_model(model, "ecssd", str(tmp_path), **options)  # type: ignore[arg-type]
    with pytest.raises(ConfigError, match="objects are scored as gwm segment finds them"):
        evaluate_model(model, "davis17", str(tmp_path), adapt_steps=2)


@pytest.mark.usefixtures("prefect_server")
def test_objects_are_scored_by_the_same_flow(tmp_path: Path) -> None:
    frames, masks = square_clip(4)
    root = write_davis(tmp_path / "davis", {"dog": (frames, masks)})
    for path in (root / "Annotations/480p/dog").iterdir():  # an object has its number there, not 255
        cv2.imwrite(str(path), cv2.imread(str(path), cv2.IMREAD_GRAYSCALE) // 255)
    model = saved_model(tmp_path / "model")
    file = tmp_path / "scores.json"
    report = tmp_path / "report"
    result = evaluate_model(model, "davis17", str(root), json_file=str(file), report=str(report))
    assert [(row["sequence"], row["object"]) for row in result["sequences"]] == [("dog", 1)]
    assert json.loads(file.read_text())["averages"]["J&F"] == result["headline"] == result["averages"][0]["J&F"]
    assert "object 1" in Path(result["page"]).read_text()


def test_places_for_scores_are_tried_before_the_work(tmp_path: Path) -> None:
    require_writable(None, None)
    require_writable(str(tmp_path / "a" / "scores.json"), str(tmp_path / "report"))
    assert list((tmp_path / "a").iterdir()) == list((tmp_path / "report").iterdir()) == []
    (tmp_path / "file").write_text("in the way")
    with pytest.raises(ConfigError, match="name a file"):
        require_writable(str(tmp_path), None)
    with pytest.raises(StorageError, match="is not writable"):
        require_writable(str(tmp_path / "file" / "scores.json"), None)
    with pytest.raises(StorageError, match="is not writable"):
        require_writable(None, str(tmp_path / "file"))


def test_a_model_name_that_mlflow_would_reject_is_an_error_before_training() -> None:
    for name in (None, "birds", "site-7_birds.v2", "v"):
        require_model_name(name)
    for name in ("", " ", "site/birds", "models:/birds", "bird's"):
        with pytest.raises(ConfigError, match="expected letters"):
            require_model_name(name)

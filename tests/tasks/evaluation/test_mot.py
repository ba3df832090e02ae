"""``--benchmark mot`` gives the scores that TrackEval gives for the same folder and the exported ``mot.txt``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pytest
import trackeval
from PIL import Image

from tasks.base.errors import ConfigError, DatasetError, FootageError
from tasks.evaluation.mot import MotChallenge, parse_boxes
from tasks.evaluation.objects import evaluate_objects
from tasks.segmentation.objects import FrameMeasures
from tasks.segmentation.runs.clip_run import SegmentOptions
from tasks.segmentation.runs.segment import segment
from tests.shared import SHARED, shared_or_skip
from tests.tasks.support.moving_square import ColourMethod, loaded, square_clip
from tests.tasks.support.predictors import in_memory
from tests.tasks.support.two_halves import TWO_HALVES

NUM_FRAMES = 30
SIDE = 48
MEASURES = ("HOTA", "DetA", "AssA", "IDF1", "MOTA")


def write_sequence(folder: Path, frames: Any, rows: list[str]) -> Path:
    for name in ("img1", "gt"):
        (folder / name).mkdir(parents=True)
    for number, frame in enumerate(frames, 1):
        Image.fromarray(frame).save(folder / f"img1/{number:06d}.png")
    height, width = frames[0].shape[:2]
    info = f"[Sequence]\nname={folder.name}\nimDir=img1\nseqLength={len(frames)}\nimWidth={width}\nimHeight={height}\n"
    (folder / "seqinfo.ini").write_text(info)
    (folder / "gt/gt.txt").write_text("".join(f"{row}\n" for row in rows))
    return folder


def by_trackeval(root: Path, trackers: Path, benchmark: str) -> dict[str, dict[str, float]]:
    """Score ``trackers/gwm/data/<sequence>.txt`` with TrackEval's own reader, preprocessing and pooling."""
    names = sorted(folder.name for folder in root.iterdir())
    quiet = {"PRINT_CONFIG": False}
    places = {"GT_FOLDER": str(root), "TRACKERS_FOLDER": str(trackers), "SKIP_SPLIT_FOL": True}
    dataset = trackeval.datasets.MotChallenge2DBox(
        {**quiet, **places, "BENCHMARK": benchmark, "SEQ_INFO": dict.fromkeys(names)}
    )
    data = {n: dataset.get_preprocessed_seq_data(dataset.get_raw_seq_data("gwm", n), "pedestrian") for n in names}
    scores: dict[str, dict[str, float]] = {name: {} for name in (*names, "all")}
    for metric in (trackeval.metrics.HOTA(), trackeval.metrics.Identity(quiet), trackeval.metrics.CLEAR(quiet)):
        results = {name: metric.eval_sequence(sequence) for name, sequence in data.items()}
        for name, result in (results | {"all": metric.combine_sequences(results)}).items():
            scores[name] |= {measure: float(np.mean(result[measure])) for measure in MEASURES if measure in result}
    return scores


def write_crowd(root: Path, name: str, benchmark: str, seed: int, found: float) -> None:
    """Write overlapping tracks of all classes, and a result with misses, id switches and empty frames."""
    rng = np.random.default_rng(seed)
    rows = list[str]()
    lines = list[str]()
    corners = rng.uniform(0, SIDE - 12, (12, 2))
    classes = (1, 1, 1, 1, 1, 1, 2, 3, 6, 7, 8, 12)
    ids = rng.permutation(200)[:12] + 1
    (objects := root / "results" / name / "objects").mkdir(parents=True)
    measures = FrameMeasures(objects.parent)
    for frame in range(1, NUM_FRAMES + 1):
        corners = (corners + rng.normal(0, 1, (12, 2))).clip(0, SIDE - 12)
        label_map = np.zeros((SIDE, SIDE), "u2")
        ids = np.where(rng.random(12) < 0.05, rng.integers(1, 400, 12), ids)
        for track, (left, top) in enumerate(corners.round(seed % 2)):  # whole pixels give IoUs on the thresholds
            rest = f"{classes[track]},1,-1" if benchmark == "MOT15" else f"{classes[track]},0.5"
            if rng.random() < 0.9 and frame != 7:
                rows.append(f"{frame},{3 * track + 2},{left + 1},{top + 1},8,12,{int(rng.random() < 0.9)},{rest}")
            if rng.random() < found and frame != 12:
                label_map[int(top) : int(top) + rng.integers(6, 14), int(left) : int(left) + 8] = ids[track]
        Image.fromarray(label_map).save(objects / f"{frame - 1:05d}.png")
        measures.add(10.0 * frame, label_map)  # so far apart that the tracks have the boxes of the masks
        for number in np.unique(label_map[label_map > 0]):
            left, top, width, height = cv2.boundingRect((label_map == number).astype(np.uint8))
            lines.append(f"{frame},{number},{left + 1},{top + 1},{width},{height},1,-1,-1,-1\n")
    measures.close()
    write_sequence(root / "train" / name, np.zeros((NUM_FRAMES, SIDE, SIDE, 3), np.uint8), rows)
    (root / "trackers/gwm/data").mkdir(parents=True, exist_ok=True)
    (root / f"trackers/gwm/data/{name}.txt").write_text("".join(lines))


@pytest.mark.parametrize("benchmark", ["MOT15", "MOT17", "MOT20"])
def test_scores_equal_trackeval(benchmark: str, tmp_path: Path) -> None:
    for seed, found in enumerate((0.9, 0.6, 0.0)):
        write_crowd(tmp_path, f"{benchmark}-0{seed}", benchmark, seed, found)
    opened = MotChallenge(str(tmp_path), None)
    summary = opened.summarise({name: opened.compare(name, tmp_path / "results" / name) for name in opened.footage})
    expected = by_trackeval(tmp_path / "train", tmp_path / "trackers", benchmark)
    assert 0.1 < expected["all"]["HOTA"] < 0.9
    assert summary.averages == pytest.approx(expected.pop("all"), abs=1e-12)
    assert {row.pop("sequence"): row for row in summary.rows} == {
        name: pytest.approx(scores, abs=1e-12) for name, scores in expected.items()
    }
    assert bool(summary.notes) == (benchmark != "MOT15")


@pytest.mark.slow
def test_the_evaluation_equals_trackeval_on_the_exported_file(tmp_path: Path) -> None:
    frames, masks = square_clip(6)
    boxes = [cv2.boundingRect(np.asarray(mask, np.uint8)) for mask in masks]
    rows = [f"{t},1,{x + 1},{y + 1},{w * 0.6},{h},1,1,1" for t, (x, y, w, h) in enumerate(boxes, 1)]
    sequence = write_sequence(tmp_path / "train/square", frames, rows)
    model = loaded(ColourMethod())
    reverse = write_sequence(tmp_path / "train/reverse", frames[::-1], rows)  # its frames are in img1 too
    predictor = in_memory(model, preset=TWO_HALVES)
    options = SegmentOptions(formats=("mot",))
    report = evaluate_objects("mot", str(tmp_path), None, predictor, tmp_path / "work", reference="halves")
    (exported := tmp_path / "trackers/gwm/data").mkdir(parents=True)
    for folder in (sequence, reverse):
        segment([str(folder / "img1")], predictor, tmp_path / folder.name, options)
        next((tmp_path / folder.name).glob("*/mot.txt")).rename(exported / f"{folder.name}.txt")
    expected = by_trackeval(tmp_path / "train", tmp_path / "trackers", "MOT17")["all"]
    assert report.summary.averages == pytest.approx(expected, abs=1e-12)
    assert report.headline == report.document()["averages"]["HOTA"] > 0.2
    hota = {row["sequence"]: row["HOTA"] for row in report.summary.rows}
    assert hota["square"] > hota["reverse"]
    assert "IDF1" in report.to_html()
    assert "object :" not in report.to_html()


@pytest.mark.shared
def test_a_video_beside_its_annotations_is_a_sequence() -> None:
    opened = MotChallenge(str(shared_or_skip(SHARED / "data/tracks")), ["tud-campus"])
    assert opened.coverage == "1 of 4 sequences"
    assert opened.footage["tud-campus"].uri.endswith("tud-campus.mp4")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "no box to score"),
        ("1,1,0,0,5,5,0", "no box to score"),
        ("frame,id,left,top,width,height,mark", "line 1 is 'frame,id"),
        ("1,1,0,0,5,5", "line 1"),
        ("0,1,0,0,5,5,1", "frames from 1"),
        ("1,1,0,nan,5,5,1", "line 1"),
        ("1,1,0,0,5,5,1\n\n2,1,0,0,5,5,1,1,1", "line 3"),
        ("1,-1,0,0,5,5,1\n1,-1,9,9,5,5,1", "frame 1 has the id -1 more than once"),
        ("1,1,0,0,5,5,1,0,1", "the class 0"),
    ],
)
def test_malformed_annotations_are_refused(text: str, message: str) -> None:
    with pytest.raises(DatasetError, match=message):
        parse_boxes(text, "gt.txt")


@pytest.mark.parametrize(
    "text",
    [
        "1;2;3.5;4;5;6;1",
        "sep=;\r\n1;2;3,5;4;5;6;1;;\r\n;;;;;;;;",
        '"1";"2";"3,5";"4";"5";"6";"1"',
        '"1","2","3.5","4","5","6","1"',
        '1,2,"3,5",4,5,6,1',
        '"1,2,3.5,4,5,6,1";;',
        "1\t2\t3,5\t4\t5\t6\t1",
        "1,\t2,\t3.5,\t4,\t5,\t6,\t1",
    ],
)
def test_annotations_that_a_spreadsheet_saved_are_read(text: str) -> None:
    annotated = parse_boxes(text, "gt.txt")
    assert (annotated.ids.tolist(), annotated.boxes.tolist()) == ([2], [[3.5, 4, 5, 6]])


def test_confidences_in_place_of_marks_are_reported() -> None:
    annotated = parse_boxes("1 1 0 0 5 5 1\r\n1 2 0 0 5 5 0.9\r\n", "gt.txt")
    assert annotated.is_scored.tolist() == [True, False]
    assert "fraction in column 7" in annotated.notes[0]


@pytest.mark.parametrize(
    ("file", "text", "error", "message"),
    [
        ("a/gt/gt.txt", "3,1,1,1,5,5,1", DatasetError, "has 2 frames, but gt.txt annotates frame 3"),
        ("a/seqinfo.ini", "[Sequence]\nseqLength=5", DatasetError, "has 2 frames, but seqinfo.ini states 5"),
        ("a/seqinfo.ini", "[Sequence]\nimWidth=64\nimHeight=32", FootageError, "is 64x32, its frame 32x32"),
        ("a/seqinfo.ini", "[Sequence]\nimDir=elsewhere", DatasetError, "has no footage"),
        ("a/seqinfo.ini", "[Sequence]\nseqLength=many", DatasetError, "is malformed"),
        ("a/seqinfo.ini", "seqLength=2", DatasetError, "is malformed"),
        ("b/seqinfo.ini", "[Sequence]", DatasetError, "b has no gt.txt"),
    ],
)
def test_inconsistent_sequences_are_refused(
    file: str, text: str, error: type[Exception], message: str, tmp_path: Path
) -> None:
    write_sequence(tmp_path / "a", np.zeros((2, 32, 32, 3), np.uint8), ["1,1,1,1,5,5,1"])
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text(text)
    with pytest.raises(error, match=message):
        MotChallenge(str(tmp_path), None)


def test_a_root_without_the_sequences_is_refused(tmp_path: Path) -> None:
    with pytest.raises(DatasetError, match="no annotated sequence"):
        MotChallenge(str(tmp_path), None)
    write_sequence(tmp_path / "a", np.zeros((2, 32, 32, 3), np.uint8), ["1,1,1,1,5,5,1"])
    with pytest.raises(ConfigError, match="b: not in mot"):
        MotChallenge(str(tmp_path), ["b"])


def test_only_the_labelled_frames_and_all_classes_of_a_cvat_export_are_scored(tmp_path: Path) -> None:
    rows = [f"{frame},{kind},{20 * kind - 15},5,8,12,1,{kind},1.0" for frame in (2, 5) for kind in (1, 2)]
    sequence = write_sequence(tmp_path / "train/road", np.zeros((9, SIDE, SIDE, 3), np.uint8), rows)
    (sequence / "gt/labels.txt").write_text("car\nlorry\n")
    label_map = np.zeros((SIDE, SIDE), np.uint16)
    label_map[4:16, 4:12], label_map[4:16, 24:32] = 1, 2
    (objects := tmp_path / "result/objects").mkdir(parents=True)
    measures = FrameMeasures(objects.parent)
    for frame in range(9):
        Image.fromarray(label_map).save(objects / f"{frame:05d}.png")
        measures.add(frame / 25, label_map)
    measures.close()
    opened = MotChallenge(str(tmp_path), None)
    summary = opened.summarise({"road": opened.compare("road", objects.parent)})
    assert summary.averages == pytest.approx(dict.fromkeys(MEASURES, 1))
    assert "only the 2 of 9 frames that have a row are scored" in summary.notes[0]

"""Scores of single objects equal those of other programs, on the same masks; benchmarks are read in their layouts."""

from __future__ import annotations

import contextlib
import io
import json
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pytest
from numpy.typing import NDArray
from PIL import Image
from pycocotools import mask as coco_mask
from pycocotools.coco import COCO
from pycocotools.cocoeval import COCOeval

from model.masks.regions import Region
from model.masks.run_length import coco_run_lengths
from tasks.base.errors import ConfigError, DatasetError, FootageError, InputError
from tasks.decoding.annotations import WHITE
from tasks.evaluation.davis17 import Davis17, score_objects
from tasks.evaluation.objects import ObjectReport, evaluate_objects
from tasks.evaluation.youtube_vis import THRESHOLDS, YouTubeVis, average_precision, compare_tracks
from tests.tasks.support.known_ids import ANNOTATED, FEW, FOUND
from tests.tasks.support.moving_square import SIDE, ColourMethod, loaded, square_clip
from tests.tasks.support.predictors import in_memory
from tests.tasks.support.two_halves import TWO_HALVES

NUM_FRAMES = 5
LABELS = np.where(ANNOTATED == 255, WHITE, ANNOTATED.astype(np.int32))


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (
            FOUND,
            [
                (
                    0.7174390335993394,
                    1.0,
                    -0.04312529865707715,
                    0.5588756228142796,
                    0.6666666666666666,
                    -0.2259966998312108,
                ),
                (0.6753022452504318, 1.0, 0.0, 0.5480769230769231, 1.0, 0.0),
                (0.4444444444444444, 0.4444444444444444, -1.0, 0.4444444444444444, 0.4444444444444444, -1.0),
            ],
        ),
        (
            FEW,
            [
                (0.824910054737987, 1.0, 0.027199300016430006, 0.6677784227694397, 1.0, -0.03457872075032675),
                (0.0, 0.0, 0.0, 0.0, 0.0, 0.0),
                (0.4444444444444444, 0.4444444444444444, -1.0, 0.4444444444444444, 0.4444444444444444, -1.0),
            ],
        ),
    ],
)
def test_davis_scores_are_those_of_its_tool(found: NDArray[np.uint8], expected: list[tuple[float, ...]]) -> None:
    """Recorded with these very masks from a transcription of the unsupervised task of davis2017-evaluation."""
    scores = score_objects(found, LABELS)
    got = [(*vars(score.J).values(), *vars(score.F).values()) for score in scores]
    np.testing.assert_allclose(got, expected, atol=1e-9)


def test_davis_takes_twenty_proposals_of_the_right_size() -> None:
    many = FOUND.copy()
    many[0, 0, 0] = 21
    with pytest.raises(InputError, match="id 21: expected 20 at most"):
        score_objects(many, LABELS)
    with pytest.raises(InputError, match="expected equal frames"):
        score_objects(FOUND[1:], LABELS)


def random_tracks(rng: np.random.Generator, count: int) -> NDArray[np.uint8]:
    """Squares [t h w] that may cover each other."""
    ids = np.zeros((3, 24, 32), np.uint8)
    for number in range(1, count + 1):
        for frame in ids:
            top, left = 7 * (number % 3) + rng.integers(0, 3), 9 * (number // 3) + rng.integers(0, 3)
            frame[top : top + 6, left : left + 7] = number
    return ids


def coco_precision(pairs: list[tuple[NDArray[np.uint8], dict[int, float], NDArray[np.uint8]]]) -> list[float]:
    """Return what pycocotools makes of the same tracks, as one tall picture for each video."""

    def masks(ids: NDArray[np.uint8], image: int) -> list[dict[str, Any]]:
        tall = np.asfortranarray(ids.reshape(-1, ids.shape[2]))
        return [
            {
                "image_id": image,
                "category_id": 1,
                "iscrowd": 0,
                "number": number,
                "segmentation": coco_mask.encode(np.asfortranarray(tall == number).astype(np.uint8)),
                "area": int((tall == number).sum()),
            }
            for number in np.unique(ids[ids > 0]).tolist()
        ]

    truth = COCO()
    results = []
    images = [{"id": number, "height": 72, "width": 32} for number in range(1, len(pairs) + 1)]
    annotations = [each for number, (_, _, annotated) in enumerate(pairs, 1) for each in masks(annotated, number)]
    truth.dataset = {
        "info": {},
        "images": images,
        "categories": [{"id": 1}],
        "annotations": [{**each, "id": place} for place, each in enumerate(annotations, 1)],
    }
    for number, (found, confidence, _) in enumerate(pairs, 1):
        results += [{**each, "score": confidence[each["number"]]} for each in masks(found, number)]
    with contextlib.redirect_stdout(io.StringIO()):
        truth.createIndex()
        evaluation = COCOeval(truth, truth.loadRes(results), "segm")
        evaluation.evaluate()
        evaluation.accumulate()
    precision = evaluation.eval["precision"][:, :, 0, 0, -1]
    return [float(each.mean()) for each in precision]


def test_precision_of_tracks_is_that_of_pycocotools() -> None:
    rng = np.random.default_rng(5)
    pairs = []
    for _ in range(6):
        found = random_tracks(rng, int(rng.integers(2, 7)))
        annotated = random_tracks(rng, int(rng.integers(1, 6)))
        confidence = {number: float(rng.random()) for number in np.unique(found[found > 0]).tolist()}
        pairs.append((found, confidence, annotated))
    compared = [
        compare_tracks(found, (frame == np.unique(truth[truth > 0])[:, None, None] for frame in truth), confidence)
        for found, confidence, truth in pairs
    ]
    expected = coco_precision(pairs)
    assert 0.1 < expected[0] < 0.9
    np.testing.assert_allclose([average_precision(compared, each) for each in THRESHOLDS], expected, atol=1e-12)
    assert np.isnan(average_precision([], 0.5))


def halves(mask: NDArray[np.bool_]) -> NDArray[np.uint8]:
    """The halves of the square, as somebody annotated them: left is 1, right is 2."""
    ids = mask.astype(np.uint8)
    ids[:, np.flatnonzero(mask.any(0))[SIDE // 2] :] *= 2
    return ids


def write_frames(folder: Path, frames: list[NDArray[np.uint8]]) -> None:
    folder.mkdir(parents=True)
    for index, frame in enumerate(frames):
        cv2.imwrite(str(folder / f"{index:05d}.png"), cv2.cvtColor(frame, cv2.COLOR_RGB2BGR))


@pytest.fixture
def davis(tmp_path: Path) -> Path:
    """DAVIS2017 with two sequences, of which one is in the validation split."""
    frames, masks = square_clip(NUM_FRAMES)
    for name in ("bear", "dog"):
        write_frames(tmp_path / "davis/JPEGImages/480p" / name, frames)
        folder = tmp_path / "davis/Annotations_unsupervised/480p" / name
        folder.mkdir(parents=True)
        for index, mask in enumerate(masks):
            Image.fromarray(halves(mask)).save(folder / f"{index:05d}.png")
    (tmp_path / "davis/ImageSets/2017").mkdir(parents=True)
    (tmp_path / "davis/ImageSets/2017/val.txt").write_text("dog\ngoat\n")
    return tmp_path / "davis"


@pytest.fixture
def videos(tmp_path: Path) -> Path:
    """YouTube-VIS with one video, whose second object is gone in the last frame."""
    frames, masks = square_clip(NUM_FRAMES)
    write_frames(tmp_path / "train/JPEGImages/0a1b", frames)
    names = [f"0a1b/{index:05d}.png" for index in range(NUM_FRAMES)]
    size = {"height": masks[0].shape[0], "width": masks[0].shape[1]}
    tracks = [
        [
            {"size": list(mask.shape), "counts": coco_run_lengths(Region(0, 0, halves(mask) == number), mask.shape)}
            for mask in masks
        ]
        for number in (1, 2)
    ]
    document = {
        "videos": [{"id": 7, "length": NUM_FRAMES, "file_names": names, **size}],
        "annotations": [
            {"id": number, "video_id": 7, "segmentations": [*track[:-1], None] if number == 2 else track}
            for number, track in enumerate(tracks, 1)
        ],
    }
    (tmp_path / "train/instances.json").write_text(json.dumps(document))
    return tmp_path / "train"


def report_on(benchmark: str, root: Path, work: Path, monkeypatch: pytest.MonkeyPatch) -> ObjectReport:
    predictor = in_memory(loaded(ColourMethod()), preset=TWO_HALVES)
    return evaluate_objects(benchmark, str(root), None, predictor, work, reference="halves")


def test_davis17_scores_what_segment_finds(davis: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    found = report_on("davis17", davis, tmp_path / "work", monkeypatch)
    assert found.coverage == "1 of 2 sequences"
    assert found.headline == found.summary.averages["J&F"] == 1.0
    assert [(row["sequence"], row["object"]) for row in found.summary.rows] == [("dog", 1), ("dog", 2)]
    assert not (tmp_path / "work").exists()
    assert "object 2" in found.to_html()
    assert found.document()["averages"]["J-recall"] == 1.0


def test_youtube_vis_scores_what_segment_finds(videos: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    found = report_on("ytvis", videos, tmp_path / "work", monkeypatch)
    assert found.coverage == "1 of 1 video"
    assert [row["best IoU"] for row in found.summary.rows] == [1.0, pytest.approx(0.8)]
    # the surest is wrong above an IoU of 0.8: then one of two tracks is right, and half of the objects are found
    assert found.summary.averages["AP50"] == 1.0
    assert found.headline == pytest.approx((7 * 1.0 + 3 * 0.5 * 51 / 101) / 10)


def test_davis17_scores_the_objects_that_occur(davis: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The only object of the first frame has the id 5, and 7 enters in the second frame."""
    for index, mask in enumerate(square_clip(NUM_FRAMES)[1]):
        ids = np.array([0, 5, 7 if index else 0], np.uint8)[halves(mask)]
        Image.fromarray(ids).save(davis / f"Annotations_unsupervised/480p/dog/{index:05d}.png")
    found = report_on("davis17", davis, tmp_path / "work", monkeypatch)
    assert [(row["object"], row["J"]) for row in found.summary.rows] == [(5, 1.0), (7, pytest.approx(0.8))]
    absent, late = found.document()["notes"]
    assert absent.endswith(": 1, 2, 3, 4")
    assert late.endswith(": 7")
    assert late in found.to_html()


def test_youtube_vis_video_without_tracks(videos: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A second copy of the video has no annotations: of four predictions, the two there are false positives."""
    document = json.loads((videos / "instances.json").read_text())
    write_frames(videos / "JPEGImages/00", square_clip(NUM_FRAMES)[0])
    names = [f"00/{index:05d}.png" for index in range(NUM_FRAMES)]
    document["videos"].insert(0, {**document["videos"][0], "id": 8, "file_names": names})
    (videos / "instances.json").write_text(json.dumps(document))
    found = report_on("ytvis", videos, tmp_path / "work", monkeypatch)
    assert found.summary.averages["AP50"] == pytest.approx(0.5)
    assert found.summary.notes == ("00: no annotated tracks; every prediction there is a false positive",)
    assert "no annotated objects" in found.to_html()


def test_bad_annotations_are_refused_when_the_benchmark_is_opened(davis: Path, videos: Path) -> None:
    Image.fromarray(np.ones((5, 6), np.uint8)).save(davis / "Annotations_unsupervised/480p/dog/00004.png")
    with pytest.raises(FootageError, match=r"00004.png is 6x5, its frame 96x72"):
        Davis17(str(davis), None)
    document = json.loads((videos / "instances.json").read_text())
    (video,) = document["videos"]
    track = document["annotations"][0]
    for change, message in (
        ({"videos": [{**video, "width": 50}]}, "video 0a1b is 50x72, its frame 96x72"),
        ({"videos": [{**video, "file_names": ["0a1b/9.png"]}]}, "0a1b/9.png: annotated, but not in"),
        ({"annotations": [{**track, "segmentations": [None]}]}, "1 segmentation for 5 frames"),
        ({"annotations": [{**track, "segmentations": [*[None] * 4, {"counts": [3]}]}]}, "frame 4 is not a valid mask"),
        ({"videos": [{"id": 1}]}, "not in the YouTube-VIS format .*file_names"),
    ):
        (videos / "instances.json").write_text(json.dumps(document | change))
        with pytest.raises((DatasetError, FootageError), match=message):
            YouTubeVis(str(videos), None)


def test_missing_parts_are_named(davis: Path, videos: Path) -> None:
    with pytest.raises(ConfigError, match="cat: not in davis17"):
        Davis17(str(davis), ["cat"])
    next((davis / "Annotations_unsupervised/480p/dog").iterdir()).unlink()
    with pytest.raises(DatasetError, match="dog: frames without a mask"):
        Davis17(str(davis), None)
    whole = Image.fromarray(np.full((72, 96), 255, np.uint8))
    for path in (davis / "Annotations_unsupervised/480p/bear").iterdir():
        whole.save(path)
    with pytest.raises(DatasetError, match="bear: no object in any mask"):
        Davis17(str(davis), ["bear"])
    (videos / "instances.json").unlink()
    with pytest.raises(DatasetError, match="no annotations at"):
        YouTubeVis(str(videos), None)

"""The scoreboard's split, altered copies, scores, cache keys and tables."""

from __future__ import annotations

import runpy
from dataclasses import replace
from pathlib import Path

import cv2
import numpy as np
import pytest
from PIL import Image

from benchmarks import scoreboard
from benchmarks.scoreboard import tables
from benchmarks.scoreboard.alterations import ALTERATIONS
from benchmarks.scoreboard.cache import PREDICTOR, ROOT, UNRELATED, code_digest
from benchmarks.scoreboard.clips import ALTERED, QUICK, SETS, Clip, absent_clips, back_and_forth, find_clips
from benchmarks.scoreboard.measure import PRODUCT, Row, measure
from benchmarks.scoreboard.peers import linked_components
from benchmarks.scoreboard.product import Product
from benchmarks.scoreboard.scores import (
    score,
    score_detections,
    score_sparse_masks,
    score_sparse_objects,
    score_target,
    score_tracks,
)
from benchmarks.scoreboard.split import HALF_OF
from tests.shared import SHARED, shared_or_skip


def square_clip(root: Path, name: str = "fixed-cameras") -> Clip:
    """Write nine frames in which a white square moves over black."""
    for folder in ("JPEGImages", "Annotations"):
        (root / folder / "480p/highway").mkdir(parents=True, exist_ok=True)
        for frame in range(9):
            image = np.zeros((64, 100), np.uint8)
            image[20:40, 10 + 4 * frame : 30 + 4 * frame] = 255
            cv2.imwrite(str(root / folder / f"480p/highway/{frame:05d}.png"), image)
    return Clip(set=name, source=root / "JPEGImages/480p/highway")


def row(clip: str, values: list[float], name: str = "davis", method: str = PRODUCT, seconds: float = 1.0) -> Row:
    return Row(set=name, clip=clip, method=method, num_frames=10, cpu_seconds=seconds, scores={"J": values}, result="")


@pytest.mark.shared
def test_every_set_is_split_evenly_and_no_camera_is_in_both_halves() -> None:
    clips = find_clips(shared_or_skip(SHARED / "data"))
    assert not absent_clips(clips, SETS)
    assert {clip.name for clip in clips} == set(HALF_OF)
    for name in SETS:
        halves = [clip.half for clip in clips if clip.set == name]
        assert halves
        has_few_cameras = name in ("congestion", "cattle", "dashcam", "robots")
        assert has_few_cameras or abs(halves.count("tune") - halves.count("check")) <= 1
    same = {"office": "fixed_empty_office", "canoe": "fixed_river", "zoominzoomout": "fixed_empty_yard"}
    assert all(HALF_OF[first] == HALF_OF[second] for first, second in same.items())
    assert {HALF_OF[name] for name in ("highway", "caviar1", "pets09-s2l1")} == {"tune"}  # in the training footage
    assert sum(clip.is_quick for clip in clips) == sum(map(len, QUICK.values()))
    assert sum(clip.set == "grey" for clip in clips) == len(ALTERED)


def copy_annotations(_: Product, clip: Clip, folder: Path) -> None:
    (folder / "masks").mkdir(parents=True)
    (folder / "cpu_seconds.txt").write_text("2")
    for file in clip.annotation_files():
        (folder / "masks" / file.name).write_bytes(file.read_bytes())


@pytest.mark.slow
def test_the_clips_that_are_present_are_scored_and_the_others_counted(tmp_path: Path, monkeypatch, capsys) -> None:
    monkeypatch.setattr(scoreboard, "SHARED", tmp_path)
    monkeypatch.setattr(Product, "segment", copy_annotations)
    with pytest.raises(SystemExit, match=r"lacks clips .`davis` 20 of 20.: set GWM_TEST_SHARED"):
        scoreboard.main(["--sets", "davis"])
    square_clip(tmp_path / "data/fixed_cameras")
    (tmp_path / "data/davis16/JPEGImages/480p/bear").mkdir(parents=True)  # not of the validation set
    scoreboard.main(["--sets", "fixed-cameras", "davis"])
    printed = capsys.readouterr().out
    assert "| `fixed-cameras` (1) | J | 100.0 |" in printed
    assert "Absent clips: `fixed-cameras` 10 of 11, `davis` 20 of 20." in printed
    with pytest.raises(SystemExit, match="lacks clips"):
        scoreboard.main(["--write-docs"])


def test_playing_back_and_forth_repeats_no_frame_at_the_ends() -> None:
    assert back_and_forth(4, 9) == [0, 1, 2, 3, 2, 1, 0, 1, 2]


@pytest.mark.parametrize("name", [*ALTERATIONS, "davis-150"])
def test_annotations_follow_the_altered_frames(name: str, tmp_path: Path) -> None:
    clip = square_clip(tmp_path, name)
    frames = clip.frames()
    found = [(frame[..., 0] > (int(frame.min()) + int(frame.max())) / 2).astype(np.uint8) for frame in frames]
    assert len(frames) == {"third-of-frame-rate": 3, "davis-150": 150}.get(name, 9)
    assert np.mean(np.array(found) == (np.array(list(clip.masks().values())) > 0)) > 0.999
    if name != "grey":  # the clip is grey already
        assert not np.array_equal(frames, Clip(set="davis", source=clip.source).frames())


def test_unscored_pixels_and_empty_frames_do_not_count_in_j() -> None:
    annotated = {0: np.array([[255, 255, 128, 0]], np.uint8), 2: np.array([[0, 0, 128, 0]], np.uint8)}
    found = [np.array([[1, 0, 1, 1]]), np.array([[1, 1, 1, 1]]), np.array([[0, 2, 0, 0]])]
    assert score_sparse_masks(annotated, found) == {"J": [pytest.approx(1 / 3)], "F-measure": [pytest.approx(2 / 5)]}


def test_one_id_for_two_objects_is_matched_to_one_of_them() -> None:
    annotated = {1: np.array([[1, 1, 1, 2, 0]], np.uint8), 2: np.zeros((1, 5), np.uint8)}
    found = [np.ones((1, 5), int), np.array([[7, 7, 7, 7, 0]]), np.zeros((1, 5), int)]
    assert score_sparse_objects(annotated, found) == {"J": [1.0], "J per object": [3 / 8]}


def test_a_target_is_found_by_any_id_whose_box_fits() -> None:
    found = [np.pad(np.array([row] * 2, np.uint8), 1) for row in ([7, 7, 7], [9, 9, 0], [9, 0, 0], [0, 0, 0])]
    scores = score_target("".join(f"{frame},1,2,2,3,2,1\n" for frame in (1, 2, 3, 4)), found)
    assert scores == {"frames with the target": [0.5]}


def test_a_track_that_changes_its_id_halfway_has_half_the_association() -> None:
    found = [np.pad(np.full((2, 3), number, np.uint8), 1) for number in (7, 7, 9, 9)]
    scores = score_tracks("".join(f"{frame},1,2,2,3,2,1\n" for frame in (1, 2, 3, 4)), found, 1.0)
    assert scores == {"HOTA": [pytest.approx(0.5**0.5)], "DetA": [1.0], "AssA": [0.5], "IDF1": [0.5]}


@pytest.mark.slow
@pytest.mark.shared
def test_j_per_track_equals_the_reference_tool(tmp_path: Path) -> None:
    tool = runpy.run_path(str(shared_or_skip(SHARED / "tools/tracks.py")))
    data = SHARED / "data/fixed_cameras"
    clip = Clip(set="fixed-cameras", source=data / "JPEGImages/480p/peds")
    found = list(linked_components(mask > 127 for mask in clip.masks().values()))
    (tmp_path / "objects").mkdir()
    for file, ids in zip(clip.annotation_files(), found, strict=True):
        Image.fromarray(ids).save(tmp_path / "objects" / file.name)
    expected = tool["score"](tmp_path, data / "Annotations/480p/peds")[0]
    assert len(expected) > 2
    assert sorted(score(clip, found)["J per track"]) == pytest.approx(sorted(expected))


def test_the_digest_follows_code_and_weights_but_not_prose(tmp_path: Path) -> None:
    def digest_after(file: str, text: str) -> str:
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).write_text(text)
        return code_digest(["model"], without=["model/metrics"], root=tmp_path)

    first = digest_after("model/stage.py", "def f():\n    return 1")
    assert digest_after("model/stage.py", '"""Why."""\n\ndef f():\n    """What."""\n    return (1)  # how') == first
    assert {digest_after(file, "x = 1") for file in ("model/README.md", "model/metrics/j.py", "other.py")} == {first}
    changes = (("model/stage.py", "def f():\n    return 2"), ("model/a.safetensors", "1"), ("model/a.safetensors", "2"))
    assert len({first, *(digest_after(*change) for change in changes)}) == 4
    with pytest.raises(FileNotFoundError):
        code_digest(["renamed"], root=tmp_path)
    assert all((ROOT / place).exists() for place in (*PREDICTOR, *UNRELATED))


def test_a_clip_is_segmented_again_only_when_its_footage_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    segmented = []

    def segment(product: Product, clip: Clip, folder: Path) -> None:
        segmented.append(clip)
        copy_annotations(product, clip, folder)

    monkeypatch.setattr(Product, "segment", segment)
    product = Product(options={}, preset="copy", cache=tmp_path / "cache/copy")
    clip = square_clip(tmp_path)
    assert list(measure(product, [clip], segment=False)) == []
    rows = list(measure(product, [clip], segment=True))
    assert [each.method for each in rows] == [PRODUCT, "MOG2", "KNN", "median"]
    assert rows[0].scores == {"J": [1.0], "J per track": [pytest.approx(1.0)]}
    assert (list(measure(product, [clip], segment=True)), len(segmented)) == (rows, 1)
    cv2.imwrite(str(clip.annotation_files()[4]), np.zeros((64, 100), np.uint8))
    assert (next(measure(product, [clip], segment=True)).scores["J"], len(segmented)) == ([pytest.approx(5 / 6)], 1)
    cv2.imwrite(str(clip.files()[4]), np.zeros((64, 100), np.uint8))
    next(measure(product, [clip], segment=True))
    assert len(segmented) == 2


def test_tables_average_by_half_and_leave_out_incomplete_sets() -> None:
    rows = [row("dog", [0.9]), row("cows", [0.7]), row("goat", [0.2], seconds=4), row("bear", [0.5], "davis-train")]
    names = [*((each.set, each.clip) for each in rows), ("davis-train", "boat")]
    kept, incomplete = tables.of_complete_sets(rows, [Clip(set=name, source=Path(clip)) for name, clip in names])
    assert incomplete == ["davis-train"]
    assert tables.accuracy_table(kept).splitlines()[2:] == [
        "| `davis` (3) | J | 80.0 | 20.0 | 60.0 | goat 20, cows 70, dog 90 |",
        "| | CPU ms per frame | | | 200 | |",
    ]


def test_runs_are_compared_on_their_common_clips() -> None:
    before = [row("dog", [0.9]), row("cows", [0.7]), row("camel", [0.1])]
    after = [row("dog", [0.9], seconds=2), row("cows", [0.6]), row("goat", [0.3])]
    assert tables.comparison_table(before, after).splitlines()[2:] == [
        "| `davis` (2) | J | 75.0 (-5.0) | | 75.0 (-5.0) | cows -10.0 |",
        "| `davis` (2) | CPU ms per frame | | | 150 (1.50 times) | |",
    ]


def test_only_the_text_between_a_presets_markers_is_replaced() -> None:
    page = "a\n<!-- scoreboard: default -->{}<!-- end of scoreboard -->\n<!-- scoreboard: quick -->q"
    assert tables.between_markers(page.format("old"), "default", "new") == page.format("\n\nnew\n\n")
    with pytest.raises(ValueError, match="add the lines <!-- scoreboard: quick -->"):
        tables.between_markers(page, "quick", "new")


def test_detections_are_matched_one_to_one_in_each_frame_regardless_of_ids():
    found = np.zeros((2, 10, 10), np.uint16)
    found[0, 1:3, 1:4] = 1
    found[1, 1:3, 1:4] = 2
    found[1, 7:, 7:] = 3
    annotations = "1,1,2,2,3,2,1\n1,2,2,2,3,2,1\n2,1,2,2,3,2,1\n2,2,1,7,2,2,1\n"
    assert score_detections(annotations, found) == {"F1": [4 / 7], "precision": [2 / 3], "recall": [0.5]}
    unscored = "2,3,8,8,3,3,0\n1,3,8,8,3,3,0\n"  # the first covers id 3, and nothing matches the second
    assert score_detections(annotations + unscored, found) == {"F1": [4 / 6], "precision": [1.0], "recall": [0.5]}


def test_the_summary_has_the_best_peer_also_where_lower_is_better() -> None:
    def with_peers(name: str, measure: str) -> list:
        ours = replace(row("dog", [0.0], name), scores={measure: [0.5]})
        return [ours, *(replace(ours, method=f"peer {value}", scores={measure: [value]}) for value in (0.2, 0.7))]

    rows = [*with_peers("davis", "J"), *with_peers("nothing-moves", "frames with a mask")]
    assert tables.summary_table(rows).splitlines()[2:] == [
        "| `nothing-moves` (1) | frames with a mask | 50.0 | | 50.0 | 20.0 |",
        "| `davis` (1) | J | 50.0 | | 50.0 | 70.0 |",
    ]

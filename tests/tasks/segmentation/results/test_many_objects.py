"""Results with ids above 255: the files, the page, and the code that reads them."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

import gwm
from model.masks.shapes import nearest_object
from tasks.evaluation.youtube_vis import compare_tracks
from tasks.review.clip import ClipReview
from tasks.review.corrections import Delete, Join, new_id
from tasks.review.predicted import match_objects
from tasks.segmentation.objects import read_clip_ids
from tests.tasks.support.crowd import NUM_FRAMES, corner, label_map, write_result
from tests.tasks.support.two_squares import segmented, write_video


@pytest.fixture(scope="module")
def result(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_result(tmp_path_factory.mktemp("crowd"))


def test_label_maps_are_indexed_while_their_ids_fit(result: Path) -> None:
    np.testing.assert_array_equal(list(read_clip_ids(result)), [label_map(frame) for frame in range(NUM_FRAMES)])
    for frame, mode in ((9, "P"), (10, "I;16")):
        with Image.open(result / f"objects/{frame:05d}.png") as image:
            assert image.mode == mode


def test_only_results_with_ids_above_255_have_format_2(result: Path, tmp_path: Path) -> None:
    few = segmented([write_video(tmp_path / "fox.mp4", 2)], tmp_path / "out") / "fox"
    for name in ("result.json", ".summary.json"):
        assert [json.loads((folder / name).read_text())["format"] for folder in (few, result)] == [1, 2]


def test_the_api_lists_every_object(result: Path) -> None:
    objects = gwm.Clip(source="", folder=result).objects
    assert [each.id for each in objects] == list(range(1, 1001))
    assert (objects[256].frames, objects[256].box(10)) == ([10, 11], (*corner(257), 16, 16))
    assert objects[256].box(0) is None  # object 1 is there, which 257 would become in 8 bits


def test_the_page_counts_all_objects_and_shows_a_few(result: Path) -> None:
    page = (result / "index.html").read_text()
    assert "at most 50 at once, 1000 in total" in page
    assert page.count('alt="object ') == 24


def test_review_measures_only_the_frames_of_a_corrected_object_again(result: Path, tmp_path: Path) -> None:
    clip = ClipReview(shutil.copytree(result, tmp_path / "crowd"))
    clip.correct(Join(id=new_id(), object=257, into=1))
    assert clip.changed_since(0) == [(10, 11)]
    clip.correct(Delete(id=new_id(), object=1))  # which now has more frames than were predicted
    assert clip.changed_since(1) == [(0, NUM_FRAMES - 1)]


def test_scores_and_review_tell_ids_apart_that_differ_by_256() -> None:
    ids = np.array([[1, 257, 257, 0, 65_535]], np.uint16)
    found = compare_tracks([ids], [(ids == 257)[None]], {1: 0.5, 257: 0.5})
    assert found.overlaps.tolist() == [[0], [1]]
    assert match_objects([(ids, np.array([[300, 2, 2, 0, 1]], np.uint16))]) == {1: 300, 257: 2, 65_535: 1}
    assert nearest_object(ids, (2, 0)) == (257, 0)

"""Objects by themselves: numbered, divided and written, from made pictures of ids."""

from __future__ import annotations

import json
from pathlib import Path

import numpy as np
import pytest
from numpy.typing import NDArray
from PIL import Image

from tasks.footage.discovery import discover
from tasks.footage.frames import DecodeOptions
from tasks.footage.search import FootageItem
from tasks.prediction.clips import footage_clip, predict_clip
from tasks.registry.model_files import Provenance
from tasks.segmentation.objects import FoundObject, measure_objects, read_objects
from tasks.segmentation.provenance import MaskModel
from tasks.segmentation.results.write import draw_frames, write_clip
from tasks.visualisation.pictures import OBJECT_PALETTE
from tests.model.video.support import predictor_of
from tests.tasks.segmentation.runs.test_segment import run, write_frames
from tests.tasks.support.moving_square import square_clip
from tests.tasks.support.two_halves import TwoHalves

NUM_FRAMES = 8


def ids_of(*rows: str) -> NDArray[np.uint8]:
    return np.array([[int(value) for value in row] for row in rows], np.uint8)


def test_colours_are_those_of_davis() -> None:
    expected = [(0, 0, 0), (128, 0, 0), (0, 128, 0), (128, 128, 0), (0, 0, 128), (128, 0, 128), (0, 128, 128)]
    assert [tuple(colour) for colour in OBJECT_PALETTE[:7].tolist()] == expected
    assert len(np.unique(OBJECT_PALETTE, axis=0)) == 256


def test_what_is_known_of_an_object() -> None:
    label_maps = [ids_of("0011"), ids_of("0000"), ids_of("0031"), ids_of("0333")]
    assert measure_objects(label_maps, {1: 0.9}) == (
        FoundObject(id=1, first_frame=0, last_frame=2, num_frames=2, mean_share=0.375, confidence=0.9),
        FoundObject(id=3, first_frame=2, last_frame=3, num_frames=2, mean_share=0.5),
    )


@pytest.fixture
def item(tmp_path: Path) -> FootageItem:
    return discover([str(write_frames(tmp_path / "fox", NUM_FRAMES))]).items[0]


def tracked(item: FootageItem, tracking=None):
    predictor = predictor_of(object_tracking=tracking) if tracking else predictor_of()
    return draw_frames(predict_clip(predictor, footage_clip(item)))


def read_ids(folder: Path) -> NDArray[np.uint8]:
    pictures = [Image.open(path) for path in sorted((folder / "objects").iterdir())]
    assert all(picture.mode == "P" and picture.getpalette() == OBJECT_PALETTE.ravel().tolist() for picture in pictures)
    return np.stack([np.asarray(picture) for picture in pictures])


def test_objects_are_written_beside_the_masks(item: FootageItem, tmp_path: Path) -> None:
    summary = write_clip(item, tracked(item, TwoHalves()), tmp_path, DecodeOptions())
    ids = read_ids(tmp_path)
    truth = np.stack(square_clip(NUM_FRAMES)[1])
    masks = np.stack([np.asarray(Image.open(path)) for path in sorted((tmp_path / "masks").iterdir())])
    assert np.array_equal(ids > 0, masks > 0)
    assert np.array_equal(ids > 0, truth)
    assert [(each.id, each.num_frames, each.confidence) for each in summary.objects] == [(1, 8, 0.75), (2, 8, 0.5)]
    assert summary.objects[0].mean_share == (ids == 1).mean()
    columns = [np.flatnonzero((ids[0] == number).any(0)) for number in (2, 1)]
    assert columns[0].max() < columns[1].min()
    page = summary.to_html(
        MaskModel(reference="a", uri="a", weights_sha256="0", experiment="a", provenance=Provenance(step=0))
    )
    assert all(words in page for words in ("2 objects", "0.0 to 0.3 s", "75 % confidence"))


def test_a_frame_that_was_not_divided_goes_to_the_objects_of_the_one_before(item: FootageItem, tmp_path: Path) -> None:
    frames = tracked(item, TwoHalves(untracked_frames=(5,)))
    write_clip(item, frames, tmp_path, DecodeOptions())
    ids = read_ids(tmp_path)
    truth = np.stack(square_clip(NUM_FRAMES)[1])
    assert np.array_equal(ids > 0, truth)
    assert set(np.unique(ids[5])) == {0, 1, 2}


def test_a_connected_foreground_is_one_object(item: FootageItem, tmp_path: Path) -> None:
    frames = tracked(item)
    (found,) = write_clip(item, frames, tmp_path, DecodeOptions()).objects
    share = (read_ids(tmp_path) == 1).mean()
    assert found == FoundObject(
        id=1,
        first_frame=0,
        last_frame=7,
        num_frames=8,
        mean_share=pytest.approx(share),
        confidence=pytest.approx(1, abs=1e-3),
    )


def test_the_record_of_a_clip_lists_its_objects(tmp_path: Path) -> None:
    run([write_frames(tmp_path / "fox", 4)], tmp_path / "out", flow=False)
    (found,) = json.loads((tmp_path / "out/fox/result.json").read_text())["objects"]
    assert (found["id"], found["num_frames"], found["colour"]) == (1, 4, [128, 0, 0])
    assert read_objects(tmp_path / "out/fox")[0].mean_share == found["mean_share"]

"""MOTChallenge text and CSV against closed forms, and every format with ids beyond 8 bits."""

from __future__ import annotations

import csv
import json
from dataclasses import replace
from pathlib import Path

import cv2
import numpy as np
import pytest
from pycocotools import mask as coco_mask

from model.masks.regions import regions_in
from model.masks.run_length import coco_run_lengths
from tasks.footage.frames import DecodeOptions
from tasks.segmentation.objects import FoundObject
from tasks.segmentation.results import formats as formats_module
from tasks.segmentation.results.corrected import CorrectedClip, write_corrected
from tasks.segmentation.results.finished import read_any_summary
from tasks.segmentation.results.formats import add_formats, spreadsheet_text
from tasks.segmentation.results.relink import footage_of
from tests.tasks.support.two_squares import HEIGHT, WIDTH, segmented, write_video


@pytest.fixture(scope="module")
def result(tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("tables")
    return segmented([write_video(root / "fox.mp4", 3)], root / "out", "mot", "csv") / "fox"


def label_maps(first: int, second: int) -> np.ndarray:
    """Three frames: the corner pixel and an L of 4 pixels; nothing; a box of 4 x 2 in the opposite corner."""
    ids = np.zeros((3, HEIGHT, WIDTH), np.min_scalar_type(second))
    ids[0, 0, 0] = first
    ids[0, 5, 10:13] = ids[0, 6, 10] = ids[2, -2:, -4:] = second
    return ids


def test_tables_are_rewritten_after_a_review(result: Path, tmp_path: Path) -> None:
    ids = label_maps(8, 9)
    names = {8: 'Zoë, "猫"', 9: "=1+1"}
    clip = CorrectedClip(num_frames=3, size=(HEIGHT, WIDTH), ids=ids.__getitem__, names=names, record={})
    write_corrected(result, tmp_path, clip)
    assert np.loadtxt(tmp_path / "mot.txt", delimiter=",").tolist() == [
        [1, 8, 1, 1, 1, 1, 1, -1, -1, -1],
        [1, 9, 11, 6, 3, 2, 1, -1, -1, -1],
        [3, 9, WIDTH - 3, HEIGHT - 1, 4, 2, 1, -1, -1, -1],
    ]
    assert (tmp_path / "objects.csv").read_bytes().startswith(b"\xef\xbb\xbfframe,time_seconds,id,left,top,width,")
    _, *rows = csv.reader((tmp_path / "objects.csv").read_text(encoding="utf-8").splitlines())
    seconds = 2 / cv2.VideoCapture(footage_of(result).uri).get(cv2.CAP_PROP_FPS)
    assert [row.pop() for row in rows] == ['Zoë, "猫"', "'=1+1", "'=1+1"]
    assert np.array(rows, float).tolist() == [
        [0, 0, 8, 0, 0, 1, 1, 0, 0, 1, 1],
        [0, 0, 9, 10, 5, 3, 2, 10.75, 5.25, 4, 1],
        [2, round(seconds, 4), 9, WIDTH - 4, HEIGHT - 2, 4, 2, WIDTH - 2.5, HEIGHT - 1.5, 8, 1],
    ]


def test_ids_of_16_bits(result: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ids = label_maps(256, 65535)
    _, summary = read_any_summary(result)
    assert summary is not None
    monkeypatch.setattr(formats_module, "read_ids", lambda path: ids[int(path.stem)])
    found = FoundObject(id=256, first_frame=0, last_frame=0, num_frames=1, mean_share=0.1, confidence=0.25)
    summary = replace(summary, objects=(found, replace(found, id=65535, confidence=None)))
    formats = {"mot": (), "csv": (), "coco": (), "ytvis": (), "rgba": (256,)}
    add_formats(footage_of(result), tmp_path, DecodeOptions(), summary, formats)
    assert np.loadtxt(tmp_path / "mot.txt", delimiter=",")[:, [1, 6]].tolist() == [[256, 0.25], [65535, 1], [65535, 1]]
    rows = csv.DictReader((tmp_path / "objects.csv").read_text(encoding="utf-8").splitlines())
    assert [(row["id"], row["confidence"]) for row in rows] == [("256", "0.25"), ("65535", ""), ("65535", "")]
    coco, ytvis = (json.loads((tmp_path / f"{name}.json").read_text())["annotations"] for name in ("coco", "ytvis"))
    assert [(each["image_id"], each["track_id"]) for each in coco] == [(1, 256), (1, 65535), (3, 65535)]
    assert {each["id"]: each["areas"] for each in ytvis} == {256: [1, None, None], 65535: [4, None, 8]}
    alpha = cv2.imread(str(tmp_path / "rgba/00000.png"), cv2.IMREAD_UNCHANGED)[..., 3]
    assert np.array_equal(alpha > 0, ids[0] == 256)


def test_regions_equal_those_of_pycocotools() -> None:
    ids = np.random.default_rng(0).choice(np.array([0, 1, 257, 65535], np.uint16), (20, 3, 4))
    for frame in (*ids, np.ones((3, 4), np.uint8)):
        regions = regions_in(frame)
        assert list(regions) == np.unique(frame[frame > 0]).tolist()
        for number, region in regions.items():
            expected = coco_mask.encode(np.asfortranarray(frame == number).astype(np.uint8))
            assert coco_mask.frPyObjects({"size": [3, 4], "counts": coco_run_lengths(region, (3, 4))}, 3, 4) == expected
            assert list(region.xywh) == coco_mask.toBbox(expected).tolist()


def test_names_stay_text() -> None:
    for name in ("=A1", "+A1", "-A1", "@SUM(A:A)", " =A1", "007", "1e5", "3/4", "MARCH1", "mars 2", "True", "#N/A"):
        assert spreadsheet_text(name) == f"'{name}"
    assert spreadsheet_text("fox;=NOW();") == "fox;'=NOW();"
    assert spreadsheet_text("Müller's red-brown dog") == "Müller's red-brown dog"

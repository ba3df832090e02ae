"""Objects in the formats of other tools, read back by those, and chosen after a first look."""

from __future__ import annotations

import json
from pathlib import Path

import av
import cv2
import numpy as np
import pytest
from numpy.typing import NDArray
from pycocotools import mask as coco_mask
from pycocotools.coco import COCO
from pycocotools.cocoeval import COCOeval

import gwm
from tasks.base.errors import InputError
from tasks.segmentation.objects import read_ids
from tasks.segmentation.results.corrected import CorrectedClip, write_corrected
from tasks.segmentation.runs.clip_run import SegmentOptions, SegmentProgress
from tasks.segmentation.runs.segment import SegmentResult, segment
from tasks.storage.location import location
from tests.tasks.segmentation.results.test_audio import BEEP_SECONDS, beep_seconds, write_footage
from tests.tasks.segmentation.runs.test_segment import write_frames
from tests.tasks.support.moving_square import ColourMethod, loaded
from tests.tasks.support.predictors import in_memory
from tests.tasks.support.two_halves import TWO_HALVES

NUM_FRAMES = 5


def export(
    folder: Path, *formats: str, chosen: tuple[int, ...] = (), out: str | None = None
) -> tuple[SegmentResult, set[str]]:
    """Segment a clip, into the folder beside it unless told otherwise; also return the stages that this took."""
    footage = folder / "fox"
    stages = set[str]()
    if not footage.exists():
        write_frames(footage, NUM_FRAMES)

    def watch(now: SegmentProgress) -> None:
        stages.add(now.stage)

    options = SegmentOptions(formats=formats, chosen=chosen)
    predictor = in_memory(loaded(ColourMethod()), preset=TWO_HALVES)
    return segment([str(footage)], predictor, out or folder / "out", options, on_progress=watch), stages


def ids_in(folder: Path) -> NDArray[np.uint8]:
    return np.stack([read_ids(path) for path in sorted((folder / "objects").iterdir())])


@pytest.mark.filterwarnings("ignore:__array__ implementation:DeprecationWarning")  # of pycocotools
def test_coco_and_youtube_vis_have_each_object(tmp_path: Path) -> None:
    export(tmp_path, "coco", "ytvis")
    folder = tmp_path / "out/fox"
    ids = ids_in(folder)
    coco = COCO(str(folder / "coco.json"))
    assert len(coco.getAnnIds()) == 2 * NUM_FRAMES
    for annotation in coco.loadAnns(coco.getAnnIds()):
        mask = ids[annotation["image_id"] - 1] == annotation["track_id"]
        assert np.array_equal(coco.annToMask(annotation).astype(bool), mask)
        x, y, width, height = annotation["bbox"]
        assert mask[y : y + height, x : x + width].sum() == mask.sum() == annotation["area"]
        assert annotation["attributes"] == {"track_id": annotation["track_id"]}
    for name in ("coco.json", "ytvis.json"):
        assert {"info", "licenses"} <= json.loads((folder / name).read_text()).keys()
    scored = [
        {**annotation, "segmentation": coco.annToRLE(annotation)} for annotation in coco.loadAnns(coco.getAnnIds())
    ]
    evaluation = COCOeval(coco, coco.loadRes(scored), "segm")
    for step in (evaluation.evaluate, evaluation.accumulate, evaluation.summarize):
        step()
    assert evaluation.stats[0] == 1.0
    tracks = json.loads((folder / "ytvis.json").read_text())["annotations"]
    assert [(track["id"], track["score"]) for track in tracks] == [(1, 0.75), (2, 0.5)]
    for track in tracks:
        for frame, segmentation in enumerate(track["segmentations"]):
            packed = coco_mask.frPyObjects(segmentation, *segmentation["size"])
            assert np.array_equal(coco_mask.decode(packed) > 0, ids[frame] == track["id"])


@pytest.mark.slow
def test_one_object_is_cut_out_after_a_look_at_all(tmp_path: Path) -> None:
    first, stages = export(tmp_path)
    assert stages == {"segmenting", "writing"}
    assert first.clips[0].num_objects == 2
    assert export(tmp_path, "cutout", "green", "rgba", chosen=(2,))[1] == {"exporting"}
    folder = tmp_path / "out/fox"
    second = ids_in(folder) == 2
    pictures = [cv2.imread(str(path), cv2.IMREAD_UNCHANGED) for path in sorted((folder / "rgba").iterdir())]
    frame = cv2.imread(str(tmp_path / "fox/00002.png"))
    soft = np.stack(pictures)[..., 3]
    square = np.ones((7, 7), np.uint8)
    edge = np.stack([cv2.morphologyEx(mask.view(np.uint8), cv2.MORPH_GRADIENT, square) for mask in second]) > 0
    assert np.array_equal(soft[~edge], 255 * second[~edge])
    assert ((soft > 0) & (soft < 255)).any()
    assert np.array_equal(pictures[2][soft[2] == 255, :3], frame[soft[2] == 255])
    with av.open(str(folder / "cutout.mov")) as cutout:
        alpha = np.stack([picture.to_ndarray(format="rgba")[..., 3] for picture in cutout.decode(video=0)])
    assert np.abs(alpha.astype(int) - soft).max() <= 1
    with av.open(str(folder / "green.mp4")) as green:
        shown = np.stack([picture.to_ndarray(format="rgb24") for picture in green.decode(video=0)]).astype(int)
    assert np.abs(shown[~second] - (0, 177, 64)).mean() < 12
    assert export(tmp_path, "rgba", chosen=(2,))[1] == {"writing"}  # it is there
    assert export(tmp_path, "rgba")[1] == {"exporting"}
    assert (cv2.imread(str(folder / "rgba/00000.png"), cv2.IMREAD_UNCHANGED)[..., 3] > 0).sum() > second[0].sum()


@pytest.mark.slow
def test_all_videos_of_a_result_keep_the_audio(tmp_path: Path) -> None:
    footage = write_footage(tmp_path / "talk.mp4")
    options = SegmentOptions(formats=("cutout", "green"))
    segment([str(footage)], in_memory(loaded(ColourMethod())), tmp_path / "out", options)
    result = tmp_path / "out/talk"
    corrected = tmp_path / "corrected"
    assert "Model <code>/" not in (result / "index.html").read_text()
    corrected.mkdir()
    clip = CorrectedClip(num_frames=25, size=(48, 64), ids=lambda _: np.ones((48, 64), np.uint8), names={}, record={})
    write_corrected(result, corrected, clip)
    for folder in (result, corrected):
        for name in ("overlay.mp4", "green.mp4", "cutout.mov"):
            assert beep_seconds(folder / name) == pytest.approx(BEEP_SECONDS, abs=0.005)
            with av.open(str(folder / name)) as video:
                assert ("timecode" in video.streams.video[0].metadata) == (name != "overlay.mp4")


def test_a_result_on_s3_gets_another_format(s3_root: str, tmp_path: Path) -> None:
    export(tmp_path, out=s3_root)
    before = {file.name: file.read_bytes() for file in (location(s3_root) / "fox/objects").list()}
    assert export(tmp_path, "coco", "rgba", out=s3_root)[1] == {"exporting"}
    result = location(s3_root) / "fox"
    assert {file.name: file.read_bytes() for file in (result / "objects").list()} == before
    assert len((result / "rgba").list()) == len(before) == NUM_FRAMES
    assert (result / "coco.json").exists()
    assert export(tmp_path, "coco", out=s3_root)[1] == {"writing"}


def test_an_object_that_is_not_there_is_named(tmp_path: Path) -> None:
    (clip,) = export(tmp_path, "green", chosen=(2, 7))[0].clips
    assert clip.doubt.startswith("no object 7 to show: this clip has 1, 2;")
    assert "no object" not in export(tmp_path, "green", chosen=(1,))[0].clips[0].doubt


def test_objects_in_python(tmp_path: Path) -> None:
    export(tmp_path)
    clip = gwm.Clip(source=str(tmp_path / "fox"), folder=tmp_path / "out/fox")
    ids = ids_in(clip.folder)
    first, second = clip.objects
    assert np.array_equal(np.asarray(second.masks), ids == 2)
    assert (first.id, first.colour, first.confidence, first.frames) == (1, (128, 0, 0), 0.75, [0, 1, 2, 3, 4])
    left, top, width, height = first.box(3)
    assert (ids[3] == 1)[top : top + height, left : left + width].all()
    assert width * height == (ids[3] == 1).sum()


def test_a_choice_needs_a_format_that_shows_it(tmp_path: Path) -> None:
    with pytest.raises(InputError, match="object 2 is chosen, but no format shows it: add cutout, green or rgba"):
        export(tmp_path, "coco", chosen=(2,))

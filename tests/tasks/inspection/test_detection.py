"""Detection datasets, as supervision and pycocotools read them."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import cv2
import numpy as np
import pyarrow.parquet as pq
import pytest
import yaml
from pycocotools import mask as coco_mask
from pycocotools.coco import COCO

from model.masks.shapes import iou
from tasks.base.errors import DatasetError, InputError, StorageError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.masks import MaskMethod, publish_masks, write_masks
from tasks.inspection.detection_frames import (
    SPLITS,
    TimedFrame,
    _frames_with_whole_objects,
    is_doubtful,
    split_frames,
    within_budget,
)
from tasks.inspection.export import export_dataset
from tasks.segmentation.objects import Seen
from tasks.segmentation.outlines import outlines_in
from tasks.storage.location import location
from tests.tasks.support.small_footage import HEIGHT, RECIPE, WIDTH, ingest_here, pictures, write_clip

pytestmark = pytest.mark.filterwarnings("ignore:__array__ implementation:DeprecationWarning")  # of pycocotools
NUM_FRAMES = 51


def objects_in(frame):
    """Two objects that move right along the borders. One is missed in frame 15."""
    ids = np.zeros((HEIGHT, WIDTH), np.uint16)
    ids[:20, frame : frame + 12] = 1
    ids[30:, frame : frame + 10] = 0 if frame == 15 else 300
    return ids


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory):
    folder = tmp_path_factory.mktemp("detection")
    write_clip(folder / "footage/fox", NUM_FRAMES, 1)
    write_clip(folder / "footage/hare", 2, 2)
    found = open_dataset(
        ingest_here(
            folder / "footage",
            str(folder / "dataset"),
            RECIPE.model_copy(update={"gaps": (), "flow_estimator": "none"}),
        )
    )
    for name, masks in {
        "blind": lambda _: 0 * objects_in(0),
        "still": lambda _: objects_in(0),
        "good": objects_in,
    }.items():
        method = MaskMethod(name=name, version="1")
        publish_masks(found.uri, [write_masks(found.uri, found.clips[0], method, map(masks, range(NUM_FRAMES)))])
    return found


def export(snapshot, out, output="yolo", masks="good", **options):
    return export_dataset(snapshot, location(out), output=output, masks=masks, **options)


@pytest.mark.slow
@pytest.mark.parametrize("output", ["yolo", "coco"])
def test_supervision_reads_the_frames_with_their_boxes_and_masks(snapshot, tmp_path, output):
    from supervision import DetectionDataset

    note = export(snapshot, tmp_path, output).note
    exported = {}
    for split, key in zip(SPLITS, ("train", "val", "test"), strict=True):
        if output == "yolo":
            images = tmp_path / yaml.safe_load((tmp_path / "data.yaml").read_text())[key]
            read = DetectionDataset.from_yolo(str(images), f"{tmp_path}/{split}/labels", f"{tmp_path}/data.yaml")
        else:
            file = tmp_path / split / "_annotations.coco.json"
            read = DetectionDataset.from_coco(str(file.parent), str(file), mask_rasterizer="supervision")
        assert read.classes == ["object"]
        for path, image, found in read:
            exported[frame := int(path[-10:-4])] = split
            assert np.abs(image[..., ::-1] - pictures(NUM_FRAMES, 1)[frame].astype(int)).mean() < 5
            assert np.allclose(found.xyxy, [[frame, 0, frame + 12, 20], [frame, 30, frame + 10, HEIGHT]], atol=0.01)
            assert iou(np.asarray(found.mask[0]), objects_in(frame) == 1) > 0.85  # it also fills the outline
    assert exported == {**dict.fromkeys((5, 10, 20, 25, 30, 35), "train"), 40: "valid", 45: "test"}
    for text in (note, (tmp_path / "README.txt").read_text()):
        assert "Model-labelled by gwm (good 1)" in text
        assert "8 usable, 0 empty, 1 doubtful, 0 repetitive; skipped 1 clip without masks" in text
    sheet = cv2.imread(str(tmp_path / "contact_sheet.jpg")).astype(int)
    assert (sheet[..., 2] - sheet[..., 0] > 100).sum() > 1000  # outlines on a grey texture


def test_pycocotools_reads_the_exact_masks(snapshot, tmp_path):
    export(snapshot, tmp_path, "coco")
    coco = COCO(tmp_path / "train/_annotations.coco.json")
    assert coco.dataset["info"]["description"].startswith("Model-labelled")
    assert coco.getAnnIds(catIds=[1], iscrowd=False) == list(range(1, 13))
    for each in coco.anns.values():
        truth = objects_in(int(coco.imgs[each["image_id"]]["file_name"][-10:-4])) == each["track_id"]
        assert np.array_equal(coco.annToMask(each), truth)
        assert (each["area"], each["bbox"]) == (truth.sum(), coco_mask.toBbox(coco.annToRLE(each)).tolist())


def test_an_interrupted_export_ends_with_the_same_files(snapshot, tmp_path):
    def files():
        return {file: file.read_bytes() for file in tmp_path.rglob("*.*")}

    assert export(snapshot, tmp_path, max_frames=5).num_frames == 5
    whole = files()
    for file in (*tmp_path.glob("test/*/*"), tmp_path / "data.yaml"):
        file.unlink()
    assert export(snapshot, tmp_path, max_frames=5).num_written == 1
    with pytest.raises(StorageError, match="another selection"):
        export(snapshot, tmp_path)
    assert files() == whole


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"masks": "blind"}, DatasetError, "gives 0 frames.* 9 empty"),
        ({"masks": "still"}, DatasetError, "gives 1 frame,.* 8 repetitive"),
        ({"max_frames": 0}, InputError, "at least 3"),
        ({"gaps": [1]}, InputError, "leave out --gaps"),
        ({"output": "frames", "max_frames": 9}, InputError, "leave out --max-frames"),
    ],
)
def test_a_refused_export_writes_nothing(snapshot, tmp_path, options, error, message):
    with pytest.raises(error, match=message):
        export(snapshot, tmp_path / "out", **options)
    assert not (tmp_path / "out").exists()


def test_a_dataset_without_masks_is_refused(snapshot, tmp_path):
    unsegmented = replace(snapshot, videos=tuple(video for video in snapshot.videos if video.clip == "hare"))
    with pytest.raises(DatasetError, match="run gwm segment-dataset first"):
        export(unsegmented, tmp_path, masks=None)


@pytest.mark.parametrize(
    ("areas", "at_border", "whole", "expected"),
    [
        pytest.param((9, 10, 12), False, 1, False, id="approaches"),
        pytest.param((17, 10, 6), False, 1, False, id="recedes fast"),
        pytest.param((0, 4, 10), True, 1, False, id="enters"),
        pytest.param((0, 10, 0), True, 1, True, id="flickers"),
        pytest.param((10, 0, 0), False, 1, True, id="is lost"),
        pytest.param((10, 20, 20), False, 1, True, id="merges"),
        pytest.param((10, 10, 10), False, 0.5, True, id="in pieces"),
    ],
)
def test_doubtful_objects(areas, at_border, whole, expected):
    assert is_doubtful(*({1: Seen(area / 100, 0, whole, at_border)} if area else {} for area in areas)) == expected


def videos(snapshot, lengths):
    clips = [replace(snapshot.clips[0], video_id=f"{number:02d}") for number in range(len(lengths))]
    return [[TimedFrame(clip, at, at / 4) for at in range(length)] for clip, length in zip(clips, lengths, strict=True)]


def test_clips_share_the_budget(snapshot):
    chosen = within_budget(videos(snapshot, [1000, 2, 0, 50]), 22)
    assert Counter(frame.clip.video_id for frame in chosen) == {"00": 10, "01": 2, "03": 10}
    assert [frame.index for frame in chosen[-10:]] == list(range(50, 1000, 100))


@pytest.mark.parametrize(
    ("lengths", "expected", "sizes"),
    [
        ([5] * 20, "video", [80, 10, 10]),
        ([70, 15, 15], "video", [70, 15, 15]),
        ([1, 1, 1], "video", [1, 1, 1]),
        ([100, 2], "time", [76, 10, 10]),
    ],
)
def test_splits_share_no_video_or_are_a_second_apart(snapshot, lengths, expected, sizes):
    split_by, splits = split_frames(within_budget(videos(snapshot, lengths), 999))
    assert (split_by, [len(part) for part in splits.values()]) == (expected, sizes)
    for first, second in (("train", "valid"), ("train", "test"), ("valid", "test")):
        gaps = [b.seconds - a.seconds for a in splits[first] for b in splits[second] if a.clip is b.clip]
        assert min(gaps) >= 1 if expected == "time" else not gaps


def test_parts_are_bridged_and_specks_are_dropped():
    ids = cv2.circle(np.zeros((80, 99), np.uint8), (25, 30), 20, 1, -1)
    ids[20:40, 60:70] = 1
    ids[0, 0] = 2
    ids[70, 5:50] = 3
    specked = ids.copy()
    specked[79, 98] = 1
    outlines = outlines_in(specked)
    assert [each.xywh for each in outlines] == [(5, 10, 65, 41), (0, 0, 1, 1), (5, 70, 45, 1)]
    for each in outlines:
        drawn = coco_mask.decode(coco_mask.frPyObjects([each.bridged().ravel().tolist()], 80, 99))[..., 0]
        assert iou(drawn > 0, ids == each.track) > 0.96


@pytest.mark.parametrize("num_pairs", [1, 5])
def test_copies_of_a_video_share_its_split(snapshot, num_pairs):
    copies = [(f"{number:02d}", f"{number + num_pairs:02d}") for number in range(num_pairs)]
    split_by, splits = split_frames(within_budget(videos(snapshot, [40] * 2 * num_pairs), 999), copies)
    ids = [{frame.clip.video_id for frame in frames} for frames in splits.values()]
    if num_pairs == 1:
        assert (split_by, ids) == ("time", [{"00"}] * 3)
    else:
        assert all((first in each) == (second in each) for each in ids for first, second in copies)


def test_a_sliver_at_the_border_is_not_worth_a_frame():
    track = [(0.01, True), (0.09, True), (0.1, False), (0.01, False), (0.009, True), (0.002, True)]
    seen = {index: {1: Seen(area, 0, 1, at_border)} for index, (area, at_border) in enumerate(track)}
    assert _frames_with_whole_objects(seen) == {1, 2, 3, 4}


def test_times_are_read_only_for_the_chosen_frames(snapshot, tmp_path, monkeypatch):
    read_row_group = pq.ParquetFile.read_row_group
    reads = Counter()

    def counted(file, group, columns, **options):
        reads.update(columns)
        return read_row_group(file, group, columns, **options)

    monkeypatch.setattr(pq.ParquetFile, "read_row_group", counted)
    export(snapshot, tmp_path, max_frames=3)
    assert 3 <= reads["time_seconds"] <= 3 + 5

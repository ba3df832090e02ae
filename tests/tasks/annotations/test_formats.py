"""The same two objects, as labelling tools save them, reach the same frame of the same footage."""

import json
import shutil

import cv2
import numpy as np
import pytest
import supervision as sv
from PIL import Image
from pycocotools import mask as coco_mask

from tasks.annotations import folder as folder_module
from tasks.annotations.folder import read_label_folder
from tasks.annotations.ingest import known_footage
from tasks.annotations.matching import Catalogue, Problems, match_frames
from tasks.base.errors import InputError
from tasks.dataset.annotations import boxes_px
from tests.tasks.support import passing_ball
from tests.tasks.support.small_footage import HEIGHT, WIDTH, pictures

BOXES = np.array([[4, 6, 20, 16], [30, 20, 60, 44]])
KINDS = ["car", "lorry"]
FRAME = 3
CORNERS = ['xtl="{}" ytl="{}" xbr="{}" ybr="{}"'.format(*box) for box in BOXES]
MOT = "4,1,5,7,16,10,1,-1,-1,-1\n4,2,31,21,30,24,1,-1,-1,-1\n"
YOLO = "".join(
    f"{n} {' '.join(map(str, np.r_[(box[:2] + box[2:]) / 2, box[2:] - box[:2]] / ([WIDTH, HEIGHT] * 2)))}\n"
    for n, box in enumerate(BOXES)
)


def ids():
    painted = np.zeros((HEIGHT, WIDTH), np.uint8)
    for number, (left, top, right, bottom) in enumerate(BOXES, 1):
        painted[top:bottom, left:right] = number
    return painted


def write(root, files):
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, np.ndarray):
            Image.fromarray(content).save(root / name)
        else:
            (root / name).write_bytes(content if isinstance(content, bytes) else content.encode())
    return root


def coco(name, size=(HEIGHT, WIDTH), **more):
    annotations = [
        {"id": n, "image_id": 7, "category_id": n, "bbox": [*box[:2], box[2] - box[0], box[3] - box[1]], **more}
        for n, box in enumerate(BOXES.tolist(), 1)
    ]
    images = [{"id": 7, "file_name": name, "height": size[0], "width": size[1]}]
    categories = [{"id": n, "name": kind} for n, kind in enumerate(KINDS, 1)]
    return json.dumps({"images": images, "annotations": annotations, "categories": categories})


def cvat(body, source="road.mp4"):
    size = f"<original_size><width>{WIDTH}</width><height>{HEIGHT}</height></original_size>"
    return f"<annotations><meta><task>{size}<source>{source}</source></task></meta>{body}</annotations>"


def cvat_image(shapes):
    return cvat(f'<image id="3" name="frame_000003" width="{WIDTH}" height="{HEIGHT}">{shapes}</image>')


CVAT_TRACKS = "".join(
    f'<track id="{n}" label="{kind}"><box frame="3" outside="0" {box}/><box frame="4" outside="1" {box}/></track>'
    for n, (kind, box) in enumerate(zip(KINDS, CORNERS, strict=True))
)
CVAT_SHAPES = (
    '<tag label="day"/><polygon label="car" points="4,6;20,6;20,16;4,16"/>'
    '<mask label="lorry" rle="60, 720" left="30" top="18" width="30" height="26"/>'
)
NAMED = {
    "COCO of CVAT": {"road/annotations/instances_default.json": coco("frame_000003.PNG")},
    "COCO named like the video": {"road.json": coco("frame_000003.jpg")},
    "COCO from Windows": {"all.json": b"\xef\xbb\xbf" + coco("road\\00003.jpg").encode()},
    "Ultralytics": {"road/labels/train/frame_000003.txt": YOLO, "road/data.yaml": "names: {0: car, 1: lorry}"},
    "Darknet": {
        "road/obj_train_data/frame_000003.txt": YOLO.replace("\n", "\r\n"),
        "road/obj.names": "car\r\nlorry\r\n",
        "road/train.txt": "data/obj_train_data/frame_000003.PNG",
    },
    "MOT of CVAT": {
        "road/gt/gt.txt": "4,1,4,6,16,10,1,1,1.0\n4,2,30,20,30,24,1,2,1.0",
        "road/gt/labels.txt": "car\nlorry",
    },
    "MOT with kinds": {"road/gt.txt": MOT, "road/kinds.csv": "id,kind\n1,car\n2,lorry\n"},
    "CVAT for video": {"annotations.xml": cvat(CVAT_TRACKS)},
    "CVAT for images": {"task 12/annotations.xml": cvat_image(CVAT_SHAPES)},
}
UNNAMED = {
    "MOT": {"road/gt.txt": MOT},
    "MOT from a spreadsheet": {"road.txt": MOT.replace(",", ";").encode("utf-16")},
    "YOLO": {"road/frame_000003.txt": YOLO},
    "indexed masks": {"road/masks/00003.png": ids()},
    "binary masks": {"Annotations/road/00003.png": (ids() > 0).astype(np.uint8) * 255},
}


@pytest.fixture(scope="module")
def footage(tmp_path_factory):
    folder = tmp_path_factory.mktemp("footage")
    for seed, name in enumerate(("road", "yard")):
        passing_ball.write(folder / f"{name}.mp4", list(pictures(6, seed)))
    return folder


def matched(labels, footage=None):
    """Return the objects by clip and frame, and the problems."""
    found = read_label_folder(str(labels))
    problems = Problems(found.problems)
    frames = match_frames(found.frames, Catalogue(found, known_footage([str(footage)] if footage else [])), problems)
    objects = {(it.clip, n): each.fitted((HEIGHT, WIDTH)) for it, own in frames.items() for n, each in own.items()}
    return objects, problems.sentences()


def assert_are_both(objects, kinds=KINDS):
    np.testing.assert_allclose(boxes_px(objects, (HEIGHT, WIDTH)), BOXES, atol=0.1)
    assert [each.kind for each in objects] == kinds


@pytest.mark.parametrize("is_zipped", [False, True])
@pytest.mark.parametrize("name", [*NAMED, *UNNAMED])
def test_each_export_gives_the_same_frame(name, is_zipped, footage, tmp_path):
    labels = write(tmp_path / "labels", (NAMED | UNNAMED)[name])
    objects, problems = matched(shutil.make_archive(labels, "zip", labels) if is_zipped else labels, footage)
    assert (list(objects), problems) == ([("road", FRAME)], [])
    assert_are_both(objects["road", FRAME], KINDS if name in NAMED else [None, None])


@pytest.mark.parametrize("output", ["coco", "yolo"])
def test_photos_as_supervision_writes_them(output, tmp_path):
    paths = [str(write(tmp_path, {name: pictures(1, 0)[0]}) / name) for name in ("gate.png", "night.png")]
    found = sv.Detections(BOXES.astype(float), class_id=np.arange(2))
    dataset = sv.DetectionDataset(KINDS, paths, dict(zip(paths, (found, sv.Detections.empty()), strict=True)))
    out = tmp_path / "export"
    if output == "coco":
        dataset.as_coco(str(out / "train"), str(out / "train/_annotations.coco.json"))
    else:
        dataset.as_yolo(str(out / "train/images"), str(out / "train/labels"), str(out / "data.yaml"))
    write(out, {"train/images/unlabelled.png": pictures(1, 1)[0]})
    objects, problems = matched(out)
    assert (set(objects), objects["night", 0], problems) == ({("gate", 0), ("night", 0)}, (), [])
    assert_are_both(objects["gate", 0])


def test_outlines_are_kept(footage, tmp_path):
    disc = cv2.circle(np.zeros((HEIGHT, WIDTH), np.uint8), (30, 20), 9, (1,), -1)
    runs = coco_mask.encode(np.asfortranarray(disc))
    document = json.loads(coco("frame_000003.png"))
    drawn = {"bbox": [21, 11, 19, 19], "segmentation": {**runs, "counts": runs["counts"].decode()}, "iscrowd": 1}
    document["annotations"][0] |= drawn | {"attributes": {"track_id": 4}}  # as CVAT saves a mask
    document["annotations"][1] |= drawn
    mask, crowd = matched(write(tmp_path, {"road.json": json.dumps(document)}), footage)[0]["road", FRAME]
    np.testing.assert_array_equal(mask.mask(), disc[11:30, 21:40] > 0)
    assert (mask.track, mask.is_ignored, crowd.is_ignored) == (4, False, True)


def test_a_video_beside_its_labels_is_their_footage(footage, tmp_path):
    shutil.copy(footage / "road.mp4", write(tmp_path, {"monday/gt.txt": MOT}) / "monday/cam 1.mp4")
    assert list(matched(tmp_path)[0]) == [("cam 1", FRAME)]


def test_the_empty_files_of_unvisited_frames_are_no_labels(footage, tmp_path):
    files = {f"road/obj_train_data/frame_{n:06d}.txt": YOLO * (n == FRAME) for n in range(6)}
    objects, problems = matched(write(tmp_path, files), footage)
    assert (list(objects), len(problems)) == ([("road", FRAME)], 5)


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("lane/gt.txt", MOT, "no footage fits it"),
        ("gt.txt", MOT, "no footage fits it"),
        ("photos.json", coco("IMG_1.jpg"), "no image has this name"),
        ("road.json", coco("frame_000003.jpg")[:-9], "JSON"),
        ("road.json", "[]", "lacks COCO's images"),
        ("road.json", coco("frame_000003.jpg", bbox=[1, 2]), "malformed"),
        ("road.json", coco("frame_000003.jpg", bbox=[1, 2, float("inf"), 4]), "finite"),
        ("road.json", coco("frame_000003.jpg", size=(90000, 90000)), "90000"),
        ("road/00003.txt", "0 12 11 16 10", "fractions of the image"),
        ("road/gt.txt", "0,1,5,7,16,10,1", "frames from 1"),
        ("road.xml", "<annotation><object/></annotation>", "expected CVAT's"),
        ("road.xml", '<!DOCTYPE a [<!ENTITY b "c">]><annotations>&b;</annotations>', "malformed"),
        ("road.xml", cvat_image('<points label="car" points="1,2"/>'), "type points"),
    ],
)
def test_what_cannot_be_used_is_reported_with_its_file(name, content, cause, footage, tmp_path):
    objects, (problem,) = matched(write(tmp_path, {name: content, "yard/gt.txt": MOT}), footage)
    assert list(objects) == [("yard", FRAME)]
    assert problem.startswith(str(tmp_path / name))
    assert cause in problem


def test_a_name_that_fits_two_videos_is_not_guessed(footage, tmp_path):
    for camera in ("north", "south"):
        shutil.copytree(footage, tmp_path / "videos" / camera)
    labels = write(tmp_path / "labels", {"road/gt.txt": MOT, "south/yard/gt.txt": MOT})
    objects, (problem,) = matched(labels, tmp_path / "videos")
    assert ["south" in clip for clip, _ in objects] == [True]
    assert "north/road.mp4 and" in problem


def test_a_missing_or_oversized_folder_is_refused(tmp_path, monkeypatch):
    with pytest.raises(InputError, match="no labels at"):
        read_label_folder(str(tmp_path / "none"))
    monkeypatch.setattr(folder_module, "MAX_FRAMES", 1)
    with pytest.raises(InputError, match="more than 1 frames"):
        read_label_folder(str(write(tmp_path, {"a/gt.txt": MOT, "b/gt.txt": MOT})))

"""The readers of label files. Each yields the frames that a file lists, and raises if the file is malformed.

pycocotools decodes COCO's masks, and supervision reads YOLO's lines.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import groupby
from pathlib import PurePosixPath
from typing import Any
from xml.etree.ElementTree import Element

import cv2
import numpy as np

from model.masks.regions import Region, components, regions_in
from model.masks.shapes import Mask
from tasks.annotations.listed import ListedFrame, kind_named
from tasks.annotations.mot import classes_in, parse_table
from tasks.base.errors import InputError
from tasks.base.limits import DecodeLimits
from tasks.dataset.annotations import Annotation
from tasks.decoding.annotations import WHITE, decode_coco_mask, decode_labels

_YOLO_SIDE_PX = 2048  # at which its polygons are drawn
_MAX_YOLO_FRACTION = 2.0  # a box may leave the frame a little
_MIN_COMPONENT_PX = 4  # of a binary mask


def read_coco(document: Mapping[str, Any], file: str) -> Iterator[ListedFrame]:
    """Read the images of a COCO file. A crowd is ignored, but CVAT marks every run-length encoded mask as one."""
    kinds = {each["id"]: kind_named(each["name"]) for each in document.get("categories") or ()}
    by_image = defaultdict[object, list[Mapping[str, Any]]](list)
    for record in document["annotations"]:
        by_image[record["image_id"]].append(record)
    if unknown := by_image.keys() - {image["id"] for image in document["images"]}:
        raise InputError(f"an annotation has the image_id {unknown.pop()!r}: expected an id of its images")

    def annotation(record: Mapping[str, Any], size: tuple[int, int]) -> Annotation:
        drawn = record.get("segmentation")
        found = _of_mask(decode_coco_mask(drawn, size, f"annotation {record.get('id')}")) if drawn else None
        if record.get("bbox") or found is None:
            left, top, width, height = map(float, record["bbox"])
            box = _fractions((left, top, left + width, top + height), size)
            found = Annotation(box=box, outline=found.outline if found else None)
        track = record.get("track_id", (record.get("attributes") or {}).get("track_id"))
        return replace(
            found,
            kind=kinds.get(record.get("category_id")) or kind_named(record.get("name")),
            track=None if track is None else int(track),
            is_ignored=bool(record.get("iscrowd")) and "attributes" not in record,
        )

    for image in document["images"]:
        size = _size(image["height"], image["width"], file)
        objects = tuple(annotation(record, size) for record in by_image[image["id"]])
        yield ListedFrame(file=file, name=str(image["file_name"]).replace("\\", "/"), size=size, objects=objects)


def read_yolo(text: str, file: str, name: str, classes: Mapping[int, str], *, is_pose: bool = False) -> ListedFrame:
    """Read the boxes and polygons of the image ``name``. Of a pose, only the box counts."""
    from supervision.dataset.formats.yolo import yolo_annotations_to_detections  # takes a second to import

    objects = []
    for words in filter(None, map(str.split, text.splitlines())):
        is_polygon = len(words) > 6 and not is_pose
        words = words if is_polygon else words[:5]
        if not all(abs(float(word)) <= _MAX_YOLO_FRACTION for word in words[1:]):
            raise InputError(f"a line is {' '.join(words)[:60]!r}: expected a class, then fractions of the image")
        found = yolo_annotations_to_detections([" ".join(words)], (_YOLO_SIDE_PX,) * 2, with_masks=is_polygon)
        assert found.class_id is not None
        if classes and (number := int(found.class_id[0])) not in classes:
            raise InputError(f"a line has the class {number}: expected one of the {len(classes)} that have a name")
        outlined = None if found.mask is None else _of_mask(np.asarray(found.mask[0]))
        box = _fractions(found.xyxy[0].tolist(), (_YOLO_SIDE_PX,) * 2)
        kind = kind_named(classes.get(int(found.class_id[0])))
        objects.append(Annotation(box=box, outline=outlined.outline if outlined else None, kind=kind))
    return ListedFrame(file=file, name=name, objects=tuple(objects))


def read_mot(text: str, file: str, classes: Sequence[str], kinds: Mapping[int, str]) -> Iterator[ListedFrame]:
    """Read the frames that have a row. One that is marked 0 is ignored.

    ``classes`` are the names of a CVAT export, whose pixels count from 0. ``kinds`` are names by id.
    """
    table = parse_table(text, "the table")
    numbers = classes_in(table) if classes else None
    if numbers is not None and not np.isin(numbers, np.arange(len(classes)) + 1).all():
        raise InputError(f"column 8 has a class without a name: expected 1 to {len(classes)}, the lines of labels.txt")
    corners = table[:, 2:4] - (not classes)
    boxes = np.hstack([corners, corners + table[:, 4:6]]).tolist()

    def annotation(row: int) -> Annotation:
        track = int(table[row, 1])
        name = kinds.get(track) if numbers is None else classes[int(numbers[row]) - 1]
        return Annotation(box=tuple(boxes[row]), kind=kind_named(name), track=track, is_ignored=not table[row, 6])

    for frame, rows in groupby(np.argsort(table[:, 0], kind="stable").tolist(), lambda row: int(table[row, 0])):
        yield ListedFrame(file=file, frame=frame - 1, in_pixels=True, objects=tuple(map(annotation, rows)))


def read_cvat(root: Element, file: str) -> Iterator[ListedFrame]:
    """Read "CVAT for images", or the frames of "CVAT for video" in which a track is visible."""
    video = PurePosixPath(root.findtext("meta/*/source") or "").name
    for image in root.iterfind("image"):
        size = _size(image.attrib["height"], image.attrib["width"], file)
        shapes = (_cvat_shape(each, each.attrib["label"], size) for each in image if each.tag != "tag")
        name = str(PurePosixPath(video, image.attrib["name"]))
        yield ListedFrame(file=file, name=name, size=size, objects=tuple(shapes))
    if not (tracks := root.findall("track")):
        return
    if root.find("meta/project") is not None:
        raise InputError("it has the tracks of a whole project: expected one video, so export each task")
    size = _size(root.findtext("meta//original_size/height"), root.findtext("meta//original_size/width"), file)
    by_frame = defaultdict[int, list[Annotation]](list)
    for track in tracks:
        for shape in (each for each in track if each.get("outside") != "1"):
            found = _cvat_shape(shape, track.attrib["label"], size)
            by_frame[int(shape.attrib["frame"])].append(replace(found, track=int(track.attrib["id"])))
    for frame, objects in sorted(by_frame.items()):
        yield ListedFrame(file=file, name=f"{video}/frame".lstrip("/"), frame=frame, size=size, objects=tuple(objects))


def _cvat_shape(shape: Element, label: str, size: tuple[int, int]) -> Annotation:
    def numbers(*names: str) -> list[float]:
        return [float(shape.attrib[name]) for name in names]

    angle = float(shape.get("rotation") or 0)
    if shape.tag == "mask":
        left, top, width, height = map(int, numbers("left", "top", "width", "height"))
        runs = {"counts": [int(count) for count in shape.attrib["rle"].split(",")]}
        mask = decode_coco_mask(runs, _size(width, height, "a mask"), "a mask").T  # its runs follow the rows
        return Annotation.of_region(Region.around(left, top, np.ascontiguousarray(mask)), size, kind=kind_named(label))
    if shape.tag == "polygon":
        points: Any = np.array([point.split(",") for point in shape.attrib["points"].split(";")], float)
    elif shape.tag == "box":
        left_px, top_px, right_px, bottom_px = numbers("xtl", "ytl", "xbr", "ybr")
        centre = (left_px + right_px) / 2, (top_px + bottom_px) / 2
        points = cv2.boxPoints((centre, (right_px - left_px, bottom_px - top_px), angle))
    elif shape.tag == "ellipse":
        column, row, across, down = map(round, numbers("cx", "cy", "rx", "ry"))
        points = cv2.ellipse2Poly((column, row), (across, down), round(angle), 0, 360, 5)
    else:
        raise InputError(f"it has a shape of the type {shape.tag}: expected boxes, polygons, ellipses or masks")
    points = np.asarray(points, float)
    is_outlined = shape.tag != "box" or bool(angle)
    outlined = _of_mask(decode_coco_mask([points.ravel().tolist()], size, "a shape")) if is_outlined else None
    box = _fractions([*points.min(0), *points.max(0)], size)
    return Annotation(box=box, outline=outlined.outline if outlined else None, kind=kind_named(label))


def read_mask(content: bytes, file: str, name: str) -> ListedFrame:
    """Read the mask of the image ``name``. Each id is an object, and so is each component of a binary mask."""
    labels = decode_labels(content, name)
    size = labels.shape[0], labels.shape[1]
    if (labels > 0).any():
        numbers, ids = np.unique(np.append(labels.clip(0), 0), return_inverse=True)
        regions = regions_in(ids[:-1].reshape(size).astype(np.uint16)).items()
        objects = [Annotation.of_region(region, size, track=int(numbers[n])) for n, region in regions]
    else:
        objects = [Annotation.of_region(region, size) for region in components(labels == WHITE, _MIN_COMPONENT_PX)[1]]
    return ListedFrame(file=file, name=name, size=size, objects=tuple(objects))


def _of_mask(mask: Mask) -> Annotation | None:
    region = Region.around(0, 0, np.ascontiguousarray(mask))
    return Annotation.of_region(region, mask.shape) if region.area else None


def _fractions(box_px: Iterable[float], size: tuple[int, ...]) -> tuple[float, float, float, float]:
    left, top, right, bottom = map(float, box_px)
    if not np.isfinite([left, top, right, bottom]).all():
        raise InputError(f"a box is {[left, top, right, bottom]}: expected finite numbers")
    return left / size[1], top / size[0], right / size[1], bottom / size[0]


def _size(height: Any, width: Any, name: str) -> tuple[int, int]:
    size = int(height), int(width)
    if min(size) < 1:
        raise InputError(f"an image has {size[1]}x{size[0]} pixels: expected its real width and height")
    DecodeLimits().check_frame_size(size[1], size[0], name)
    return size

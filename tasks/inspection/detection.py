"""Writes frames and their stored masks as a detection dataset with one class. SPLIT is train, valid or test::

    yolo    data.yaml  SPLIT/images/NAME.jpg  SPLIT/labels/NAME.txt
    coco    SPLIT/_annotations.coco.json  SPLIT/NAME.jpg
    both    README.txt  contact_sheet.jpg

``detection_frames.py`` chooses the frames.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from functools import partial, reduce
from typing import Any, NamedTuple

import cv2
import numpy as np
from numpy.typing import NDArray

from model.masks.regions import Region, components, regions_in
from model.masks.shapes import Ids, Image
from tasks.base.progress import OnProgress, visit
from tasks.dataset.masks import read_objects
from tasks.dataset.rows import read_rows
from tasks.dataset.snapshot import DatasetSnapshot
from tasks.inspection.detection_frames import SPLITS, Selection, TimedFrame
from tasks.storage.location import Location
from tasks.visualisation.pictures import contact_sheet, jpeg_bytes, object_colour

DETECTION_FORMATS = ("yolo", "coco")

Polygon = NDArray[np.int32]
"""Columns and rows, [n, 2]. Coordinates are pixel corners, as in COCO."""

_MIN_PART = 0.05  # of the area of an object's largest component; a distant speck would stretch the box
_TOLERANCE_PX = 0.75  # removes the staircase of a diagonal edge
_DATA_YAML = "train: train/images\nval: valid/images\ntest: test/images\nnc: 1\nnames: [object]\n"
_SHEET_ROWS = {"train": 4, "valid": 1, "test": 1}
_SHEET_COLUMNS = 5
_TILE_WIDTH = 384
_TILE_HEIGHT = 240
_CAPTION_HEIGHT = 18


class Outline(NamedTuple):
    """An object, with one polygon per connected component. Holes are filled."""

    track: int
    xywh: tuple[int, int, int, int]
    area: int
    polygons: list[Polygon]

    def bridged(self) -> Polygon:
        """Return a single polygon, in which bridges without area join the components."""
        return reduce(_bridge, self.polygons)


def outlines_in(ids: Ids) -> list[Outline]:
    """Return the objects of an id map, sorted by id."""
    outlines = []
    for track, region in regions_in(ids).items():
        _, found = components(region.mask, 1)
        least = _MIN_PART * max(part.area for part in found)
        parts = [Region(region.left + one.left, region.top + one.top, one.mask) for one in found if one.area >= least]
        whole = reduce(Region.joined, parts)
        outlines.append(Outline(track, whole.xywh, whole.area, [_polygon(part) for part in parts]))
    return outlines


def _polygon(part: Region) -> Polygon:
    # Contours run through pixel centres. At twice the size, each of these lies next to one corner of a pixel.
    doubled = part.mask.view(np.uint8).repeat(2, 0).repeat(2, 1)
    (contour,), _ = cv2.findContours(doubled, cv2.RETR_EXTERNAL, cv2.CHAIN_APPROX_SIMPLE)
    exact = (contour + 1) // 2
    simple = cv2.approxPolyDP(exact, _TOLERANCE_PX, True)
    return (simple if len(simple) >= 4 else exact).reshape(-1, 2) + np.array([part.left, part.top], np.int32)


def _bridge(first: Polygon, second: Polygon) -> Polygon:
    here, there = divmod(int(np.linalg.norm(first[:, None] - second, axis=2).argmin()), len(second))
    return np.concatenate([first[: here + 1], second[there:], second[: there + 1], first[here:]])


_Labelled = tuple[TimedFrame, list[Outline]]


def write_detection(
    snapshot: DatasetSnapshot, selection: Selection, target: Location, output: str, on_progress: OnProgress
) -> int:
    """Write the missing frames, then the files that trainers open; return the number of parts that lacked any."""
    parts = selection.parts
    num_written = 0
    labelled = {split: list[_Labelled]() for split in SPLITS}
    results = visit(partial(_write_part, snapshot, target, output), parts, on_progress, lambda p: p[1][0].clip.clip)
    for (split, _), (frames, is_new) in zip(parts, results, strict=True):
        labelled[split] += frames
        num_written += is_new
    rows = []
    for split, frames in labelled.items():
        count = min(len(frames), _SHEET_ROWS[split] * _SHEET_COLUMNS)
        shown = [frames[place * len(frames) // count] for place in range(count)]
        tiles = [_tile(_image_file(target, output, split, each[0]).read_bytes(), split, *each) for each in shown]
        rows += [tiles[start : start + _SHEET_COLUMNS] for start in range(0, count, _SHEET_COLUMNS)]
        if output == "coco":
            (target / f"{split}/_annotations.coco.json").write_bytes(_coco_json(frames, selection.notice))
    (target / "contact_sheet.jpg").write_bytes(jpeg_bytes(contact_sheet(rows, height=_TILE_HEIGHT + _CAPTION_HEIGHT)))
    (target / "README.txt").write_bytes(f"{selection.notice}\n{selection.report}\n".encode())
    if output == "yolo":  # without the key "path", so that the folder can be moved
        (target / "data.yaml").write_bytes(f"# {selection.notice}\n{_DATA_YAML}".encode())
    return num_written


def _image_file(target: Location, output: str, split: str, frame: TimedFrame) -> Location:
    return target / f"{split}/{'images/' if output == 'yolo' else ''}{frame.name}.jpg"


def _write_part(
    snapshot: DatasetSnapshot, target: Location, output: str, part: tuple[str, list[TimedFrame]]
) -> tuple[list[_Labelled], bool]:
    """Return the labels, and whether a frame was missing. Each image is written last, so it marks a complete frame."""
    split, frames = part
    masks = read_objects(snapshot, frames[0].clip, frames=[frame.index for frame in frames])
    labelled = list(zip(frames, map(outlines_in, masks), strict=True))
    missing = [each for each in labelled if not _image_file(target, output, split, each[0]).exists()]
    rows = read_rows(snapshot.frames, frames[0].clip, ["jpeg"], frames=[frame.index for frame, _ in missing])
    for (frame, outlines), row in zip(missing, rows, strict=True):
        if output == "yolo":
            (target / f"{split}/labels/{frame.name}.txt").write_bytes(_yolo_lines(frame, outlines))
        _image_file(target, output, split, frame).write_bytes(row["jpeg"])
    return labelled, bool(missing)


def _yolo_lines(frame: TimedFrame, outlines: Sequence[Outline]) -> bytes:
    """Return one polygon per line. A file can not also hold boxes; readers derive them from the polygons."""
    polygons = (each.bridged() / (frame.clip.width, frame.clip.height) for each in outlines)
    return "".join(f"0 {' '.join(f'{value:.6f}' for value in polygon.flat)}\n" for polygon in polygons).encode()


def _coco_json(labelled: Sequence[_Labelled], notice: str) -> bytes:
    images = []
    annotations = list[dict[str, Any]]()
    for number, (frame, outlines) in enumerate(labelled, 1):
        size = {"width": frame.clip.width, "height": frame.clip.height}
        images.append({"id": number, "file_name": f"{frame.name}.jpg", **size})
        for each in outlines:
            ids = {"id": len(annotations) + 1, "image_id": number, "category_id": 1, "track_id": each.track}
            polygons = [polygon.ravel().tolist() for polygon in each.polygons]
            annotations.append({**ids, "bbox": each.xywh, "area": each.area, "iscrowd": 0, "segmentation": polygons})
    category = {"id": 1, "name": "object", "supercategory": "object"}  # RF-DETR skips the supercategory "none"
    head = {"info": {"description": notice}, "licenses": [], "categories": [category]}
    return json.dumps({**head, "images": images, "annotations": annotations}, separators=(",", ":")).encode()


def _tile(jpeg: bytes, split: str, frame: TimedFrame, outlines: Sequence[Outline]) -> Image:
    """Draw the exported boxes and polygons on the exported image, above a caption."""
    image = cv2.cvtColor(cv2.imdecode(np.frombuffer(jpeg, np.uint8), cv2.IMREAD_COLOR), cv2.COLOR_BGR2RGB)
    scale = min(_TILE_HEIGHT / image.shape[0], _TILE_WIDTH / image.shape[1])
    height, width = (max(1, round(scale * side)) for side in image.shape[:2])
    tile = np.zeros((_TILE_HEIGHT + _CAPTION_HEIGHT, _TILE_WIDTH, 3), np.uint8)
    tile[:height, :width] = cv2.resize(image, (width, height), interpolation=cv2.INTER_AREA)
    for each in outlines:
        cv2.rectangle(tile, [round(scale * value) for value in each.xywh], object_colour(each.track), 2)
        cv2.polylines(tile, [np.rint(scale * part).astype(np.int32) for part in each.polygons], True, (255, 255, 0))
    caption = f"{split}, model-labelled: {frame.clip.clip[-24:]} {frame.index}"
    cv2.putText(tile, caption, (3, len(tile) - 5), cv2.FONT_HERSHEY_SIMPLEX, 0.4, (255, 255, 255), 1, cv2.LINE_AA)
    return tile

"""Writes frames and their stored masks as a detection dataset. SPLIT is train, valid or test::

    yolo    data.yaml  SPLIT/images/NAME.jpg  SPLIT/labels/NAME.txt
    coco    SPLIT/_annotations.coco.json  SPLIT/NAME.jpg
    both    README.txt  contact_sheet.jpg

``detection_frames.py`` chooses the frames. There is one class, unless the model that made the masks knows kinds.
"""

from __future__ import annotations

import json
import logging
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Any

import cv2
import numpy as np

from model.masks.boxes import Box, boxes_of
from model.masks.regions import regions_in
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Image
from model.video.kinds import MAX_CROPS, UNKNOWN, KindClassifier
from tasks.base.errors import ModelNotFoundError
from tasks.base.progress import OnProgress, visit
from tasks.base.settings import Settings
from tasks.dataset.frames import FrameReader
from tasks.dataset.masks import MaskMethod, read_objects
from tasks.dataset.rows import read_rows
from tasks.dataset.snapshot import DatasetSnapshot
from tasks.dataset.windows import spread
from tasks.inspection.detection_frames import SPLITS, Selection, TimedFrame
from tasks.prediction.networks import kind_classifier
from tasks.registry.model_files import read_model_files
from tasks.registry.registry import resolve_model
from tasks.segmentation.outlines import Outline, class_numbers, coco_categories, outlines_in, yolo_lines, yolo_names
from tasks.storage.location import Location
from tasks.visualisation.pictures import contact_sheet, jpeg_bytes, object_colour

logger = logging.getLogger(__name__)

DETECTION_FORMATS = ("yolo", "coco")

_DATA_YAML = "train: train/images\nval: valid/images\ntest: test/images\n"
_SHEET_ROWS = {"train": 4, "valid": 1, "test": 1}
_SHEET_COLUMNS = 5
_TILE_WIDTH = 384
_TILE_HEIGHT = 240
_CAPTION_HEIGHT = 18


_Labelled = tuple[TimedFrame, list[Outline]]


def write_detection(
    snapshot: DatasetSnapshot, selection: Selection, target: Location, output: str, on_progress: OnProgress
) -> int:
    """Write the missing frames, then the files that trainers open; return the number of parts that lacked any."""
    parts = selection.parts
    num_written = 0
    labelled = {split: list[_Labelled]() for split in SPLITS}
    kinds = _classifier_of(selection.methods)
    write = partial(_write_part, snapshot, target, output, kinds)
    results = visit(write, parts, on_progress, lambda p: p[1][0].clip.clip)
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
            (target / f"{split}/_annotations.coco.json").write_bytes(
                coco_json(frames, _classes(kinds), selection.notice)
            )
    (target / "contact_sheet.jpg").write_bytes(jpeg_bytes(contact_sheet(rows, height=_TILE_HEIGHT + _CAPTION_HEIGHT)))
    (target / "README.txt").write_bytes(f"{selection.notice}\n{selection.report}\n".encode())
    if output == "yolo":  # without the key "path", so that the folder can be moved
        (target / "data.yaml").write_bytes(f"# {selection.notice}\n{_DATA_YAML}{yolo_names(_classes(kinds))}".encode())
    return num_written


def _classifier_of(methods: Collection[MaskMethod]) -> KindClassifier | None:
    """Return the kinds of the one model that made all masks; None if it knows none, or is gone."""
    if len(methods) != 1:
        return None
    (method,) = methods
    name = method.name.partition(" --")[0]
    if "/" not in name:  # a bundled pipeline
        return None
    reference = f"{name}/{method.version.partition('+')[0]}" if name.startswith("models:/") else name
    try:
        return kind_classifier(read_model_files(str(resolve_model(reference, Settings()))).kinds)
    except ModelNotFoundError:
        logger.warning("the objects are exported without kinds, because the model %s is gone", reference)
        return None


def _classes(kinds: KindClassifier | None) -> dict[str | None, int]:
    return class_numbers((*kinds.prototypes.names, UNKNOWN) if kinds else ())


def _kinds_of(
    kinds: KindClassifier, snapshot: DatasetSnapshot, frames: Sequence[TimedFrame], masks: RunLengthIds
) -> dict[int, str]:
    """Classify the tracks of a clip by some of the exported frames that show them."""
    views = defaultdict[int, list[tuple[int, Box]]](list)
    for frame, ids in zip(frames, masks, strict=True):
        regions = regions_in(ids)
        for track, box in zip(regions, boxes_of(regions.values()), strict=True):
            views[track].append((frame.index, box))
    reader = FrameReader.of_clip(snapshot.pin, frames[0].clip)

    def crop(index: int, box: Box) -> Image:
        return kinds.crop(reader.read_image(0, index).permute(1, 2, 0).contiguous().numpy(), box, masks[0].shape)

    crops = {track: [crop(*view) for view in spread(own, MAX_CROPS)] for track, own in views.items()}
    return {track: kind.name for track, kind in kinds.classify(crops).items()}


def _image_file(target: Location, output: str, split: str, frame: TimedFrame) -> Location:
    return target / f"{split}/{'images/' if output == 'yolo' else ''}{frame.name}.jpg"


def _write_part(
    snapshot: DatasetSnapshot,
    target: Location,
    output: str,
    kinds: KindClassifier | None,
    part: tuple[str, list[TimedFrame]],
) -> tuple[list[_Labelled], bool]:
    """Return the labels, and whether a frame was missing. Each image is written last, so it marks a complete frame."""
    split, frames = part
    masks = RunLengthIds(read_objects(snapshot, frames[0].clip, frames=[frame.index for frame in frames]))
    names = _kinds_of(kinds, snapshot, frames, masks) if kinds else None
    labelled = [(frame, outlines_in(ids, names)) for frame, ids in zip(frames, masks, strict=True)]
    missing = [each for each in labelled if not _image_file(target, output, split, each[0]).exists()]
    rows = read_rows(snapshot.frames, frames[0].clip, ["jpeg"], frames=[frame.index for frame, _ in missing])
    for (frame, outlines), row in zip(missing, rows, strict=True):
        if output == "yolo":
            lines = yolo_lines(outlines, (frame.clip.height, frame.clip.width), _classes(kinds))
            (target / f"{split}/labels/{frame.name}.txt").write_bytes(lines)
        _image_file(target, output, split, frame).write_bytes(row["jpeg"])
    return labelled, bool(missing)


def coco_json(labelled: Sequence[_Labelled], classes: Mapping[str | None, int], notice: str) -> bytes:
    """Return a COCO file of frames and their objects."""
    images = []
    annotations = list[dict[str, Any]]()
    for number, (frame, outlines) in enumerate(labelled, 1):
        size = {"width": frame.clip.width, "height": frame.clip.height}
        images.append({"id": number, "file_name": f"{frame.name}.jpg", **size})
        for each in outlines:
            ids = {"id": len(annotations) + 1, "image_id": number, "track_id": each.track}
            ids["category_id"] = classes[each.kind] + 1
            polygons = [polygon.ravel().tolist() for polygon in each.polygons]
            annotations.append({**ids, "bbox": each.xywh, "area": each.area, "iscrowd": 0, "segmentation": polygons})
    head = {"info": {"description": notice}, "licenses": [], "categories": coco_categories(classes)}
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

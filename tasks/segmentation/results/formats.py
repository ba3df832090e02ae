"""Exports a clip's objects for other tools, as files next to ``masks/``.

==========  ==============  =====================================================================================
``coco``    coco.json       COCO images and run-length encoded masks, for pycocotools and annotation tools
``ytvis``   ytvis.json      YouTube-VIS: one track per object, with one mask per frame
``yolo``    yolo/           a text file of polygons for each frame, and the names of the classes
``mot``     mot.txt         a tracker's result in MOTChallenge text, for TrackEval and motmetrics; no ground truth
``csv``     objects.csv     time, box, centroid, area, confidence, name and kind of each object in each frame
``cutout``  cutout.mov      the objects on transparency: ProRes 4444 with alpha, for video editors
``green``   green.mp4       the objects on a green screen, for any player or editor
``rgba``    rgba/NNNNN.png  the objects on transparency, one image per frame, for compositing
==========  ==============  =====================================================================================

The last three have soft edges (``model/matting.py``). A photo also gets ``NAME-cutout.png`` or ``NAME-green.png``.
Both videos keep the audio and timecode of the footage. Both JSON files refer to the frames of a folder by their file
names (``holiday/IMG_0012.jpg``), and to those of a video by index, as YouTube-VIS does (``holiday/00012.jpg``).

Exports need only the footage and ``objects/``, so a format can be added to a finished clip without segmenting again.
"""

from __future__ import annotations

import csv
import json
import re
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path, PurePosixPath
from typing import Any

import cv2
import numpy as np

from model.masks.regions import Region, regions_in
from model.masks.run_length import coco_run_lengths
from model.masks.shapes import Ids, Image
from model.matting import VideoMatting, over_colour
from model.threads import prefetched
from model.video.predictor import FramePrediction
from model.video.tracking.steady_boxes import PixelBoxes, steady_boxes
from tasks.base.errors import FootageError, InputError
from tasks.footage.files import base_name
from tasks.footage.frames import DecodeOptions, Frame, iterate_frames
from tasks.footage.search import FootageItem
from tasks.footage.times import capture_clock
from tasks.prediction.clips import FRAMES_AHEAD
from tasks.segmentation.objects import OBJECT_FOLDER, FoundObject, read_ids
from tasks.segmentation.outlines import class_numbers, coco_categories, outlines_in, yolo_lines, yolo_names
from tasks.segmentation.results.write import ClipSummary, open_video
from tasks.visualisation.video import Codec

IMAGE_FORMATS = ("cutout", "green", "rgba")
"""Formats that can be restricted to selected objects. The others always contain all objects."""

MASK_FORMATS = ("png", "coco", "ytvis", "yolo", "mot", "csv", *IMAGE_FORMATS)

_VIDEOS: dict[str, tuple[str, Codec]] = {"green": ("green.mp4", "h264"), "cutout": ("cutout.mov", "prores")}
_TABLES = {"mot": "mot.txt", "csv": "objects.csv"}
_COLUMNS = "frame,time_seconds,id,left,top,width,height,centroid_x,centroid_y,area,confidence,name"
_KIND_COLUMNS = ",kind,kind_confidence"  # only for a model that knows kinds
_FORMULA_AFTER_SEPARATOR = re.compile(r'(?<=[;\t\r\n])(?=\s*["=+@-])')
_GREEN = (0, 177, 64)  # chroma key green
_NO_IMAGE = np.zeros((0, 0, 3), np.uint8)


class SourceAlpha:
    """Decodes a clip once more, with its alpha, as soon as one of its frames has transparency."""

    def __init__(self, item: FootageItem, options: DecodeOptions) -> None:
        self._item = item
        self._sources = self._decoded(replace(options, keeps_alpha=True))
        self._latest: Frame | None = None

    def close(self) -> None:
        """End the decoder."""
        self._sources.close()

    def restore(self, frame: Frame, rgba: Image) -> Image:
        """Return a cut-out that is nowhere more opaque than its frame. Frames must come in order."""
        if not frame.has_alpha:
            return rgba
        while self._latest is None or self._latest.index < frame.index:
            self._latest = next(self._sources)
        source = self._latest.image
        if source.shape != rgba.shape:  # an opaque file among others
            return rgba
        restored = np.where(source[..., 3:] < 255, source, rgba)
        restored[..., 3] = np.minimum(source[..., 3], rgba[..., 3])
        return restored

    def _decoded(self, options: DecodeOptions) -> Generator[Frame]:
        yield from iterate_frames(self._item, options)
        raise FootageError("changed", f"{self._item.uri} has fewer frames than when it was first read")


def require_formats(formats: Sequence[str], chosen: Sequence[int], *, tables_only: bool = False) -> None:
    """Raise InputError for an unknown format, for chosen objects that no format shows, and for a missing table."""
    unknown = [name for name in formats if name not in MASK_FORMATS]
    if unknown:
        raise InputError(f"format {', '.join(unknown)}: expected {', '.join(MASK_FORMATS)}")
    if tables_only and not (formats and set(formats).isdisjoint(("png", *IMAGE_FORMATS))):
        raise InputError(
            f"only tables are wanted, with the formats {', '.join(formats) or 'none'}: "
            "expected one or more of csv, mot, coco, ytvis and yolo, and no other"
        )
    if chosen and not set(formats) & set(IMAGE_FORMATS):
        names = ", ".join(map(str, chosen))
        raise InputError(f"object {names} is chosen, but no format shows it: add cutout, green or rgba")


def missing_formats(
    present: Mapping[str, tuple[int, ...]], formats: Sequence[str], chosen: Sequence[int]
) -> dict[str, tuple[int, ...]]:
    """Return the formats that are not ``present``, each with the ids of the objects to show; empty means all."""
    objects = tuple(sorted(set(chosen)))
    wanted = {name: objects if name in IMAGE_FORMATS else () for name in formats if name != "png"}
    return {name: shown for name, shown in wanted.items() if present.get(name) != shown}


def add_formats(
    item: FootageItem,
    folder: Path,
    decode: DecodeOptions,
    summary: ClipSummary,
    missing: dict[str, tuple[int, ...]],
    on_frame: Callable[[int], None] = lambda done: None,
) -> ClipSummary:
    """Write the ``missing`` formats (see ``missing_formats``) into a clip's folder and return the updated summary.

    ``on_frame`` is called with the number of frames written so far.
    """
    if not missing:
        return summary
    with ExitStack() as stack:
        writer = FormatWriter(item, folder, decode, missing, stack)
        for frame in stack.enter_context(prefetched(iterate_frames(item, decode), FRAMES_AHEAD)):
            writer.write(frame)
            on_frame(frame.index + 1)
    return writer.finish(summary)


class FormatWriter:
    """Writes formats without decoding the footage itself.

    Cut-outs are written while the frames pass, and ``stack`` closes them. Tables need the final confidence of each
    object, so ``finish`` writes them from the stored label maps and the timestamps of the frames.
    """

    def __init__(
        self,
        item: FootageItem,
        folder: Path,
        decode: DecodeOptions,
        formats: dict[str, tuple[int, ...]],
        stack: ExitStack,
    ) -> None:
        self._item = item
        self._folder = folder
        self._formats = formats
        self._decode = decode
        self._has_tables = any(name not in IMAGE_FORMATS for name in formats)
        self._frames = list[Frame]()
        self._alpha = stack.enter_context(closing(SourceAlpha(item, decode)))
        self._shown = {name: chosen for name, chosen in formats.items() if name in IMAGE_FORMATS}
        self._mattings = {chosen: VideoMatting() for chosen in self._shown.values()}  # shared by equal selections
        self._videos = {
            name: stack.enter_context(open_video(folder / file_name, item, decode, codec, keep_timecode=True))
            for name, (file_name, codec) in _VIDEOS.items()
            if name in formats
        }
        if "rgba" in formats:
            (folder / "rgba").mkdir(exist_ok=True)

    def collect(self, frames: Iterable[tuple[Frame, FramePrediction]]) -> Iterator[tuple[Frame, FramePrediction]]:
        """Write the frames while yielding them unchanged."""
        for frame, prediction in frames:
            self.write(frame, prediction.ids)
            yield frame, prediction

    def write(self, frame: Frame, ids: Ids | None = None) -> None:
        """Add the next frame. Its label map is read from the folder if it is needed and not given."""
        for chosen, matting in self._mattings.items():
            ids = self._stored_ids(frame) if ids is None else ids
            rgba = self._alpha.restore(frame, matting.cut_out(frame.image, np.isin(ids, chosen) if chosen else ids > 0))
            for name, shown in self._shown.items():
                if shown == chosen:
                    self._write_cut_out(name, frame, rgba)
        if self._has_tables:
            self._frames.append(replace(frame, image=_NO_IMAGE, jpeg=None, annotation=None))

    def finish(self, summary: ClipSummary, on_frame: Callable[[int], None] = lambda done: None) -> ClipSummary:
        """Write the tables, and return the summary with all formats. ``on_frame`` receives the frames done so far."""
        objects = {each.id: each for each in summary.objects}
        needs_clock = "csv" in self._formats and summary.assumed_frame_rate is None
        clock = capture_clock(self._item, self._decode.limits()) if needs_clock else None
        documents = [name for name in ("coco", "ytvis") if name in self._formats]
        encoded = _JsonWriter(self._item, classes := class_numbers(each.kind for each in summary.objects))
        has_kinds = any(each.kind for each in summary.objects)
        visible = list[PixelBoxes]()
        if yolo := "yolo" in self._formats and self._folder / "yolo":
            (yolo / self._item.clip).mkdir(parents=True, exist_ok=True)
            (yolo / "data.yaml").write_text(yolo_names(classes), encoding="utf-8")
        with ExitStack() as stack:
            files = {
                name: stack.enter_context((self._folder / file_name).open("w", encoding="utf-8", newline=""))
                for name, file_name in _TABLES.items()
                if name in self._formats
            }
            if "csv" in files:  # without the mark, Excel assumes the system's code page instead of UTF-8
                files["csv"].write(f"\N{BYTE ORDER MARK}{_COLUMNS}{_KIND_COLUMNS * has_kinds}\r\n")
            for frame in self._frames:
                ids = self._stored_ids(frame)
                regions = regions_in(ids)
                seconds = clock(frame) if clock else frame.time_seconds
                if "mot" in files:
                    visible.append({number: each.xywh for number, each in regions.items()})
                if "csv" in files:
                    rows = (_csv_row(frame.index, seconds, objects[n], each, has_kinds) for n, each in regions.items())
                    csv.writer(files["csv"]).writerows(rows)
                if yolo:
                    lines = yolo_lines(outlines_in(ids, {n: objects[n].kind for n in regions}), ids.shape, classes)
                    name = PurePosixPath(_file_name(self._item, frame)).stem
                    (yolo / self._item.clip / f"{name}.txt").write_bytes(lines)
                if documents:
                    encoded.add(frame, regions, ids.shape)
                on_frame(frame.index + 1)
            for index, boxes in enumerate(steady_boxes(visible, [frame.time_seconds for frame in self._frames])):
                files["mot"].writelines(_mot_line(index, objects[number], box) for number, box in boxes.items())
        for name in documents:
            encoded.write(self._folder, name, objects)
        return replace(summary, formats={**summary.formats, **self._formats})

    def _write_cut_out(self, name: str, frame: Frame, rgba: Image) -> None:
        if name == "rgba":
            _write_png(self._folder / name / f"{frame.index:05d}.png", rgba)
            return
        picture = over_colour(rgba, _GREEN) if name == "green" else rgba
        self._videos[name].write(picture, frame.time_seconds)
        if self._item.kind == "image":
            photo = cv2.cvtColor(picture, cv2.COLOR_RGB2RGBA) if name == "green" else picture
            _write_png(self._folder / f"{self._item.clip}-{name}.png", photo)

    def _stored_ids(self, frame: Frame) -> Ids:
        return read_ids(self._folder / OBJECT_FOLDER / f"{frame.index:05d}.png")


def _write_png(path: Path, rgba: Image) -> None:
    """Write a PNG file with straight (not premultiplied) alpha."""
    picture = cv2.copyTo(cv2.cvtColor(rgba, cv2.COLOR_RGBA2BGRA), rgba[..., 3].copy())  # zeroed pixels compress well
    encoded = cv2.imencode(".png", picture, [cv2.IMWRITE_PNG_COMPRESSION, 1])[1]
    path.write_bytes(encoded.tobytes())


def _mot_line(frame: int, found: FoundObject, box: tuple[int, int, int, int]) -> str:
    """Return ``frame,id,left,top,width,height,confidence,-1,-1,-1``, where frames and pixels count from 1.

    The last three columns are world coordinates, which 2D tracking leaves at -1. An unknown confidence is 1.

    This is the layout of a tracker's result, also after ``gwm review``. It cannot serve as ground truth: in a
    ``gt.txt``, TrackEval reads column 7 as a flag, which drops rows below 1, and column 8 as a class, which -1 is not.
    """
    left, top, width, height = box
    score = 1 if found.confidence is None else round(found.confidence, 4)
    return f"{frame + 1},{found.id},{left + 1},{top + 1},{width},{height},{score},-1,-1,-1\n"


def _csv_row(frame: int, seconds: float, found: FoundObject, region: Region, has_kinds: bool) -> list[object]:
    """Return the values of ``_COLUMNS``. Frames and pixels count from 0, as in ``objects/`` and COCO."""
    geometry = (*region.xywh, *(round(float(axis.mean()), 2) for axis in region.pixels()), region.area)
    confidence = "" if found.confidence is None else round(found.confidence, 4)
    name = spreadsheet_text(found.name) if found.name else ""
    kind = [spreadsheet_text(found.kind) if found.kind else "", found.kind_confidence] if has_kinds else []
    return [frame, round(seconds, 4), found.id, *geometry, confidence, name, *kind]


def spreadsheet_text(name: str) -> str:
    """Prefix an apostrophe to a name that a spreadsheet could read as a formula, number, date or boolean.

    CSV quotes do not prevent these conversions. Month names depend on the locale ("mars 2" is a date in French), so
    every name with a digit is escaped. Some locales split rows at semicolons, so a formula after one is escaped too.
    """
    plain = name[0].isalpha() and not any(map(str.isnumeric, name)) and name.strip().lower() not in ("true", "false")
    return ("" if plain else "'") + _FORMULA_AFTER_SEPARATOR.sub("'", name)


class _JsonWriter:
    """Collects the run-length encoded masks of all objects, for COCO and for YouTube-VIS."""

    def __init__(self, item: FootageItem, classes: Mapping[str | None, int]) -> None:
        self._item = item
        self._classes = classes
        self._size = {"height": 0, "width": 0}
        self._names: list[str] = []
        self._masks: list[tuple[int, int, dict[str, Any]]] = []  # frame index, object id, mask

    def add(self, frame: Frame, regions: Mapping[int, Region], size: tuple[int, ...]) -> None:
        self._size = {"height": size[0], "width": size[1]}
        for number, region in regions.items():
            segmentation = {"size": size, "counts": coco_run_lengths(region, size)}
            mask = {"segmentation": segmentation, "bbox": region.xywh, "area": region.area}
            self._masks.append((len(self._names), number, mask))
        self._names.append(_file_name(self._item, frame))

    def write(self, folder: Path, kind: str, objects: Mapping[int, FoundObject]) -> None:
        """Write a document, one annotation at a time: a YouTube-VIS track has entries for all frames of the clip."""
        info = {"description": f"Objects that gwm segmented in {self._item.clip}", "version": "1.0"}
        head: dict[str, Any] = {"info": info, "licenses": []}
        if kind == "coco":
            head["images"] = [{"id": n, "file_name": name, **self._size} for n, name in enumerate(self._names, 1)]
        else:
            head["videos"] = [{"id": 1, "length": len(self._names), "file_names": self._names, **self._size}]
        with (folder / f"{kind}.json").open("w") as file:
            file.write(_compact(head).removesuffix("}") + ',"annotations":[')
            for place, annotation in enumerate(self._coco(objects) if kind == "coco" else self._ytvis(objects)):
                file.write(("," if place else "") + _compact(annotation))
            file.write(f'],"categories":{_compact(coco_categories(self._classes, "foreground"))}}}')

    def _coco(self, objects: Mapping[int, FoundObject]) -> Iterator[dict[str, Any]]:
        for place, (frame, number, mask) in enumerate(self._masks, 1):
            yield {
                "id": place,
                "image_id": frame + 1,
                "category_id": self._classes[objects[number].kind] + 1,
                "iscrowd": 0,
                "track_id": number,
                "attributes": {"track_id": number},  # where Datumaro, and therefore CVAT, looks for it
                **_metadata(objects[number]),
                **mask,
            }

    def _ytvis(self, objects: Mapping[int, FoundObject]) -> Iterator[dict[str, Any]]:
        tracks: dict[int, dict[int, dict[str, Any]]] = {number: {} for number in objects}
        for frame, number, mask in self._masks:
            tracks[number][frame] = mask
        for number, masks in tracks.items():
            category = self._classes[objects[number].kind] + 1
            track: dict[str, Any] = {**self._size, "id": number, "video_id": 1, "category_id": category, "iscrowd": 0}
            track |= _metadata(objects[number])
            for plural, single in (("segmentations", "segmentation"), ("bboxes", "bbox"), ("areas", "area")):
                track[plural] = [None] * len(self._names)
                for frame, mask in masks.items():
                    track[plural][frame] = mask[single]
            yield track


def _compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def _metadata(found: FoundObject) -> dict[str, float | str]:
    """Return the score and name of an object, if it has them."""
    facts = {"score": found.confidence, "name": found.name, "kind_confidence": found.kind_confidence}
    return {key: value for key, value in facts.items() if value is not None}


def _file_name(item: FootageItem, frame: Frame) -> str:
    if item.kind == "video":
        return f"{item.clip}/{frame.index:05d}.jpg"
    return f"{base_name(item.uri)}/{frame.source_name}" if item.kind == "frames" else frame.source_name

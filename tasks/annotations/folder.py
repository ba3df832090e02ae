"""Walks a folder of labels, also into its zip files, and reads each file by its format.

A file that cannot be read is reported, and does not keep the others from being used.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import Any

from defusedxml import ElementTree

from tasks.annotations.formats import read_coco, read_cvat, read_mask, read_mot, read_yolo
from tasks.annotations.listed import MAX_FILE_BYTES, ListedFrame, kind_named, path_of
from tasks.annotations.mot import CLASS_NAMES_FILE, cells_of
from tasks.base.documents import load_json, load_yaml
from tasks.base.errors import GwmError, InputError, printable
from tasks.base.settings import Settings
from tasks.base.text import decode_text
from tasks.footage.files import base_name, extension, list_folder, open_footage, reading
from tasks.footage.search import EXPORT_RECORDS, is_housekeeping, source_uri
from tasks.review.corrections import MAX_FILE_BYTES as MAX_CORRECTIONS_BYTES
from tasks.review.corrections import read_corrections
from tasks.segmentation.objects import OBJECT_FOLDER
from tasks.segmentation.results.relink import footage_of
from tasks.segmentation.results.result_folder import CORRECTIONS_FILE, RESULT_FILE
from tasks.storage.filesystems import fsspec_view
from tasks.storage.retries import is_transient

MAX_FRAMES = 50_000

EXPECTED = "a COCO, YOLO, MOT or CVAT export, a folder of masks, or results that were saved in gwm review"

_MASK_FOLDER = re.compile(r"masks?|annotations?|objects|gt|ground_?truth|segmentation\w*", re.IGNORECASE)
_IMAGE_FOLDER = re.compile(r"(jpeg)?images?|img1|frames", re.IGNORECASE)
_YOLO_NAMES = ("classes.txt", "obj.names")
_NO_LABELS = re.compile(
    r"(classes|labels|labelmap|train|val|valid|test|det|readme.*)\.txt|(notes|image_info.*)\.json", re.IGNORECASE
)
_MOT_FILES = ("gt.txt", "mot.txt")
_KINDS_FILE = "kinds.csv"
_MALFORMED = (ValueError, LookupError, TypeError, AttributeError, SyntaxError, OverflowError)


@dataclass(kw_only=True)
class LabelFolder:
    """What a folder of labels holds.

    Attributes:
        frames: in the natural order of their files.
        files: those that were read.
        videos, images: the footage among the labels.
        mask_folders: these are no footage, although they hold images.
        problems: a sentence for each file that is not used, which begins with that file.
    """

    uri: str
    frames: list[ListedFrame] = field(default_factory=list)
    files: set[str] = field(default_factory=set)
    videos: list[str] = field(default_factory=list)
    images: list[str] = field(default_factory=list)
    mask_folders: set[str] = field(default_factory=set)
    problems: list[str] = field(default_factory=list)


def read_label_folder(source: str) -> LabelFolder:
    """Read all labels in a folder or a zip file, or a single file with the footage beside it.

    Raises InputError if nothing is there, or if it lists more than ``MAX_FRAMES`` frames.
    """
    uri = source_uri(source)
    with reading(uri):
        filesystem, path = fsspec_view(uri)
        filesystem.invalidate_cache()
        exists, is_folder = filesystem.exists(path), filesystem.isdir(path)
    if not exists:
        raise InputError(f"no labels at {uri}: expected {EXPECTED}")
    if is_folder or extension(uri) == ".zip":
        return _Reader(uri, uri if is_folder else f"zip://::{uri}").read()
    return _Reader(uri.rpartition("/")[0], uri.rpartition("/")[0]).read(only=uri)


class _Reader:
    def __init__(self, uri: str, top: str) -> None:
        self._found = LabelFolder(uri=top)
        self._within = None if Settings().decode.follow_links else uri
        self._files = dict[PurePosixPath, str]()
        self._results = list[str]()
        self._walk(top, depth=0)

    def read(self, only: str | None = None) -> LabelFolder:
        found = self._found
        documents = [uri for uri in self._files.values() if self._is_document(uri) and only in (None, uri)]
        masks = [] if only else [uri for uri in found.images if self._is_mask(uri, is_alone=not documents)]
        found.images = sorted(set(found.images).difference(masks))
        found.mask_folders = {uri.rpartition("/")[0] for uri in masks if "::" not in uri}
        for uri in (*documents, *masks, *(() if only else self._results)):
            try:
                found.frames += list(self._frames_of(uri))
                found.files.add(uri)
            except (GwmError, *_MALFORMED) as error:
                if is_transient(error):
                    raise
                found.problems.append(printable(f"{uri}: {_cause(error)}"))
            if len(found.frames) > MAX_FRAMES:
                raise InputError(f"{found.uri} lists more than {MAX_FRAMES} frames: expected fewer, so keep a sample")
        return found

    def _walk(self, uri: str, depth: int) -> None:
        try:
            listing = list_folder(uri, self._within)
        except GwmError as error:
            if is_transient(error) or not depth:
                raise
            self._found.problems.append(printable(f"{uri}: {_cause(error)}"))
            return
        if RESULT_FILE in map(base_name, listing.others) and {"masks", "objects"} & {*map(base_name, listing.folders)}:
            self._results.append(uri)  # its exports are model-labelled
            return
        self._found.videos += listing.videos
        self._found.images += listing.images
        self._found.problems += [f"{each.source}: {each.detail}" for each in listing.rejected]
        self._files |= {path_of(each): each for each in listing.others}
        archives = [f"zip://::{each}" for each in listing.others if extension(each) == ".zip" and "::" not in each]
        for folder in (*listing.folders, *archives):
            if depth < 16 and not is_housekeeping(folder):  # a link may lead back to its parent
                self._walk(folder, depth + 1)

    def _is_document(self, uri: str) -> bool:
        name = base_name(uri)
        is_side_file = name in EXPORT_RECORDS or _NO_LABELS.fullmatch(name) or "ImageSets" in path_of(uri).parts
        return extension(uri) in (".json", ".xml", ".txt") and not is_side_file

    def _is_mask(self, uri: str, *, is_alone: bool) -> bool:
        """Go by the nearest folder with a telling name. Without one, PNG files are masks if nothing else is a label."""
        path = path_of(uri)
        if path.suffix.lower() != ".png" or path.with_suffix(".txt") in self._files:
            return False
        for folder in self._folders_of(uri):
            if _IMAGE_FOLDER.fullmatch(folder.name) or _MASK_FOLDER.fullmatch(folder.name):
                return not _IMAGE_FOLDER.fullmatch(folder.name)
        return is_alone and not self._results

    def _folders_of(self, uri: str) -> list[PurePosixPath]:
        """Return the folders that hold a file, from the nearest to that of the labels."""
        return [folder for folder in path_of(uri).parents if folder.is_relative_to(path_of(self._found.uri))]

    def _frames_of(self, uri: str) -> Iterable[ListedFrame]:
        if uri in self._results:
            return self._reviewed(uri)
        if extension(uri) == ".png":
            return [read_mask(self._bytes(uri), uri, base_name(uri))]
        if extension(uri) == ".txt":
            return self._table(uri)
        if extension(uri) == ".xml":
            if (root := ElementTree.fromstring(self._bytes(uri))).tag != "annotations":
                raise InputError(f"it begins with <{root.tag}>: expected CVAT's <annotations>, or export it as COCO")
            return read_cvat(root, uri)
        document = load_json(self._bytes(uri), base_name(uri), MAX_FILE_BYTES)
        if not (isinstance(document, dict) and {"images", "annotations"} <= document.keys()):
            raise InputError("it lacks COCO's images and annotations: export the labels as COCO, YOLO, MOT or CVAT")
        return read_coco(document, uri)

    def _table(self, uri: str) -> Iterable[ListedFrame]:
        """Read a text file of YOLO or MOT. One that does not begin with a number is no label."""
        text = self._text(uri)
        path = path_of(uri)
        first = next((line.strip() for line in text.splitlines() if line.strip()), "0")
        if path.name.lower() in _MOT_FILES or (first[0].isdigit() and re.search("[,;]", first) and cells_of(first)[6:]):
            names, kinds = (self._files.get(path.with_name(name)) for name in (CLASS_NAMES_FILE, _KINDS_FILE))
            rows = csv.DictReader(self._text(kinds).splitlines()) if kinds else ()
            return read_mot(text, uri, self._lines(names), {int(row["id"]): row["kind"] for row in rows})
        if not first[0].isdigit():
            return ()
        settings = next((self._yolo[each] for each in self._folders_of(uri) if each in self._yolo), {})
        listed = settings.get("names") or {}
        classes = {int(n): name for n, name in (listed.items() if isinstance(listed, dict) else enumerate(listed))}
        return [read_yolo(text, uri, path.name, classes, is_pose="kpt_shape" in settings)]

    @cached_property
    def _yolo(self) -> dict[PurePosixPath, Mapping[str, Any]]:
        """The settings of the YOLO files below each folder."""
        settings = dict[PurePosixPath, Mapping[str, Any]]()
        for path, uri in self._files.items():
            if path.name in _YOLO_NAMES:
                settings.setdefault(path.parent, {"names": self._lines(uri)})
            elif path.suffix in (".yaml", ".yml"):
                document = load_yaml(self._text(uri), uri, as_text=True)
                settings |= {path.parent: document} if isinstance(document, dict) and "names" in document else {}
        return settings

    def _reviewed(self, result: str) -> Iterator[ListedFrame]:
        """Yield the locked frames of a saved result; if it has none, all frames, for which saving it vouches."""
        filesystem, path = fsspec_view(result)
        record = load_json(self._bytes(_inside(result, RESULT_FILE)), RESULT_FILE, MAX_FILE_BYTES)
        review = record.get("review") or {}
        if filesystem.exists(f"{path}/{CORRECTIONS_FILE}"):
            content = self._bytes(_inside(result, CORRECTIONS_FILE), MAX_CORRECTIONS_BYTES)
            if [each.id for each in read_corrections(content, CORRECTIONS_FILE)[0]] != review.get("corrections"):
                self._found.problems.append(f"{result}: its latest corrections are not saved: save them in gwm review")
        if not review:
            return
        is_video = record["num_frames"] > 1
        footage = footage_of(Path(result)) if is_video and "://" not in result else None
        kinds = {each["id"]: kind_named(each.get("name") or each.get("kind")) for each in record["objects"]}
        name = base_name(record["source"])
        for frame in review.get("confirmed_frames") or range(record["num_frames"]):
            listed = read_mask(self._bytes(_inside(result, f"{OBJECT_FOLDER}/{frame:05d}.png")), result, name)
            objects = tuple(replace(each, kind=kinds.get(each.track)) for each in listed.objects)
            listed = replace(listed, objects=objects)
            yield replace(listed, name=f"{name}/frame", frame=frame, footage=footage) if is_video else listed

    def _lines(self, uri: str | None) -> list[str]:
        return self._text(uri).strip().splitlines() if uri else []

    def _text(self, uri: str) -> str:
        return decode_text(self._bytes(uri), base_name(uri))

    def _bytes(self, uri: str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
        with open_footage(uri, self._within) as stream, reading(uri):
            content = stream.read(max_bytes + 1)
        if len(content) > max_bytes:
            raise InputError(f"it has more than {max_bytes >> 20} MB: expected less, so export fewer frames")
        return content


def _inside(folder: str, name: str) -> str:
    first, link, archive = folder.partition("::")
    return f"{first.rstrip('/')}/{name}{link}{archive}"


def _cause(error: Exception) -> str:
    if isinstance(error, GwmError):
        return str(getattr(error, "detail", error))
    what = f"it lacks the entry {error}" if isinstance(error, KeyError) else f"it is malformed ({error})"
    return f"{what}: expected the file as a labelling tool exports it"

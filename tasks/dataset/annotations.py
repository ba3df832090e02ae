"""The frames that people have labelled, stored in ``<dataset>/labels``. In the code, their labels are *annotations*.

::

    labels/<content>-<hash>.json    all labelled frames of a version, with their objects
    labels/frames/*.parquet         the excerpts that hold these frames, as shards without optical flow

Both kinds of file are immutable. A property of the frames table names the list of a version, so labels are versioned
together with the footage. They have excerpts of their own, whatever the frames table keeps of a video.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache

import cv2
import numpy as np
from pydantic import BaseModel, ConfigDict

from model.masks.boxes import Boxes, boxes_of
from model.masks.regions import Region, regions_in
from model.masks.shapes import Ids, Mask
from model.metrics.detection import BoxMatch, match_detections
from tasks.base.errors import DatasetError
from tasks.base.release import VERSION, refuse_newer
from tasks.dataset.catalog import LABELS_PROPERTY, METADATA_KEY, totals
from tasks.dataset.entries import read_entries
from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot, StoredClip
from tasks.dataset.tables import FRAMES_TABLE, commit_properties, open_table, retry_commit, table_uri
from tasks.dataset.windows import Window
from tasks.storage.location import Location, location
from tasks.storage.retries import with_retries

_FORMAT = 1


@dataclass(frozen=True, kw_only=True)
class Annotation:
    """An object that a person has marked.

    Attributes:
        box: left, top, right and bottom, as fractions of the frame's width and height.
        outline: its mask within the box, as a PNG file; None if it has only a box.
        kind: the name of its class.
        track: its id in the clip.
        is_ignored: the box is neither an object nor background, as that of a crowd.
    """

    box: tuple[float, float, float, float]
    outline: bytes | None = None
    kind: str | None = None
    track: int | None = None
    is_ignored: bool = False

    @classmethod
    def of_region(
        cls, region: Region, size: tuple[int, ...], *, kind: str | None = None, track: int | None = None
    ) -> Annotation:
        """Return the annotation of some pixels in a frame of ``size`` (rows, columns)."""
        left, top, width, height = region.xywh
        box = (left / size[1], top / size[0], (left + width) / size[1], (top + height) / size[0])
        outline = cv2.imencode(".png", region.mask.astype(np.uint8), [cv2.IMWRITE_PNG_BILEVEL, 1])[1].tobytes()
        return cls(box=box, outline=outline, kind=kind, track=track)

    def mask(self) -> Mask | None:
        """Return the decoded outline."""
        if self.outline is None:
            return None
        return np.asarray(cv2.imdecode(np.frombuffer(self.outline, np.uint8), cv2.IMREAD_GRAYSCALE), bool)


def boxes_px(objects: Iterable[Annotation], size: tuple[int, ...]) -> Boxes:
    """Return the boxes in pixels of a frame of ``size`` (rows, columns)."""
    return np.reshape([each.box for each in objects], (-1, 4)) * np.tile(size[1::-1], 2)


def match_annotations(objects: Sequence[Annotation], ids: Ids) -> tuple[list[int], BoxMatch]:
    """Return the ids of a predicted label map, and how their boxes match the labelled objects of its frame."""
    regions = regions_in(ids)
    is_ignored = np.array([each.is_ignored for each in objects], bool)
    return list(regions), match_detections(boxes_px(objects, ids.shape), is_ignored, boxes_of(regions.values()))


@dataclass(frozen=True, kw_only=True)
class AnnotatedFrame:
    """A frame in which a person has marked all objects.

    Attributes:
        excerpt: the frames around it. A photo is an excerpt of one frame.
        index: its position in the excerpt.
        frame, seconds: its position and its time in the footage.
        file: where the labels came from.
        entry: a hash of what that file says about the frame.
        is_held_out: the gate scores it, and no model is trained on it. This never changes.
    """

    excerpt: StoredClip
    index: int
    frame: int
    seconds: float
    objects: tuple[Annotation, ...]
    file: str
    entry: str
    is_held_out: bool = False

    def __str__(self) -> str:
        return f"{self.excerpt.clip}, frame {self.frame}" if self.excerpt.num_frames > 1 else self.excerpt.clip

    @property
    def key(self) -> tuple[str, int]:
        """Identifies the frame."""
        return self.excerpt.video_id, self.frame


class _Head(BaseModel):
    format: int = _FORMAT
    release: str = VERSION


class _Record(_Head):
    model_config = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")

    frames: tuple[AnnotatedFrame, ...]


def labels_folder(dataset_uri: str) -> Location:
    """Return the folder of a dataset's labels. To the readers and writers of shards, it is a dataset itself."""
    return location(dataset_uri) / "labels"


def read_annotations(dataset: DatasetSnapshot) -> tuple[AnnotatedFrame, ...]:
    """Return the labelled frames of a version, sorted by ``key``. Raises DatasetError if their list is damaged."""
    return _read(dataset.uri, dataset.labels)


@lru_cache(maxsize=2)  # the name holds the hash of the content
def _read(dataset_uri: str, name: str | None) -> tuple[AnnotatedFrame, ...]:
    if name is None:
        return ()
    file = labels_folder(dataset_uri) / f"{name}.json"
    content = with_retries(file.read_bytes) if with_retries(file.exists) else b""
    if not name.endswith(_digest(content)):
        raise DatasetError(f"{file.uri} is missing or damaged: restore it from a backup, or ingest into a new dataset")
    head = _Head.model_validate_json(content)
    refuse_newer(head.format, _FORMAT, file.uri, head.release)
    return _Record.model_validate_json(content).frames


def by_excerpt(dataset_uri: str, frames: Iterable[AnnotatedFrame]) -> dict[Window, list[AnnotatedFrame]]:
    """Group labelled frames by their excerpts, each of which is one window."""
    pin = DatasetPin(uri=labels_folder(dataset_uri).uri, version=0)
    groups = dict[Window, list[AnnotatedFrame]]()
    for each in frames:
        window = Window(dataset=pin, clip=each.excerpt, frames=range(each.excerpt.num_frames))
        groups.setdefault(window, []).append(each)
    return groups


def publish_annotations(
    dataset_uri: str, update: Callable[[Sequence[AnnotatedFrame]], Iterable[AnnotatedFrame]]
) -> int:
    """Replace the labelled frames by ``update`` of them, and return the version that has the result.

    Nothing is committed if they stay the same. Safe with concurrent writers.
    """
    uri = table_uri(dataset_uri, FRAMES_TABLE)

    def commit() -> int:
        table = open_table(uri)
        before = _read(location(dataset_uri).uri, table.metadata().configuration.get(LABELS_PROPERTY))
        frames = tuple(sorted(update(before), key=lambda each: each.key))
        if frames == before:
            return table.version()
        content = _Record(frames=frames).model_dump_json().encode()
        name = f"{_digest(repr([(each.key, each.objects) for each in frames]).encode())}-{_digest(content)}"
        (labels_folder(dataset_uri) / f"{name}.json").write_bytes(content)
        properties = commit_properties({METADATA_KEY: totals(read_entries(table, uri))})
        table.alter.set_table_properties({LABELS_PROPERTY: name}, False, commit_properties=properties)
        return table.version()

    return retry_commit(commit, uri)


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:16]

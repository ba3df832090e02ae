"""Finds the footage of listed frames by their names. What fits none, or several, is reported and left out.

==========================================  ====================================================================
a listed frame                              is
==========================================  ====================================================================
``CLIP_1a2b3c4d_000012.jpg``                that frame of the dataset's clip, as the project's exports name it
a number, ``frame_000012`` or ``00012``     that frame of the clip that its file is named after, or is beside
any other name                              the image of that name, with any extension
==========================================  ====================================================================

Only CVAT's ``frame_`` is known to count from 0. So a bare number means an image of that name, if there is one.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Container, Iterable, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import NamedTuple, TypeVar

from tasks.annotations.folder import LabelFolder
from tasks.annotations.listed import ListedFrame, path_of
from tasks.base.errors import FootageError, InputError, printable
from tasks.base.text import plural
from tasks.dataset.snapshot import StoredClip
from tasks.footage.files import IMAGE_EXTENSIONS, VIDEO_EXTENSIONS, list_images
from tasks.footage.search import FootageItem, is_davis_sequence

_EXPORTED = re.compile(r"(.+)_([0-9a-f]{8})_(\d{6,})")
_NUMBERED = re.compile(r"(frame_)?(\d+)")
_LAYOUT_FOLDER = re.compile(
    r"gt|masks?|labels?|annotations?|objects|segmentation\w*|images?|default|train|val|valid|test|obj_\w+_data",
    re.IGNORECASE,
)
"""A folder that a format prescribes, whose name says nothing about the footage."""
_MOT_FRAMES = "img1"

_Value = TypeVar("_Value")

Footage = FootageItem | StoredClip


class Place(NamedTuple):
    """A frame of some footage, from 0."""

    footage: Footage
    frame: int


class Problems:
    """Collects why frames are left out, as one sentence for each file and cause.

    ``settled`` has the digests of the frames that a dataset holds already, whose footage may be gone by now.
    """

    def __init__(self, sentences: Iterable[str] = (), settled: Container[str] = ()) -> None:
        self._settled = settled
        self._sentences = list(sentences)
        self._frames = defaultdict[tuple[str, str], list[ListedFrame]](list)

    def add(self, listed: ListedFrame, cause: object) -> None:
        """Record that a frame is not used."""
        if listed.digest not in self._settled:
            self._frames[listed.file, str(getattr(cause, "detail", cause))].append(listed)

    def sentences(self) -> list[str]:
        """Return all, each beginning with its file."""
        sentences = list(self._sentences)
        for (file, cause), (first, *others) in self._frames.items():
            more = f" and {plural(len(others), 'other frame')}" if others else ""
            sentences.append(printable(f"{file}, {first}{more}: {cause}"))
        return sentences


def match_frames(
    frames: Iterable[ListedFrame], catalogue: Catalogue, problems: Problems
) -> dict[Footage, dict[int, ListedFrame]]:
    """Return the listed frames of each footage. Of two that differ about a frame, the later one counts."""
    matched = defaultdict[Footage, dict[int, ListedFrame]](dict)
    for listed in frames:
        try:
            footage, frame = catalogue.find(listed)
        except InputError as error:
            problems.add(listed, error)
            continue
        if (earlier := matched[footage].get(frame)) and earlier.objects != listed.objects:
            problems.add(earlier, f"{listed.file} labels the same frame, and is used instead")
        matched[footage][frame] = listed
    return {footage: _without_filler(own, problems) for footage, own in matched.items()}


def _without_filler(frames: dict[int, ListedFrame], problems: Problems) -> dict[int, ListedFrame]:
    """Drop the empty frames of a tool that lists every frame of a video, although only single ones were labelled."""
    empty = {frame for frame, listed in frames.items() if not listed.objects}
    labelled = frames.keys() - empty
    single = [frame for frame in labelled if frame + 1 in empty and (frame - 1 in empty or not frame)]
    if 2 * len(single) <= len(labelled):
        return frames
    for frame in sorted(empty):
        problems.add(frames[frame], "not used as empty, because the labelled objects exist in single frames only")
    return {frame: frames[frame] for frame in sorted(labelled)}


class Catalogue:
    """The footage that labels may refer to: what lies among them, ``footage``, and a dataset's ``stored`` clips."""

    def __init__(self, labels: LabelFolder, footage: Iterable[FootageItem], stored: Iterable[StoredClip] = ()) -> None:
        self._root = path_of(labels.uri)
        self._stored = {(clip.clip, clip.video_id[:8]): clip for clip in stored}
        self._clips = defaultdict[str, list[tuple[PurePosixPath, FootageItem]]](list)
        self._clips_in = defaultdict[PurePosixPath, list[FootageItem]](list)
        self._images = defaultdict[str, list[tuple[PurePosixPath, Place]]](list)
        own = [FootageItem(uri=uri, clip=path_of(uri).stem, kind="video") for uri in labels.videos]
        for folder in sorted({_folder_of(uri) for uri in labels.images}):
            if (path := path_of(folder)).name == _MOT_FRAMES or is_davis_sequence(folder):
                own.append(FootageItem(uri=folder, clip=_clip_path(path).name, kind="frames"))
        items = {item.uri: item for item in (*own, *footage)}
        for item in items.values():
            self._add(item)
        known = {path for each in self._images.values() for path, _ in each}
        for uri in (uri for uri in labels.images if path_of(uri) not in known):
            self._add(FootageItem(uri=uri, clip=path_of(uri).stem, kind="image"))

    def _add(self, item: FootageItem) -> None:
        path = path_of(item.uri)
        if item.kind != "image":
            for name in {_key(item.clip), _key(_clip_path(path).name)}:
                self._clips[name].append((path, item))
            self._clips_in[path.parent].append(item)
        with suppress(FootageError):  # the source of a stored video may be gone
            images = (
                list_images(item.uri, item.within) if item.kind == "frames" else [item.uri] * (item.kind == "image")
            )
            for position, uri in enumerate(images):
                self._images[_key(path_of(uri).name)].append((path_of(uri), Place(item, position)))

    def find(self, listed: ListedFrame) -> Place:
        """Return the place of a listed frame. Raises InputError if it has none, or several."""
        name = PurePosixPath(listed.name or "frame")
        stem = _stem(name.name)
        if listed.frame is not None:
            if clip := listed.footage or self._clip_of(listed, name):
                return Place(clip, listed.frame)
        elif (exported := _EXPORTED.fullmatch(stem)) and (stored := self._stored.get((exported[1], exported[2]))):
            return Place(stored, int(exported[3]))
        elif not (numbered := _NUMBERED.fullmatch(stem)):
            if place := _nearest(self._images[_key(stem)], listed):
                return place
            raise InputError("no image has this name: put it beside the labels, or into the footage")
        else:
            clip = self._clip_of(listed, name)
            is_video = clip is not None and clip.kind == "video"
            images = [each for each in self._images[_key(stem)] if self._may_show(*each, listed, clip)]
            if images and not (is_video and numbered[1]):
                return _nearest(images, listed) or images[0][1]
            if clip and is_video:
                return Place(clip, int(numbered[2]))
        raise InputError(
            "no footage fits it: put the labels into a folder that is named like their video, or beside it"
        )

    def _may_show(self, path: PurePosixPath, place: Place, listed: ListedFrame, clip: FootageItem | None) -> bool:
        """Return whether an image with a frame's number can be that frame, since many clips have such a file."""
        if clip and clip.kind == "frames":
            return place.footage == clip
        folder = PurePosixPath(listed.name).parent.name
        if folder and not _LAYOUT_FOLDER.fullmatch(folder):
            return path.parent.name == folder
        owner = self._owner(listed)
        return path.is_relative_to(owner) or (clip is None and (owner == self._root or owner.name in path.parts))

    def _owner(self, listed: ListedFrame) -> PurePosixPath:
        """Return the nearest folder of a file that is no part of a format's layout."""
        folders = path_of(listed.file).parents
        return next((it for it in folders if it == self._root or not _LAYOUT_FOLDER.fullmatch(it.name)), self._root)

    def _clip_of(self, listed: ListedFrame, name: PurePosixPath) -> FootageItem | None:
        file = path_of(listed.file)
        stated = [part for part in reversed(name.parent.parts) if not _LAYOUT_FOLDER.fullmatch(part)]
        own_name = [] if _NUMBERED.fullmatch(file.stem) else [file.stem]
        if clip := self._named([*stated, *own_name], listed):
            return clip
        if len(beside := self._clips_in[self._owner(listed)]) == 1 and not stated:
            return beside[0]
        return (
            None if stated else self._named([it.name for it in file.parents if it.is_relative_to(self._root)], listed)
        )

    def _named(self, names: Sequence[str], listed: ListedFrame) -> FootageItem | None:
        return next((_nearest(clips, listed) for name in names if (clips := self._clips.get(_key(name)))), None)


def _nearest(candidates: Sequence[tuple[PurePosixPath, _Value]], listed: ListedFrame) -> _Value | None:
    """Return the candidate that shares the most folders with a listed frame; raises InputError if several do."""
    file = path_of(listed.file)
    folders = {*file.parent.parts, *PurePosixPath(listed.name).parent.parts}

    def affinity(path: PurePosixPath) -> tuple[int, int]:
        return len(folders.intersection(path.parent.parts)), len(set(path.parents) & set(file.parents))

    ranked = sorted(candidates, key=lambda each: affinity(each[0]), reverse=True)
    if len(ranked) > 1 and affinity(ranked[0][0]) == affinity(ranked[1][0]):
        raise InputError(f"both {ranked[0][0]} and {ranked[1][0]} fit it: put the labels beside their footage")
    return ranked[0][1] if ranked else None


def _folder_of(uri: str) -> str:
    first, link, archive = uri.partition("::")
    return first.rpartition("/")[0] + link + archive


def _clip_path(path: PurePosixPath) -> PurePosixPath:
    return path.parent if path.name == _MOT_FRAMES else path


def _stem(name: str) -> str:
    stem, dot, ending = name.rpartition(".")
    return stem if f"{dot}{ending}".lower() in VIDEO_EXTENSIONS | IMAGE_EXTENSIONS | {".txt"} else name


def _key(name: str) -> str:
    return _stem(name).casefold()

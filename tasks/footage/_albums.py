"""Tells a folder of unrelated photos from the frames of a video, a burst or a time lapse."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import groupby

from model.masks import Image
from tasks.errors import FootageError
from tasks.footage._discovery import Discovery, count_extensions
from tasks.footage._files import base_name, list_images
from tasks.footage._names import clip_names
from tasks.footage._search import FootageItem, is_davis_sequence
from tasks.footage._shots import show_same_scene
from tasks.footage._stacks import ImageInspector, find_stacks

_NUM_SAMPLED = 13  # consecutive images
_SIDE_PX = 128
_NUMBER = re.compile(r"\d+")

# Fractions of the sampled images that must begin a new scene.
_MIN_NEW_TO_SPLIT = 1 / 6  # people take a subject several times
_MIN_NEW_TO_SKIP = 0.51  # with fewer, an ingest still finds motion between the cuts


def find_albums(items: Iterable[FootageItem]) -> set[str]:
    """Return the URIs of the image folders in which most images show a new scene, or have a new shape.

    A folder that cannot be read, or has one image, is no album, so that decoding it reports the reason.
    """
    with ImageInspector() as inspector:
        return {
            item.uri
            for item in filter(_may_be_album, items)
            if _has_new_scenes(_images_of(item), item.within, inspector, _MIN_NEW_TO_SKIP)
        }


def split_albums(found: Discovery) -> Discovery:
    """Return a discovery in which each photo of an album, and each one beside videos, is a clip of its own.

    Its hint names the folders of images that remain one clip.
    """
    items = dict[str, FootageItem]()
    beside = list[FootageItem]()
    with ImageInspector() as inspector:
        for item in found.items:
            is_album = _may_be_album(item) and _are_photos(images := _images_of(item), item.within, inspector)
            items |= {each.uri: each for each in (_photos(images, item.within) if is_album else [item])}
        for images, within in found._beside_videos:
            if len(images) <= _NUM_SAMPLED or _are_photos(images, within, inspector):  # or else a video's frames
                beside += _photos(images, within)
    items |= {each.uri: each for each in beside}
    names = clip_names(items)
    return replace(
        found,
        items=tuple(replace(item, clip=names[uri]) for uri, item in items.items()),
        ignored_files=dict(Counter(found.ignored_files) - Counter(count_extensions(each.uri for each in beside))),
        hint=found.hint or _sequence_hint([item.uri for item in items.values() if _may_be_album(item)]),
        _beside_videos=(),
    )


def interleaved_series(item: FootageItem) -> list[str]:
    """Return the globs of a folder's series of images if each number has several, such as a frame and its mask."""
    frames = [list(same) for _, same in groupby(map(base_name, _images_of(item)), _NUMBER.findall)]
    shared = [frame for frame in frames if len(frame) > 1]
    if len(shared) <= max(1, len(frames) / 2):
        return []
    return [_NUMBER.sub("*", name) for name in shared[0]]


def _may_be_album(item: FootageItem) -> bool:
    return item.kind == "frames" and not is_davis_sequence(item.uri)


def _images_of(item: FootageItem) -> Sequence[str]:
    try:
        return list_images(item.uri, item.within)
    except FootageError:  # decoding reports the reason
        return ()


def _photos(images: Sequence[str], within: str | None) -> list[FootageItem]:
    stacks = find_stacks((uri, within) for uri in images)
    return [FootageItem(uri=uri, clip="", kind="video" if uri in stacks else "image", within=within) for uri in images]


def _are_photos(images: Sequence[str], within: str | None, inspector: ImageInspector) -> bool:
    """The frames of a clip are several, have numbers in their names, and show few scenes."""
    num_unnumbered = sum(not _NUMBER.search(base_name(uri)) for uri in images)
    if len(images) == 1 or 2 * num_unnumbered > len(images):
        return True
    return _has_new_scenes(images, within, inspector, _MIN_NEW_TO_SPLIT)


def _has_new_scenes(images: Sequence[str], within: str | None, inspector: ImageInspector, min_fraction: float) -> bool:
    """A scene that returns, as a trail camera's does by day and by night, counts once."""
    sample = images[max(0, len(images) - _NUM_SAMPLED) // 2 :][:_NUM_SAMPLED]
    scenes = list[Image]()  # the latest image of each, the most recent first
    for uri in sample:
        if (image := inspector.thumbnail(uri, within, _SIDE_PX)) is None:
            continue
        same = next((each for each in scenes if each.shape == image.shape and show_same_scene(each, image)), None)
        scenes = [image, *(each for each in scenes if each is not same)]
        if len(scenes) > 1 and len(scenes) - 1 >= min_fraction * (len(sample) - 1):
            return True
    return False


def _sequence_hint(folders: Sequence[str]) -> str | None:
    if not folders:
        return None
    others = f", and so are those of {len(folders) - 1} more" if len(folders) > 1 else ""
    return (
        f"the images of the folder {base_name(folders[0])} look alike, so they are one clip{others}: "
        f"for a result per photo, name the files, as in '{folders[0]}/*'"
    )

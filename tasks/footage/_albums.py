"""Tells a folder of unrelated photos from the frames of a video, a burst or a time lapse."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace
from itertools import groupby, pairwise

from tasks.errors import FootageError
from tasks.footage._discovery import Discovery
from tasks.footage._files import base_name, list_images
from tasks.footage._names import clip_names
from tasks.footage._search import DAVIS_FRAMES, FootageItem
from tasks.footage._shots import show_same_scene
from tasks.footage._stacks import ImageInspector

_NUM_PAIRS = 7
_SIDE_PX = 128
_NUMBER = re.compile(r"\d+")


def find_albums(items: Iterable[FootageItem]) -> set[str]:
    """Return the URIs of the image folders in which most neighbouring images differ in their scene or shape.

    A folder that cannot be read, or has one image, is no album, so that decoding it reports the reason.
    """
    folders = (item for item in items if item.kind == "frames" and f"/{DAVIS_FRAMES}/" not in item.uri)
    with ImageInspector() as inspector:
        return {item.uri for item in folders if _is_album(item, inspector)}


def split_albums(found: Discovery) -> Discovery:
    """Return a discovery in which each photo of an album is a clip of its own."""
    if not (albums := find_albums(found.items)):
        return found
    items = dict[str, FootageItem]()
    for item in found.items:
        if item.uri in albums:
            photos = list_images(item.uri, item.within)
            items |= {uri: FootageItem(uri=uri, clip="", kind="image", within=item.within) for uri in photos}
        else:
            items[item.uri] = item
    names = clip_names(items)
    return replace(found, items=tuple(replace(item, clip=names[uri]) for uri, item in items.items()))


def interleaved_series(item: FootageItem) -> list[str]:
    """Return the globs of a folder's series of images if each number has several, such as a frame and its mask."""
    try:
        names = [base_name(uri) for uri in list_images(item.uri, item.within)]
    except FootageError:  # decoding reports the reason
        return []
    frames = [list(same) for _, same in groupby(names, _NUMBER.findall)]
    shared = [frame for frame in frames if len(frame) > 1]
    if len(shared) <= max(1, len(frames) / 2):
        return []
    return [_NUMBER.sub("*", name) for name in shared[0]]


def _is_album(item: FootageItem, inspector: ImageInspector) -> bool:
    try:
        images = list_images(item.uri, item.within)
    except FootageError:
        return False
    pairs = list(pairwise(images))
    sample = pairs[:: max(1, len(pairs) // _NUM_PAIRS)][:_NUM_PAIRS]
    num_related = 0
    for pair in sample:
        first, second = (inspector.thumbnail(uri, item.within, _SIDE_PX) for uri in pair)
        num_related += (
            first is None or second is None or (first.shape == second.shape and show_same_scene(first, second))
        )
        if 2 * num_related >= len(sample):
            return False
    return bool(sample)

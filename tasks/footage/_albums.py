"""Tells a folder of unrelated photos from the frames of a video, a burst or a time lapse."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise

from tasks.errors import FootageError
from tasks.footage._files import list_images
from tasks.footage._search import DAVIS_FRAMES, FootageItem
from tasks.footage._shots import show_same_scene
from tasks.footage._stacks import ImageInspector

_NUM_PAIRS = 7
_SIDE_PX = 128


def find_albums(items: Iterable[FootageItem]) -> set[str]:
    """Return the URIs of the image folders in which most neighbouring images show different scenes.

    A folder that cannot be read, or has one image, is no album, so that decoding it reports the reason.
    """
    folders = (item for item in items if item.kind == "frames" and f"/{DAVIS_FRAMES}/" not in item.uri)
    with ImageInspector() as inspector:
        return {item.uri for item in folders if _is_album(item, inspector)}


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
        num_related += first is None or second is None or show_same_scene(first, second)
        if 2 * num_related >= len(sample):
            return False
    return bool(sample)

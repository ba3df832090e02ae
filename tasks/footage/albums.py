"""Tells a folder of unrelated photos from the frames of a video, a burst or a time lapse.

The images are divided into runs of one scene, whose number and lengths decide.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import lru_cache
from itertools import groupby, pairwise
from typing import NamedTuple

from tasks.base.errors import FootageError
from tasks.footage.discovery import Discovery, clip_names, count_extensions, find_stacks
from tasks.footage.files import base_name, list_images, range_of, range_uri, whole_uri
from tasks.footage.images import DecodedFile, ImageDecoder
from tasks.footage.search import FootageItem, is_davis_sequence
from tasks.footage.shots import show_same_scene

MIN_CLIP_IMAGES = 13
"""A shorter run among photos is a few shots of one subject."""

_MAX_SHOTS = 6  # people take a subject several times
_MAX_PHOTO_FRACTION = 0.02  # of the frames of a clip, which may have title cards and blurred pans
_NUM_RECENT_SCENES = 3
_MAX_COMPARED_IMAGES = 1000  # of a longer folder, only about as many are decoded while its scene stays the same
_SIDE_PX = 128
_NUMBER = re.compile(r"\d+")
_NUM_SAMPLED_PAIRS = 12
_MIN_NEW_TO_SKIP = 0.51  # of the sampled pairs, that begin a new scene; with fewer, an ingest still finds motion


class Run(NamedTuple):
    """Consecutive images of one size that show one scene.

    ``scene`` is the position of its first image in the folder. It and ``size`` are None if an image cannot be decoded.
    """

    positions: range
    scene: int | None
    size: tuple[int, ...] | None


def find_runs(thumbnail: Callable[[int], DecodedFile | None], num_images: int) -> list[Run]:
    """Return the runs in order. A scene may return, as a trail camera's does by day and by night."""
    stride = min(1 + num_images // _MAX_COMPARED_IMAGES, MIN_CLIP_IMAGES)

    def starts(first: int, last: int) -> Iterator[int]:
        if first == last or (last - first <= stride and _are_alike(thumbnail(first), thumbnail(last))):
            return
        if last - first == 1:
            yield last
        else:
            yield from starts(first, (first + last) // 2)
            yield from starts((first + last) // 2, last)

    def edges() -> Iterator[int]:
        yield 0
        yield from starts(0, num_images - 1)
        yield num_images

    runs = list[Run]()
    recent = dict[int, DecodedFile]()  # the latest image of each scene, the most recent last
    for start, stop in pairwise(edges()) if num_images else ():
        first, last = thumbnail(start), thumbnail(stop - 1)
        if first is None or last is None:
            runs.append(Run(range(start, stop), None, None))
            continue
        scene = next((each for each in reversed(recent) if _are_alike(recent[each], first)), start)
        recent = {each: recent[each] for each in list(recent)[-_NUM_RECENT_SCENES:] if each != scene} | {scene: last}
        runs.append(Run(range(start, stop), scene, first.size))
    return runs


def are_frames(runs: Sequence[Run]) -> bool:
    """Return whether all images are one clip: they have one size, and hardly any scene has only a few of them."""
    readable = [run for run in runs if run.scene is not None]
    if len({run.size for run in readable}) > 1:
        return False
    counts = Counter(run.scene for run in readable for _ in run.positions)
    if counts.total() <= MIN_CLIP_IMAGES:
        return len(counts) <= 1 or (len(counts) - 1) * _MAX_SHOTS < counts.total() - 1
    photos = [count for count in counts.values() if count <= _MAX_SHOTS]
    is_flash = len(readable) == 3 and readable[0].scene == readable[2].scene
    if len(photos) == 1 and (photos[0] > 1 or is_flash):  # or a change of light
        return True
    return sum(photos) <= _MAX_PHOTO_FRACTION * counts.total()


def _are_alike(first: DecodedFile | None, second: DecodedFile | None) -> bool:
    if first is None or second is None:
        return False
    return first.size == second.size and show_same_scene(first.image, second.image)


def find_albums(items: Iterable[FootageItem]) -> set[str]:
    """Return the URIs of the image folders in which most images show a new scene, or have a new size.

    A folder that cannot be read, or has one image, is no album, so that decoding it reports the reason.
    """
    with ImageDecoder() as decoder:
        return {item.uri for item in filter(_may_be_album, items) if _has_new_scenes(item, decoder)}


def split_albums(found: Discovery) -> Discovery:
    """Return a discovery in which each photo of an album, and each one beside videos, is a clip of its own.

    A long run of similar images among them is one clip. The hint names the images that are one clip.
    """
    items = list[FootageItem]()
    with ImageDecoder() as decoder:
        for item in found.items:
            items += _split(item, decoder) if _may_be_album(item) else [item]
        for folder, (images, within) in found.beside_videos.items():
            items += _beside_videos(FootageItem(uri=folder, clip="", kind="frames", within=within), images, decoder)
    unique = {item.uri: item for item in items}
    names = clip_names(unique)
    beside = count_extensions(uri for images, _ in found.beside_videos.values() for uri in images)
    sequences = [uri for uri, item in unique.items() if item.kind == "frames" and not is_davis_sequence(uri)]
    return replace(
        found,
        items=tuple(replace(item, clip=names[uri]) for uri, item in unique.items()),
        ignored_files=dict(Counter(found.ignored_files) - Counter(beside)),
        hint=found.hint or _sequence_hint(sequences),
        beside_videos={},
    )


def interleaved_series(item: FootageItem) -> list[str]:
    """Return the globs of a folder's series of images if each number has several, such as a frame and its mask."""
    frames = [list(same) for _, same in groupby(map(base_name, _images_of(item)), _NUMBER.findall)]
    shared = [frame for frame in frames if len(frame) > 1]
    if len(shared) <= max(1, len(frames) / 2):
        return []
    return [_NUMBER.sub("*", name) for name in shared[0]]


def _may_be_album(item: FootageItem) -> bool:
    return item.kind == "frames" and not is_davis_sequence(item.uri) and not range_of(item.uri)


def _images_of(item: FootageItem) -> Sequence[str]:
    try:
        return list_images(item.uri, item.within)
    except FootageError:  # decoding reports the reason
        return ()


def _photos(images: Sequence[str], within: str | None) -> list[FootageItem]:
    stacks = find_stacks((uri, within) for uri in images)
    return [FootageItem(uri=uri, clip="", kind="video" if uri in stacks else "image", within=within) for uri in images]


def _split(folder: FootageItem, decoder: ImageDecoder) -> list[FootageItem]:
    images = _images_of(folder)
    if len(images) == 1 or _are_unnumbered(images):
        return _photos(images, folder.within)
    runs = _runs(images, folder.within, decoder)
    return [folder] if are_frames(runs) else _clips(folder, images, runs)


def _beside_videos(folder: FootageItem, photos: Sequence[str], decoder: ImageDecoder) -> Iterator[FootageItem]:
    if len(photos) < MIN_CLIP_IMAGES or _are_unnumbered(photos) or not (listed := _images_of(folder)):
        yield from _photos(photos, folder.within)
        return
    for is_photo, group in groupby(listed, set(photos).__contains__):  # a range must not include a video's thumbnail
        if is_photo:
            images = list(group)
            yield from _clips(folder, images, _runs(images, folder.within, decoder))


def _are_unnumbered(images: Sequence[str]) -> bool:
    return 2 * sum(not _NUMBER.search(base_name(uri)) for uri in images) > len(images)


def _runs(images: Sequence[str], within: str | None, decoder: ImageDecoder) -> list[Run]:
    return find_runs(lru_cache(64)(lambda at: decoder.thumbnail(images[at], within, _SIDE_PX)), len(images))


def _clips(folder: FootageItem, images: Sequence[str], runs: Sequence[Run]) -> list[FootageItem]:
    """Return a clip for each long run, and for each other image."""
    items = list[FootageItem]()
    for is_clip, group in groupby(runs, lambda run: len(run.positions) >= MIN_CLIP_IMAGES):
        if is_clip:
            ends = ((images[run.positions[0]], images[run.positions[-1]]) for run in group)
            items += [replace(folder, uri=range_uri(folder.uri, *map(base_name, each))) for each in ends]
        else:
            items += _photos([images[at] for run in group for at in run.positions], folder.within)
    return items


def _has_new_scenes(folder: FootageItem, decoder: ImageDecoder) -> bool:
    """Compare neighbours at even steps across the folder. A scene that returns is not new."""
    images = _images_of(folder)
    if len(images) < 2:
        return False
    later = {1 + (len(images) - 2) * pair // (_NUM_SAMPLED_PAIRS - 1) for pair in range(_NUM_SAMPLED_PAIRS)}
    sampled = sorted(later | {at - 1 for at in later})
    runs = _runs([images[at] for at in sampled], folder.within, decoder)
    first_images = {sampled[run.positions[0]] for run in runs if run.scene == run.positions[0]}
    return len(first_images & later) >= _MIN_NEW_TO_SKIP * len(later)


def _sequence_hint(sequences: Sequence[str]) -> str | None:
    if not sequences:
        return None
    folder = whole_uri(sequences[0])
    part = f" from {names[0]} to {names[1]}" if (names := range_of(sequences[0])) else ""
    others = f", and so are those of {len(sequences) - 1} more" if len(sequences) > 1 else ""
    return (
        f"the images of the folder {base_name(folder)}{part} look alike, so they are one clip{others}: "
        f"for a result per photo, name the files, as in '{folder}/*'"
    )

"""Discover and hash footage, and detect stored videos whose source no longer exists.

An unmounted disk must never cause rows to be removed. So a stored video counts as missing only if

- its source lies under a given folder or glob in which this run found other footage (an empty mount point or a mistyped
  bucket has none),
- what remains of its path is not an empty folder, which may be the mount point of a further drive, and
- the storage explicitly reports that the source does not exist. After any other error the video is kept.

The same check distinguishes a renamed video, whose old source is missing, from a copy, whose original still exists.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache
from itertools import compress, count
from pathlib import Path, PurePosixPath

from fsspec.utils import glob_translate

from tasks.base.errors import FootageError, InputError, Rejection, StorageError, describe_unavailable
from tasks.base.progress import OnProgress, no_progress
from tasks.base.settings import Settings
from tasks.dataset.snapshot import StoredVideo
from tasks.footage.albums import find_albums, interleaved_series
from tasks.footage.discovery import discover
from tasks.footage.files import whole_uri
from tasks.footage.search import ALBUMS, INTERLEAVED, FootageItem, source_uri
from tasks.ingest.hashes import HashCache, Hashed, identify
from tasks.ingest.plan import WantedVideo
from tasks.storage.filesystems import fsspec_view
from tasks.storage.retries import with_retries

logger = logging.getLogger(__name__)

_LOOKUP_THREADS = 16  # existence checks are I/O-bound


@dataclass(frozen=True, kw_only=True)
class FoundFootage:
    """Hashed footage, the rejections of unreadable footage, and the ignored files as in ``IngestPlan``."""

    wanted: tuple[WantedVideo, ...]
    rejections: tuple[Rejection, ...]
    ignored_files: Mapping[str, int]


def find_footage(
    sources: Sequence[str],
    hashes: HashCache,
    on_progress: OnProgress = no_progress,
    *,
    retry: bool = False,
    exclude: Sequence[str] = (),
    read_stored: Callable[[], Iterable[StoredVideo]] = tuple,
    settings: Settings | None = None,
) -> FoundFootage:
    """Find the footage in ``sources`` and hash it. Raises InputError when there is none.

    With ``retry``, temporarily unavailable sources are retried a few times after all others have been read.
    Folders that were hashed before, or that ``read_stored`` returns, are not tested for being photo albums.
    If ``settings`` name a cluster, its workers read the footage.
    """
    identified: dict[str, Hashed] = {}

    def look() -> FoundFootage:
        found = discover(sources, exclude=exclude)
        new = [item for item in found.items if item.uri not in hashes]
        stored = {video.source for video in read_stored()} if any(item.kind == "frames" for item in new) else set()
        if folders := _skipped_folders(sources, [item for item in new if item.uri not in stored], found.items):
            items = [item for item in found.items if item.uri not in folders]
            skipped = Counter(folders.values())
            found = replace(found, items=items, ignored_files={**found.ignored_files, **skipped})
            if not (items or found.rejections):
                kinds = f"{' and '.join(skipped)}, such as {min(folders)}"
                raise InputError(f"no footage found, only {kinds}: name one to ingest it anyway")
        rejections = list(found.rejections)
        left = [item for item in found.items if item.uri not in identified]
        numbers = count(len(found.items) - len(left) + 1)

        def take(result: Hashed | Rejection) -> None:
            if isinstance(result, Hashed):
                identified[result.video.item.uri] = result
            else:
                rejections.append(result)
            on_progress(next(numbers), len(found.items))

        identify(left, hashes, take, settings)
        hashes.save()
        pairs = ((identified[item.uri], item) for item in found.items if item.uri in identified)
        named = (each._replace(video=replace(each.video, item=item)) for each, item in pairs)
        wanted = {video.item.uri: video for each in named for video in each.videos}
        return FoundFootage(
            wanted=tuple(wanted.values()), rejections=tuple(rejections), ignored_files=found.ignored_files
        )

    return with_retries(look, lacks=lambda found: describe_unavailable(found.rejections)) if retry else look()


def _skipped_folders(
    sources: Sequence[str], new: Sequence[FootageItem], items: Sequence[FootageItem]
) -> dict[str, str]:
    """Return the ``new`` folders that are no sequence, with the reason. One that is all of a source is kept."""
    series = {item.uri: found for item in new if item.kind == "frames" and (found := interleaved_series(item))}
    for uri, globs in series.items():
        advice = "move masks and depth images to another folder"
        logger.warning("%s has several images per frame (%s): %s", uri, ", ".join(globs), advice)
    skipped = dict.fromkeys(find_albums(new), ALBUMS) | dict.fromkeys(series, INTERLEAVED)
    for source in sources if skipped else ():
        with suppress(FootageError, StorageError):  # discovery has already reported it
            uri = source_uri(str(source))
            is_named = uri in skipped and not any(item.uri.startswith(f"{uri}/") for item in items)
            if is_named and skipped.pop(uri) == ALBUMS:
                logger.warning("the images in %s show different scenes, so a model cannot learn from their motion", uri)
    return skipped


def missing_sources(
    sources: Sequence[str], wanted: Sequence[WantedVideo], present: Sequence[StoredVideo]
) -> frozenset[str]:
    """Return the sources of stored videos that no longer exist, by the rules in the module docstring."""
    candidates = sources_to_look_for(sources, wanted, present)
    with ThreadPoolExecutor(_LOOKUP_THREADS) as threads:
        gone = set(compress(candidates, threads.map(_is_gone, candidates)))
    found = {video.item.uri for video in wanted}
    gone |= {source for source in candidates if whole_uri(source) in found}  # a stream that its file no longer has
    wanted_ids = {video.video_id for video in wanted}
    moved = {video.source for video in present if video.video_id in wanted_ids}
    empty_ancestor = cache(_empty_ancestor)
    offline = {source: folder for source in gone - moved if (folder := empty_ancestor(Path(source).parent))}
    for folder in sorted(set(offline.values())):
        logger.warning(
            "%s is empty, like the mount point of a drive that is offline, so its videos stay in the dataset; "
            "if they were deleted, delete that folder too",
            folder,
        )
    return frozenset(gone - offline.keys())


def _empty_ancestor(folder: Path) -> Path | None:
    """Return the deepest part of a local path that exists, if it has no visible entry."""
    if not folder.is_absolute():  # a URI
        return None
    existing = next(each for each in (folder, *folder.parents) if each.exists() or each.is_symlink())
    return None if any(existing.glob("[!.]*")) else existing


def sources_to_look_for(
    sources: Sequence[str], wanted: Sequence[WantedVideo], present: Iterable[StoredVideo]
) -> tuple[str, ...]:
    """Choose the stored videos whose source must be checked.

    These are videos whose content was found at another location, and videos under ``sources`` that were not found.
    """
    found = {video.item.uri for video in wanted}
    wanted_ids = {video.video_id for video in wanted}
    lies_under = [test for test in map(_lies_under, sources) if any(map(test, found))]
    unseen = [video for video in present if video.source not in found]
    chosen = (
        video for video in unseen if video.video_id in wanted_ids or any(test(video.source) for test in lies_under)
    )
    return tuple(dict.fromkeys(video.source for video in chosen))


def _lies_under(root: str) -> Callable[[str], bool]:
    """Return a function that tests whether a URI lies in a folder, or in a match of a glob."""
    try:
        root = source_uri(str(root))
    except (FootageError, StorageError):  # discovery has already reported it
        return lambda uri: False
    # An existing root is taken literally, because a folder name such as [2024] looks like a glob.
    matches = re.compile(glob_translate(root)).fullmatch if _is_gone(root) else None

    def test(uri: str) -> bool:
        if matches is None:
            return uri.startswith(f"{root.rstrip('/')}/")
        head, separator, path = uri.rpartition("://")
        place = PurePosixPath(path)
        return any(matches(f"{head}{separator}{part}") for part in (place, *place.parents))

    return test


def _is_gone(source: str) -> bool:
    try:
        filesystem, path = fsspec_view(whole_uri(source))
        filesystem.info(path)
    except FileNotFoundError:
        return True
    except Exception:  # permissions, network, missing archive: every file system raises its own types
        return False
    return False

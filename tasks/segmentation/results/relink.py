"""Finds the footage of a result, also after both were copied or moved elsewhere.

A result records the name and the SHA-256 of its footage, and ``GWM_HOME`` its folder. If that is unknown or the footage
has moved, it is searched near the result, and a candidate is accepted only if its hash matches.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from itertools import chain, islice
from pathlib import Path

from tasks.base.credentials import SECRET_URIS, is_concealed, reveal
from tasks.base.errors import FootageError, InputError
from tasks.base.local_paths import is_hidden, restore_path
from tasks.footage.discovery import discover
from tasks.footage.files import base_name, whole_uri
from tasks.footage.identity import stamp_of, video_id
from tasks.footage.search import FootageItem
from tasks.segmentation.provenance import PROVENANCE_FILE, parse_provenance
from tasks.segmentation.results.finished import read_any_summary
from tasks.segmentation.results.result_folder import RESULT_FILE

_MAX_ENTRIES = 20_000  # listed in a search: the results may lie in a home directory
_MAX_RENAMED = 50  # files of another name that are hashed
_exists = os.path.exists  # unlike Path.exists, false in a folder that may not be read


def footage_of(result: Path) -> FootageItem:
    """Return the footage that the result folder of one clip was made from.

    Raises:
        FootageError: "not_found" if it is neither at its recorded path nor near the result.
    """
    summary = read_any_summary(result)[1]
    recorded = summary.source if summary else str(json.loads((result / RESULT_FILE).read_bytes())["source"])
    source = restore_path(recorded)
    whole = whole_uri(source)
    part = source[len(whole) :]
    copy = result.resolve().parent.parent / base_name(source)
    if is_concealed(reveal(source)):
        if _exists(file := result / PROVENANCE_FILE) and (found := _find_copy(_search(copy, copy.parent), part, file)):
            return replace(found, clip=result.name)
        raise FootageError(
            "not_found",
            f"the footage of {result.name} is at {source}, whose secret is not stored; set {SECRET_URIS} to the "
            f"complete URI, or download the footage to {copy}",
        )
    if "://" not in source and (moved := _find_moved(Path(whole), part, result.resolve())):
        return replace(moved, clip=result.name)
    if "://" not in source and not _exists(whole):
        where = "in no folder that this GWM_HOME knows" if is_hidden(source) else f"no longer at {whole}"
        raise FootageError(
            "not_found",
            f"the footage of {result.name} is {where}, and no file near the results has the same content; copy or "
            f"link it to {copy}",
        )
    if summary:
        return FootageItem(uri=source, clip=result.name, kind=summary.kind)
    return replace(discover([source]).items[0], clip=result.name)


def _find_moved(source: Path, part: str, result: Path) -> FootageItem | None:
    """Return the footage if it is not at ``source`` any more, or if another file has taken its place there."""
    tails = [Path(*source.parts[start:]) for start in range(1, len(source.parts))]
    relative = [path for folder in result.parents for tail in tails if _exists(path := folder / tail)]
    relative = [path for path in relative if path not in (source, result)]
    is_there = _exists(source)
    file = result / PROVENANCE_FILE
    if (is_there and not relative) or not file.exists():
        return None  # the usual case needs no hashing
    paths = [source, *relative] if is_there else chain(relative, _search(source, result.parent.parent))
    return _find_copy(paths, part, file)


def _find_copy(paths: Iterable[Path], part: str, provenance: Path) -> FootageItem | None:
    """Return the first of ``paths`` whose ``part``, such as ``#stream=1``, has the hash in the provenance file."""
    expected = parse_provenance(provenance.read_bytes(), str(provenance)).source_sha256
    for path in paths:
        with suppress(InputError, FootageError):
            found = discover([f"{path}{part}"]).items[0]
            for item in (found, replace(found, annotation_uri=None)):  # a folder's hash covers its annotations
                if _hash(item, stamp_of(item)) == expected:
                    return item
    return None


def _search(source: Path, top: Path) -> Iterator[Path]:
    """Yield what has the name of ``source`` below ``top``, then some other files with its extension."""
    entries = list(islice(_breadth_first(top), _MAX_ENTRIES))
    yield from (path for path in entries if path.name == source.name)
    if source.suffix:
        yield from islice((path for path in entries if path.suffix == source.suffix), _MAX_RENAMED)


def _breadth_first(top: Path) -> Iterator[Path]:
    """Yield the entries below a folder, nearest first, without entering results, links and hidden folders."""
    folders = [top]
    for folder in folders:
        with suppress(OSError):
            for path in sorted(folder.glob("[!.]*")):
                if not _exists(path / RESULT_FILE):
                    yield path
                    if path.is_dir() and not path.is_symlink():
                        folders.append(path)


@lru_cache(maxsize=1024)
def _hash(item: FootageItem, stamp: str | None) -> str:
    """Return the SHA-256 of footage; ``stamp`` invalidates the cache when a file changes."""
    return video_id(item)

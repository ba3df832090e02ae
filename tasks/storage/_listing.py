"""The entries of a folder one by one: fsspec and pyarrow hold all of them at once."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from typing import Any

from fsspec.implementations.local import LocalFileSystem

from tasks.storage._filesystems import fsspec_view, scheme_of

_KEYS_AT_ONCE = 1000  # S3 answers with no more


def iterate_entries(uri: str) -> Iterator[Mapping[str, Any]]:
    """Yield ``name``, ``type`` and ``islink`` as fsspec's ``ls`` does, in any order, and raise what that raises.

    A link on a disk has the type of what it leads to.
    """
    filesystem, path = fsspec_view(uri)
    if isinstance(filesystem, LocalFileSystem) and filesystem.isdir(path):
        with os.scandir(path) as entries:
            for entry in entries:
                yield {"name": entry.path, "type": _type_of(entry), "islink": entry.is_symlink()}
    elif scheme_of(uri) == "s3" and (first := next(objects := _objects(filesystem, path), None)):
        yield first
        yield from objects
    else:
        yield from filesystem.ls(path, detail=True)


def _type_of(entry: os.DirEntry[str]) -> str:
    try:
        return "directory" if entry.is_dir() else "file" if entry.is_file() else "other"
    except OSError:  # a link to itself, or into a folder that may not be read
        return "other"


def _objects(filesystem: Any, path: str) -> Iterator[Mapping[str, Any]]:
    bucket, _, key = path.rstrip("/").partition("/")
    request = {"Bucket": bucket, "Prefix": key and f"{key}/", "Delimiter": "/", "MaxKeys": _KEYS_AT_ONCE}
    while True:
        page = filesystem.call_s3("list_objects_v2", **request, **filesystem.req_kw)
        for folder in page.get("CommonPrefixes", ()):
            yield {"name": f"{bucket}/{folder['Prefix'][:-1]}", "type": "directory"}
        for file in page.get("Contents", ()):
            yield {"name": f"{bucket}/{file['Key']}", "type": "file"}
        if not page.get("IsTruncated"):
            return
        request["ContinuationToken"] = page["NextContinuationToken"]

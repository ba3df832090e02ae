"""Identifies footage by its hash: from the dataset's cache, or else by reading it here or on a cluster's workers.

With the cache, an ingest reads only footage whose stamp has changed. It covers every source that was hashed, so also
rejected footage and duplicates. Losing it, or the entries of a concurrent ingest, only means that footage is hashed
again.
"""

from __future__ import annotations

import hashlib
import logging
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain, groupby
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from model.threads import mapped
from tasks.base.errors import FootageError, Rejection, StorageError
from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.compute.cluster import ray_session, resources
from tasks.compute.pool import run_pool
from tasks.compute.scheduler import PoolResult
from tasks.compute.shares import Needs
from tasks.footage.discovery import stream_item
from tasks.footage.frames import further_streams
from tasks.footage.identity import read_content, stamp_of, stamps_of, stream_id
from tasks.footage.search import FootageItem
from tasks.ingest.plan import WantedVideo
from tasks.storage.location import location

_logger = logging.getLogger(__name__)

FILE_NAME = "source_hashes.v1.parquet"
"""The format's number is in the name, so that no release overwrites the file of another."""

_COLUMNS = ("source_sha256", "stamp", "video_id", "num_bytes")  # a URI itself may hold secrets
_STREAMS = "streams"  # a column that earlier releases neither write nor read
_SAVE_EVERY_SECONDS = 300.0  # the most hashing that a kill can lose
_NEEDS = Needs(memory=1e9)

_THREADS = 8
"""Files hashed in parallel, each with 1 MiB of memory. This hides remote latency, and hashing releases the GIL."""


def _key(uri: str) -> str:
    return hashlib.sha256(uri.encode(errors="surrogatepass")).hexdigest()


class Hashed(NamedTuple):
    """Footage that was read, with the indices of its further video streams.

    ``is_stable`` says that its stamp was the same before and afterwards.
    """

    video: WantedVideo
    streams: tuple[int, ...]
    is_stable: bool = True

    @property
    def videos(self) -> list[WantedVideo]:
        """One for each video stream."""
        file = self.video
        further = ((stream_item(file.item, index), stream_id(file.video_id, index)) for index in self.streams)
        return [file, *(replace(file, item=item, video_id=video_id) for item, video_id in further)]


Unread = FootageItem | WantedVideo
"""Footage that is new or has changed, or that an earlier release has hashed without listing its streams."""


OnHashed = Callable[[Hashed | Rejection], None]


def _item_of(footage: Unread) -> FootageItem:
    """Return the file or folder."""
    return footage.item if isinstance(footage, WantedVideo) else footage


def _hash_footage(footage: Unread, limits: DecodeLimits) -> Hashed | Rejection:
    """Hash footage, unless its hash is known, and list its streams."""
    item = _item_of(footage)
    try:
        if isinstance(footage, WantedVideo):
            return Hashed(footage, further_streams(item, limits))
        stamp = stamp_of(item)
        content = read_content(item, limits, lists_streams=True)
    except FootageError as error:
        return Rejection(source=item.uri, stage="hash", reason=error.reason, detail=error.detail)
    video = WantedVideo(item=item, video_id=content.video_id, num_bytes=content.num_bytes, stamp=stamp)
    return Hashed(video, content.streams, is_stable=stamp == stamp_of(item, fresh=True))


class HashCache:
    """The ids of the footage that earlier ingests of a dataset have read."""

    def __init__(self, dataset_uri: str, *, read_only: bool = False) -> None:
        self._file = location(dataset_uri) / FILE_NAME
        self._read_only = read_only
        self._entries = self._load()
        self._is_saved = True
        self._saved_at = time.monotonic()

    def __contains__(self, uri: str) -> bool:
        return _key(uri) in self._entries

    def look_up(self, items: Sequence[FootageItem]) -> list[Hashed | Unread]:
        """Return footage of one folder: with its id if it is unchanged since it was hashed, otherwise as it is."""
        known = [item for item in items if item.uri in self]
        unchanged: dict[str, Hashed | Unread] = {}
        for item, stamp in zip(known, stamps_of(known) if known else (), strict=True):
            hashed_stamp, video_id, num_bytes, streams = self._entries[_key(item.uri)]
            if stamp == hashed_stamp:
                video = WantedVideo(item=item, video_id=video_id, num_bytes=num_bytes, stamp=hashed_stamp)
                unchanged[item.uri] = video if streams is None else Hashed(video, tuple(streams))
        return [unchanged.get(item.uri, item) for item in items]

    def add(self, hashed: Hashed) -> None:
        """Remember a hash, unless the footage changed while it was read."""
        video = hashed.video
        if hashed.is_stable and video.stamp is not None:
            self._entries[_key(video.item.uri)] = (video.stamp, video.video_id, video.num_bytes, hashed.streams)
            self._is_saved = False
            if time.monotonic() - self._saved_at > _SAVE_EVERY_SECONDS:
                self.save()

    def save(self) -> None:
        """Replace the file atomically if there are new entries. A failure is only logged."""
        if self._is_saved or self._read_only:
            return
        columns = [self._entries, *zip(*self._entries.values(), strict=True)]
        stream = pa.BufferOutputStream()
        table = pa.table([list(column) for column in columns], names=[*_COLUMNS, _STREAMS])
        pq.write_table(table, stream, compression="zstd", write_page_checksum=True)
        try:
            self._file.write_bytes(stream.getvalue().to_pybytes())
            self._is_saved = True
        except StorageError as error:
            _logger.warning("the next ingest may hash this footage again: %s", error)
        self._saved_at = time.monotonic()

    def _load(self) -> dict[str, tuple[str, str, int, Sequence[int] | None]]:
        if not self._file.exists():
            return {}
        content = pa.BufferReader(self._file.read_bytes())
        try:
            table = pq.ParquetFile(content, page_checksum_verification=True).read(use_threads=False)
            sources, *values = (table[name].to_pylist() for name in _COLUMNS)
            streams = table[_STREAMS].to_pylist() if _STREAMS in table.column_names else [None] * len(table)
        except (pa.ArrowException, OSError, KeyError) as error:
            _logger.warning("all footage is hashed again, because %s is damaged: %s", self._file.uri, error)
            return {}
        return dict(zip(sources, zip(*values, streams, strict=True), strict=True))


def identify(items: Sequence[FootageItem], hashes: HashCache, on_result: OnHashed, settings: Settings | None) -> None:
    """Call ``on_result`` once for each item, in any order."""

    def take(result: Hashed | Rejection) -> None:
        if isinstance(result, Hashed):
            hashes.add(result)
        on_result(result)

    unknown = []
    folders = (list(group) for _, group in groupby(items, _listed_folder))
    is_local = all(item.uri.startswith("/") for item in items)
    for each in chain.from_iterable(mapped(hashes.look_up, folders, 1 if is_local else _THREADS)):
        if isinstance(each, Hashed):
            on_result(each)
        else:
            unknown.append(each)
    if unknown and settings and settings.ray_address and settings.ingest_actors != 0:
        _hash_on_workers(unknown, take, settings)
    else:
        for result in mapped(partial(_hash_footage, limits=(settings or Settings()).decode), unknown, _THREADS):
            take(result)


def _listed_folder(item: FootageItem) -> str:
    is_alone = item.kind == "frames" or item.uri.startswith("http")
    return item.uri if is_alone else item.uri.rpartition("/")[0]


def _hash_on_workers(items: Sequence[Unread], on_hashed: OnHashed, settings: Settings) -> None:
    def take(result: PoolResult[Sequence[Unread]]) -> None:
        detail = f"the worker that read it failed: {result.error!r}"
        uris = (_item_of(each).uri for each in result.item)
        failed = (Rejection(source=uri, stage="hash", reason="unavailable", detail=detail) for uri in uris)
        for each in result.value if result.status == "done" else failed:
            on_hashed(each)

    batches = [items[start : start + _THREADS] for start in range(0, len(items), _THREADS)]
    reads = {"the footage": (_item_of(each).uri for each in items)}
    with ray_session(settings):
        share = replace(resources(_NEEDS, len(batches), settings), purpose="hashing")
        run_pool(_HashWorker, (settings.decode,), batches, resources=share, on_result=take, reads=reads)


class _HashWorker:
    def __init__(self, limits: DecodeLimits) -> None:
        self._limits = limits

    def run(self, items: Sequence[Unread]) -> list[Hashed | Rejection]:
        return list(mapped(partial(_hash_footage, limits=self._limits), items, _THREADS))

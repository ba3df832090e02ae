"""Identifies footage by its hash: from the dataset's cache, or else by reading it here or on a cluster's workers."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain, groupby

from model.threads import mapped
from tasks.base.errors import Rejection
from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.compute.cluster import ray_session, resources
from tasks.compute.pool import run_pool
from tasks.compute.scheduler import PoolResult
from tasks.compute.shares import Needs
from tasks.footage.search import FootageItem
from tasks.ingest.hashes import HashCache, Hashed, Unread, hash_footage, item_of

_THREADS = 8
"""Files hashed in parallel, each with 1 MiB of memory. This hides remote latency, and hashing releases the GIL."""

_NEEDS = Needs(memory=1e9)

OnHashed = Callable[[Hashed | Rejection], None]


def identify(
    items: Sequence[FootageItem],
    hashes: HashCache,
    on_result: OnHashed,
    settings: Settings | None,
) -> None:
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
        for result in mapped(partial(hash_footage, limits=(settings or Settings()).decode), unknown, _THREADS):
            take(result)


def _listed_folder(item: FootageItem) -> str:
    is_alone = item.kind == "frames" or item.uri.startswith("http")
    return item.uri if is_alone else item.uri.rpartition("/")[0]


def _hash_on_workers(items: Sequence[Unread], on_hashed: OnHashed, settings: Settings) -> None:
    def take(result: PoolResult[Sequence[Unread]]) -> None:
        detail = f"the worker that read it failed: {result.error!r}"
        uris = (item_of(each).uri for each in result.item)
        failed = (Rejection(source=uri, stage="hash", reason="unavailable", detail=detail) for uri in uris)
        for each in result.value if result.status == "done" else failed:
            on_hashed(each)

    batches = [items[start : start + _THREADS] for start in range(0, len(items), _THREADS)]
    reads = {"the footage": (item_of(each).uri for each in items)}
    with ray_session(settings):
        share = replace(resources(_NEEDS, len(batches), settings), purpose="hashing")
        run_pool(_HashWorker, (settings.decode,), batches, resources=share, on_result=take, reads=reads)


class _HashWorker:
    def __init__(self, limits: DecodeLimits) -> None:
        self._limits = limits

    def run(self, items: Sequence[Unread]) -> list[Hashed | Rejection]:
        return list(mapped(partial(hash_footage, limits=self._limits), items, _THREADS))

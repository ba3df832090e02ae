"""Identifies footage by its hash: from the dataset's cache, or else by reading it here or on a cluster's workers."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import chain, groupby

from tasks.compute import mapped
from tasks.compute.cluster import ray_session, resources
from tasks.compute.pool import PoolResult, run_pool
from tasks.compute.shares import Needs
from tasks.errors import Rejection
from tasks.footage import FootageItem
from tasks.ingest._hashes import HashCache, Hashed, hash_footage
from tasks.ingest._plan import WantedVideo
from tasks.settings import Settings

_THREADS = 8
"""Files hashed in parallel, each with 1 MiB of memory. This hides remote latency, and hashing releases the GIL."""

_NEEDS = Needs(memory=1e9)

OnHashed = Callable[[Hashed | Rejection], None]


def identify(
    items: Sequence[FootageItem],
    hashes: HashCache,
    on_result: Callable[[WantedVideo | Rejection], None],
    settings: Settings | None,
) -> None:
    """Call ``on_result`` once for each item, in any order."""

    def take(result: Hashed | Rejection) -> None:
        if isinstance(result, Hashed):
            hashes.add(result)
        on_result(result.video if isinstance(result, Hashed) else result)

    unknown = []
    folders = (list(group) for _, group in groupby(items, _listed_folder))
    is_local = all(item.uri.startswith("/") for item in items)
    for each in chain.from_iterable(mapped(hashes.look_up, folders, 1 if is_local else _THREADS)):
        if isinstance(each, WantedVideo):
            on_result(each)
        else:
            unknown.append(each)
    if unknown and settings and settings.ray_address and settings.ingest_actors != 0:
        _hash_on_workers(unknown, take, settings)
    else:
        for result in mapped(hash_footage, unknown, _THREADS):
            take(result)


def _listed_folder(item: FootageItem) -> str:
    is_alone = item.kind == "frames" or item.uri.startswith("http")
    return item.uri if is_alone else item.uri.rpartition("/")[0]


def _hash_on_workers(items: Sequence[FootageItem], on_hashed: OnHashed, settings: Settings) -> None:
    def take(result: PoolResult[Sequence[FootageItem]]) -> None:
        detail = f"the worker that read it failed: {result.error!r}"
        failed = (Rejection(source=item.uri, stage="hash", reason="unavailable", detail=detail) for item in result.item)
        for each in result.value if result.status == "done" else failed:
            on_hashed(each)

    batches = [items[start : start + _THREADS] for start in range(0, len(items), _THREADS)]
    reads = {"the footage": (item.uri for item in items)}
    with ray_session(settings):
        share = replace(resources(_NEEDS, len(batches), settings), purpose="hashing")
        run_pool(_HashWorker, (), batches, resources=share, on_result=take, reads=reads)


class _HashWorker:
    def run(self, items: Sequence[FootageItem]) -> list[Hashed | Rejection]:
        return list(mapped(hash_footage, items, _THREADS))

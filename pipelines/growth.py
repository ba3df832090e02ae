"""The event ``dataset.grown``, which starts ``segment-dataset``."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

from prefect.events import emit_event

_deferred = ContextVar[ExitStack | None]("deferred", default=None)


@contextmanager
def growth_deferred() -> Iterator[None]:
    """Emit the events of a block when it ends, also in an error, so that the masks do not compete with a training."""
    with ExitStack() as events:
        events.callback(_deferred.reset, _deferred.set(events))
        yield


def emit_growth(summary: dict[str, Any], dataset: str) -> None:
    """Emit ``dataset.grown`` if footage was added."""
    if not summary["num_ingested"]:
        return
    payload = {"dataset": dataset, "version": summary["version"], "num_ingested": summary["num_ingested"]}
    emit = partial(emit_event, "dataset.grown", resource={"prefect.resource.id": f"dataset.{dataset}"}, payload=payload)
    if events := _deferred.get():
        events.callback(emit)
    else:
        emit()

"""Finds the footage that an earlier training or decision saw, although its dataset may have been moved or rebuilt."""

from __future__ import annotations

from datetime import datetime

from tasks.base.errors import DatasetError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot


def earlier_state(now: DatasetSnapshot, pin: DatasetPin, recorded: datetime) -> DatasetSnapshot | None:
    """Return the state of ``now`` that a record describes; None if it is about other footage, or its log is gone.

    A record without a content hash is about this dataset if it has the same URI and was written after its creation.
    """
    if pin.content == now.pin.content:
        return now
    if not pin.content and (pin.uri != now.uri or recorded < now.created.replace(microsecond=0)):
        return None
    try:
        then = now if pin.version == now.version else open_dataset(now.uri, pin.version)
    except DatasetError:
        return None
    return then if pin.content in (None, then.pin.content) else None

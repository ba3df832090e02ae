"""Lets the processes of one home folder take turns. The kernel releases the lock of a killed process at once."""

from __future__ import annotations

import fcntl
import hashlib
import logging
from collections.abc import Iterator
from contextlib import contextmanager

from tasks.base.settings import Settings

logger = logging.getLogger(__name__)


@contextmanager
def one_at_a_time(key: str, what: str, settings: Settings) -> Iterator[bool]:
    """Wait until no other process is in a block with this key, and yield whether there was one.

    ``what`` names the work for the user, such as "retraining of cats".
    """
    file = settings.home_path / "locks" / hashlib.sha256(key.encode()).hexdigest()[:16]
    file.parent.mkdir(exist_ok=True)
    with file.open("a") as lock:
        has_waited = False
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            logger.warning("waiting for another %s to end", what)
            fcntl.flock(lock, fcntl.LOCK_EX)
            has_waited = True
        yield has_waited

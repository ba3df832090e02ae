"""Retries a call after transient storage errors, with increasing pauses."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from typing import TypeVar

from tasks.storage._transient import is_transient

Result = TypeVar("Result")

PAUSES_SECONDS: tuple[float, ...] = (5.0, 30.0, 120.0)
"""A restarting server or a reconnected disk is usually back within these few minutes."""

_logger = logging.getLogger(__name__)


def with_retries(call: Callable[[], Result], *, lacks: Callable[[Result], str | None] = lambda result: None) -> Result:
    """Return ``call()``, retrying it after transient errors. Each retry is logged with its cause and pause.

    Args:
        call: must be safe to repeat.
        lacks: describes what is still missing from a result, which causes a retry, or returns None. The result of
            the last attempt is returned even if it is incomplete.
    """
    for pause in PAUSES_SECONDS:
        try:
            result = call()
            cause = lacks(result)
        except Exception as error:
            if not is_transient(error):
                raise
            cause = str(error) or type(error).__name__
        else:
            if cause is None:
                return result
        _logger.warning("%s; trying again in %g s", cause.rstrip("."), pause)
        time.sleep(pause)
    return call()

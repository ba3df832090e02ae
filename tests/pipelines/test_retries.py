"""Which errors end a task of Prefect at once, and which are worth another attempt."""

from __future__ import annotations

import pytest

from pipelines.runtime.retries import is_retryable
from tasks.base.errors import FootageError, InputError, StorageError, WeightsError


def caused_by(error: Exception, cause: Exception) -> Exception:
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("error", "is_worth_it"),
    [
        (StorageError("away"), True),
        (FootageError("unavailable", "its disk is away"), True),
        (FootageError("corrupt", "damaged"), False),
        (caused_by(WeightsError("can not download"), ConnectionResetError()), True),
        (WeightsError("altered"), False),
        (InputError("misspelt"), False),
    ],
)
def test_what_may_pass_is_worth_repeating(error: Exception, is_worth_it: bool) -> None:
    assert is_retryable(error) is is_worth_it

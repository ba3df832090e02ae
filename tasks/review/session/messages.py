"""Errors as the review page shows them."""

from __future__ import annotations

from tasks.base.errors import FootageError


def message_of(error: Exception) -> str:
    """Return an error's message, without the code such as ``not_found`` by which reports group rejected footage."""
    return error.detail if isinstance(error, FootageError) else str(error)

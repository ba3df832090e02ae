"""Keeps the secrets of URIs out of all logs, and out of what Prefect stores about a run."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from types import ModuleType
from typing import Any

import wrapt

from tasks.base.credentials import conceal_argument, map_strings, redact, redacted_errors


@cache
def guard_secrets() -> None:
    """Redact log records, and the parameters and errors of flow runs. This does not import Prefect."""
    make_record = logging.getLogRecordFactory()
    logging.setLogRecordFactory(lambda *arguments, **options: _redacted(make_record(*arguments, **options)))
    wrapt.register_post_import_hook(_guard_flows, "prefect.flows")
    wrapt.register_post_import_hook(_guard_states, "prefect.states")


def _redacted(record: logging.LogRecord) -> logging.LogRecord:
    """Return a record whose message and traceback have no secrets; other records keep their arguments."""
    with suppress(TypeError, ValueError):  # arguments that do not fit the format: the handler reports them
        if (clean := redact(message := record.getMessage())) != message:
            record.msg = clean
            record.args = ()
    if isinstance(record.exc_info, tuple):
        trace = logging.Formatter().formatException(record.exc_info)
        if (clean := redact(trace)) != trace:
            record.exc_info = None
            record.exc_text = clean
    return record


def _guard_flows(module: ModuleType) -> None:
    wrapt.wrap_function_wrapper(module, "Flow.serialize_parameters", _conceal_result)
    wrapt.wrap_function_wrapper(module, "Flow.__call__", _redact_errors)


def _guard_states(module: ModuleType) -> None:
    wrapt.wrap_function_wrapper(module, "format_exception", _redact_result)  # the message of a failed run


def _conceal_result(call: Callable[..., Any], _: Any, arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
    return map_strings(call(*arguments, **options), conceal_argument)


def _redact_result(call: Callable[..., str], _: Any, arguments: tuple[Any, ...], options: dict[str, Any]) -> str:
    return redact(call(*arguments, **options))


def _redact_errors(call: Callable[..., Any], _: Any, arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
    with redacted_errors():
        return call(*arguments, **options)

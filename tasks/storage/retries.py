"""Tells transient storage errors (a restarting server, a full disk, an expired token) from others, and retries them.

Each library reports errors differently:

- s3fs converts an S3 error code into an ``OSError``, and an expired token into a ``PermissionError`` or, if the
  response has no body, into ``EINVAL``. The original code is in the exception's cause (``s3fs/errors.py``).
- botocore and aiohttp raise their own exception types, which are not ``OSError``, if the server does not respond.
- gcsfs, aiohttp and Azure's client keep the HTTP status in an attribute: ``code``, ``status`` or ``status_code``.
- pyarrow and deltalake raise an ``OSError`` without an errno for every server problem.
"""

from __future__ import annotations

import errno
import logging
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

from tasks.base.errors import DeviceError, FootageError, TransientStorageError

Result = TypeVar("Result")

PAUSES_SECONDS: tuple[float, ...] = (5.0, 15.0, 30.0)
"""A restarting server is usually back within a minute. Prefect retries the steps of an unattended run for longer."""

_logger = logging.getLogger(__name__)

_MARK = "has_transient_cause"

_CLIENTS = frozenset({"botocore", "aiobotocore", "aiohttp", "azure", "gcsfs", "google", "http", "requests", "urllib3"})
"""Packages whose exceptions indicate a problem with a server."""

_PERMANENT_CODES = frozenset(
    {
        *("NoSuchKey", "NoSuchVersion", "NoSuchBucket", "404"),
        *("MethodNotAllowed", "405", "NotImplemented", "501", "InvalidObjectState"),
        *("KeyTooLongError", "InvalidURI", "InvalidBucketName", "AuthorizationHeaderMalformed", "PermanentRedirect"),
        *("InvalidAccessKeyId", "SignatureDoesNotMatch"),
    }
)
"""Permanent S3 error codes. A 400 or 403 without a body is not among them, since it may be an expired token."""

_PERMANENT_NAMES = frozenset({"NoCredentialsError", "PartialCredentialsError", "ParamValidationError"})
"""Errors that botocore raises before it sends a request."""

_TRANSIENT_STATUS = frozenset({401, 403, 408, 409, 425, 429})
"""HTTP client errors (RFC 9110, 15.5) that are caused by timing, load or tokens."""

_PERMANENT_ERRNOS = frozenset(
    {
        *(errno.ENOENT, errno.EEXIST, errno.ENOTDIR, errno.EISDIR, errno.ELOOP, errno.ENAMETOOLONG, errno.EINVAL),
        *(errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOSYS, errno.ENOTSUP),
    }
)
"""System call errors that a retry does not fix."""


def with_retries(call: Callable[[], Result], *, lacks: Callable[[Result], str | None] = lambda result: None) -> Result:
    """Return ``call()``, retrying it after transient errors with increasing pauses. Each retry is logged.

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


def is_transient(error: BaseException) -> bool:
    """Return whether an error is transient: a retry may succeed without any change to the file or the settings."""
    if isinstance(error, FootageError):
        return error.reason == "unavailable"
    if isinstance(error, EOFError | MemoryError | TransientStorageError | DeviceError) or _MARK in vars(error):
        return True
    if (code := error_code(error)) is not None:
        return code not in _PERMANENT_CODES
    if isinstance(error, FileNotFoundError | NotADirectoryError | IsADirectoryError):
        return False
    if 400 <= (status := _status(error)) < 500:
        return status in _TRANSIENT_STATUS
    if isinstance(error, OSError):
        return error.errno not in _PERMANENT_ERRNOS
    if type(error).__module__.partition(".")[0] in _CLIENTS:
        return type(error).__name__ not in _PERMANENT_NAMES
    return error.__cause__ is not None and is_transient(error.__cause__)


@contextmanager
def keep_transience() -> Iterator[None]:
    """Mark a transient error of the block, so that it stays transient in another process; pickling drops its cause."""
    try:
        yield
    except Exception as error:
        if is_transient(error):
            setattr(error, _MARK, True)
        raise


def error_code(error: BaseException | None) -> str | None:
    """Return the S3 error code behind an exception, such as ``PreconditionFailed``, or None."""
    while error is not None:
        response = getattr(error, "response", None)  # of botocore's ClientError
        if isinstance(response, dict):
            return str(response.get("Error", {}).get("Code", "unknown"))
        error = error.__cause__
    return None


def _status(error: BaseException) -> int:
    """Return the HTTP status that an exception carries, or 0."""
    candidates = (getattr(error, name, None) for name in ("status", "status_code", "code"))
    return next((int(status) for status in candidates if isinstance(status, int)), 0)


def is_folder_missing(error: BaseException) -> bool:
    """Return whether a local file is missing along with its folder, as when a disk is unmounted or during a rename."""
    path = error.filename if isinstance(error, FileNotFoundError) else None  # only system call errors have one
    return path is not None and not Path(os.fsdecode(path)).parent.exists()

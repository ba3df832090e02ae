"""Which errors of reading and writing may pass: a server that restarts, a disk that is full, a token that has expired.

Every library says it in its own way, so this is decided here for all of them:

- s3fs turns the code of an answer into an ``OSError``, and an expired token into a ``PermissionError`` or, where the
  answer has no body, into ``EINVAL``. The code is in its cause (``s3fs/errors.py``).
- botocore and aiohttp raise errors of their own, which are no ``OSError``, when nobody answers.
- gcsfs, aiohttp and Azure's client keep the status of the answer as a number: ``code``, ``status``, ``status_code``.
- pyarrow and deltalake raise an ``OSError`` without a number for all that goes wrong with a server.
"""

from __future__ import annotations

import errno
import os
from pathlib import Path

from tasks.errors import FootageError, StorageAwayError

_CLIENTS = frozenset({"botocore", "aiobotocore", "aiohttp", "azure", "gcsfs", "google", "http", "requests", "urllib3"})
"""Packages whose errors are about a server."""

_LASTING_CODES = frozenset(
    {
        *("NoSuchKey", "NoSuchVersion", "NoSuchBucket", "404"),
        *("MethodNotAllowed", "405", "NotImplemented", "501", "InvalidObjectState"),
        *("KeyTooLongError", "InvalidURI", "InvalidBucketName", "AuthorizationHeaderMalformed", "PermanentRedirect"),
        *("InvalidAccessKeyId", "SignatureDoesNotMatch"),
    }
)
"""Answers of S3 that stay the same until somebody changes something. 400 and 403 without a body may be a token."""

_LASTING_NAMES = frozenset({"NoCredentialsError", "PartialCredentialsError", "ParamValidationError"})
"""Errors of botocore that come before it asks anybody."""

_PASSING_STATUS = frozenset({401, 403, 408, 409, 425, 429})
"""Of the answers that blame the request (RFC 9110, 15.5), those about time, load and tokens."""

_LASTING_NUMBERS = frozenset(
    {
        *(errno.ENOENT, errno.EEXIST, errno.ENOTDIR, errno.EISDIR, errno.ELOOP, errno.ENAMETOOLONG, errno.EINVAL),
        *(errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOSYS, errno.ENOTSUP),
    }
)
"""Answers of the kernel that stay the same until somebody changes something."""


def may_pass(error: BaseException) -> bool:
    """Return whether the same call may succeed later, though nobody changes the file or a setting."""
    if isinstance(error, FootageError):
        return error.reason == "unavailable"
    if isinstance(error, EOFError | MemoryError | StorageAwayError):
        return True
    if (code := error_code(error)) is not None:
        return code not in _LASTING_CODES
    if isinstance(error, FileNotFoundError | NotADirectoryError | IsADirectoryError):
        return False
    if 400 <= (status := _status(error)) < 500:
        return status in _PASSING_STATUS
    if isinstance(error, OSError):
        return error.errno not in _LASTING_NUMBERS
    if type(error).__module__.partition(".")[0] in _CLIENTS:
        return type(error).__name__ not in _LASTING_NAMES
    return error.__cause__ is not None and may_pass(error.__cause__)


def error_code(error: BaseException | None) -> str | None:
    """Return the code of the S3 answer that caused an error, such as ``PreconditionFailed``; None if there is none."""
    while error is not None:
        answer = getattr(error, "response", None)  # of botocore's ClientError
        if isinstance(answer, dict):
            return str(answer.get("Error", {}).get("Code", "unknown"))
        error = error.__cause__
    return None


def _status(error: BaseException) -> int:
    """Return the status of the HTTP answer that an error is about; 0 if there is none."""
    told = (getattr(error, name, None) for name in ("status", "status_code", "code"))
    return next((int(status) for status in told if isinstance(status, int)), 0)


def is_folder_away(error: BaseException) -> bool:
    """Return whether a file of this machine is missing with its folder: its disk is unplugged, or somebody renames."""
    path = error.filename if isinstance(error, FileNotFoundError) else None  # only the kernel's errors have one
    return path is not None and not Path(os.fsdecode(path)).parent.exists()

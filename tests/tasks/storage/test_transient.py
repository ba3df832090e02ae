"""Which errors may pass, with the exceptions that the libraries themselves make, and what is done about them."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientConnectionError, ClientResponseError
from botocore.exceptions import ClientError, EndpointConnectionError, NoCredentialsError
from s3fs.errors import translate_boto_error

from tasks.base.errors import FootageError, StorageError, TransientStorageError
from tasks.storage.retries import is_folder_missing, is_transient, with_retries


def of_s3(code: str) -> Exception:
    """What s3fs raises for an answer with this code."""
    answer = ClientError({"Error": {"Code": code, "Message": "no"}}, "GetObject")
    return translate_boto_error(answer)


def of_google(status: int) -> Exception:
    """What gcsfs raises: an error of its own with the status as ``code``."""
    kind = type("HttpError", (Exception,), {"__module__": "gcsfs.retry", "code": status})
    return kind("no")


def of_web(status: int) -> Exception:
    return ClientResponseError(None, (), status=status)  # type: ignore[arg-type]


def caused_by(cause: Exception) -> Exception:
    error = StorageError("can not write")
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    "error",
    [
        *map(of_s3, ("ExpiredToken", "400", "403", "SlowDown", "ServiceUnavailable", "RequestTimeout", "500", "503")),
        *map(of_google, (401, 429, 500, 503)),
        *map(of_web, (403, 408, 502)),
        *(OSError(number, "no") for number in (errno.EIO, errno.ENOSPC, errno.ESTALE, errno.ENOMEM, errno.EMFILE)),
        OSError("AWS Error NETWORK_CONNECTION during HeadObject operation"),  # pyarrow's, without a number
        EndpointConnectionError(endpoint_url="http://s3"),
        ClientConnectionError("broken"),
        ConnectionResetError(),
        TimeoutError(),
        MemoryError(),
        caused_by(OSError(errno.ENOSPC, "no room")),
        TransientStorageError("as a worker says it"),
        FootageError("unavailable", "no"),
    ],
    ids=repr,
)
def test_what_may_pass(error: Exception) -> None:
    assert is_transient(error)


@pytest.mark.parametrize(
    "error",
    [
        *map(of_s3, ("NoSuchKey", "404", "NoSuchBucket", "InvalidAccessKeyId")),
        *map(of_google, (404, 400)),
        of_web(410),
        *(OSError(number, "no") for number in (errno.ENOENT, errno.EACCES, errno.ENAMETOOLONG, errno.ELOOP)),
        NoCredentialsError(),
        KeyError("no member of the archive"),
        ValueError("no address"),
        StorageError("no driver"),
        caused_by(of_s3("NoSuchBucket")),
        FootageError("corrupt", "no"),
        RuntimeError("a fault of this program"),
    ],
    ids=repr,
)
def test_what_is_so(error: Exception) -> None:
    assert not is_transient(error)


def test_a_file_that_is_missing_with_its_folder_may_come_back(tmp_path: Path) -> None:
    for missing, is_away in ((tmp_path / "gone.mp4", False), (tmp_path / "disk" / "gone.mp4", True)):
        with pytest.raises(FileNotFoundError) as caught:
            missing.open()
        assert is_folder_missing(caught.value) is is_away
    assert not is_folder_missing(FileNotFoundError("s3://bucket/gone.mp4"))


def test_only_what_may_pass_is_tried_again_a_few_times(monkeypatch: pytest.MonkeyPatch) -> None:
    slept: list[float] = []
    monkeypatch.setattr("tasks.storage.retries.time.sleep", slept.append)
    monkeypatch.setattr("tasks.storage.retries.PAUSES_SECONDS", (1, 2))

    def call(*errors: Exception) -> Any:
        left = list(errors)

        def fail_first() -> str:
            if left:
                raise left.pop(0)
            return "done"

        return with_retries(fail_first)

    assert call(TimeoutError(), ConnectionResetError()) == "done"
    assert slept == [1, 2]
    with pytest.raises(TimeoutError):
        call(*[TimeoutError()] * 3)
    assert slept == [1, 2, 1, 2]
    with pytest.raises(KeyError):
        call(KeyError())
    assert len(slept) == 4


def test_a_line_says_why_and_when_it_is_tried_again(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("tasks.storage.retries.time.sleep", lambda _: None)
    monkeypatch.setattr("tasks.storage.retries.PAUSES_SECONDS", (5, 30))
    found = iter([1, 2, 3])
    assert (
        with_retries(lambda: next(found), lacks=lambda number: f"only {number} of 3 found" if number < 3 else None) == 3
    )
    assert caplog.messages == ["only 1 of 3 found; trying again in 5 s", "only 2 of 3 found; trying again in 30 s"]
    found = iter([1, 1, 1])
    assert with_retries(lambda: next(found), lacks=lambda number: "too little") == 1

"""Atomic downloads of weights: a file appears only once it is complete and verified."""

from __future__ import annotations

import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO
from urllib.parse import urlsplit

from tasks.base.credentials import conceal, redacted_errors
from tasks.base.errors import WeightsError
from tasks.storage.filesystems import fsspec_view, with_secrets
from tasks.storage.location import temporary_beside, write_local

OnBytes = Callable[[int, int | None], None]
"""Progress callback, called with the number of bytes received and the total size if it is known."""

_TIMEOUT_SECONDS = 30.0  # without receiving any byte
_CHUNK_BYTES = 1 << 20


def download(uri: str, path: Path, check: Callable[[Path], str], *, hint: str, on_bytes: OnBytes | None = None) -> str:
    """Download a file to ``path``, and return the result of ``check``.

    Args:
        uri: An http(s) URL, or any URI that fsspec can open.
        path: The destination. Nothing is left there after a failure.
        check: Verifies the complete temporary file before it is renamed; raises WeightsError to reject it.
        hint: What the user can do instead; it is appended to every error.
        on_bytes: Progress callback.

    Raises:
        WeightsError: The source cannot be read completely, the file cannot be written, or ``check`` rejects it.
    """
    uri = conceal(uri)
    with redacted_errors(), ExitStack() as stack:
        try:
            partial = stack.enter_context(temporary_beside(path))
            with _opened(uri) as (source, size), partial.open("wb") as target:
                done = 0
                while chunk := source.read(_CHUNK_BYTES):
                    target.write(chunk)
                    done += len(chunk)
                    if on_bytes is not None:
                        on_bytes(done, size)
            if size is not None and done != size:
                raise EOFError(f"the connection ended after {done} of {size} bytes")
            found = check(partial)
            partial.replace(path)
            return found
        except WeightsError as error:
            reason = str(error).replace(str(partial), "the download")  # the partial file is gone when this is read
            raise WeightsError(f"{uri} failed verification: {reason}. {hint}") from error
        except Exception as error:  # each fsspec backend has its own exception classes
            reason = str(error).partition("\n")[0]
            raise WeightsError(f"can not download {uri} ({type(error).__name__}: {reason}). {hint}") from error


def publish(path: Path, content: bytes) -> None:
    """Write a small file atomically; raises WeightsError if that fails."""
    try:
        write_local(path, content)
    except OSError as error:
        raise WeightsError(f"can not write {path}: {error}; expected a folder that you may write to") from error


def require_weights_bytes(file: Path) -> None:
    """Raise WeightsError unless a file has a torch or safetensors header, which rules out a server's error page."""
    with file.open("rb") as stream:
        start = stream.read(9)
    # torch's zip format, its legacy pickle format, or safetensors (an 8-byte length followed by JSON).
    if not (start.startswith((b"PK\x03\x04", b"\x80")) or start[8:] == b"{"):
        raise WeightsError(f"{file} begins with {start!r}, expected a file of torch or safetensors")


@contextmanager
def _opened(uri: str) -> Iterator[tuple[IO[bytes], int | None]]:
    """Open a source; yield it with its size, or None where that is unknown."""
    if uri.startswith(("http://", "https://")) and "@" not in urlsplit(uri).netloc:  # urllib sends no user name
        try:
            answer = urllib.request.urlopen(with_secrets(uri), timeout=_TIMEOUT_SECONDS)
        except urllib.error.HTTPError as error:
            error.close()  # it holds the connection
            raise
        with answer:
            length = answer.headers.get("Content-Length")
            yield answer, None if length is None else int(length)
        return
    filesystem, path = fsspec_view(uri)
    with filesystem.open(path, "rb") as source:
        yield source, getattr(source, "size", None)

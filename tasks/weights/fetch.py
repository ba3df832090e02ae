"""Find weights by name, file or URI, download them if needed, and check their SHA-256.

::

    dino-vit-b8             a name from catalogue.py, or one created by gwm import-checkpoint
    weights/raft.pth        a local file, also as file://
    s3://bucket/raft.pth    a URI, with the SHA-256 that its bytes must have

Downloads are cached in ``Settings.weights_path``. A file placed there by hand, under the name that ``gwm weights``
shows, counts as downloaded. Weights from the Hugging Face hub are also read from the Hugging Face cache (``HF_HOME``).
The workers of a cluster download nothing: they copy what they lack from the driver's machine.
"""

from __future__ import annotations

import os
import re
import tempfile
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import IO
from urllib.parse import unquote, urlsplit

from model.weights import saved_source, sha256_of
from tasks.base.credentials import conceal, redacted_errors
from tasks.base.errors import WeightsError
from tasks.base.settings import Settings
from tasks.compute.driver import is_cluster_worker, on_driver
from tasks.storage.filesystems import fsspec_view, with_secrets
from tasks.storage.location import temporary_beside, write_local
from tasks.weights.catalogue import NAMED_WEIGHTS, names_for, web_address

OnBytes = Callable[[int, int | None], None]
"""Progress callback, called with the number of bytes received and the total size if it is known."""

_TIMEOUT_SECONDS = 30.0  # without receiving any byte
_CHUNK_BYTES = 1 << 20

IMPORTED_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
"""Valid names for imported weights."""

_SHA256 = re.compile(r"[0-9a-f]{64}")
_HUB_URL = re.compile(r"hf://([^/@]+/[^/@]+)(?:@([^/]+))?/(.+)")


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


@dataclass(frozen=True, kw_only=True)
class LocalWeights:
    """A verified weights file on this machine. ``network`` is its architecture, known only for catalogue entries."""

    path: Path
    sha256: str
    network: str | None = None


def fetch_weights(
    reference: str,
    sha256: str | None = None,
    *,
    networks: tuple[str, ...] = (),
    cache: Path | None = None,
    on_bytes: OnBytes | None = None,
) -> LocalWeights:
    """Return the weights that ``reference`` names, downloading them if they are not cached.

    Args:
        reference: A name, a local file or a URI.
        sha256: The file's expected hash; required for a URI.
        networks: The acceptable architectures; any if empty.
        cache: The download folder; by default ``Settings.weights_path``.
        on_bytes: Progress callback for a download.

    Raises:
        WeightsError: The reference is unknown or for another architecture, the hash is wrong, or the download failed.
    """
    reference = conceal(reference)
    cache = cache or Settings().weights_path
    wanted = _require_hash(sha256)
    entry = NAMED_WEIGHTS.get(reference)
    if entry is not None:
        if networks and entry.network not in networks:
            raise WeightsError(
                f"{reference} are weights of {entry.network} for {' or '.join(networks)}: expected one of "
                f"{', '.join(names_for(networks))}"
            )
        path = cache / entry.file_name
        url = entry.url
        published = entry.sha256
    elif "://" in reference and not reference.startswith("file:"):
        if wanted is None:
            raise WeightsError(f"weights at {reference} need their SHA-256, so that a changed file is detected")
        path = cache / f"{wanted[:16]}-{PurePosixPath(urlsplit(reference).path).name}"
        url = reference
        published = None
    else:
        path = _find_file(reference, networks, cache)
        return LocalWeights(path=path, sha256=_check(path, wanted, None))
    path = _existing_copy(path, url, wanted or published)
    if is_cluster_worker():
        _copy_from_driver(reference, wanted, path)
    digest = _check(path, wanted, published) if _is_file(path) else _download(url, path, wanted, published, on_bytes)
    return LocalWeights(path=path, sha256=digest, network=None if entry is None else entry.network)


def _copy_from_driver(reference: str, sha256: str | None, path: Path) -> None:
    """Write the driver's weights to ``path`` unless it exists. The workers of a node take turns, so only one does."""
    if _is_file(path):
        return
    from filelock import FileLock  # imports asyncio

    with ExitStack() as stack:
        with suppress(OSError):  # without the lock, several workers write the same file
            stack.enter_context(FileLock(Path(tempfile.gettempdir(), f"gwm-weights-{os.getuid()}.lock")))
        if not _is_file(path):
            publish(path, on_driver(_read_weights, reference, sha256))


def _read_weights(reference: str, sha256: str | None) -> bytes:
    return fetch_weights(reference, sha256).path.read_bytes()


def cached_file(name: str, cache: Path | None = None) -> Path:
    """Return the path of the named weights on this machine or, if they are missing, the path to put them at."""
    entry = NAMED_WEIGHTS[name]
    return _existing_copy((cache or Settings().weights_path) / entry.file_name, entry.url, entry.sha256)


def _existing_copy(path: Path, url: str, sha256: str | None) -> Path:
    """Return the Hugging Face cache's copy of ``url`` if there is one and ``path`` is missing, else ``path``."""
    on_hub = _HUB_URL.fullmatch(url)
    if on_hub is None or _is_file(path):
        return path
    from huggingface_hub import try_to_load_from_cache  # slow import

    repository, revision, file = on_hub.groups()
    with suppress(OSError, ValueError):  # an unreadable cache, or an invalid name, which the download reports
        if revision and isinstance(pinned := try_to_load_from_cache(repository, file, revision=revision), str):
            return Path(pinned)
        # `hf download` fetches the main branch, where a later commit usually has the same weights.
        latest = try_to_load_from_cache(repository, file)
        if sha256 and isinstance(latest, str) and sha256_of(Path(latest)).startswith(sha256):
            return Path(latest)
    return path


def imported_path(name: str, cache: Path) -> Path:
    """Return the path of the weights imported as ``name``."""
    return cache / "imported" / f"{name}.safetensors"


def weights_table(cache: Path) -> list[dict[str, str]]:
    """Return a row for each name: description, whether the file exists, licence, and file name in ``cache``."""
    rows = [(name, entry.what, entry.labels, entry.licence, entry.file_name) for name, entry in NAMED_WEIGHTS.items()]
    rows += [
        (path.stem, f"imported from {saved_source(path)}", "unknown", "unknown", f"imported/{path.name}")
        for path in sorted(imported_path("x", cache).parent.glob("*.safetensors"))
    ]
    return [
        {
            "name": name,
            "what": what,
            "labels": labels,
            "cached": "yes" if name not in NAMED_WEIGHTS or _is_file(cached_file(name, cache)) else "no",
            "licence": licence,
            "file": file,
        }
        for name, what, labels, licence, file in rows
    ]


def _find_file(reference: str, networks: tuple[str, ...], cache: Path) -> Path:
    """Return the file of imported weights or of a local path."""
    if IMPORTED_NAME.fullmatch(reference) and _is_file(imported_path(reference, cache)):
        return imported_path(reference, cache)
    path = Path(unquote(urlsplit(reference).path) if reference.startswith("file:") else reference)
    if reference.startswith("~/"):
        path = path.expanduser()
    if not _is_file(path) and is_cluster_worker():
        original = on_driver(fetch_weights, reference)
        path = cache / f"{original.sha256[:16]}-{original.path.name}"
        _copy_from_driver(reference, original.sha256, path)
    if not _is_file(path):
        purpose = f" for {' or '.join(networks)}" if networks else ""
        raise WeightsError(
            f"no weights {reference!r}{purpose}: expected a file, a URI with its SHA-256, a name from gwm "
            f"import-checkpoint, or one of {', '.join(names_for(networks))}; gwm weights describes them"
        )
    return path


def _download(url: str, path: Path, wanted: str | None, published: str | None, on_bytes: OnBytes | None) -> str:
    def check(file: Path) -> str:
        require_weights_bytes(file)
        return _check(file, wanted, published)

    known = wanted or published
    hash_known = f"its SHA-256 must begin with {known}" if known else "its SHA-256 is not published"
    hint = f"Download {web_address(url)} on a machine with network access and put it at {path}; {hash_known}"
    return download(url, path, check, hint=hint, on_bytes=on_bytes)


def _check(file: Path, wanted: str | None, published: str | None) -> str:
    """Return the file's SHA-256; raise WeightsError if it is not the expected one."""
    digest = sha256_of(file)
    for origin, digits in (("asked for", wanted), ("published", published)):
        if digits is not None and not digest.startswith(digits):
            raise WeightsError(
                f"{file} has SHA-256 {digest}, expected {digits} ({origin}): the file is corrupt or a different one; "
                "download it again, or give the hash of the file you mean"
            )
    return digest


def _require_hash(sha256: str | None) -> str | None:
    digits = None if sha256 is None else sha256.strip().lower()
    if digits is not None and not _SHA256.fullmatch(digits):
        raise WeightsError(f"sha256={sha256!r}: expected 64 hex digits, as sha256sum prints them")
    return digits


def _is_file(path: Path) -> bool:
    try:
        return path.is_file()
    except OSError:  # a folder that may not be read, a name that is too long
        return False

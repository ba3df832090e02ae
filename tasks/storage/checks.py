"""Checks of a storage location, run before hours of work depend on it."""

from __future__ import annotations

import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

from tasks.base.errors import StorageError
from tasks.storage.location import Location

_WRITERS = 8
_ROUNDS = 5  # a race may be missed by chance, although plain Swift 2.38.3 loses it reliably


def prove_writable(place: Location) -> None:
    """Write, read and delete a probe file. Raises StorageError that says which step failed and what to check."""
    probe = place / f".gwm_probe_{uuid.uuid4().hex}"
    try:
        place.makedirs()
        probe.write_bytes(b"probe")
        if probe.read_bytes() != b"probe":
            raise StorageError("the bytes that were read differ from those that were written")
        probe.delete()
    except StorageError as error:
        hint = "check that it is a folder that you may write to, on a disk with free space"
        if not place.is_local:
            hint = "check the bucket, AWS_ENDPOINT_URL, AWS_REGION and the credentials in the environment"
        raise StorageError(f"{place.uri} is not writable: {error}; {hint}") from error


def require_atomic_create(place: Location) -> None:
    """Check that conditional writes are atomic: race writers for one file, and raise StorageError unless one wins.

    Every Delta commit creates a file that must not exist yet. Amazon S3, Ceph and local disks enforce this. Swift
    checks the condition only when a write begins, so several writers succeed, and all commits but one are lost.
    """
    for _ in range(_ROUNDS):
        file = place / f".gwm_race_{uuid.uuid4().hex}"
        start = threading.Barrier(_WRITERS)

        def write(number: int, file: Location = file, start: threading.Barrier = start) -> bool:
            start.wait()
            return file.write_new(b"%d" % number)

        try:
            with ThreadPoolExecutor(_WRITERS) as pool:
                num_first = sum(pool.map(write, range(_WRITERS)))
        finally:
            file.delete()
        if num_first != 1:
            raise StorageError(
                f"{num_first} of {_WRITERS} writers created the same file in {place.uri}: this server loses commits; "
                "run one ingest at a time into it, or use another server"
            )

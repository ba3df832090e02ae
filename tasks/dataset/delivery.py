"""Moves finished shards from their temporary files into the dataset: by rename on a disk, otherwise by upload.

A background thread moves one shard while the next is written. The last shard of a video waits for ``flush``, since the
video may still be rejected; most videos have a single shard, so nothing is then uploaded in vain. Uploaded shards are
invisible until they are published, and ``gwm vacuum`` deletes those that never are.
"""

from __future__ import annotations

import hashlib
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tasks.base.errors import StorageError
from tasks.storage.hashing import hash_file
from tasks.storage.location import PART_BYTES, Location
from tasks.storage.retries import with_retries


@dataclass(frozen=True, kw_only=True)
class FinishedShard:
    """A complete shard in a temporary ``file``, with the hash of its bytes and its ``target`` in the dataset."""

    file: Path
    sha256: str
    target: Location

    def deliver(self) -> None:
        """Move the file to its target. Raises StorageError on failure."""
        try:
            if self.target.is_local:
                self.file.replace(self.target.local_path)
            else:
                with_retries(lambda: _upload(self))  # retried, since the shard may hold an hour of work
        except OSError as error:
            raise StorageError(f"can not write {self.target.uri}: {error}; check free space and permissions") from error
        finally:
            self.discard()

    def discard(self) -> None:
        """Remove the temporary file."""
        self.file.unlink(missing_ok=True)


class Outbox:
    """Delivers finished shards one at a time. On leaving the context, undelivered shards are discarded.

    At most three shards are on the local disk: one being uploaded, one waiting, and one being written.
    """

    def __init__(self) -> None:
        self._newest: FinishedShard | None = None
        self._pending: Future[None] | None = None
        self._thread = ThreadPoolExecutor(1, "deliver-shard")

    def put(self, shard: FinishedShard) -> None:
        """Add a shard and start delivering the previous one. Raises the error of an earlier delivery."""
        before = self._newest
        self._newest = shard
        if before is not None:
            self._begin(before)

    def flush(self) -> None:
        """Wait until everything is delivered. Raises the error of a delivery."""
        if self._newest is not None:
            self._begin(self._newest)
            self._newest = None
        self._wait()

    def __enter__(self) -> Outbox:
        return self

    def __exit__(self, *exception: object) -> None:
        self._thread.shutdown()
        if self._newest is not None:
            self._newest.discard()

    def _begin(self, shard: FinishedShard) -> None:
        try:
            self._wait()
        except BaseException:
            shard.discard()
            raise
        self._pending = self._thread.submit(shard.deliver)

    def _wait(self) -> None:
        pending = self._pending
        self._pending = None
        if pending is not None:
            pending.result()


def _upload(shard: FinishedShard) -> None:
    """Upload a shard and verify the stored object.

    An existing object of this name has the same bytes, but is overwritten so that ``gwm vacuum`` sees it as recent.
    """
    target = shard.target
    target.upload(shard.file)
    filesystem, path = target.fsspec()
    filesystem.invalidate_cache(path)
    info = filesystem.info(path)
    has_arrived = info.get("size") == shard.file.stat().st_size and (
        str(info.get("ETag", "")).strip('"') in etags(shard.file) or _stored_sha256(target) == shard.sha256
    )
    if not has_arrived:
        raise StorageError(
            f"{target.uri} has {info.get('size')} bytes with ETag {info.get('ETag')}, other than the "
            f"{shard.file.stat().st_size} bytes that were uploaded; check the store, and run again to repeat the upload"
        )


def etags(file: Path, part_bytes: int = PART_BYTES) -> set[str]:
    """Return the ETags that S3 may give a file: the MD5 of its bytes, or the MD5 of its parts' MD5s and their number.

    With server-side encryption the ETag is neither. https://docs.aws.amazon.com/AmazonS3/latest/API/API_Object.html
    """
    whole = hashlib.md5(usedforsecurity=False)
    parts = []
    with file.open("rb") as stream:
        while piece := stream.read(part_bytes):
            whole.update(piece)
            parts.append(hashlib.md5(piece, usedforsecurity=False).digest())
    of_parts = hashlib.md5(b"".join(parts), usedforsecurity=False).hexdigest()
    return {whole.hexdigest(), f"{of_parts}-{len(parts)}"}


def _stored_sha256(target: Location) -> str:
    with target.open_input() as stream:
        return hash_file(stream)

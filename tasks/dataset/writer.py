"""Writes the frames of a video to Parquet shards, one frame in memory at a time, and moves them into the dataset.

Each row is its own row group, so that readers can fetch single frames. Shards are content-addressed: the name contains
the SHA-256 of the bytes. A killed run leaves at most unpublished files, which the next run rewrites byte for byte.

A background thread moves one shard while the next is written. The last shard of a video waits for ``flush``, since the
video may still be rejected; most videos have a single shard, so nothing is then uploaded in vain. Uploaded shards are
invisible until they are published, and ``gwm vacuum`` deletes those that never are.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import tempfile
import time
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from tasks.base.errors import FootageError, StorageError
from tasks.base.text import plural
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import flow_column, shard_schema
from tasks.dataset.snapshot import WrittenShard, shard_name
from tasks.dataset.tables import FRAMES_TABLE, MASKS_TABLE
from tasks.storage.hashing import hash_file
from tasks.storage.links import TEMPORARY_SUFFIX
from tasks.storage.location import PART_BYTES, Location, location
from tasks.storage.retries import with_retries

MAX_SHARD_BYTES = 512 << 20
"""Longer clips are split into shards of about this size: larger shards read no faster, and upload less evenly."""

MIN_FRAMES = 2
"""A shorter clip has no motion to learn from."""

_ABANDONED_SECONDS = 24 * 3600.0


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


@dataclass(frozen=True, kw_only=True)
class VideoLabel:
    """The values that all rows of a clip share."""

    video_id: str
    recipe: Recipe
    clip: str
    source: str
    shot: int = 0


@dataclass(frozen=True, kw_only=True)
class FrameRow:
    """One stored frame. ``flows`` is the encoded optical flow by gap, None if the gap leads out of the clip."""

    time_seconds: float
    width: int
    height: int
    jpeg: bytes
    annotation: bytes | None
    flows: Mapping[int, bytes | None]


def write_video(
    dataset_uri: str,
    label: VideoLabel,
    rows: Iterable[FrameRow],
    *,
    outbox: Outbox | None = None,
    max_shard_bytes: int = MAX_SHARD_BYTES,
) -> tuple[WrittenShard, ...]:
    """Write the rows of a clip, in frame order, to shards for ``publish``.

    With an ``outbox``, the caller must flush it to upload the shards. Without one, all shards are uploaded on return,
    and a clip shorter than MIN_FRAMES raises FootageError("too_short", ...). Raises StorageError if the dataset can not
    be written, and passes on errors from ``rows``.
    """
    if outbox is None:
        with Outbox() as outbox:
            shards = write_video(dataset_uri, label, rows, outbox=outbox, max_shard_bytes=max_shard_bytes)
            require_length(sum(shard.num_rows for shard in shards))
            outbox.flush()
        return shards
    folder = location(dataset_uri) / FRAMES_TABLE
    folder.makedirs()
    written: list[WrittenShard] = []
    shard: _ShardWriter | None = None
    try:
        for row in rows:
            shard = shard or _ShardWriter(folder, label, sum(before.num_rows for before in written))
            shard.add(row)
            if shard.num_bytes >= max_shard_bytes:
                written.append(shard.finish(outbox))
                shard = None
        if shard is not None:
            written.append(shard.finish(outbox))
            shard = None
    finally:
        if shard is not None:
            shard.discard()
    return tuple(written)


def require_length(num_frames: int) -> None:
    """Raise FootageError("too_short", ...) for fewer than MIN_FRAMES frames."""
    if num_frames < MIN_FRAMES:
        raise FootageError("too_short", f"{plural(num_frames, 'frame')}; expected at least {MIN_FRAMES}")


def require_written(uri: str, added: Sequence[WrittenShard]) -> None:
    """Raise StorageError unless every shard still exists with its full size."""
    frames = location(uri) / FRAMES_TABLE
    places = [(frames / shard.path).path for shard in added]
    try:
        infos = frames.filesystem.get_file_info(places)
    except OSError as error:
        raise StorageError(f"can not check the shards in {frames.uri}: {error}; nothing was published") from error
    for shard, info in zip(added, infos, strict=True):
        size = info.size if info.is_file else None
        if size != shard.num_bytes:
            raise StorageError(
                f"{frames.uri}/{shard.path} has {size} bytes, expected {shard.num_bytes}: another program removed or "
                "changed it before it was published; nothing was published, so ingest again"
            )


def remove_abandoned(dataset_uri: str, *, older_than_seconds: float = _ABANDONED_SECONDS) -> None:
    """Remove temporary files that killed writers left on this machine.

    All remote datasets share one temporary folder. Its files are kept for at least a day, because a younger one may
    belong to a running writer of another dataset.
    """
    if not location(dataset_uri).is_local:
        older_than_seconds = max(older_than_seconds, _ABANDONED_SECONDS)
    oldest = time.time() - older_than_seconds
    folders = {_temporary_folder(location(dataset_uri) / name) for name in (FRAMES_TABLE, MASKS_TABLE)}
    for path in (path for folder in folders for path in folder.glob(f".*{TEMPORARY_SUFFIX}")):
        with contextlib.suppress(FileNotFoundError):  # another writer renamed or removed it
            if path.stat().st_mtime < oldest:
                path.unlink()


def _temporary_folder(frames: Location) -> Path:
    """Return the folder for unfinished shards: the table's own for a local dataset, otherwise a temporary one."""
    return frames.local_path if frames.is_local else Path(tempfile.gettempdir()) / f"gwm-shards-{os.getuid()}"


class _ShardWriter:
    """Writes one shard to a temporary file."""

    def __init__(self, folder: Location, label: VideoLabel, first_frame: int) -> None:
        self._folder = folder
        self._label = label
        self._first_frame = first_frame
        self._schema = shard_schema(label.recipe)
        self._constant = vars(label) | {"recipe_hash": label.recipe.hash(), "recipe": label.recipe.model_dump_json()}
        self._size = (0, 0)
        self._times: list[float] = []
        temporary = _temporary_folder(folder)
        self._file = temporary / f".{uuid.uuid4().hex}.parquet{TEMPORARY_SUFFIX}"
        with self._explained():
            temporary.mkdir(parents=True, exist_ok=True)
            self._stream = self._file.open("xb")
            self._parquet = pq.ParquetWriter(
                self._stream,
                self._schema,
                compression="NONE",  # JPEG, PNG and encoded flow are compressed
                use_dictionary=False,
                write_statistics=False,  # they would duplicate whole images; the Delta log has the useful ones
            )

    @property
    def num_bytes(self) -> int:
        """Bytes written so far, without the footer."""
        return self._stream.tell()

    def add(self, row: FrameRow) -> None:
        values = vars(row) | self._constant | {"frame_index": self._first_frame + len(self._times)}
        values |= {flow_column(gap): row.flows[gap] for gap in self._label.recipe.gaps}
        with self._explained():
            self._parquet.write_table(pa.Table.from_pylist([values], schema=self._schema), row_group_size=1)
        self._size = row.width, row.height
        self._times.append(row.time_seconds)

    def finish(self, outbox: Outbox) -> WrittenShard:
        """Close the file and put it into the outbox under its content-addressed name."""
        with self._explained():
            self._parquet.close()
            self._stream.flush()
            os.fsync(self._stream.fileno())  # after a power cut, the final name must not point to missing data
            self._stream.close()
            with self._file.open("rb") as stream:
                sha256 = hash_file(stream)
                num_bytes = stream.tell()
        name = shard_name(self._label.video_id, self._label.shot, self._first_frame, sha256)
        outbox.put(FinishedShard(file=self._file, sha256=sha256, target=self._folder / name))
        return WrittenShard(
            path=name,
            num_bytes=num_bytes,
            num_rows=len(self._times),
            time_range=(min(self._times), max(self._times)),
            first_frame=self._first_frame,
            width=self._size[0],
            height=self._size[1],
            **vars(self._label),
        )

    def discard(self) -> None:
        """Remove the file."""
        self._file.unlink(missing_ok=True)
        for part in (self._parquet, self._stream):
            with contextlib.suppress(OSError):
                part.close()

    @contextlib.contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise StorageError(
                f"can not write a shard to {self._folder.uri}: {error}; check free space and permissions"
            ) from error

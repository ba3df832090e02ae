"""The log of a Delta table, read and continued with few of its entries in memory.

deltalake holds all entries of a table that it opens, some kB each, also to add a single one. Who segments a dataset
does that twice a minute, and so comes here. All others use deltalake, which makes the tables and reads what is written
here. Names and rules are those of github.com/delta-io/delta/blob/master/PROTOCOL.md, for readers 1 and writers 2.
"""

from __future__ import annotations

import json
import logging
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import chain, islice
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from deltalake.exceptions import CommitFailedError
from deltalake.transaction import AddAction

from tasks.dataset._tables import COMMITS_PER_CHECKPOINT, commit_properties
from tasks.errors import DatasetError, StorageAwayError, StorageError
from tasks.storage import Location, SpooledSet, location

_logger = logging.getLogger(__name__)

Action = tuple[str, dict[str, Any]]
"""Its kind, such as ``add``, and its fields."""

_TEXT, _NUMBER, _TEXTS = pa.string(), pa.int64(), pa.map_(pa.string(), pa.string())
_FILE = {"path": _TEXT, "partitionValues": _TEXTS, "size": _NUMBER, "dataChange": pa.bool_(), "tags": _TEXTS}
_FIELDS = {
    "add": {**_FILE, "modificationTime": _NUMBER, "stats": _TEXT},
    "remove": {**_FILE, "deletionTimestamp": _NUMBER, "extendedFileMetadata": pa.bool_()},
    "metaData": {
        **dict.fromkeys(("id", "name", "description", "schemaString"), _TEXT),
        "format": pa.struct({"provider": _TEXT, "options": _TEXTS}),
        "partitionColumns": pa.list_(_TEXT),
        "createdTime": _NUMBER,
        "configuration": _TEXTS,
    },
    "protocol": {"minReaderVersion": pa.int32(), "minWriterVersion": pa.int32()},
    "txn": {"appId": _TEXT, "version": _NUMBER, "lastUpdated": _NUMBER},
}
_SCHEMA = pa.schema({kind: pa.struct(fields) for kind, fields in _FIELDS.items()})
_READER, _WRITER = 1, 2
_LAST_CHECKPOINT, _CHECKPOINT = "_last_checkpoint", ".checkpoint.parquet"
_ROWS_AT_ONCE, _BYTES_AT_ONCE = 2000, 1 << 20
_KEPT_CHECKPOINTS = 3
"""Each lists the whole table, so all of them would grow with its square. Somebody may still read the last few."""


@dataclass(frozen=True, kw_only=True)
class Log:
    """A version of a table. checkpoint: the version from whose checkpoint it is read; -1 for none."""

    folder: Location
    version: int
    checkpoint: int
    to_write: bool

    def entries(self, wanted: Callable[[str], bool] = lambda path: True) -> Iterator[dict[str, Any]]:
        """Yield an entry for each file whose path is wanted, as deltalake's flat ``get_add_actions``, without maxima.

        Raises StorageError, and DatasetError when another program has given the table features of later protocols.
        """
        for kind, fields in self._actions(wanted):
            if kind == "add":
                stats = json.loads(fields.get("stats") or "{}")
                yield {
                    "path": fields["path"],
                    "size_bytes": fields["size"],
                    "modification_time": fields["modificationTime"],
                    "num_records": stats.get("numRecords"),
                    **{f"min.{name}": value for name, value in stats.get("minValues", {}).items()},
                }

    def commit(self, added: Iterable[AddAction], removed: Iterable[str]) -> None:
        """Write the next version, without the paths ``removed``. Raises CommitFailedError when another was first."""
        now, after = time.time_ns() // 1_000_000, replace(self, version=self.version + 1)
        about = {"timestamp": now, "operation": "WRITE", "operationParameters": {"mode": "Append"}}
        actions = [
            {"commitInfo": about | (commit_properties().custom_metadata or {})},
            *({"add": _fields_of(file)} for file in added),
            *({"remove": {"path": path, "deletionTimestamp": now, "dataChange": True}} for path in removed),
        ]
        if not _file(self.folder, after.version).write_new("\n".join(map(json.dumps, actions)).encode()):
            raise CommitFailedError(f"version {after.version} exists")
        if after.version - self.checkpoint >= COMMITS_PER_CHECKPOINT:
            try:
                after._write_checkpoint()
                after._remove_old_checkpoints()
            except (OSError, StorageError) as error:  # the version stands without
                _logger.warning("the checkpoints of %s are left to a later commit: %s", self.folder.uri, error)

    def _actions(self, wanted: Callable[[str], bool]) -> Iterator[Action]:
        """Yield the latest action about each wanted file, and those about the table."""
        seen = SpooledSet()
        later = (action for action in self._committed(wanted) if seen.add(_subject(action)))
        earlier = (action for action in self._checkpointed(wanted) if _subject(action) not in seen)
        for kind, fields in chain(later, earlier):
            if kind == "protocol":
                self._require_protocol(fields["minReaderVersion"], fields["minWriterVersion"])
            yield kind, fields

    def _committed(self, wanted: Callable[[str], bool]) -> Iterator[Action]:
        """Yield the actions since the checkpoint, those of the newest version first."""
        for version in range(self.version, self.checkpoint, -1):
            file = _file(self.folder, version)
            try:
                for line in filter(None, file.read_lines()):
                    ((kind, fields),) = json.loads(line).items()
                    if kind in _FIELDS and ("path" not in fields or wanted(fields["path"])):
                        yield kind, fields
            except ValueError as error:
                raise StorageError(f"{file.uri} is damaged ({error}): restore it from a copy") from error

    def _checkpointed(self, wanted: Callable[[str], bool]) -> Iterator[Action]:
        if self.checkpoint < 0:
            return
        place = _file(self.folder, self.checkpoint, _CHECKPOINT)
        try:
            with place.open_input() as stream:
                file = pq.ParquetFile(stream, buffer_size=_BYTES_AT_ONCE, pre_buffer=False)
                for batch in file.iter_batches(_ROWS_AT_ONCE, columns=list(_FIELDS), use_threads=False):
                    for kind in batch.schema.names:
                        rows = batch[kind].drop_null()
                        if "path" in _FIELDS[kind] and len(rows):
                            rows = rows.filter(list(map(wanted, pc.struct_field(rows, "path").to_pylist())))
                        yield from ((kind, fields) for fields in rows.to_pylist())
        except (OSError, pa.ArrowException, StorageError) as error:  # not reached, damaged, or just removed as old
            raise StorageAwayError(
                f"can not read {place.uri}: {error}; if that stays so, remove it and {_LAST_CHECKPOINT} beside it, "
                "which only repeat the rest of the log"
            ) from error

    def _require_protocol(self, reader: int, writer: int) -> None:
        if reader > _READER or (self.to_write and writer > _WRITER):
            raise DatasetError(
                f"another program has raised the Delta protocol of {self.folder.parent.uri} to reader {reader} and "
                f"writer {writer}; expected {_READER} and {_WRITER}: drop the features that it added to the table"
            )

    def _write_checkpoint(self) -> None:
        rows, size = ({kind: fields} for kind, fields in self._actions(lambda path: True)), 0
        with tempfile.TemporaryDirectory(prefix="gwm-checkpoint-") as folder:
            path = Path(folder) / "checkpoint"
            with pq.ParquetWriter(path, _SCHEMA, compression="zstd", write_statistics=False) as file:
                while group := list(islice(rows, _ROWS_AT_ONCE)):
                    file.write_table(pa.Table.from_pylist(group, _SCHEMA))
                    size += len(group)
            _file(self.folder, self.version, _CHECKPOINT).upload(path)
        (self.folder / _LAST_CHECKPOINT).write_bytes(json.dumps({"version": self.version, "size": size}).encode())

    def _remove_old_checkpoints(self) -> None:
        """All versions still open, by their commits."""
        names = sorted(name for name in self.folder.file_names() if name.endswith(_CHECKPOINT))
        for name in names[:-_KEPT_CHECKPOINTS]:
            (self.folder / name).delete()


def find_log(uri: str, *, to_write: bool = False) -> Log | None:
    """Return the newest version of a table; None where there is no table. Raises StorageError."""
    folder = location(uri) / "_delta_log"
    folder.fsspec()[0].invalidate_cache()  # drivers such as gcsfs would answer by an earlier listing
    version = checkpoint = _last_checkpoint(folder)
    while _file(folder, version + 1).exists():  # a few questions, where a listing has all commits of years
        version += 1
    return None if version < 0 else Log(folder=folder, version=version, checkpoint=checkpoint, to_write=to_write)


def _last_checkpoint(folder: Location) -> int:
    """Return its version, or -1. A log can be read without any, since commits never expire (``TABLE_PROPERTIES``)."""
    hint = folder / _LAST_CHECKPOINT
    try:
        version = int(json.loads(hint.read_bytes())["version"]) if hint.exists() else -1
    except (ValueError, KeyError):
        return -1
    return version if version >= 0 and _file(folder, version, _CHECKPOINT).exists() else -1


def _file(folder: Location, version: int, ending: str = ".json") -> Location:
    return folder / f"{version:020d}{ending}"


def _subject(action: Action) -> str:
    """Return what an action is about: of those about one thing, the latest counts."""
    kind, fields = action
    return f"file {fields['path']}" if "path" in fields else f"{kind} {fields.get('appId')}"


def _fields_of(file: AddAction) -> dict[str, Any]:
    return {
        "path": file.path,
        "partitionValues": file.partition_values,
        "size": file.size,
        "modificationTime": file.modification_time,
        "dataChange": file.data_change,
        "stats": file.stats,
    }

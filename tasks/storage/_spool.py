"""A sequence and a dictionary whose values lie in a temporary file, so that memory does not grow with their number.

The file is a database of SQLite. It is made only once the values outgrow a small cache, and has no name: so it is gone
with its object, also when the process is killed. Values are pickled, and what is read is a copy.
"""

from __future__ import annotations

import pickle
import sqlite3
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator, MutableMapping, Sequence
from itertools import chain, islice
from operator import eq
from typing import Any, TypeVar, overload

from tasks.errors import StorageError

Value = TypeVar("Value")

MOST_IN_MEMORY = 1000
_CACHE_KIBIBYTES = 512


def spooled(values: Iterable[Value], *, key: Callable[[Value], bytes] | None = None) -> Sequence[Value]:
    """Return a tuple of few values, and of many a sequence that reads them from a file. key: sorts them."""
    rest = iter(values)
    first = list(islice(rest, MOST_IN_MEMORY + 1))
    if len(first) > MOST_IN_MEMORY:
        return _Spool(chain(first, rest), key)
    return tuple(sorted(first, key=key) if key else first)


class _Database:
    """A temporary database for any thread. Raises StorageError when it has no room."""

    def __init__(self, columns: str) -> None:
        self._connection, self._lock = sqlite3.connect("", check_same_thread=False), threading.Lock()
        weakref.finalize(self, self._connection.close)
        self._ask("PRAGMA journal_mode = OFF")
        self._ask(f"PRAGMA cache_size = -{_CACHE_KIBIBYTES}")
        self._ask(f"CREATE TABLE kept ({columns})")

    def _ask(self, statement: str, *values: object) -> Any:
        """Return the first row of the answer; None where it has none."""
        try:
            with self._lock:
                return self._connection.execute(statement, values).fetchone()
        except sqlite3.OperationalError as error:
            raise StorageError(
                f"can not keep a long list in a temporary file: {error}; set TMPDIR to a folder with free space"
            ) from error


class _Spool(_Database, Sequence[Value]):
    """Equals the tuple of its values, and is pickled as that."""

    def __init__(self, values: Iterable[Value], key: Callable[[Value], bytes] | None) -> None:
        super().__init__("key, value")
        for value in values:
            self._ask("INSERT INTO kept VALUES (?, ?)", key and key(value), pickle.dumps(value))
        self._ask("CREATE TABLE places AS SELECT rowid AS place FROM kept ORDER BY key, rowid")
        self._rows = range(1, self._ask("SELECT count(*) FROM places")[0] + 1)

    def __len__(self) -> int:
        return len(self._rows)

    @overload
    def __getitem__(self, index: int) -> Value: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[Value]: ...
    def __getitem__(self, index: int | slice) -> Value | Sequence[Value]:
        rows = self._rows[index]
        return spooled(map(self._read, rows)) if isinstance(rows, range) else self._read(rows)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, tuple | _Spool) and len(self) == len(other) and all(map(eq, self, other))

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __reduce__(self) -> tuple[Any, ...]:
        return tuple, (list(self),)

    def _read(self, row: int) -> Value:
        found = self._ask("SELECT value FROM places JOIN kept ON kept.rowid = place WHERE places.rowid = ?", row)
        value: Value = pickle.loads(found[0])
        return value


class SpooledDict(_Database, MutableMapping[str, Value]):
    """Values by their names, in the order in which the names came."""

    def __init__(self, pairs: Iterable[tuple[str, Value]] = ()) -> None:
        super().__init__("key UNIQUE, value")
        self.update(pairs)

    def __len__(self) -> int:
        return int(self._ask("SELECT count(*) FROM kept")[0])

    def __iter__(self) -> Iterator[str]:
        row = 0
        while found := self._ask("SELECT rowid, key FROM kept WHERE rowid > ? ORDER BY rowid LIMIT 1", row):
            row, key = found
            yield key.decode(errors="surrogatepass")

    def __getitem__(self, name: str) -> Value:
        if (found := self._ask("SELECT value FROM kept WHERE key = ?", _key(name))) is None:
            raise KeyError(name)
        value: Value = pickle.loads(found[0])
        return value

    def __setitem__(self, name: str, value: Value) -> None:
        statement = "INSERT INTO kept VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
        self._ask(statement, _key(name), pickle.dumps(value))

    def __delitem__(self, name: str) -> None:
        if name not in self:
            raise KeyError(name)
        self._ask("DELETE FROM kept WHERE key = ?", _key(name))


def _key(name: str) -> bytes:
    return name.encode(errors="surrogatepass")  # the name of a file need not be valid UTF-8

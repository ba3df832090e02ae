"""A sequence, a dictionary and a set that lie in a temporary file, so that memory does not grow with their length.

The file is a database of SQLite. It is made only once the values outgrow a small cache, and has no name: so it is gone
with its object, also when the process is killed. Values are pickled and compressed, and what is read is a copy.
"""

from __future__ import annotations

import hashlib
import heapq
import pickle
import sqlite3
import threading
import weakref
import zlib
from collections.abc import Callable, Iterable, Iterator, MutableMapping, Sequence
from itertools import chain, groupby, islice
from operator import eq
from typing import Any, TypeVar, overload

from tasks.errors import StorageError

Value = TypeVar("Value")

MOST_IN_MEMORY = 1000
_CACHE_KIBIBYTES = 512
_BLOCK = 128  # values of a sequence that are compressed together
_MERGED_AT_ONCE = 16
_WINDOW_BITS = -11  # zlib's: it looks 2 kB back, and writes no header


def spooled(values: Iterable[Value], *, key: Callable[[Value], Any] | None = None) -> Sequence[Value]:
    """Return a tuple of few values, and of many a sequence that reads them from a file. key: sorts them."""
    rest = iter(values)
    first = list(islice(rest, MOST_IN_MEMORY + 1))
    if len(first) > MOST_IN_MEMORY:
        return _sorted(chain(first, rest), key) if key else _Spool(chain(first, rest))
    return tuple(sorted(first, key=key) if key else first)


def repeated(names: Iterable[str]) -> SpooledSet:
    """Return the names that come more than once."""
    seen = SpooledSet()
    return SpooledSet(name for name in names if not seen.add(name))


def _sorted(values: Iterator[Value], key: Callable[[Value], Any]) -> _Spool[Value]:
    """Sort short runs in memory, and merge those of equal length. Equal keys keep their order."""
    runs: list[_Spool[Value]] = []
    while run := sorted(islice(values, MOST_IN_MEMORY), key=key):
        runs.append(_Spool(run))
        while len(runs) >= _MERGED_AT_ONCE and len(runs[-_MERGED_AT_ONCE]) == len(runs[-1]):
            runs[-_MERGED_AT_ONCE:] = [_Spool(heapq.merge(*runs[-_MERGED_AT_ONCE:], key=key))]
    return _Spool(heapq.merge(*runs, key=key))


class _Database:
    """A temporary database for any thread. Raises StorageError when it has no room."""

    def __init__(self, columns: str) -> None:
        self._connection, self._lock = sqlite3.connect("", check_same_thread=False), threading.Lock()
        weakref.finalize(self, self._connection.close)
        self._ask("PRAGMA journal_mode = OFF")
        self._ask(f"PRAGMA cache_size = -{_CACHE_KIBIBYTES}")
        self._ask(f"CREATE TABLE kept {columns}")

    def __len__(self) -> int:
        return int(self._ask("SELECT count(*) FROM kept")[0])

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

    def __init__(self, values: Iterable[Value]) -> None:
        super().__init__("(block)")
        rest, self._length = iter(values), 0
        while block := list(islice(rest, _BLOCK)):
            self._ask("INSERT INTO kept VALUES (?)", zlib.compress(pickle.dumps(block)))
            self._length += len(block)

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[Value]:
        return self._read(range(self._length))

    @overload
    def __getitem__(self, index: int) -> Value: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[Value]: ...
    def __getitem__(self, index: int | slice) -> Value | Sequence[Value]:
        places = range(self._length)[index]
        return spooled(self._read(places)) if isinstance(places, range) else next(self._read([places]))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, tuple | _Spool) and len(self) == len(other) and all(map(eq, self, other))

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __reduce__(self) -> tuple[Any, ...]:
        return tuple, (list(self),)

    def _read(self, places: Iterable[int]) -> Iterator[Value]:
        for number, within in groupby(places, lambda place: place // _BLOCK):
            block = pickle.loads(zlib.decompress(self._ask("SELECT block FROM kept WHERE rowid = ?", number + 1)[0]))
            yield from (block[place % _BLOCK] for place in within)


class SpooledSet(_Database):
    """Tells whether it has a name, but can not list them: it keeps 16 bytes of a hash of each."""

    def __init__(self, names: Iterable[str] = ()) -> None:
        super().__init__("(key PRIMARY KEY) WITHOUT ROWID")
        for name in names:
            self.add(name)

    def __contains__(self, name: str) -> bool:
        return self._ask("SELECT 1 FROM kept WHERE key = ?", _key(name)) is not None

    def add(self, name: str) -> bool:
        """Add a name, and return whether it is new."""
        before = self._connection.total_changes
        self._ask("INSERT OR IGNORE INTO kept VALUES (?)", _key(name))
        return self._connection.total_changes > before


class SpooledDict(_Database, MutableMapping[str, Value]):
    """Values by their names, in the order in which the names came. Of each is kept how it differs from the first."""

    def __init__(self, pairs: Iterable[tuple[str, Value]] = ()) -> None:
        super().__init__("(key UNIQUE, pair)")
        self._first = b""
        self.update(pairs)

    def __iter__(self) -> Iterator[str]:
        row = 0
        while found := self._ask("SELECT rowid, pair FROM kept WHERE rowid > ? ORDER BY rowid LIMIT 1", row):
            row, pair = found
            yield self._unpack(pair)[0]

    def __getitem__(self, name: str) -> Value:
        if (found := self._ask("SELECT pair FROM kept WHERE key = ?", _key(name))) is None:
            raise KeyError(name)
        return self._unpack(found[0])[1]

    def __setitem__(self, name: str, value: Value) -> None:
        pair = pickle.dumps((name, value))
        self._first = self._first or pair
        packer = zlib.compressobj(wbits=_WINDOW_BITS, memLevel=2, zdict=self._first)
        statement = "INSERT INTO kept VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET pair = excluded.pair"
        self._ask(statement, _key(name), packer.compress(pair) + packer.flush())

    def __delitem__(self, name: str) -> None:
        if name not in self:
            raise KeyError(name)
        self._ask("DELETE FROM kept WHERE key = ?", _key(name))

    def _unpack(self, packed: bytes) -> tuple[str, Value]:
        name, value = pickle.loads(zlib.decompressobj(_WINDOW_BITS, self._first).decompress(packed))
        return name, value


def _key(name: str) -> bytes:
    encoded = name.encode(errors="surrogatepass")  # the name of a file need not be valid UTF-8
    return hashlib.blake2b(encoded, digest_size=16).digest()

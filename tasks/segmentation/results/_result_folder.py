"""Where the results of ``segment`` go: a folder on this machine or on an object store.

The result of a clip appears complete and replaces an earlier one of the same footage. On a disk it is made beside its
place and renamed. An object store can not rename: the result is made on this machine and copied, RESULT_FILE last, so a
folder without that file is not a result. A folder that something else made is never touched.

Several runs may share the folder. Each takes the names of its clips before it works (``taken``), so that footage of the
same name from two cameras gets two results; the names stay the same when a command is repeated.
"""

from __future__ import annotations

import errno
import fcntl
import json
import os
import re
import shutil
import tempfile
import time
import uuid
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import cached_property
from itertools import chain
from pathlib import Path

from tasks.compute import mapped
from tasks.errors import StorageError
from tasks.footage import natural_key
from tasks.storage import Location, may_pass, prove_writable
from tasks.visualisation.pictures import Picture, jpeg_bytes

RESULT_FILE, PAGE_FILE, POSTER_FILE = "result.json", "index.html", "poster.jpg"
PREVIEW_FILE = ".preview.jpg"  # hidden, since a killed run leaves it: it must not become footage
UNFINISHED_FILE = "unfinished"
"""Names the footage that a run is at work on, before there is a result. If that run is killed, the next one that wants
the name for the same footage goes on."""

CORRECTIONS_FILE, CORRECTIONS_FOLDER = "corrections.json", "corrections"
"""What a person corrected (tasks/review): it outlives the masks that were corrected."""

_COPIES_AT_ONCE = 8
_LOOKS_AT_ONCE = 32  # each is a short question to a store that is far away
_LOOKS_IN_A_ROW = 16  # of one thread: to hand it a single one takes longer than a disk does to answer
_MOST_PAGES = 5  # in a row: if results still appear then, another run is at work, which will write the page itself
_DAY = 86400.0
_SCRATCH = re.compile(r"\.(.+)\.[0-9a-f]{32}\.(partial|old)")
_ANY_CLIP = "gwm_segment"  # names scratch folders among the temporary files of this machine


class ResultFolder:
    """The folder for the results of one call. Raises StorageError when it can not be written to."""

    def __init__(self, place: Location) -> None:
        self.place = place
        self._workplace = place.local_path if place.is_local else Path(tempfile.gettempdir())
        prove_writable(place)

    @contextmanager
    def taken(self, names: Sequence[str], source: str) -> Iterator[str]:
        """Take a name for the result of some footage: that of its earlier result, else the first that is free.

        names: to choose from, the best first. Raises StorageError as ``require_free`` does, or when all are taken.
        """
        owned = (name for name in names if self._owner(name) == source)
        name = next(owned, None) or next((name for name in names if self._take(name, source)), None)
        if name is None:
            raise StorageError(
                f"{self.place.uri} has results of other footage under all of {', '.join(names)}: "
                "choose another folder for the results"
            )
        try:
            self._clear(name)  # also where the result is whole, and needs no scratch folder
            yield name
        finally:
            self._give_back(name)

    def require_free(self, clip: str) -> None:
        """Raise StorageError when the clip's folder holds something other than an earlier result."""
        target = self.place / clip
        if any((target / name).exists() for name in (RESULT_FILE, UNFINISHED_FILE)) or not target.exists():
            return
        if target.is_folder() and not target.list() and not target.list_folders():
            return
        raise StorageError(
            f"{target.uri} is in the way: it holds no {RESULT_FILE}, so it is no earlier result; choose another folder "
            "for the results, or move it"
        )

    def clips(self) -> dict[str, float]:
        """Return the name of each complete result in natural order, and when it was written."""

        def look(part: Sequence[str]) -> list[tuple[str, float]]:
            return [(name, when) for name in part if (when := self.written(name)) is not None]

        folders = (folder.uri.rpartition("/")[2] for folder in self.place.list_folders())
        names = sorted((name for name in folders if not name.startswith(".")), key=natural_key)
        parts = (names[start : start + _LOOKS_IN_A_ROW] for start in range(0, len(names), _LOOKS_IN_A_ROW))
        return dict(chain.from_iterable(mapped(look, parts, _LOOKS_AT_ONCE)))

    def written(self, clip: str) -> float | None:
        """Return when the result of a clip was written, in seconds since 1970; None when there is no complete one."""
        try:
            return (self.place / clip / RESULT_FILE).modified().timestamp()
        except StorageError as error:
            if isinstance(error.__cause__, FileNotFoundError | NotADirectoryError):
                return None
            raise

    @contextmanager
    def scratch(self, clip: str) -> Iterator[Path]:
        """Yield an empty local folder to make a result in. Removes it afterwards, and first those of killed runs."""
        name = clip if self.place.is_local else _ANY_CLIP
        self._clear(name)
        new = self._workplace / f".{name}.{uuid.uuid4().hex}.new"
        new.mkdir(0o777 if self.place.is_local else 0o700)
        lock = os.open(new, os.O_RDONLY)
        with suppress(OSError):  # where there are no locks, age tells what is left behind
            fcntl.flock(lock, fcntl.LOCK_EX)
        folder = new.rename(new.with_suffix(".partial"))
        try:
            yield folder
        finally:
            shutil.rmtree(folder, ignore_errors=True)
            os.close(lock)

    @cached_property
    def _found_scratch(self) -> list[re.Match[str]]:
        """Scratch folders of others. One look serves all clips: a process that takes over from a dead one is new."""
        with os.scandir(self._workplace) as entries:
            return [found for entry in entries if (found := _SCRATCH.fullmatch(entry.name))]

    def _clear(self, name: str) -> None:
        """Remove what killed runs have left of a clip."""
        for found in self._found_scratch:
            if found[1] == name and not _is_in_use(self._workplace / found[0]):
                shutil.rmtree(self._workplace / found[0], ignore_errors=True)

    def fetch(self, clip: str, folder: Path) -> None:
        """Copy a complete result into a scratch folder, to add to it."""
        self._copy_to(folder, clip, (self.place / clip).list(recursive=True))

    def keep_corrections(self, clip: str, folder: Path) -> bool:
        """Copy what a person corrected in the result of before into a scratch folder; return whether there was any."""
        result = self.place / clip
        file = result / CORRECTIONS_FILE
        is_corrected = file.exists()
        if is_corrected:
            self._copy_to(folder, clip, [file, *(result / CORRECTIONS_FOLDER).list()])
        return is_corrected

    def _copy_to(self, folder: Path, clip: str, files: Sequence[Location]) -> None:
        result = self.place / clip

        def copy(file: Location) -> None:
            target = folder / file.uri.removeprefix(f"{result.uri}/")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(file.read_bytes())

        with ThreadPoolExecutor(_COPIES_AT_ONCE) as pool:
            list(pool.map(copy, files))

    def publish(self, folder: Path, clip: str) -> None:
        """Move a complete scratch folder to its place; raises StorageError."""
        target = self.place / clip
        if target.is_local:
            _rename(folder, target.local_path)
        else:
            _copy(folder, target)

    def write_preview(self, picture: Picture) -> str:
        """Write a picture of masks in the making and return its URI."""
        preview = self.place / PREVIEW_FILE
        preview.write_bytes(jpeg_bytes(picture))
        return preview.uri

    def listings_for_page(self) -> Iterator[Sequence[tuple[str, float]]]:
        """Remove the preview, and yield the items of ``clips`` for the page; again, if they have changed meanwhile.

        Of several runs that end at once, the last one has to see all.
        """
        with suppress(StorageError):  # another run may have removed it
            (self.place / PREVIEW_FILE).delete()
        shown = None
        for _ in range(_MOST_PAGES):
            if shown == (found := list(self.clips().items())):
                return
            yield found
            shown = found

    def _owner(self, name: str) -> str | None:
        """Return the footage whose result has the name, or is going to; None when nobody holds it."""
        folder = self.place / name
        if (record := _read_if_there(folder / RESULT_FILE)) is not None:
            return _source_of(record)
        return (_read_if_there(folder / UNFINISHED_FILE) or b"").decode(errors="replace") or None

    def _take(self, name: str, source: str) -> bool:
        self.require_free(name)
        if self._owner(name) is not None:
            return False
        place = self.place / name / UNFINISHED_FILE
        if not place.write_new(source.encode(errors="replace")) and self._owner(name) is None:
            place.write_bytes(source.encode(errors="replace"))  # an earlier release left it empty
        return self._owner(name) == source

    def _give_back(self, name: str) -> None:
        """Leave no folder that holds nothing but the name of the footage; what is half copied keeps that name."""
        folder = self.place / name
        if (folder / RESULT_FILE).exists():
            return
        if all(file.name == UNFINISHED_FILE for file in folder.list(recursive=True)):
            (folder / UNFINISHED_FILE).delete()
            if folder.is_local:
                with suppress(OSError):
                    folder.local_path.rmdir()


def _read_if_there(file: Location) -> bytes | None:
    try:
        return file.read_bytes()
    except StorageError as error:
        if may_pass(error):  # a store that is away has not said that there is none
            raise
        return None


def _source_of(record: bytes) -> str:
    """Return the footage that a RESULT_FILE names."""
    try:
        return str(json.loads(record)["source"])
    except (ValueError, KeyError, TypeError):
        return "unknown"


def _is_in_use(folder: Path) -> bool:
    """Tell whether a run is still at work in a scratch folder: it holds a lock."""
    try:
        handle = os.open(folder, os.O_RDONLY)
    except OSError:
        return False
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:  # this file system has no locks
        return time.time() - folder.stat().st_mtime < _DAY
    finally:
        os.close(handle)
    return False


def _rename(folder: Path, target: Path) -> None:
    old = folder.with_suffix(".old")
    try:
        while True:
            with suppress(FileNotFoundError):
                target.rename(old)
            try:
                folder.rename(target)
                break
            except OSError as error:  # another run published the same clip in between
                if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
                    raise
                shutil.rmtree(old, ignore_errors=True)
    except OSError as error:
        raise StorageError(f"can not put the result at {target}: {error}") from error
    shutil.rmtree(old, ignore_errors=True)


def _copy(folder: Path, target: Location) -> None:
    (target / UNFINISHED_FILE).write_bytes(_source_of((folder / RESULT_FILE).read_bytes()).encode())
    (target / RESULT_FILE).delete()
    names = {path.relative_to(folder).as_posix() for path in folder.rglob("*") if path.is_file()}
    with ThreadPoolExecutor(_COPIES_AT_ONCE) as pool:
        list(pool.map(lambda name: (target / name).upload(folder / name), names - {RESULT_FILE}))
    for place in target.list(recursive=True):
        if place.uri.removeprefix(f"{target.uri}/") not in names | {UNFINISHED_FILE}:
            place.delete()
    (target / RESULT_FILE).upload(folder / RESULT_FILE)
    (target / UNFINISHED_FILE).delete()

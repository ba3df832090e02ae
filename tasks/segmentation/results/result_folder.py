"""The output folder of ``segment``, on a local disk or an object store.

A clip's result is published only when it is complete, and replaces an earlier result of the same footage. On a disk it
is built in a sibling folder and renamed. Object stores cannot rename, so it is built locally and uploaded with
``RESULT_FILE`` last: a folder without that file is not a result. Folders of other programs are never touched.

Several runs may share the folder. Each claims a clip's name before working on it (``taken``), so equally named files
from two cameras get separate results, and a repeated command gets the same names.
"""

from __future__ import annotations

import errno
import json
import os
import re
import shutil
import tempfile
import time
import uuid
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from itertools import chain
from pathlib import Path

from filelock import FileLock, Timeout

from model.masks.shapes import Image
from model.threads import mapped
from tasks.base.credentials import conceal
from tasks.base.errors import StorageError
from tasks.base.local_paths import hide_path
from tasks.footage.files import natural_key
from tasks.storage.location import Location, prove_writable
from tasks.storage.retries import is_transient
from tasks.visualisation.pictures import jpeg_bytes

FOOTAGE_FILE = ".footage.json"
RESULT_FILE = "result.json"
PAGE_FILE = "index.html"
POSTER_FILE = "poster.jpg"
PREVIEW_FILE = ".preview.jpg"  # hidden, so that one left by a killed run is not discovered as footage
UNFINISHED_FILE = "unfinished"
"""Claims a name while a clip is in progress, and contains the footage's URI. If the run is killed, the next run on the
same footage takes over the claim."""

CORRECTIONS_FILE = "corrections.json"
CORRECTIONS_FOLDER = "corrections"
"""Manual corrections (``tasks/review``). They are kept when the clip is segmented again."""

_COPY_THREADS = 8
_STAT_THREADS = 32  # requests to a remote store are dominated by latency
_STATS_PER_TASK = 16  # dispatching a single stat to a thread costs more than a local disk takes to answer
_MAX_PAGE_REWRITES = 5  # if results keep appearing, another run is active and will write the page itself
_FULL_BYTES = 16 << 20  # that a disk may have left after a write has failed
_DAY = 86400.0
_SCRATCH = re.compile(r"\.(.+)\.[0-9a-f]{32}\.(partial|old|lock)")
_ANY_CLIP = "gwm_segment"  # name of scratch folders in the system's temporary directory


class ResultFolder:
    """The output folder of one run. Raises StorageError if it is not writable."""

    def __init__(self, place: Location) -> None:
        self.place = place
        self._scratch_root = place.local_path if place.is_local else Path(tempfile.gettempdir())
        prove_writable(place)

    @contextmanager
    def taken(self, names: Sequence[str], source: str) -> Iterator[str]:
        """Claim a result name for ``source``: that of its earlier result, otherwise the first free one of ``names``.

        Raises StorageError if all names are taken, or as ``require_free`` does.
        """
        source = hide_path(source)
        owned = (name for name in names if self._owner(name) == source)
        name = next(owned, None) or next((name for name in names if self._claim(name, source)), None)
        if name is None:
            raise StorageError(
                f"{self.place.uri} has results of other footage under all of {', '.join(names)}: "
                "choose another folder for the results"
            )
        try:
            self._clear(name)  # here as well, because a finished result never opens a scratch folder
            yield name
        finally:
            self._release(name)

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
        """Return the modification time of each complete result by name, in natural order."""

        def stat_batch(part: Sequence[str]) -> list[tuple[str, float]]:
            return [(name, when) for name in part if (when := self.written(name)) is not None]

        folders = (folder.uri.rpartition("/")[2] for folder in self.place.list_folders())
        names = sorted((name for name in folders if not name.startswith(".")), key=natural_key)
        parts = (names[start : start + _STATS_PER_TASK] for start in range(0, len(names), _STATS_PER_TASK))
        return dict(chain.from_iterable(mapped(stat_batch, parts, _STAT_THREADS)))

    def written(self, clip: str) -> float | None:
        """Return when a clip's result was written, as a Unix time; None if there is no complete result."""
        try:
            return (self.place / clip / RESULT_FILE).modified().timestamp()
        except StorageError as error:
            if isinstance(error.__cause__, FileNotFoundError | NotADirectoryError):
                return None
            raise

    @contextmanager
    def scratch(self, clip: str) -> Iterator[Path]:
        """Yield an empty local folder to build a result in, and remove it afterwards. Removes stale ones first.

        Raises StorageError if a disk is full.
        """
        name = clip if self.place.is_local else _ANY_CLIP
        self._clear(name)
        folder = self._scratch_root / f".{name}.{uuid.uuid4().hex}.partial"
        with ExitStack() as stack:
            try:
                with suppress(OSError):  # without locks, stale folders are recognised by their age
                    stack.enter_context(FileLock(folder.with_suffix(".lock")))
                stack.callback(_remove_scratch, folder)
                folder.mkdir(0o777 if self.place.is_local else 0o700)
                yield folder
            except OSError as error:
                if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                    raise
                raise StorageError(_no_space(clip, self._scratch_root, error.errno)) from error

    @cached_property
    def _found_scratch(self) -> list[re.Match[str]]:
        """Scratch folders of other runs. Scanned once, because a worker that replaces a dead one is a new process."""
        with os.scandir(self._scratch_root) as entries:
            return [found for entry in entries if (found := _SCRATCH.fullmatch(entry.name))]

    def _clear(self, name: str) -> None:
        """Remove the scratch folders that killed runs left for a clip."""
        for found in self._found_scratch:
            if found[1] == name:
                _remove_if_stale(self._scratch_root / found[0])

    def fetch(self, clip: str, folder: Path) -> None:
        """Copy a complete result into a scratch folder, to add to it."""
        self._copy_to(folder, clip, (self.place / clip).list(recursive=True))

    def keep_corrections(self, clip: str, folder: Path) -> bool:
        """Copy the manual corrections of the previous result into a scratch folder; return whether there were any."""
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

        with ThreadPoolExecutor(_COPY_THREADS) as pool:
            list(pool.map(copy, files))

    def publish(self, folder: Path, clip: str) -> None:
        """Publish a complete scratch folder as the clip's result. Raises StorageError."""
        target = self.place / clip
        if target.is_local:
            _rename(folder, target.local_path)
        else:
            _copy(folder, target)

    def write_preview(self, picture: Image) -> str:
        """Write a preview image of the masks in progress and return its URI."""
        preview = self.place / PREVIEW_FILE
        preview.write_bytes(jpeg_bytes(picture))
        return preview.uri

    def listings_for_page(self) -> Iterator[Sequence[tuple[str, float]]]:
        """Remove the preview and yield the items of ``clips`` for the overview page, again whenever they have changed.

        This ensures that the last of several concurrent runs lists all results.
        """
        with suppress(StorageError):  # another run may have removed it
            (self.place / PREVIEW_FILE).delete()
        shown = None
        for _ in range(_MAX_PAGE_REWRITES):
            if shown == (found := list(self.clips().items())):
                return
            yield found
            shown = found

    def _owner(self, name: str) -> str | None:
        """Return the footage whose result or claim holds the name, as ``hide_path`` does; None if the name is free."""
        folder = self.place / name
        if (record := _read_if_exists(folder / RESULT_FILE)) is not None:
            return _source_of(record)
        return hide_path(conceal((_read_if_exists(folder / UNFINISHED_FILE) or b"").decode(errors="replace"))) or None

    def _claim(self, name: str, source: str) -> bool:
        self.require_free(name)
        if self._owner(name) is not None:
            return False
        place = self.place / name / UNFINISHED_FILE
        if not place.write_new(source.encode(errors="replace")) and self._owner(name) is None:
            place.write_bytes(source.encode(errors="replace"))  # an empty claim is free
        return self._owner(name) == source

    def _release(self, name: str) -> None:
        """Release a claim and remove its otherwise empty folder. A partly uploaded result keeps its claim."""
        folder = self.place / name
        if (folder / RESULT_FILE).exists():
            return
        if all(file.name == UNFINISHED_FILE for file in folder.list(recursive=True)):
            (folder / UNFINISHED_FILE).delete()
            if folder.is_local:
                with suppress(OSError):
                    folder.local_path.rmdir()


def _no_space(clip: str, folder: Path, number: int) -> str:
    """Name the folder that is full. Segmenting also keeps frames and masks in the temporary folder."""
    candidates = dict.fromkeys((folder, Path(tempfile.gettempdir())))
    full = [each for each in candidates if shutil.disk_usage(each).free < _FULL_BYTES][:1] or candidates
    places = " or ".join(map(str, full))
    return f"can not write {clip} in {places}: {os.strerror(number)}; free some space, and run the command again"


def _read_if_exists(file: Location) -> bytes | None:
    try:
        return file.read_bytes()
    except StorageError as error:
        if is_transient(error):  # an unreachable store does not mean that the file is missing
            raise
        return None


def _source_of(record: bytes) -> str:
    """Return the footage that a RESULT_FILE names."""
    try:
        return hide_path(conceal(str(json.loads(record)["source"])))
    except (ValueError, KeyError, TypeError):
        return "unknown"


def _remove_if_stale(folder: Path) -> None:
    """Remove a scratch folder unless a run still holds its lock."""
    try:
        with FileLock(folder.with_suffix(".lock"), blocking=False):
            _remove_scratch(folder)
    except Timeout:
        pass
    except OSError:  # this file system has no locks
        with suppress(OSError):
            if time.time() - folder.stat().st_mtime > _DAY:
                _remove_scratch(folder)


def _remove_scratch(folder: Path) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    with suppress(OSError):
        folder.with_suffix(".lock").unlink()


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
    with ThreadPoolExecutor(_COPY_THREADS) as pool:
        list(pool.map(lambda name: (target / name).upload(folder / name), names - {RESULT_FILE}))
    for place in target.list(recursive=True):
        if place.uri.removeprefix(f"{target.uri}/") not in names | {UNFINISHED_FILE}:
            place.delete()
    (target / RESULT_FILE).upload(folder / RESULT_FILE)
    (target / UNFINISHED_FILE).delete()

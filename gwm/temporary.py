"""Temporary folders for the results of ``segment`` calls without ``out``."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import weakref
from functools import cache
from pathlib import Path

_REMOVE_AT_END_OF_INPUT = 'exec 3<&0; (read -r line <&3; rm -rf -- "$0") &'


class TemporaryFolder:
    """A folder that is removed with the last reference to this object, or when the process ends.

    It is pickled by value: the receiving process gets a folder of its own with the same files.
    """

    def __init__(self, files: dict[str, bytes] | None = None) -> None:
        root = _process_root(os.getpid(), tempfile.gettempdir())
        root.mkdir(mode=0o700, exist_ok=True)  # the system may have removed it while it was empty
        self.path = Path(tempfile.mkdtemp(dir=root))
        self._finalizer = weakref.finalize(self, _remove, self.path, os.getpid())
        for name, content in (files or {}).items():
            (self.path / name).parent.mkdir(parents=True, exist_ok=True)
            (self.path / name).write_bytes(content)

    def __reduce__(self) -> tuple[type[TemporaryFolder], tuple[dict[str, bytes]]]:
        files = (file for file in self.path.rglob("*") if file.is_file())
        return TemporaryFolder, ({str(file.relative_to(self.path)): file.read_bytes() for file in files},)

    def keep_until_exit(self) -> None:
        """Keep the folder for the rest of the process, because the caller has its path and may use it at any time."""
        self._finalizer.detach()


@cache
def _process_root(process: int, parent: str) -> Path:
    """Create the folder that holds all temporary results of a process, and arrange its removal.

    Exit handlers are not enough, because process pools terminate their workers without running them. A background
    shell waits on a pipe that the operating system closes however this process ends, and then removes the folder.
    """
    root = Path(tempfile.mkdtemp(prefix="gwm_", dir=parent)).resolve()
    weakref.finalize(_process_root, _remove, root, process)
    read_end, _write_end = os.pipe()  # the write end stays open on purpose
    command = ["/bin/sh", "-c", _REMOVE_AT_END_OF_INPUT, str(root)]
    null = subprocess.DEVNULL
    subprocess.run(command, stdin=read_end, stdout=null, stderr=null, start_new_session=True, check=False)
    os.close(read_end)
    return root


def _remove(folder: Path, owner: int) -> None:
    if os.getpid() == owner:  # a forked process inherits the finalizer, but does not own the folder
        shutil.rmtree(folder, ignore_errors=True)

"""Pythons that were built against an old C library, disks without hard links, and programs that import Ray first."""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from pipelines.runtime import servers
from pipelines.runtime.environment import PROJECT_ROOT
from tasks.base.errors import StorageError
from tasks.base.settings import Settings
from tasks.decoding import server as server_module
from tasks.decoding.channel import Channel, SharedBlock
from tasks.storage.filesystems import fsspec_view
from tasks.storage.location import location, require_atomic_create

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


def run_python(code: str, *arguments: object, **variables: str) -> str:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAY_AUTH")} | variables
    command = [sys.executable, "-c", code, *map(str, arguments)]
    done = subprocess.run(command, env=environment, cwd=PROJECT_ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def test_a_server_gets_its_own_session_without_posix_spawn(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "posix_spawn", Mock(side_effect=NotImplementedError("setsid unavailable")))
    settings = Settings(home=tmp_path)
    server = servers.start("any", ["/bin/sleep", "60"], url="none", env={}, settings=settings)
    session = os.getsid(server.pid)
    assert servers.stop(server, settings)
    assert session == server.pid


@pytest.mark.skipif(not hasattr(os, "memfd_create"), reason="needs memfd_create")
def test_shared_memory_is_sealed_without_the_constants(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (os, fcntl):
        for name in [name for name in vars(module) if "SEAL" in name or name.startswith("MFD_")]:
            monkeypatch.delattr(module, name)
    with closing(SharedBlock.create(4096)) as block:
        for size in (0, 8192):
            with pytest.raises(PermissionError):
                os.ftruncate(block.fd, size)


@pytest.mark.parametrize("error", [AttributeError(), OSError(errno.ENOSYS, "not implemented")])
def test_memory_is_shared_without_memfd(error: Exception, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "memfd_create", Mock(side_effect=error), raising=False)
    with closing(SharedBlock.create(4)) as block:
        block.memory[:2] = b"ab"
        assert os.pread(block.fd, 9, 0) == b"ab\0\0"


def test_the_socket_of_a_decoder_stays_open_until_its_receipt_is_confirmed() -> None:
    ours, theirs = socket.socketpair()
    with ThreadPoolExecutor(1) as pool, ours, theirs, socket.socket(socket.AF_UNIX) as end:
        caller = Channel(ours)
        children = Mock(take=lambda _: server_module._Spare(1, end))
        caller.send({"do": "start"})
        answering = pool.submit(server_module._answer, Channel(theirs), children)
        os.close(caller.receive(60)[1])
        wait([answering], 0.1)
        assert end.fileno() >= 0
        caller.send({"do": "confirm"})
        answering.result(60)
        assert end.fileno() == -1


@pytest.mark.parametrize("code", [errno.EPERM, errno.ENOTSUP, errno.ENOSYS])
def test_one_writer_creates_a_file_without_hard_links(code: int, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(os, "link", Mock(side_effect=OSError(code, os.strerror(code))))
    file = location(tmp_path / "disk/file")
    assert (file.write_new(b"first"), file.write_new(b"second"), file.read_bytes()) == (True, False, b"first")
    require_atomic_create(file.parent)
    assert [path.name for path in (tmp_path / "disk").iterdir()] == ["file"]


NO_LINKS = "#include <errno.h>\nint link() { errno = EPERM; return -1; }\nint linkat() { return link(); }"
COMMITS = """
import sys, pyarrow as pa
from concurrent.futures import ThreadPoolExecutor
from tasks.dataset.tables import merge_rows, open_table
def add(n):
    merge_rows(sys.argv[1], pa.table({"n": [n]}), "old.n = new.n", lambda merge: merge.when_not_matched_insert_all())
list(ThreadPoolExecutor(4).map(add, range(6)))
print(sorted(pa.table(open_table(sys.argv[1]).scan())["n"].to_pylist()))
"""


@pytest.mark.slow
@linux_only
@pytest.mark.skipif(not shutil.which("cc"), reason="needs a C compiler, since deltalake links files from Rust")
def test_concurrent_commits_all_arrive_without_hard_links(tmp_path: Path) -> None:
    library = str(tmp_path / "no_links.so")
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-o", library, "-"], input=NO_LINKS, text=True, check=True)
    assert run_python(COMMITS, tmp_path / "dataset/table", LD_PRELOAD=library) == "[0, 1, 2, 3, 4, 5]"


@pytest.mark.parametrize("uri", ["gs://bucket/x", "az://container/x", "abfss://container/x"])
def test_other_clouds_are_called_unsupported_and_get_no_listing_cache(uri: str, monkeypatch) -> None:
    monkeypatch.setattr("fsspec.url_to_fs", driver := Mock(side_effect=ImportError))
    with pytest.raises(StorageError, match=r"are not supported.*expected a path, file://, s3:// or https://"):
        fsspec_view(uri)
    driver.assert_called_once_with(uri, use_listings_cache=False)


RAY_FIRST = """
import ray
from ray._raylet import AuthenticationMode, get_authentication_mode
assert get_authentication_mode() == AuthenticationMode.DISABLED
from pipelines.runtime.environment import prepare_ray_driver
from tasks.compute.cluster import ray_session
from tasks.base.settings import Settings
prepare_ray_driver(settings := Settings(ray_cpus=1))
with ray_session(settings):
    print(len(ray.nodes()), get_authentication_mode() == AuthenticationMode.TOKEN)
"""


@pytest.mark.slow
def test_a_local_ray_has_authentication_in_a_program_that_imported_ray_first(tmp_path: Path) -> None:
    assert run_python(RAY_FIRST, HOME=str(tmp_path)) == "1 True"

"""An S3 server for a laptop and for the tests: OpenStack Swift with its S3 interface, installed by pip.

    python infra/object_store.py --folder ~/object-store

It listens on loopback unless --host names another address, prints the variables to export and serves until Ctrl-C; the
next start finds all files again. It needs Linux, the development environment (``make setup``) and a file system with
extended attributes (ext4, xfs, btrfs; tmpfs since Linux 6.6). Files have one copy on one disk, so do not use it as an
archive.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import secrets
import shlex
import signal
import sys
import warnings
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

HOST = "127.0.0.1"
KINDS = ("account", "container", "object", "proxy")
ACCESS_KEY = "gwm:gwm"
"""The S3 access key, which for Swift is a user name of the form account:user."""

_SECRET_HEADER = "X-Store-Secret"

# Long timeouts: on a busy machine responses are slow, and Swift avoids a server for a minute after a timeout.
_TIMEOUTS = "conn_timeout = 20\nnode_timeout = 60\ncontainer_update_timeout = 60\n"

_STORAGE = """
[DEFAULT]
swift_dir = {folder}
devices = {folder}/devices
mount_check = false
[pipeline:main]
pipeline = {kind}-server
[app:{kind}-server]
use = egg:swift#{kind}
"""

_PROXY = """
[DEFAULT]
swift_dir = {folder}
[pipeline:main]
pipeline = catch_errors gatekeeper healthcheck listing_formats bulk s3api tempauth copy slo proxy-server
[filter:tempauth]
use = egg:swift#tempauth
user_gwm_gwm = {secret} .admin
[filter:s3api]
use = egg:swift#s3api
location = us-east-1
[app:proxy-server]
use = egg:swift#proxy
account_autocreate = true
error_suppression_limit = 1000000
"""
_FILTERS = ("catch_errors", "gatekeeper", "healthcheck", "listing_formats", "bulk", "copy", "slo")

_SWIFT = """
[swift-hash]
swift_hash_path_suffix = gwm
[storage-policy:0]
name = one-copy
default = yes
"""


def serve(folder: Path, host: str, port: int) -> None:
    """Serve until the process ends. Exits with a message when the port is taken or the folder is unsuitable."""
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    _require_attributes(folder)
    secret = _secret(folder)
    warnings.simplefilter("ignore")  # Swift's libraries use deprecated functions
    os.environ["EVENTLET_NO_GREENDNS"] = "yes"  # halves the time of a start
    import eventlet
    from eventlet import hubs
    from eventlet.support import greenlets
    from swift.common.utils import disable_fallocate, get_hub, monkey_patch, set_swift_dir

    hubs.use_hub(get_hub())
    monkey_patch()
    disable_fallocate()
    _send_secret_to_backends(secret)
    sockets = {kind: _listen(host, port) if kind == "proxy" else _listen(HOST, 0) for kind in KINDS}
    (folder / "swift.conf").write_text(_SWIFT)
    set_swift_dir(str(folder))
    for kind in KINDS:
        _configure(folder, kind, sockets[kind].getsockname()[1], secret)
    servers = [eventlet.spawn(_run, folder / f"{kind}.conf", kind, sockets[kind], secret) for kind in KINDS]
    address = f"http://{host}:{sockets['proxy'].getsockname()[1]}"
    sys.stdout.write(f"export AWS_ENDPOINT_URL={address} AWS_REGION=us-east-1\n")
    secret_file = shlex.quote(str(folder / "secret"))
    sys.stdout.write(f'export AWS_ACCESS_KEY_ID={ACCESS_KEY} AWS_SECRET_ACCESS_KEY="$(cat {secret_file})"\n')
    sys.stdout.flush()
    with contextlib.suppress(greenlets.GreenletExit):
        for server in servers:
            server.wait()


def _require_attributes(folder: Path) -> None:
    try:
        os.setxattr(folder, "user.swift.metadata", b"x" * 512)
        os.removexattr(folder, "user.swift.metadata")
    except OSError as error:
        sys.exit(f"{folder}: {error}; give a --folder on a file system with extended attributes, such as ext4")


def _secret(folder: Path) -> str:
    """Return the folder's secret key, which is created on first use."""
    file = folder / "secret"
    if not file.exists() or not file.stat().st_size:
        file.touch(mode=0o600)
        file.write_text(os.environ.get("AWS_SECRET_ACCESS_KEY") or secrets.token_urlsafe(24))
    return file.read_text()


def _send_secret_to_backends(secret: str) -> None:
    """Swift's account, container and object servers trust every caller. Here they demand the secret in a header."""
    from swift.common.bufferedhttp import BufferedHTTPConnection

    begin = BufferedHTTPConnection.putrequest

    def begin_with_secret(connection: Any, *arguments: Any, **options: Any) -> None:
        begin(connection, *arguments, **options)
        connection.putheader(_SECRET_HEADER, secret)

    BufferedHTTPConnection.putrequest = begin_with_secret


def _is_refused(environment: dict[str, Any], kind: str, secret: str) -> bool:
    """Return whether a request comes from a web page, or goes to a backend without the secret."""
    sent = environment.pop(f"HTTP_{_SECRET_HEADER.upper().replace('-', '_')}", "")
    if kind == "proxy":  # it checks the signature itself
        return "HTTP_ORIGIN" in environment
    return not secrets.compare_digest(sent.encode("latin-1"), secret.encode("latin-1"))


def _listen(host: str, port: int) -> Any:
    import eventlet

    try:
        return eventlet.listen((host, port), backlog=4096, reuse_port=False)
    except OSError as error:
        sys.exit(f"port {port} of {host}: {error.strerror}; give another --port, or 0 for a free one")


def _configure(folder: Path, kind: str, port: int, secret: str) -> None:
    """Write the configuration of one server for the ports of this start."""
    file = folder / f"{kind}.conf"
    file.touch(mode=0o600)
    if kind == "proxy":
        filters = "".join(f"[filter:{name}]\nuse = egg:swift#{name}\n" for name in _FILTERS)
        file.write_text(_PROXY.format(folder=folder, secret=secret) + _TIMEOUTS + filters)
        return
    file.write_text(_STORAGE.format(folder=folder, kind=kind) + _TIMEOUTS)
    (folder / "devices" / "disk").mkdir(parents=True, exist_ok=True)
    from swift.common.ring import RingBuilder

    device = {"id": 0, "region": 1, "zone": 1, "device": "disk", "weight": 1, "meta": "", "ip": HOST, "port": port}
    builder = RingBuilder(part_power=4, replicas=1, min_part_hours=0)
    builder.add_dev(device | {"replication_ip": HOST, "replication_port": port})
    builder.rebalance()
    builder.get_ring().save(str(folder / f"{kind}.ring.gz"))


class _Cache:
    """Replaces memcached, without which Swift looks up account and bucket for every request."""

    def __init__(self) -> None:
        self._values: dict[str, str] = {}

    def get(self, key: str, **_: Any) -> Any:
        return json.loads(self._values.get(key, "null"))

    def set(self, key: str, value: Any, **_: Any) -> None:
        self._values[key] = json.dumps(value)

    def incr(self, key: str, delta: int = 1, **_: Any) -> int:
        self.set(key, (self.get(key) or 0) + delta)
        return int(self.get(key))

    def delete(self, key: str, **_: Any) -> None:
        self._values.pop(key, None)


class _OneAtATime:
    """Handles conditional writes of the same file one after another.

    Swift checks If-None-Match only when a write begins, so several concurrent writers can succeed, whereas S3 accepts
    only the first. A lock fixes that here. A real Swift cluster has none: commit to it from one process at a time.
    """

    def __init__(self, app: Callable[..., Iterable[bytes]]) -> None:
        self._app = app
        self._locks: WeakValueDictionary[str, Any] = WeakValueDictionary()

    def __call__(self, environment: dict[str, Any], start: Any) -> Iterable[bytes]:
        if environment["REQUEST_METHOD"] not in ("PUT", "POST") or "HTTP_IF_NONE_MATCH" not in environment:
            return self._app(environment, start)
        from eventlet.semaphore import Semaphore

        name = environment["PATH_INFO"]
        lock = self._locks.get(name) or self._locks.setdefault(name, Semaphore())
        with lock:
            return list(self._app(environment, start))  # the write is complete only once the response is consumed


def _run(conf_file: Path, kind: str, listener: Any, secret: str) -> None:
    """Run one of the four servers. Swift's own run_server would need a process for each."""
    from eventlet import wsgi
    from swift.common.http_protocol import SwiftHttpProtocol
    from swift.common.utils import NullLogger
    from swift.common.wsgi import loadapp

    app = _OneAtATime(loadapp(str(conf_file), global_conf={"log_name": f"{kind}-server"}))
    cache = _Cache()

    def answer(environment: dict[str, Any], start: Any) -> Iterable[bytes]:
        if _is_refused(environment, kind, secret):
            start("403 Forbidden", [("Content-Length", "0")])
            return []
        return app({**environment, "swift.cache": cache}, start)

    wsgi.server(
        listener,
        answer,
        NullLogger(),
        protocol=SwiftHttpProtocol,
        capitalize_response_headers=False,  # S3 clients look for "ETag", not "Etag"
    )


def _end_with_stdin() -> None:
    """End when stdin closes, which happens when the process at its other end is gone."""
    import fcntl

    signal.signal(signal.SIGIO, lambda *_: os._exit(0) if not os.read(0, 1) else None)
    fcntl.fcntl(0, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(0, fcntl.F_SETFL, fcntl.fcntl(0, fcntl.F_GETFL) | os.O_ASYNC | os.O_NONBLOCK)


def main() -> None:
    """Parse the command line and serve."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--folder", type=Path, required=True, help="for the objects and the secret key")
    parser.add_argument("--host", default=HOST, help="address of this machine to listen on")
    parser.add_argument("--port", type=int, default=9000, help="port of the S3 interface; 0 takes a free one")
    parser.add_argument(
        "--end-with-stdin", action="store_true", help="end when the process at the other end of stdin does"
    )
    parser.add_argument("--no-sync", action="store_true", help="faster, but files may be lost in a power cut")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))  # safe at any time: objects are whole or absent
    if options.end_with_stdin:
        _end_with_stdin()
    if options.no_sync:
        os.fsync = os.fdatasync = lambda descriptor: None
    with contextlib.suppress(KeyboardInterrupt):
        serve(options.folder.expanduser().resolve(), options.host, options.port)


if __name__ == "__main__":
    main()

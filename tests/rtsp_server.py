"""A real RTSP server on loopback (MediaMTX, which ``make test-slow`` installs), and cameras that publish to it."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from fractions import Fraction
from pathlib import Path

import av
import pytest
import yaml

USER = "viewer"
PASSWORD = "dummy*Pass!7"
"""Needed to read the paths that start with ``private``."""


def find_mediamtx() -> str:
    """Return the program; skip the test where there is none, but fail where CI=true."""
    path = shutil.which("mediamtx", path=f"{sys.prefix}/mediamtx/bin{os.pathsep}{os.environ['PATH']}")
    if path is None:
        message = "no mediamtx: `make test-slow` installs it if micromamba is on the PATH"
        (pytest.fail if os.environ.get("CI") == "true" else pytest.skip)(message)
    return path


class RtspServer:
    """Serves RTSP over TCP and RTMP on 127.0.0.1, and nothing else. It keeps its ports when it is started again."""

    def __init__(self, folder: Path, certificate: Path | None = None) -> None:
        """With a PEM file that also holds the key, it serves TLS too, on ``tls_ports``."""
        with ExitStack() as stack:
            listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(4)]
            self.port, self.rtmp_port, *others = (each.getsockname()[1] for each in listeners)
        self.tls_ports = dict(zip(("rtsps", "rtmps"), others, strict=True))
        anybody = [{"action": "publish"}, {"action": "read", "path": "~^public"}]
        config = dict.fromkeys(("hls", "webrtc", "srt", "api", "metrics", "pprof", "playback"), False) | {
            "rtspAddress": f"127.0.0.1:{self.port}",
            "rtspTransports": ["tcp"],
            "rtmpAddress": f"127.0.0.1:{self.rtmp_port}",
            "logLevel": "error",
            "authInternalUsers": [
                {"user": "any", "permissions": anybody},
                {"user": USER, "pass": PASSWORD, "permissions": [{"action": "read"}]},
            ],
            "paths": {"all_others": {}},
        }
        for protocol in ("rtsp", "rtmp") if certificate else ():
            config[f"{protocol}Encryption"] = "optional"
            config[f"{protocol}sAddress"] = f"127.0.0.1:{self.tls_ports[f'{protocol}s']}"
            config[f"{protocol}ServerKey"] = config[f"{protocol}ServerCert"] = str(certificate)
        self._config = folder / "mediamtx.yml"
        self._config.write_text(yaml.safe_dump(config))

    def __enter__(self) -> RtspServer:
        self.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self.kill()

    def start(self) -> None:
        self.process = subprocess.Popen([find_mediamtx(), self._config], cwd=self._config.parent)
        while self.process.poll() is None:
            with suppress(OSError), socket.create_connection(("127.0.0.1", self.port)):
                return
            time.sleep(0.02)
        raise RuntimeError("MediaMTX did not start")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def freeze(self) -> None:
        """Keep all connections open and send nothing, like a camera that hangs."""
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def url(self, path: str, login: str = "") -> str:
        return f"rtsp://{login and f'{login}@'}127.0.0.1:{self.port}/{path}"

    @contextmanager
    def camera(self, path: str, *videos: Path) -> Iterator[list[float]]:
        """Publish videos in turn, in real time and in a loop. Yields the list of the times at which each one began."""
        stop = threading.Event()
        starts = list[float]()

        def run() -> None:
            while not stop.is_set():
                with suppress(av.FFmpegError, OSError):  # the server is away
                    _publish(self.url(path), videos, stop, starts)
                stop.wait(0.2)

        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield starts
        finally:
            stop.set()
            thread.join()


def _publish(url: str, videos: tuple[Path, ...], stop: threading.Event, starts: list[float]) -> None:
    with av.open(url, "w", format="rtsp", options={"rtsp_transport": "tcp", "timeout": "2000000"}) as output:
        with av.open(str(videos[0])) as first:
            stream = output.add_stream_from_template(first.streams.video[0], opaque=True)
        output.start_encoding()
        began = time.time()
        offset = Fraction(0)
        while True:
            for video in videos:
                starts.append(began + float(offset))
                with av.open(str(video)) as source:
                    track = source.streams.video[0]
                    for packet in filter(lambda each: each.size, source.demux(track)):
                        shift = round(offset / packet.time_base) - track.start_time
                        packet.pts = packet.pts + shift
                        packet.dts = packet.dts + shift
                        packet.stream = stream
                        if stop.wait(began + float(packet.dts * packet.time_base) - time.time()):
                            return
                        output.mux(packet)
                    offset += track.duration * track.time_base

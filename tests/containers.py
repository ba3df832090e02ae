"""Containers without an engine, for the commands in infra/, which name the ports, folders and hosts of containers.

Linux gives each host a network of its own, and all of them together their own processes and a copy-on-write view of
this machine. So the commands run as they are written, whatever else runs here, and leave nothing behind.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

from tests.architecture import ROOT

WAIT_SECONDS = 600.0
NAMESPACES = ("--mount", "--net", "--pid", "--fork")

_FILES = """
set -eu
mount -t tmpfs containers "$1"
cd "$1"
mkdir upper work root
mount -t overlay -o lowerdir=/,upperdir=upper,workdir=work containers root
for place in dev sys; do mount --rbind "/$place" "root/$place"; done
mount -t proc proc root/proc
# A new container has neither folder. Prefect and Ray on this machine leave files there that belong to their user.
for place in root/tmp/runner_storage root/tmp/ray; do mkdir -p "$place"; mount -t tmpfs fresh "$place"; done
exec chroot root bash -c "$2" bash "${@:3}"
"""
_NETWORK = """
set -eu
echo 127.0.0.1 localhost > /etc/hosts
: > /etc/resolv.conf  # no name server, so other names are unknown at once
ip link add bridge type bridge
ip link set bridge up
number=1
for host in "$@"; do
  ip netns add "$host"
  ip link add "cable$number" type veth peer name eth0 netns "$host"
  ip link set "cable$number" master bridge up
  ip -n "$host" link set lo up
  ip -n "$host" address add "10.0.0.$number/24" dev eth0
  ip -n "$host" link set eth0 up
  ip -n "$host" route add default dev eth0
  echo "10.0.0.$number $host" >> /etc/hosts
  number=$((number + 1))
done
echo ready
read -r _  # until the tests end, however they do; then the kernel ends all processes here
"""


def can_isolate() -> bool:
    """Tell whether this machine lets the tests make namespaces: Linux, as root, with iproute2."""
    try:
        return subprocess.run(["unshare", *NAMESPACES, "ip", "link"], capture_output=True, check=False).returncode == 0
    except FileNotFoundError:
        return False


class Containers:
    """Hosts that find each other by name and share their files. All processes end with the block.

    environment: of every process; nothing is taken over from this one.
    """

    def __init__(self, folder: Path, hosts: Iterable[str], environment: Mapping[str, str]) -> None:
        """``folder``: an empty one of this machine, for mounting and for logs."""
        self.environment = dict(environment)
        self.hosts = tuple(hosts)
        self._folder = folder
        self._mounts: dict[str, dict[str, str]] = {}  # for each host, from source to target
        self._started: list[subprocess.Popen[Any]] = []
        (folder / "mounts").mkdir(parents=True)
        own = ["unshare", *NAMESPACES, "--kill-child", "--mount-proc"]
        self._command = [*own, "bash", "-c", _FILES, "bash", str(folder / "mounts"), _NETWORK, *self.hosts]

    def __enter__(self) -> Containers:
        self._process = subprocess.Popen(self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == "ready\n"
        (first,) = psutil.Process(self._process.pid).children()
        self._enter = ["nsenter", f"--target={first.pid}", "--mount", "--pid", "--net", "--root", "--wd"]
        return self

    def __exit__(self, *_: object) -> None:
        for process in (self._process, *self._started):
            process.kill()
            process.communicate()

    def separate_folders(self, hosts: Iterable[str], folders: Sequence[str]) -> None:
        """Give each of these hosts empty folders of its own, for the commands that start from now on.

        The checkout has their Python, so it stays visible even if it lies in one of these folders, such as /tmp.
        """
        for host in hosts:
            own = {f"/hosts/{host}{folder}": folder for folder in folders}
            checkout = f"/hosts/{host}{ROOT}"
            self.run(host, ["mkdir", "--parents", "--mode=1777", *own, checkout])
            self._mounts[host] = {str(ROOT): checkout, **own}

    def start(
        self,
        host: str,
        command: Sequence[str],
        *,
        user: str = "root",
        folder: str = "/",
        restarts: bool = False,
        **more: str,
    ) -> Started:
        """Start a command whose environment has ``more`` variables; its output goes to a log.

        restarts: whenever it fails, end all that it started and start it again, as Docker and Kubernetes do.
        """
        mounts = "".join(
            f"mount --rbind {source} {target} && " for source, target in self._mounts.get(host, {}).items()
        )
        named = ["unshare", "--uts", "sh", "-c", f'{mounts}hostname "$0" && exec "$@"', host]
        again = ["sh", "-c", 'until unshare --pid --fork --kill-child --mount-proc "$@"; do sleep 1; done', "sh"]
        as_user = ["setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups"]
        variables = [f"{name}={value}" for name, value in {**self.environment, **more}.items()]
        with_variables = ["env", "--ignore-environment", f"--chdir={folder}", *variables]
        log = self._folder / f"{len(self._started):03}-{host}.log"
        with log.open("w") as output:
            process = subprocess.Popen(
                [
                    *self._enter,
                    "ip",
                    "netns",
                    "exec",
                    host,
                    *named,
                    *(again if restarts else ()),
                    *as_user,
                    *with_variables,
                    *command,
                ],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
            )
        self._started.append(process)
        return Started(process, log)

    def run(self, host: str, command: Sequence[str], **options: Any) -> str:
        """Run a command to its end and return what it prints; it must succeed."""
        started = self.start(host, command, **options)
        assert started.process.wait() == 0, f"{command}:\n{started.log.read_text()}"
        return started.log.read_text()

    def wait_until(self, host: str, command: Sequence[str], started: Started, **options: Any) -> None:
        """Repeat a command until it succeeds, while what was ``started`` runs."""
        deadline = time.monotonic() + WAIT_SECONDS
        while self.start(host, command, **options).process.wait() != 0:
            assert started.process.poll() in (None, 0), started.log.read_text()
            assert time.monotonic() < deadline, started.log.read_text()
            time.sleep(1)


@dataclass(frozen=True)
class Started:
    """A command that runs, and the file with its output."""

    process: subprocess.Popen[bytes]
    log: Path

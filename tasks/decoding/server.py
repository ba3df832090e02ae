"""A fork server: each clip is decoded in a fresh process, so one clip cannot affect the decoding of another.

``python -m tasks.decoding.server FD`` imports all decoders once and keeps one spare child forked, so that a clip does
not wait. The server never reads footage, has none of the caller's credentials, and exits with its caller. With the
further argument ``network`` it stays in the caller's network, for live streams.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import sys
from contextlib import closing
from dataclasses import dataclass

from tasks.decoding.channel import Channel, ChannelError
from tasks.decoding.child import serve, warm_up
from tasks.decoding.confinement import die_with_parent, harden_server, leave_network


@dataclass(frozen=True)
class _Spare:
    pid: int
    end: socket.socket


def main() -> None:
    """Serve until the caller closes the connection."""
    caller = Channel(socket.socket(fileno=int(sys.argv[1])))
    harden_server()
    has_no_network = "network" not in sys.argv[2:] and leave_network()
    warm_up()
    gc.collect()
    gc.freeze()  # otherwise garbage collection in a child would touch, and so copy, the shared pages
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C ends the caller, and the caller ends this process
    silence = os.open(os.devnull, os.O_RDWR)
    os.dup2(silence, 2)  # hides the decoders' messages; start-up errors have already been printed
    caller.send({"ready": os.getpid(), "no_network": has_no_network})
    with closing(_Children()) as children:
        while True:
            if children.spare is None and not caller.has_message():
                children.make_spare(caller)
            try:
                _answer(caller, children)
            except ChannelError:  # the caller ended
                return


def _answer(caller: Channel, children: _Children) -> None:
    request, _ = caller.receive()
    if request["do"] == "start":
        spare = children.take(caller)
        with spare.end:
            caller.send({"pid": spare.pid}, fd=spare.end.fileno())
            caller.has_message(None)  # wait for "confirm": macOS can lose a socket that is closed in transit
    elif request["do"] == "end":
        children.end(request["pid"])
    elif request["do"] == "wait":
        caller.send({"status": children.end_and_wait(request["pid"])})


class _Children:
    """The forked processes: one spare, the active ones, and killed ones that have not been reaped yet."""

    def __init__(self) -> None:
        self.spare: _Spare | None = None
        self._active: set[int] = set()
        self._ending: set[int] = set()

    def close(self) -> None:
        for pid in self._active | ({self.spare.pid} if self.spare else set()):
            os.kill(pid, signal.SIGKILL)

    def take(self, caller: Channel) -> _Spare:
        spare = self.spare or self.make_spare(caller)
        self.spare = None
        self._active.add(spare.pid)
        return spare

    def make_spare(self, caller: Channel) -> _Spare:
        self._ending -= {pid for pid in self._ending if os.waitpid(pid, os.WNOHANG)[0]}
        ours, theirs = socket.socketpair()
        pid = os.fork()
        if pid == 0:
            die_with_parent()
            ours.close()
            caller.close()
            serve(theirs)
        theirs.close()
        self.spare = _Spare(pid, ours)
        return self.spare

    def end(self, pid: int) -> None:
        """Kill a child, if it has not ended already."""
        self._active.remove(pid)
        os.kill(pid, signal.SIGKILL)
        self._ending.add(pid)

    def end_and_wait(self, pid: int) -> int:
        """Kill a child, which may have exited already, and return its exit status or the negated signal number."""
        self.end(pid)
        self._ending.remove(pid)
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


if __name__ == "__main__":
    main()

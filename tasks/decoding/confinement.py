"""The sandbox of the decoder process. It is set up before any footage is read.

=====================  ==============================================  =====================================
restriction            works on                                        prevents
=====================  ==============================================  =====================================
rlimits                everywhere (memory: not on macOS)               runaway time and memory, core dumps,
                                                                       writing files, opening many files
empty environment      everywhere                                      access to the caller's credentials
network namespace      Linux, as root or with user namespaces          connections, including to loopback
seccomp filter         Linux on x86-64 and arm64                       opening files, sockets, starting programs
highest OOM score      Linux                                           the kernel killing the caller instead
                                                                       when the machine runs out of memory
=====================  ==============================================  =====================================

The seccomp filter is an allow-list: the process may compute, start threads and use its open files. All other system
calls (open, socket, connect, execve, fork, ptrace, kill, setrlimit, ...) fail with EPERM, so an exploited decoder
reaches neither files nor the network.

The decoder of a live stream needs the network to connect, so it has no namespace of its own. It installs the filter as
soon as it is connected, before it decodes a frame, and from then on has only that connection.
"""

from __future__ import annotations

import ctypes
import errno
import os
import platform
import resource
import signal
import struct
import sys
from contextlib import suppress
from pathlib import Path

from tasks.base.limits import DecodeLimits

# linux/sched.h
_CLONE_NEWUSER = 0x10000000
_CLONE_NEWNET = 0x40000000
_CLONE_THREAD = 0x00010000

# linux/prctl.h
_PR_SET_PDEATHSIG = 1
_PR_SET_DUMPABLE = 4
_PR_SET_SECCOMP = 22
_PR_SET_NO_NEW_PRIVS = 38

# linux/bpf_common.h: LD|W|ABS, JMP|JEQ|K, ...
_LOAD = 0x20
_JUMP_EQUAL = 0x15
_JUMP_ANY_BIT = 0x45
_RETURN = 0x06

# linux/seccomp.h: SECCOMP_MODE_FILTER, SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO
_SECCOMP_MODE_FILTER = 2
_ALLOW = 0x7FFF0000
_FAIL = 0x00050000

# struct seccomp_data, little endian
_NR_OFFSET = 0
_ARCH_OFFSET = 4
_FIRST_ARGUMENT_OFFSET = 16

_MAX_OPEN_FILES = 16  # standard streams, one channel and its shared memory
_MEBIBYTE = 1 << 20
_KILLED_FIRST = "1000"  # the highest value of proc(5), oom_score_adj


def leave_network() -> bool:
    """Move this single-threaded process and its future children into an empty network namespace."""
    if sys.platform != "linux":
        return False
    unshare = ctypes.CDLL(None).unshare
    return bool(unshare(_CLONE_NEWNET) == 0 or unshare(_CLONE_NEWUSER | _CLONE_NEWNET) == 0)


def harden_server() -> None:
    """Set the fork server's limits, which its children inherit."""
    _limit(resource.RLIMIT_CORE, 0)
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text(_KILLED_FIRST)


def die_with_parent() -> None:
    """Have the kernel kill this process when its parent exits or is killed (Linux only)."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)


def confine(limits: DecodeLimits, *, filters_calls: bool = True) -> bool:
    """Sandbox this process irreversibly; return whether the seccomp filter is active.

    Without ``filters_calls``, the caller has to ``install`` the filter itself.
    """
    cpu_seconds = max(1, round(limits.cpu_seconds))
    _limit(resource.RLIMIT_CPU, cpu_seconds, cpu_seconds + 1)  # SIGXCPU identifies the cause; SIGKILL follows after 1 s
    _limit(resource.RLIMIT_AS, _address_space() + limits.memory_mb * _MEBIBYTE)
    _limit(resource.RLIMIT_FSIZE, 0)
    _limit(resource.RLIMIT_NOFILE, _MAX_OPEN_FILES)
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0)
    return filters_calls and install()


def _limit(kind: int, soft: int, hard: int | None = None) -> None:
    with suppress(OSError, ValueError):  # macOS lacks some; a lower hard limit may exist already
        resource.setrlimit(kind, (soft, soft if hard is None else hard))


def _address_space() -> int:
    """Return the address space of this process in bytes."""
    with suppress(OSError):
        return int(Path("/proc/self/statm").read_text().split()[0]) * os.sysconf("SC_PAGE_SIZE")
    return 1 << 30


_MACHINES = {"x86_64": (0, 0xC000003E), "aarch64": (1, 0xC00000B7)}
"""Column of the table below, and AUDIT_ARCH of linux/audit.h."""

_ALLOWED: dict[str, tuple[int | None, int | None]] = {  # arch/x86/entry/syscalls/syscall_64.tbl, asm-generic/unistd.h
    # open files
    "read": (0, 63),
    "write": (1, 64),
    "readv": (19, 65),
    "writev": (20, 66),
    "close": (3, 57),
    "lseek": (8, 62),
    "fstat": (5, 80),
    "newfstatat": (262, 79),
    "dup": (32, 23),
    "fcntl": (72, 25),
    "poll": (7, None),
    "ppoll": (271, 73),
    "recvmsg": (47, 212),
    "recvfrom": (45, 207),
    "sendmsg": (46, 211),
    "sendto": (44, 206),
    # memory
    "mmap": (9, 222),
    "mprotect": (10, 226),
    "munmap": (11, 215),
    "mremap": (25, 216),
    "madvise": (28, 233),
    "brk": (12, 214),
    # its own threads and signals
    "futex": (202, 98),
    "set_robust_list": (273, 99),
    "rseq": (334, 293),
    "rt_sigaction": (13, 134),
    "rt_sigprocmask": (14, 135),
    "rt_sigreturn": (15, 139),
    "sigaltstack": (131, 132),
    "sched_yield": (24, 124),
    "sched_getaffinity": (204, 123),
    "getpid": (39, 172),
    "gettid": (186, 178),
    "exit": (60, 93),
    "exit_group": (231, 94),
    # clocks and system facts
    "clock_gettime": (228, 113),
    "clock_getres": (229, 114),
    "clock_nanosleep": (230, 115),
    "nanosleep": (35, 101),
    "gettimeofday": (96, 169),
    "getrandom": (318, 278),
    "getrusage": (98, 165),
    "sysinfo": (99, 179),
    "uname": (63, 160),
}
_IOCTL = (16, 29)  # a V4L2 device returns its frames by it
_CLONE = (56, 220)
_CLONE3 = 435  # a filter cannot read its flags, so it fails with ENOSYS and the C library falls back to clone


def install(*, allows_ioctl: bool = False) -> bool:
    """Filter the system calls of this process irreversibly; return whether that worked. Takes 0.1 ms."""
    machine = _MACHINES.get(platform.machine()) if sys.platform == "linux" else None
    if machine is None:
        return False
    instructions = _program(*machine, allows_ioctl)
    code = ctypes.create_string_buffer(b"".join(instructions))
    program = ctypes.create_string_buffer(struct.pack("@HP", len(instructions), ctypes.addressof(code)))  # sock_fprog
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0:
        return False
    return bool(libc.prctl(_PR_SET_SECCOMP, _SECCOMP_MODE_FILTER, program, 0, 0) == 0)


def _program(column: int, audit_arch: int, allows_ioctl: bool) -> list[bytes]:
    """Return the filter as classic BPF instructions. Jump offsets count from the next instruction."""
    numbers = [pair[column] for pair in (*_ALLOWED.values(), *[_IOCTL] * allows_ioctl)]
    allowed = [number for number in numbers if number is not None]
    forbid = [_instruction(_RETURN, _FAIL | errno.EPERM)]
    return [
        _instruction(_LOAD, _ARCH_OFFSET),
        _instruction(_JUMP_EQUAL, audit_arch, if_true=1),
        *forbid,  # system calls of another architecture have other numbers
        _instruction(_LOAD, _NR_OFFSET),
        _instruction(_JUMP_EQUAL, _CLONE3, if_false=1),
        _instruction(_RETURN, _FAIL | errno.ENOSYS),
        *(_instruction(_JUMP_EQUAL, nr, if_true=len(allowed) - at + 3) for at, nr in enumerate(allowed)),
        _instruction(_JUMP_EQUAL, _CLONE[column], if_false=2),
        _instruction(_LOAD, _FIRST_ARGUMENT_OFFSET),
        _instruction(_JUMP_ANY_BIT, _CLONE_THREAD, if_true=1),
        *forbid,
        _instruction(_RETURN, _ALLOW),
    ]


def _instruction(code: int, value: int, *, if_true: int = 0, if_false: int = 0) -> bytes:
    return struct.pack("@HBBI", code, if_true, if_false, value)  # struct sock_filter of linux/filter.h

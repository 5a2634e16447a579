"""Executes a server in confinement: no root, no network, few system calls, limited memory.

The server exits with its parent. This module runs as a separate process, because a multi-threaded process cannot
confine itself safely:

    python -m redkeep.keys.confine PARENT UID MEMORY SERVER-DESCRIPTOR NAME ARGUMENT...

The binary is passed as an open file and runs in the current directory, because the user UID may not have access to
the path of the binary or of the directory.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import resource
import signal
import struct
import sys

from redkeep.keys import syscalls

_PR_SET_PDEATHSIG, _PR_SET_SECCOMP, _PR_SET_NO_NEW_PRIVS = 1, 22, 38
_CLONE_NEWNET = 0x40000000


def main(parent: int, user: int, memory: int, server: int, command: list[str]) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    linux = sys.platform.startswith("linux")
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_AS, (memory, memory))
    # When memory runs out, the kernel should kill this process before the host's services.
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "wb") as file:  # noqa: PTH123
        file.write(b"1000")
    if user:
        if linux and libc.unshare(_CLONE_NEWNET):  # some containers forbid this even to root
            sys.stderr.write(
                "cannot create a network namespace; the server listens only on its Unix socket\n"
            )
        os.setgroups([])
        os.setresgid(user, user, user)
        os.setresuid(user, user, user)
    if linux:
        libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)  # last: a change of user would undo it
        if os.getppid() != parent:
            return
        if program := syscalls.program():
            steps = ctypes.create_string_buffer(program)
            fprog = struct.pack("HP", len(program) // 8, ctypes.addressof(steps))  # struct sock_fprog
            libc.prctl(_PR_SET_SECCOMP, 2, fprog, 0, 0)
    os.execve(server, command, {"LC_ALL": "C", "PATH": "/usr/bin:/bin"})  # noqa: S606


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4]), sys.argv[5:])

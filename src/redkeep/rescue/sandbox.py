"""Runs a program on the old server's data in a sandbox (package ``bubblewrap``).

The program has no network and few system calls (``keys/syscalls.py``). It sees no host processes, and no host files
except programs and libraries (read-only). The directory ``work_dir`` is mounted as ``/work``. The program exits with its
parent, and Linux kills it first if memory runs out.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from redkeep.keys import syscalls
from redkeep.rescue.isolation import MEMORY_LIMIT_BYTES

_SYSTEM_DIRS = ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/lib32", "/libx32")
#: Limit on processes and threads. Linux counts them per user, so the limit is set only if the sandbox has its own user.
_MAX_TASKS = 1000


def user() -> int:
    """Returns the sandbox's UID.

    If Redkeep runs as root, uses a UID from systemd's DynamicUser range (systemd.exec(5)). Such UIDs own no files.
    """
    return 61184 + os.getpid() % 4000 if os.geteuid() == 0 else os.geteuid()


def chown_to_user(paths: Iterable[Path]) -> None:
    if os.geteuid() == 0:
        for path in paths:
            os.chown(path, user(), user(), follow_symlinks=False)


def start(
    work_dir: Path, argv: Sequence[str], program_dirs: Iterable[Path] = (), **streams: Any
) -> subprocess.Popen[bytes]:
    """Starts ``argv`` in the sandbox.

    ``program_dirs``: extra program directories to mount. ``streams``: stdin, stdout and stderr for ``Popen``.
    """
    reader, writer = os.pipe()
    try:
        size = os.write(writer, syscalls.program())  # fits into the pipe buffer
        os.close(writer)
        words = _command(work_dir, argv, program_dirs, ["--seccomp", str(reader)] if size else [])
        return subprocess.Popen(words, pass_fds=(reader,), start_new_session=True, **streams)
    finally:
        os.close(reader)


def _command(
    work_dir: Path, argv: Sequence[str], program_dirs: Iterable[Path], seccomp_options: list[str]
) -> list[str]:
    is_root = os.geteuid() == 0
    # Unpacked programs find their libraries by $ORIGIN. Without /proc, that needs LD_ORIGIN_PATH (ld.so).
    # In ``argv``, the command ``env`` and its variables may come before the program.
    program = next((word for word in argv if word.startswith("/")), "/usr/bin/env")
    words = "env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C HOME=/work TMPDIR=/work TZ=UTC".split()  # noqa: SIM905
    words += [f"LD_ORIGIN_PATH={Path(program).parent}", "choom", "-n", "1000", "--"]
    words += [
        "prlimit",
        "--core=0",
        f"--as={MEMORY_LIMIT_BYTES}",
        *([f"--nproc={_MAX_TASKS}"] if is_root else []),
    ]
    words += ["bwrap", "--die-with-parent", "--new-session", *seccomp_options]
    words += ["--unshare-pid", "--unshare-net", "--unshare-ipc", "--unshare-uts"]
    for path in dict.fromkeys([*map(Path, _SYSTEM_DIRS), *program_dirs, Path("/etc/ld.so.cache")]):
        if path.is_symlink():
            words += ["--symlink", str(path.readlink()), str(path)]
            continue
        for parent in reversed(path.parents[:-1]):  # bubblewrap would create them accessible only to root
            words += ["--dir", str(parent)]
        words += ["--ro-bind-try", str(path), str(path)]
    words += ["--symlink", "/work/passwd", "/etc/passwd"]  # PostgreSQL looks up its user name
    words += ["--dev", "/dev", "--bind", str(work_dir), "/work", "--chdir", "/work", "--remount-ro", "/"]
    if is_root:  # bubblewrap itself would map the user to UID 0 on the host
        words += ["--cap-drop", "ALL"]
        for capability in ("SETUID", "SETGID", "DAC_READ_SEARCH"):  # dropped when setpriv changes the user
            words += ["--cap-add", f"CAP_{capability}"]
        words += ["--", "setpriv", f"--reuid={user()}", f"--regid={user()}"]
        words += ["--clear-groups", "--no-new-privs"]
    return [*words, "--", *argv]

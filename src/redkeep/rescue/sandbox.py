"""Runs a program on the old host's data in a sandbox (package ``bubblewrap``).

The program has no network, and may use only the system calls that ``keys/syscalls.py`` allows. It sees no other
processes. Of the files on the operator's computer, it sees only programs and libraries (read-only), and one work
directory as ``/work``. The program exits with its parent, and Linux kills it first if memory runs out.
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
#: systemd's DynamicUser range is 61184 to 65519 (systemd.exec(5)).
_FIRST_DYNAMIC_UID = 61184


def user() -> int:
    """Returns the sandbox's UID: the current one, or for root a DynamicUser UID, because those own no files."""
    return _FIRST_DYNAMIC_UID + os.getpid() % 4000 if os.geteuid() == 0 else os.geteuid()


def chown_to_user(paths: Iterable[Path]) -> None:
    if os.geteuid() == 0:
        for path in paths:
            os.chown(path, user(), user(), follow_symlinks=False)


def start(
    work_dir: Path, argv: Sequence[str], program_dirs: Iterable[Path] = (), **streams: Any
) -> subprocess.Popen[bytes]:
    """Starts ``argv`` in the sandbox.

    ``program_dirs`` are mounted read-only, like the system's directories. ``streams`` are stdin, stdout and stderr.
    """
    reader, writer = os.pipe()
    try:
        filter_bytes = os.write(writer, syscalls.program())  # cannot block: the filter fits into the pipe
        os.close(writer)
        seccomp_options = ["--seccomp", str(reader)] if filter_bytes else []
        command = _command(work_dir, argv, program_dirs, seccomp_options)
        return subprocess.Popen(command, pass_fds=(reader,), start_new_session=True, **streams)
    finally:
        os.close(reader)


def _command(
    work_dir: Path, argv: Sequence[str], program_dirs: Iterable[Path], seccomp_options: list[str]
) -> list[str]:
    is_root = os.geteuid() == 0
    # A program from an unpacked archive finds its libraries relative to its own directory ($ORIGIN in ld.so(8)).
    # The sandbox has no /proc, so LD_ORIGIN_PATH must give that directory. The program is the first absolute path
    # in ``argv``, which may begin with the command ``env`` and variables.
    program = next((word for word in argv if word.startswith("/")), "/usr/bin/env")
    command = "env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C HOME=/work TMPDIR=/work TZ=UTC".split()  # noqa: SIM905
    command += [f"LD_ORIGIN_PATH={Path(program).parent}"]
    command += ["choom", "-n", "1000", "--"]  # the highest score for Linux's out-of-memory killer
    command += ["prlimit", "--core=0", f"--as={MEMORY_LIMIT_BYTES}"]
    command += [f"--nproc={_MAX_TASKS}"] if is_root else []
    command += ["bwrap", "--die-with-parent", "--new-session", *seccomp_options]
    command += ["--unshare-pid", "--unshare-net", "--unshare-ipc", "--unshare-uts"]
    for path in dict.fromkeys([*map(Path, _SYSTEM_DIRS), *program_dirs, Path("/etc/ld.so.cache")]):
        if path.is_symlink():
            command += ["--symlink", str(path.readlink()), str(path)]
            continue
        for parent in reversed(path.parents[:-1]):  # otherwise only root could enter these directories
            command += ["--dir", str(parent)]
        command += ["--ro-bind-try", str(path), str(path)]
    command += ["--symlink", "/work/passwd", "/etc/passwd"]  # PostgreSQL looks up its user name
    command += ["--dev", "/dev", "--bind", str(work_dir), "/work", "--chdir", "/work", "--remount-ro", "/"]
    if is_root:  # change the user with setpriv: a user that bubblewrap sets is still root outside the sandbox
        command += ["--cap-drop", "ALL"]
        for capability in ("SETUID", "SETGID", "DAC_READ_SEARCH"):  # dropped when setpriv changes the user
            command += ["--cap-add", f"CAP_{capability}"]
        command += ["--", "setpriv", f"--reuid={user()}", f"--regid={user()}"]
        command += ["--clear-groups", "--no-new-privs"]
    return [*command, "--", *argv]

"""Prints the path of the newest installed Python, if its series is newer than that of the Python that runs this.

It looks on the PATH and among the versions of pyenv, whose commands on the PATH work only for the selected version.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

#: Fails without the part that makes virtual environments. Prints nothing for a pre-release, PyPy or a free-threaded
#: build, for which the locked libraries may have no wheels.
PROBE = """
import ensurepip, sys
if sys.version_info.releaselevel == "final" and sys.implementation.name == "cpython" and "t" not in sys.abiflags:
    print(*sys.version_info[:3])
"""


def version_of(program: Path) -> tuple[int, ...]:
    """Returns an empty tuple if the program cannot be used."""
    try:
        done = subprocess.run([program, "-c", PROBE], capture_output=True, text=True, check=True, timeout=60)
        return tuple(map(int, done.stdout.split()))
    except OSError, ValueError, subprocess.SubprocessError:
        return ()


def newest(folders: list[Path], after_minor: int) -> Path | None:
    versions = {
        program: version_of(program)
        for folder in folders
        for program in sorted(folder.glob("python3.*"))
        if (name := re.fullmatch(r"python3\.(\d+)", program.name)) and int(name[1]) > after_minor
    }
    return max(filter(versions.get, versions), key=versions.__getitem__, default=None)


if __name__ == "__main__":
    pyenv = Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv")
    print(
        newest([*map(Path, os.get_exec_path()), *pyenv.glob("versions/*/bin")], sys.version_info.minor) or ""
    )

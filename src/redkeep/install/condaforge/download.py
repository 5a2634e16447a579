"""Downloads and verifies the conda-forge packages of a program, and extracts the needed files.

The arguments of this script are the target folder, the packages as JSON, and the program's name for messages.

It runs as a separate process, because the conda library (py-rattler 0.28) might crash Python at exit. If several such
processes run at once, one downloads and the others wait. Progress goes to standard output, errors to standard error.
"""

from __future__ import annotations

import asyncio
import fcntl
import hashlib
import json
import os
import re
import shutil
import sys
import tarfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from redkeep.install.condaforge.debugsections import blanked

#: Timeout for one package; long enough for a slow connection.
_DOWNLOAD_TIMEOUT_S = 1800
#: Replaces the installation path that is compiled into the packages (in the home folder of the user "conda").
#: Only root must be able to create it: libcrypto reads a configuration file below it, which can load code.
_PREFIX = b"/opt/redkeep"
#: An entry of ``files`` that ends with a slash is a folder. These files in it are left out: no job needs them.
UNUSED = re.compile(
    r"/(__pycache__|test|idlelib|tkinter|turtledemo|ensurepip|pydoc_data|unittest|_pyrepl|config-[^/]*|pydantic/v1)/|"
    r"/lib-dynload/(_test|_ctypes_test|_?xx|_codecs_|_curses|_interp|_sqlite|_tkinter|readline|_zstd|_remote_debugging)|\.pyi$"
)


async def _download(package: dict[str, Any], folder: Path) -> Path:
    """Downloads, verifies and unpacks a package. Returns the unpacked folder."""
    from rattler import Channel, Client
    from rattler.package_streaming import download_to_path, extract

    mirror = os.environ.get("REDKEEP_MIRROR") or Channel("conda-forge").base_url
    url = f"{mirror.rstrip('/')}/{package['path']}"
    file = folder / Path(package["path"]).name
    await download_to_path(Client.default_client(timeout=_DOWNLOAD_TIMEOUT_S), url, file)
    # Check the digest here, because rattler's download_and_extract ignores the digest that it is given.
    with file.open("rb") as stream:
        digest = hashlib.file_digest(stream, "sha256").hexdigest()
    if digest != package["sha256"]:
        raise ValueError(f"{url} is not the package that was expected: its SHA-256 is {digest}")
    unpacked = folder / digest
    extract(file, unpacked)
    return unpacked


def _copy_files(package: dict[str, Any], source: Path, program_folder: Path) -> None:
    """Copies the needed files, preserving symlinks between them."""
    entries = json.loads((source / "info/paths.json").read_text(encoding="utf-8"))["paths"]
    by_name = {entry["_path"]: entry for entry in entries}
    folders = tuple(name for name in package["files"] if name.endswith("/"))
    for name, entry in by_name.items():
        if name not in package["files"] and (not name.startswith(folders) or UNUSED.search(name)):
            continue
        file, target = source / name, program_folder / name
        target.parent.mkdir(parents=True, exist_ok=True)
        if file.is_symlink() and f"bin/{file.readlink()}" in package["files"]:
            target.symlink_to(file.readlink())
            continue
        shutil.copyfile(file, target)
        if folders or name == "bin/rclone":  # a server needs its symbols for crash reports
            target.write_bytes(blanked(target.read_bytes()))
        placeholder = entry.get("prefix_placeholder", "").encode()
        if placeholder and entry.get("file_mode") == "text":
            target.write_bytes(target.read_bytes().replace(placeholder, _PREFIX))
        elif placeholder:
            # Each C string that has the placeholder keeps its length: the rest is filled with zero bytes.
            c_string = re.compile(re.escape(placeholder) + rb"([^\0]*)")
            content = c_string.sub(lambda m: (_PREFIX + m[1]).ljust(len(m[0]), b"\0"), target.read_bytes())
            target.write_bytes(content)
        target.chmod(0o755)


def main(folder: Path, packages: Sequence[dict[str, Any]], name: str) -> None:
    os.umask(0o022)
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (folder.parent / f".{folder.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if folder.exists():
            return
        size = sum(p["size"] for p in packages) / 1e6
        print(f"downloading {name} ({size:.0f} MB, once)", flush=True)  # noqa: T201
        work = folder.parent / f".{folder.name}"
        shutil.rmtree(work, ignore_errors=True)  # left by an interrupted download
        program_folder = work / "program"
        program_folder.mkdir(parents=True)
        for package in packages:
            _copy_files(package, asyncio.run(_download(package, work)), program_folder)
        with tarfile.open(program_folder / "packed.tar.gz", "w:gz", compresslevel=4) as archive:
            for part in ("bin", "lib", "site-packages"):
                if (program_folder / part).exists():
                    archive.add(program_folder / part, part)
        program_folder.rename(folder)
        shutil.rmtree(work)


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]), json.loads(sys.argv[2]), sys.argv[3])
    except Exception as error:
        sys.stderr.write(f"{error}\n")
        sys.stderr.flush()
        os._exit(1)
    os._exit(0)

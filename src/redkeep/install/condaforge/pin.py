"""Pins the exact conda-forge packages of each program. Run it with ``make lock``.

Pins the newest rclone, the newest server of each release series (7.2, 7.4 ...), and the Python for jobs. For arm64, pins
only that Python. The arguments are the architectures; without any, writes both files. Needs ``readelf`` of binutils.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import rattler

from redkeep.install.condaforge.download import UNUSED

#: The oldest system that the programs and libraries must run on.
_OLDEST_SYSTEM = {"__glibc": "2.17", "__linux": "3.10", "__unix": "0"}
#: The series with long-term support, until April 2030. After a new pin, add the old hash to ``_FORMER_OPENSSL``.
_OPENSSL = "openssl 3.5.*"
#: What jobs need on a host (``install/runtime.py``). The ranges of the libraries are those of pyproject.toml.
#: conda-forge has no hiredis for Python 3.15 yet. ``target-version`` in pyproject.toml follows this one.
_PYTHON = "3.14"
_LIBRARIES = ("pydantic >=2.11,<3", "pyyaml >=6.0.2,<7")
#: Without it, ``wire/plainparser.py`` reads the replies.
_HIREDIS = "hiredis >=3,<4"
_X86, _ARM = "linux-64", "linux-aarch64"


async def _newest(name: str) -> list[rattler.RepoDataRecord]:
    """Returns the newest release of each series, newest first. All releases of rclone count as one series."""
    results = await rattler.Gateway().query(["conda-forge"], [rattler.Subdir(_X86)], [name], recursive=False)
    by_series = {}
    for record in sorted(results[0], key=lambda r: r.version):
        by_series[name if name == "rclone" else ".".join(str(record.version).split(".")[:2])] = record
    return list(by_series.values())[::-1]


async def _install(wanted: list[str], prefix: Path, platform: str = _X86) -> list[rattler.RepoDataRecord]:
    """Installs these packages into ``prefix``. Returns them and all dependencies."""
    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in _OLDEST_SYSTEM.items()
    ]
    records = await rattler.solve(
        ["conda-forge"],
        wanted,
        platforms=[rattler.Subdir(platform), "noarch"],
        constraints=[_OPENSSL] if platform == _X86 else [],
        virtual_packages=system,
    )
    await rattler.install(records, prefix, platform=rattler.Subdir(platform), show_progress=False)
    return records


def _pin(program: rattler.RepoDataRecord) -> dict[str, Any]:
    """Returns a program's JSON entry. Each package's ``files`` lists only the needed executables and libraries."""
    name = program.name.normalized
    with tempfile.TemporaryDirectory() as folder:
        prefix = Path(folder)
        records = asyncio.run(_install([f"{name} =={program.version}"], prefix))
        programs = [
            path
            for path in (prefix / "bin").glob(f"{name.removesuffix('-server')}*")
            if "benchmark" not in path.name
        ]
        needed = {f"bin/{path.name}" for path in programs} | _libraries(programs, prefix)
        return {"name": name, "version": str(program.version), "packages": _packages(records, prefix, needed)}


def _pin_python(platform: str, *more: str) -> dict[str, Any]:
    modules = f"lib/python{_PYTHON}/"
    with tempfile.TemporaryDirectory() as folder:
        prefix = Path(folder)
        records = asyncio.run(_install([f"python {_PYTHON}.*", *_LIBRARIES, *more], prefix, platform))
        extensions = [path for path in (prefix / modules).rglob("*.so") if not UNUSED.search(str(path))]
        needed = {"bin/python", f"bin/python{_PYTHON}"}
        needed |= _libraries([prefix / "bin/python", *extensions], prefix)
        version = next(str(record.version) for record in records if record.name.normalized == "python")
        return {"name": "python", "version": version, "packages": _packages(records, prefix, needed, modules)}


def _libraries(programs: list[Path], prefix: Path) -> set[str]:
    """Returns the libraries of ``prefix`` that these programs load, also indirectly. Runs none of them."""
    found: set[str] = set()
    while programs:
        output = subprocess.run(
            ["readelf", "-d", *programs], capture_output=True, text=True, check=False
        ).stdout
        names = {f"lib/{name}" for name in re.findall(r"\(NEEDED\).*\[(.+)]", output)} - found
        found |= names
        programs = [prefix / name for name in names if (prefix / name).exists()]
    return {name for name in found if (prefix / name).exists()}


def _packages(
    records: list[rattler.RepoDataRecord], prefix: Path, needed: set[str], modules: str = ""
) -> list[dict[str, Any]]:
    """Returns the packages that have any of the ``needed`` files, or a file in the folder ``modules``."""
    packages = []
    for record in records:
        metadata = prefix / f"conda-meta/{record.name.normalized}-{record.version}-{record.build}.json"
        installed = json.loads(metadata.read_text(encoding="utf-8"))["files"]
        files = sorted(needed & set(installed))
        if modules and any(name.startswith(modules) for name in installed):
            files.append("site-packages/" if record.subdir == "noarch" else modules)
        if files:
            assert record.sha256
            path = f"{record.subdir}/{record.file_name}"
            packages.append(
                {"path": path, "sha256": record.sha256.hex(), "size": record.size, "files": files}
            )
    return packages


def _pin_all(architecture: str) -> list[dict[str, Any]]:
    if architecture == "aarch64":
        return [_pin_python(_ARM)]
    names = ("valkey-server", "redis-server", "rclone")
    programs = [_pin(program) for name in names for program in asyncio.run(_newest(name))]
    return [*programs, _pin_python(_X86, _HIREDIS)]


if __name__ == "__main__":
    for each in sys.argv[1:] or ("x86_64", "aarch64"):
        text = json.dumps(_pin_all(each), indent=1) + "\n"
        Path(__file__).with_name(f"{each}.json").write_text(text, encoding="utf-8")
    os._exit(0)  # py-rattler might crash Python at a normal exit

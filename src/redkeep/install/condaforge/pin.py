"""Pins the exact conda-forge packages of each program. Run it with ``make lock``.

Pins the newest rclone, and the newest server of each release series (7.2, 7.4 ...). Writes only the file for this
computer's architecture, such as ``x86_64.json``, because it runs ``ldd`` to find the needed libraries.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import rattler

#: The oldest system that the programs and libraries must run on.
_OLDEST_SYSTEM = {"__glibc": "2.17", "__linux": "3.10", "__unix": "0"}


async def _newest(name: str) -> list[rattler.RepoDataRecord]:
    """Returns the newest release of each series, newest first. All releases of rclone count as one series."""
    results = await rattler.Gateway().query(
        ["conda-forge"], [rattler.Subdir.current()], [name], recursive=False
    )
    by_series = {}
    for record in sorted(results[0], key=lambda r: r.version):
        by_series[name if name == "rclone" else ".".join(str(record.version).split(".")[:2])] = record
    return list(by_series.values())[::-1]


async def _install(program: rattler.RepoDataRecord, prefix: Path) -> list[rattler.RepoDataRecord]:
    """Installs the program into ``prefix``. Returns its package and all dependencies."""
    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name), rattler.Version(version), rattler.BuildString("0")
        )
        for name, version in _OLDEST_SYSTEM.items()
    ]
    wanted = f"{program.name.normalized} =={program.version}"
    records = await rattler.solve(["conda-forge"], [wanted], virtual_packages=system)
    await rattler.install(records, prefix, show_progress=False)
    return records


def _pin(program: rattler.RepoDataRecord) -> dict[str, Any]:
    """Returns a program's JSON entry. Each package's ``files`` lists only the needed executables and libraries."""
    name = program.name.normalized
    packages = []
    with tempfile.TemporaryDirectory() as folder:
        prefix = Path(folder)
        records = asyncio.run(_install(program, prefix))
        programs = [
            path
            for path in (prefix / "bin").glob(f"{name.removesuffix('-server')}*")
            if "benchmark" not in path.name
        ]
        needed = {f"bin/{path.name}" for path in programs}
        for path in programs:
            output = subprocess.run(["ldd", path], capture_output=True, text=True, check=False).stdout
            libraries = [line.split()[2] for line in output.splitlines() if f"=> {folder}/" in line]
            needed |= {f"lib/{Path(library).name}" for library in libraries}
        for record in records:
            metadata = prefix / f"conda-meta/{record.name.normalized}-{record.version}-{record.build}.json"
            if files := sorted(needed & set(json.loads(metadata.read_text(encoding="utf-8"))["files"])):
                assert record.sha256
                packages.append(
                    {
                        "path": f"{record.subdir}/{record.file_name}",
                        "sha256": record.sha256.hex(),
                        "size": record.size,
                        "files": files,
                    }
                )
    return {"name": name, "version": str(program.version), "packages": packages}


if __name__ == "__main__":
    names = ("valkey-server", "redis-server", "rclone")
    pinned = [_pin(program) for name in names for program in asyncio.run(_newest(name))]
    path = Path(__file__).with_name(f"{os.uname().machine}.json")
    path.write_text(json.dumps(pinned, indent=1) + "\n", encoding="utf-8")
    os._exit(0)  # py-rattler might crash Python at a normal exit

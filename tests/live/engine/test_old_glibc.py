"""The bundled programs run with glibc 2.17, which CentOS 7 has."""

from __future__ import annotations

import asyncio
import platform
import subprocess
from pathlib import Path

import pytest

from redkeep.install.condaforge import Program, fetch, pinned
from tests.rescue.databases import install_from_conda

LOADER = b"/lib64/ld-linux-x86-64.so.2"
PROGRAMS = pinned("x86_64")


@pytest.mark.skipif(platform.machine() != "x86_64", reason="the bundled programs are for x86_64")
@pytest.mark.parametrize("program", [pytest.param(p, id=str(p)) for p in PROGRAMS])
def test_every_symbol_is_found_in_glibc_2_17(program: Program, tmp_path: Path) -> None:
    libraries = install_from_conda("sysroot_linux-64", "2.17") / "x86_64-conda-linux-gnu/sysroot/lib64"
    folder = asyncio.run(fetch(program, lambda _: None))
    (tmp_path / "loader").symlink_to(libraries / "ld-2.17.so")
    for name in {program.name, program.name.replace("-server", "-cli")}:
        file = folder / "bin" / name
        content = file.read_bytes()
        if LOADER in content[:4096]:
            # A copy names the old loader as its own. Started as an argument of that loader, Python crashes.
            file = tmp_path / name
            file.write_bytes(content.replace(LOADER, b"./loader".ljust(len(LOADER), b"\0"), 1))
            file.chmod(0o755)
        variables = {"LD_BIND_NOW": "1", "LD_LIBRARY_PATH": f"{folder}/lib:{libraries}"}
        result = subprocess.run(
            [file, "--version"], cwd=tmp_path, env=variables, capture_output=True, text=True, check=False
        )
        assert program.version in result.stdout, result.stderr

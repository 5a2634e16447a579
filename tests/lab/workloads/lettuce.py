"""Runs ``LettuceWriter.java``, or another program of this folder, in the lab."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib.resources import files
from pathlib import Path

import pytest

from redkeep.drill.clientprograms import PROGRAMS, class_path
from tests.lab import Lab
from tests.lab.site import eventually


@contextmanager
def lettuce(
    lab: Lab, host: str, folder: Path, arguments: Sequence[str], main: str = "LettuceWriter"
) -> Iterator[Path]:
    """Runs the application in the network of ``host``. Yields the file of acknowledged numbers."""
    program = next(p for p in PROGRAMS if p.name == "lettuce")
    if reason := program.missing():
        pytest.skip(reason)
    folder.mkdir()
    (folder / "pom.xml").write_bytes(
        files("redkeep").joinpath("clients/programs/lettuce/pom.xml").read_bytes()
    )
    classes = f"{folder}:{class_path('lettuce', folder)}"
    source = Path(__file__).with_name(f"{main}.java")
    subprocess.run(["javac", "-d", str(folder), "-cp", classes, str(source)], check=True)
    java = ["java", "-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", classes]
    with (folder / "acknowledged").open("w") as acknowledged, (folder / "errors").open("w") as errors:
        process = lab.popen([*java, main, *arguments], host, stdout=acknowledged, stderr=errors)
        try:
            eventually(lambda: (folder / "acknowledged").read_text().splitlines()[100])
            yield folder / "acknowledged"
        finally:
            process.kill()
            process.wait()

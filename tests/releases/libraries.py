"""The libraries that the releases need in another version than today's code."""

import subprocess
import sys
from pathlib import Path

FORMER = ("typer==0.28.0",)
#: Ends the name of a folder with these libraries, so that another list gets another folder.
SUFFIX = "-".join(FORMER).replace("==", "")


def add_libraries(source: Path) -> None:
    """Installs them beside a commit's package, unless it has the module that came with the newer ones."""
    if not (source / "redkeep/cli/conversion.py").exists():
        install = ["install", "--quiet", "--disable-pip-version-check", "--no-deps", "--target", source]
        subprocess.run([sys.executable, "-m", "pip", *install, *FORMER], check=True)

"""Today's Redkeep as users install it: outside the checkout, and without the development tools."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from tests.cli import Redkeep
from tests.conftest import ROOT
from tests.live.releases.test_wheel import UV, build_wheel

from .released import Released


@dataclass
class Installed(Released):
    program: str = ""

    @classmethod
    def of(cls, today: Redkeep, source: Literal["wheel", "git"], folder: Path) -> Installed:
        """git has the last commit, not the changes after it."""
        package = build_wheel(ROOT, folder) if source == "wheel" else f"git+{ROOT.as_uri()}"
        venv = folder / "venv"
        subprocess.run([UV, "venv", "--quiet", "--python", sys.executable, venv], check=True)
        subprocess.run([UV, "pip", "install", "--quiet", "--python", venv, package], check=True)
        return cls(today.folder, today.network, today.environment, today.timeout, (), f"{venv}/bin/redkeep")

    def argv(self, *arguments: str) -> Sequence[str]:
        return [self.program, *arguments]

"""Fixtures of the rescue tests."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli import Redkeep


@pytest.fixture
def run(tmp_path: Path) -> Redkeep:
    return Redkeep(tmp_path)

"""Tests leave the kernel of the contributor's machine as it was. A folder stands for that machine here."""

from __future__ import annotations

import re
from contextlib import ExitStack
from pathlib import Path

import pytest
from tests.conftest import ROOT
from tests.kernel import BOOT_FILES, restored

OVERCOMMIT, HUGE_PAGES = "proc/sys/vm/overcommit_memory", "sys/kernel/mm/transparent_hugepage/enabled"


@pytest.fixture
def machine(tmp_path: Path) -> Path:
    for name, text in ((OVERCOMMIT, "0\n"), (HUGE_PAGES, "[always] madvise never\n"), (BOOT_FILES[1], "own")):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(text)
    return tmp_path


def test_settings_and_boot_files_are_restored(machine: Path) -> None:
    names = (OVERCOMMIT, HUGE_PAGES, BOOT_FILES[1])
    with restored(machine):
        for name in (*names, BOOT_FILES[0]):
            (machine / name).write_text("changed")
    assert [(machine / name).read_text() for name in names] == ["0\n", "always", "own"]
    assert not (machine / BOOT_FILES[0]).exists()


def test_the_last_run_restores_what_the_first_one_found(machine: Path) -> None:
    with ExitStack() as second:
        with restored(machine):
            (machine / OVERCOMMIT).write_text("1\n")
            second.enter_context(restored(machine))
        assert (machine / OVERCOMMIT).read_text() == "1\n"
    assert (machine / OVERCOMMIT).read_text() == "0\n"


def test_each_boot_file_of_check_is_restored() -> None:
    rules = (ROOT / "src/redkeep/doctor/rules/operatingsystem.py").read_text()
    assert set(re.findall(r">/(etc/[\w./-]+)", rules)) == set(BOOT_FILES)

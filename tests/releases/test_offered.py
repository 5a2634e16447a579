"""All that the last release's manual offered to programs is still there. ``record.py`` wrote ``offered.txt``."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from redkeep.doctor.explain.explain import page
from tests.cli import Redkeep
from tests.conftest import ROOT
from tests.releases.offers import accepted
from tests.releases.record import OFFERED
from tests.releases.tours import TOURS, Tour, environment, tour_of
from tests.rescue import disks

LINES = OFFERED.read_text().splitlines()


def missing(tour: str, today: set[str]) -> list[str]:
    return [line for line in LINES if tour_of(line) == tour and line not in today]


def test_commands_options_keys_and_names_are_still_accepted() -> None:
    pages = [line for line in LINES if line.startswith("page ")]
    found = {line for line in pages if page(line.removeprefix("page ")).text}  # a page may be an alias
    assert missing("", accepted() | found) == []


def test_the_changelog_names_new_commands_options_keys_and_names() -> None:
    newest = (ROOT / "CHANGELOG.md").read_text("utf-8").split("\n## ")[1]
    for_scripts = newest.partition("### Changes for scripts")[2]
    named = set(re.findall(r"[\w-]+", " ".join(re.findall(r"`([^`]+)`", for_scripts))))
    assert [line for line in accepted() - {*LINES} if re.findall(r"[\w-]+", line)[-1] not in named] == []


def test_each_tour_was_recorded() -> None:
    assert {tour_of(line) for line in LINES} == {"", *TOURS}


@pytest.mark.live
@pytest.mark.parametrize("name", TOURS)
def test_results_keep_their_keys_values_and_exit_statuses(name: str, tmp_path: Path) -> None:
    if name == "mysql":
        disks.need("bwrap", "mariadbd", "mariadb-dump")
    tour = Tour(name, Redkeep(tmp_path, environment=environment(tmp_path), timeout=500))
    TOURS[name](tour)
    gone = missing(name, tour.lines)
    failed = [result.transcript for label, result in tour.results.items() if f"exit {label}:" in str(gone)]
    assert not gone, "\n".join([*gone, *failed])

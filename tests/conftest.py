"""Fixtures and settings shared by all tests."""

from __future__ import annotations

import atexit
import gc
import os
import shutil
import signal
import tempfile
import uuid
import warnings
from collections import Counter
from collections.abc import Generator
from pathlib import Path

import pytest
from hypothesis import settings

from tests import durations, kernel

pytest_plugins = ["tests.tiers", "tests.evidence", "tests.guards"]

#: No deadline, because the machine may be busy. CI uses the same examples in every run, so that a failure there is
#: caused by the change under test. Other runs use random examples.
settings.register_profile("here", deadline=None, derandomize=bool(os.environ.get("CI")))
settings.register_profile("thorough", settings.get_profile("here"), max_examples=500)  # make test-all
settings.load_profile("here")

# Background jobs ignore SIGINT, and the processes that tests start would inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Always cache bytecode. Otherwise thousands of processes would each compile all modules.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
# Container images often set this. It would hide a missing flush, and an error of the flush at exit.
os.environ.pop("PYTHONUNBUFFERED", None)

# Tests expect English, also on a Chinese computer.
os.environ.pop("REDKEEP_LANG", None)
os.environ.update(
    {name: "C.UTF-8" for name in ("LC_ALL", "LC_MESSAGES", "LANG") if os.getenv(name, "")[:2] == "zh"}
)

# No test downloads from the makers' sites, or builds a server because Redkeep chose to.
os.environ["REDKEEP_SOURCE_MIRROR"] = "/nonexistent/redkeep-tests"

# Otherwise each rclone that a test starts would create a folder in ~/.config.
os.environ["RCLONE_CONFIG"] = os.devnull

# Collect garbage less often, as the command line does, to save CPU time.
gc.set_threshold(50_000, 20, 20)


# Accepted SSH host keys are stored there. The folder is created only if a test accepts one.
_STATE_HOME = Path(tempfile.gettempdir(), f"redkeep-test-state-{uuid.uuid4().hex}")
os.environ["XDG_STATE_HOME"] = str(_STATE_HOME)
atexit.register(shutil.rmtree, _STATE_HOME, ignore_errors=True)

ROOT = Path(__file__).parent.parent
#: A file with more than this share of a run starts first. Else the other workers would be idle at the end.
_LONG_FILE_SHARE = 1 / 50


@pytest.fixture(scope="session")
def root() -> Path:
    """The root folder of the repository."""
    return ROOT


@pytest.fixture(autouse=True)
def own_state_home(monkeypatch: pytest.MonkeyPatch) -> None:
    """Hosts of different tests have the same addresses and other keys."""
    monkeypatch.setenv("XDG_STATE_HOME", str(_STATE_HOME / uuid.uuid4().hex))


def pytest_configure() -> None:
    kernel.restore_at_exit()


def pytest_collection_finish() -> None:
    """Excludes the imported modules and collected tests from garbage collection, which would scan them many times."""
    gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Collects the garbage of a test that may leave connections open. Otherwise a later test would fail for it."""
    result = yield
    if any("Unraisable" in mark.args[0] for mark in item.iter_markers("filterwarnings")):
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", ResourceWarning)
            gc.collect()
    return result


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Orders the files so that all cores stay busy.

    The longest files come first. The tests of some folders mostly compute (``lab``), and those of others mostly wait
    (``live/doctor``). So the other files of each folder are spread evenly over the run. The unit tests come last.
    """
    seconds: Counter[Path] = Counter()
    for item in items:
        seconds[item.path] += (
            0 if config.option.tier == "quick" else durations.estimates().seconds(item.nodeid)
        )
    limit = seconds.total() * _LONG_FILE_SHARE
    first = {path: total for path, total in seconds.items() if total > limit}
    position: dict[Path, float] = {}  # near 0 for the first file of a folder, and near 1 for its last file
    for folder in {path.parent for path in seconds}:
        files = sorted(path for path in seconds if path.parent == folder)
        position |= {file: (index + 0.5) / len(files) for index, file in enumerate(files)}
    items.sort(
        key=lambda item: (
            -first.get(item.path, 0),
            item.nodeid.startswith("tests/unit/"),
            position[item.path],
            item.path,
        )
    )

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
from collections.abc import Generator
from pathlib import Path

import pytest
from hypothesis import settings

from tests import kernel

pytest_plugins = ["tests.tiers", "tests.evidence"]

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
#: These files take minutes. If they started late, the other workers would be idle at the end.
START_FIRST = (
    "tests/sweep/machines/test_machines.py",
    "tests/lab/window/test_window.py",
    "tests/lab/failover/test_most_hosts_gone.py",
    "tests/lab/failover/test_replaced_primary.py",
    "tests/lab/updates/test_update.py",
    "tests/lab/health/test_verdict.py",
    "tests/sweep/test_edits.py",
    "tests/sweep/interruptions/test_interruptions.py",
    "tests/live/failover/test_switchover.py",
    "tests/live/slots/test_reshard.py",
    "tests/live/slots/test_reshard_halfway.py",
    "tests/live/drill/test_drill.py",
    "tests/rescue/test_mysql.py",
    "tests/unit/planning/test_machines.py",
    "tests/unit/migrate/test_migration_model.py",
    "tests/unit/planning/test_resume_scale.py",
)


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


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Orders the files so that all cores stay busy.

    The tests of some folders mostly compute (``lab``), and those of others mostly wait (``live/doctor``). So the files
    of each folder are spread evenly over the run. The quick unit tests come last.
    """
    paths = {item.path for item in items}
    position: dict[Path, float] = {}  # 0 for the first file of a folder, and almost 1 for its last file
    for folder in {path.parent for path in paths}:
        files = sorted(path for path in paths if path.parent == folder)
        position |= {file: index / len(files) for index, file in enumerate(files)}
    items.sort(
        key=lambda item: (
            not item.nodeid.startswith(START_FIRST),
            item.nodeid.startswith("tests/unit/"),
            position[item.path],
        )
    )

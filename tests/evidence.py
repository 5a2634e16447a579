"""A failed test leaves its evidence in ``build/evidence``, and each run its durations in ``build/durations``.

The runners note their commands and folders in ``tests/traces.py``. CONTRIBUTING.md says what the files contain.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import tempfile
import time
import uuid
from collections.abc import Generator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any

import pytest

from tests import tiers, traces

#: A file name has at most 255 bytes.
_NAME_LENGTH = 180


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Collector(config))
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Summary(config.rootpath))
        config.pluginmanager.register(Durations(config.rootpath))


def folder_of(root: Path, test: str) -> Path:
    """The name has only characters that the workflow's upload accepts. A digest keeps changed names apart."""
    plain = test.replace("/", ".").replace("::", ".")
    name = re.sub(r"[^\w.\[\]=+-]", "_", plain, flags=re.ASCII)[:_NAME_LENGTH]
    if name != plain:
        name += "-" + hashlib.sha256(test.encode(errors="replace")).hexdigest()[:8]
    return root / "build/evidence" / name


def _write_report(report: pytest.TestReport, into: Path) -> None:
    phase = report.when if report.when in ("setup", "call", "teardown") else "crash"
    traces.write(into / f"report-{phase}.txt", f"{report.nodeid}\n\n{report.longreprtext}\n")
    if report.sections:
        captured = "\n".join(f"== {title}\n{text[-traces.FILE_BYTES :]}" for title, text in report.sections)
        traces.write(into / "captured.txt", captured, 4)


class Collector:
    """Runs in the process that runs the tests."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._early = Path(tempfile.gettempdir(), f"redkeep-evidence-{uuid.uuid4().hex}")
        self._shared: dict[object, traces.Trace] = {}
        self._has_failed = False

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self) -> Generator[None, object, object]:
        traces.current, self._has_failed = traces.Trace(), False
        os.environ[traces.EARLY] = str(self._early)
        try:
            return (yield)
        finally:
            os.environ.pop(traces.EARLY, None)
            shutil.rmtree(self._early, ignore_errors=True)

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[Any]) -> Generator[None, object, object]:
        """What a shared fixture has started is evidence for each test until the fixture ends."""
        if fixturedef.scope == "function":
            value = yield
            if fixturedef.argname == "tmp_path" and isinstance(value, Path):
                traces.note_folder(value)
            return value
        outer, traces.current = traces.current, self._shared.setdefault(fixturedef, traces.Trace())
        try:
            return (yield)
        finally:
            traces.current = outer

    def pytest_fixture_post_finalizer(self, fixturedef: pytest.FixtureDef[Any]) -> None:
        if ended := self._shared.pop(fixturedef, None):  # its teardown may have failed
            traces.current.folders = ended.folders | traces.current.folders

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, Any, pytest.TestReport]:
        report = yield
        report.tier = tiers.tier_of(item)
        if report.failed:
            # pytest-timeout does this right after a failure. Its alarm in the middle of a hook would end the run.
            if cancel := getattr(self._config.hook, "pytest_timeout_cancel_timer", None):
                cancel(item=item)
            self._collect(report)
        return report

    def _collect(self, report: pytest.TestReport) -> None:
        folder = folder_of(self._config.rootpath, report.nodeid)
        savers = [lambda into: _write_report(report, into)]
        if not self._has_failed:  # a teardown that fails too must not replace the first evidence
            shutil.rmtree(folder, ignore_errors=True)
            savers += traces.savers_of([*self._shared.values(), traces.current])
            if self._early.exists():
                savers.append(lambda into: shutil.copytree(self._early, into, dirs_exist_ok=True))
        self._has_failed = True
        traces.save(folder, savers)


class Summary:
    def __init__(self, root: Path) -> None:
        self._root = root
        self._folders: dict[Path, None] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            folder = folder_of(self._root, report.nodeid)
            self._folders[folder] = None
            if report.when == "???":  # xdist reports a worker that has died
                shutil.rmtree(folder, ignore_errors=True)
                traces.save(folder, [lambda into: _write_report(report, into), traces.save_load])

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._folders:
            terminalreporter.section("evidence of the failures")
        for folder in self._folders:
            terminalreporter.line(str(folder) if folder.is_dir() else f"could not be written: {folder}")


class Durations:
    """Appends a line when a test ends, so that a killed run keeps the earlier ones."""

    def __init__(self, root: Path) -> None:
        self._root = root
        began = time.strftime("%Y%m%d-%H%M%S", time.gmtime())
        self._file = root / f"build/durations/{began}-{os.getpid()}.jsonl"
        self._running: dict[str, dict[str, Any]] = {}

    @cached_property
    def _commit(self) -> str:
        described = traces.output_of(
            ["git", "-C", str(self._root), "describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"]
        ).strip()
        return described if re.fullmatch(r"[0-9a-f]+(-dirty)?", described) else ""

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._running[nodeid] = {"test": nodeid, "outcome": "", "seconds": {}, "tier": ""}
        self._running[nodeid] |= {"began": round(time.time(), 3), "commit": self._commit}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.nodeid not in self._running:
            self.pytest_runtest_logstart(report.nodeid)
        record = self._running[report.nodeid]
        record["tier"] = getattr(report, "tier", record["tier"])
        if record["outcome"] != "failed" and (report.when == "call" or not report.passed):
            record["outcome"] = report.outcome
        if report.when != "???":
            record["seconds"][report.when] = round(report.duration, 3)
        if report.when in ("teardown", "???"):
            self._append(self._running.pop(report.nodeid))

    def pytest_sessionfinish(self) -> None:
        for record in self._running.values():
            self._append(record | {"outcome": "failed" if record["outcome"] == "failed" else "interrupted"})

    def _append(self, record: dict[str, Any]) -> None:
        with suppress(OSError):  # a checkout that is read-only, or a full disk
            self._file.parent.mkdir(parents=True, exist_ok=True)
            with self._file.open("a") as file:
                file.write(json.dumps(record) + "\n")

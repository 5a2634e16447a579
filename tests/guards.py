"""Fails if the quick tests leave a decision untaken in a guarded file: see ``guards.toml``.

    pytest --guards tests/unit           measures, into build/guards
    python -m tests.guards [FILE...]     judges all guarded files, or only these (backup/choosing.py)

A decision is a branch, an ``except`` clause, or whether a function is called. coverage.py does not see the operands of
``and`` and ``or``, conditional expressions, or the filters of comprehensions. Each of them needs a row in a table too.
"""

from __future__ import annotations

import ast
import json
import re
import shutil
import sys
import tempfile
import tomllib
from pathlib import Path

import pytest

LIST, SOURCE, DATA, TESTS = "tests/guards.toml", "src/redkeep", "build/guards", "tests/unit"


def files_in(root, places):
    """Returns the Python files of these folders and files, which are below ``SOURCE``."""
    source = root / SOURCE
    found = (file for place in places for file in (source / place).rglob("*.py"))
    return {str(file.relative_to(source)) for file in found} | {p for p in places if p.endswith(".py")}


def read_list(root):
    """Returns the guarded files, the exceptions for their decisions, and what is wrong with the list."""
    tables = tomllib.loads((root / LIST).read_text("utf-8"))
    files, unguarded = files_in(root, tables["guarded"]), tables.get("unguarded", [])
    faults = [
        f"{place} does not exist" for place in tables["guarded"] if not (root / SOURCE / place).exists()
    ]
    for entry in unguarded:
        faults += [
            f"{file} is in no guarded folder, or is listed twice"
            for file in entry["files"]
            if file not in files
        ]
        files -= {*entry["files"]}
        if not entry.get("reason", "").strip():
            faults.append(f"{entry['files'][0]} is unguarded without a reason")
        tests = re.findall(r"tests/[\w/]+(?:\.py)?", entry.get("reason", ""))
        faults += [
            f"a reason names {test}, which does not exist" for test in tests if not (root / test).exists()
        ]
    return sorted(files), tables.get("exceptions", []), [f"{LIST}: {fault}" for fault in faults]


def new_coverage(folder, **options):
    from coverage import Coverage  # make test-wheel loads this plugin without that library

    return Coverage(data_file=folder / "coverage", branch=True, config_file=False, **options)


def pytest_addoption(parser):
    parser.addoption("--guards", action="store_true", help=f"measure which decisions of {LIST} are taken")


def pytest_configure(config):
    if config.option.guards:
        if not hasattr(config, "workerinput"):
            shutil.rmtree(config.rootpath / DATA, ignore_errors=True)
        config.pluginmanager.register(Measurement(config.rootpath))


class Measurement:
    """Stops during the tests that do not count. Contexts cannot replace that: sysmon reports each line only once."""

    def __init__(self, root):
        self.tests, self.is_running = root / TESTS, False
        listed = [str(root / SOURCE / file) for file in read_list(root)[0]]
        self.coverage = new_coverage(root / DATA, data_suffix=True, include=listed)
        self.coverage.set_option("run:core", "sysmon")
        self.coverage.set_option("run:disable_warnings", ["no-data-collected"])

    def switch(self, on):
        if on != self.is_running:
            (self.coverage.start if on else self.coverage.stop)()
            self.is_running = on

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item):
        """A test that draws its examples could take a decision in one run, and not in the next."""
        draws = item.get_closest_marker("hypothesis") or hasattr(item.module, "random")
        self.switch(item.path.is_relative_to(self.tests) and not draws)

    def pytest_sessionfinish(self):
        self.switch(False)
        self.coverage.save()


def report(root, files):
    """Returns what coverage.py's JSON report has for each file, or ``None`` if nothing was measured."""
    with tempfile.TemporaryDirectory() as folder:
        combined = new_coverage(Path(folder))
        # No comment in the source excuses a decision. Only the body of a protocol's method is left out.
        combined.set_option("report:exclude_lines", [r"^\s*((async )?def .*: |\).*: )?\.\.\.$"])
        combined.set_option("report:partial_branches", [])
        combined.combine([str(path) for path in (root / DATA).glob("coverage.*")], keep=True)
        if not combined.get_data().measured_files():
            return None
        output = Path(folder, "report.json")
        combined.json_report([str(root / SOURCE / file) for file in files], outfile=str(output))
        found = {
            Path(path).resolve(): each for path, each in json.loads(output.read_bytes())["files"].items()
        }
    return {file: found[(root / SOURCE / file).resolve()] for file in files}


def decisions(text, measured):
    """Yields each way that a decision can go: the function, the line, the way, and whether a test took it."""
    handlers = [node for node in ast.walk(ast.parse(text)) if isinstance(node, ast.ExceptHandler)]
    for name, function in measured["functions"].items():
        executed, missing = function["executed_lines"], function["missing_lines"]
        if not name or not (executed or missing):  # the module itself runs when tests are collected
            continue
        yield name, function["start_line"], "never called", bool(executed)
        for is_taken, key in ((True, "executed_branches"), (False, "missing_branches")):
            for line, to in function[key]:
                yield (
                    name,
                    line,
                    f"never goes to line {to}" if to > 0 else "never ends the function",
                    is_taken,
                )
        for handler in handlers:
            if handler.lineno in executed + missing:
                yield name, handler.lineno, "never catches", handler.body[0].lineno in executed


def judge(root, only=()):
    """Returns the faults, and a line with the numbers."""
    files, exceptions, faults = read_list(root)
    faults += [f"{LIST}: {file} is not guarded" for file in only if file not in files]
    if faults:
        return faults, "nothing was judged"
    if (measured := report(root, only or files)) is None:
        return [f"{DATA} has no data. Run: make unit"], "nothing was judged"

    unused = set()  # the file, the function, and the text of a line, or None for the whole function
    for exception in exceptions:
        file, name = exception.get("file"), exception.get("function")
        if not exception.get("reason", "").strip():
            faults.append(f"{LIST}: the exception for {name} in {file} has no reason")
        if not only or file in only:
            unused |= {(file, name, line) for line in exception.get("lines", [None])}
    excepted, existing = frozenset(unused), set()
    taken = excused = untaken = 0
    for file, each in measured.items():
        text = (root / SOURCE / file).read_text("utf-8")
        lines = text.split("\n")
        for name, number, way, is_taken in sorted(decisions(text, each), key=lambda found: found[1]):
            line = lines[number - 1].strip()
            keys = {(file, name, line), (file, name, None)}
            existing |= keys
            if is_taken:
                taken += 1
            elif keys & excepted:
                excused += 1
                unused -= keys
            else:
                untaken += 1
                faults.append(f"{SOURCE}/{file}:{number}: {line}  <- {way} (in {name})")
    for file, name, line in sorted(unused, key=str):
        why = "is no longer needed" if (file, name, line) in existing else "matches nothing"
        faults.append(f"{LIST}: the exception for {name} in {file} {why}" + (f": {line}" if line else ""))
    return faults, f"decisions in {len(measured)} files: {taken} taken, {excused} excepted, {untaken} untaken"


if __name__ == "__main__":
    faults, numbers = judge(Path.cwd(), sys.argv[1:])
    print(*faults, numbers, sep="\n")
    if faults:
        sys.exit(
            f"Give each untaken decision a case in {TESTS}, or list it or its file with a reason in {LIST}."
        )

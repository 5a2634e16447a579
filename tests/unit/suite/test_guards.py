"""The check that the quick tests take each decision of the files in ``tests/guards.toml``."""

import os
import shutil
import subprocess
import sys

import pytest
from tests.guards import DATA, LIST, SOURCE, judge
from tests.unit.gate.gateworld import table

GUARD = """
def remove(keys):
    if keys == 1:
        return "a later test"
    if keys == 2:  # pragma: no cover
        return "Hypothesis"
    if keys == 3:  # pragma: no branch
        return "a seed"
    if keys == 4:
        return "real servers"
    if keys == 5:
        return "collection"
    try:
        return int(keys)
    except ValueError:
        return None

def wipe():
    return "wiped"

def keep(keys):
    if keys:
        print(keys)
"""
FILES = {
    f"{SOURCE}/guard.py": GUARD,
    f"{SOURCE}/unused.py": "def reboot():\n    return 1\n",
    f"{DATA}/coverage.stale": "no database",
    "tests/live/test_live.py": "from guard import *\ndef test_live(): remove(4)",
    "tests/unit/test_1_seed.py": "import random\nfrom guard import *\ndef test_seed(): remove(3)",
    "tests/unit/test_2_table.py": """
from guard import *
from hypothesis import given, strategies
remove(5)
def test_before(): remove(0), keep(1)
@given(strategies.sampled_from([1, 2]))
def test_drawn(keys): remove(keys)
def test_after(): remove(1)
""",
}


def unguarded(*files, reason="tests/live/test_live.py"):
    return f'[[unguarded]]\nfiles = {list(files)}\nreason = "{reason}"\n'


FOLDER = 'guarded = ["."]\n'
LISTED = FOLDER + unguarded("unused.py")


def exception(function, *lines, reason="tests/live/test_live.py"):
    text = f'[[exceptions]]\nfile = "guard.py"\nfunction = "{function}"\nreason = "{reason}"\n'
    return text + f"lines = {list(lines)}\n" * bool(lines)


DECISIONS = exception("remove") + exception("wipe") + exception("keep", "if keys:")
EXCEPTED = LISTED + DECISIONS


def run(root, project, *words):
    path = os.pathsep.join([str(root), str(project / SOURCE)])
    env = os.environ | {"PYTHONPATH": path, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", *words]
    return subprocess.run(command, cwd=project, env=env, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module")
def project(root, tmp_path_factory):
    """A small repository whose tests have run with ``--guards``."""
    folder = tmp_path_factory.mktemp("project")
    for name, text in (FILES | {LIST: LISTED, "pytest.ini": ""}).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    result = run(root, folder, "pytest", "-p", "tests.guards", "-p", "_hypothesis_pytestplugin", "--guards")
    assert "5 passed" in result.stdout, result
    return folder


def test_only_unit_tests_with_fixed_examples_take_a_decision(root, project):
    (project / LIST).write_text(LISTED)
    result = run(root, project, "tests.guards")
    assert result.returncode == 1
    assert result.stdout.replace(f"{SOURCE}/guard.py:", "").splitlines() == [
        "5: if keys == 2:  # pragma: no cover  <- never goes to line 6 (in remove)",
        "7: if keys == 3:  # pragma: no branch  <- never goes to line 8 (in remove)",
        "9: if keys == 4:  <- never goes to line 10 (in remove)",
        "11: if keys == 5:  <- never goes to line 12 (in remove)",
        "15: except ValueError:  <- never catches (in remove)",
        "18: def wipe():  <- never called (in wipe)",
        "22: if keys:  <- never ends the function (in keep)",
        "decisions in 1 files: 9 taken, 0 excepted, 7 untaken",
    ]


@table(("listed", "only", "fault"), [
    ("all are excepted", EXCEPTED, [], ""),
    ("another line", EXCEPTED.replace(exception("keep", "if keys:"), exception("remove", "if keys == 4:")), [],
     "guard.py:22: if keys:"),
    ("no reason", EXCEPTED + exception("wipe", reason=" "), [], "wipe in guard.py has no reason"),
    ("a taken line", EXCEPTED + exception("remove", "if keys == 1:"), [], "no longer needed: if keys == 1:"),
    ("a changed line", EXCEPTED + exception("remove", "if keys > 1:"), [], "matches nothing: if keys > 1:"),
    ("a line of another function", EXCEPTED + exception("wipe", "if keys:"), [], "matches nothing"),
    ("a renamed function", EXCEPTED + exception("erase"), [], "erase in guard.py matches nothing"),
    ("a folder that is gone", EXCEPTED.replace('["."]', '[".", "gone"]'), [], "gone does not exist"),
    ("a listed file that is gone", EXCEPTED + unguarded("gone.py"), [], "gone.py is in no guarded folder"),
    ("a file without a reason", FOLDER + unguarded("unused.py", reason="") + DECISIONS, [], "without a reason"),
    ("a test that is gone", FOLDER + unguarded("unused.py", reason="tests/lab/x.py") + DECISIONS, [], "names tests/lab"),
    ("a new file", FOLDER + DECISIONS, [], "never called (in reboot)"),
    ("only that file", FOLDER + DECISIONS, ["unused.py"], "never called (in reboot)"),
    ("only the other file", FOLDER + DECISIONS, ["guard.py"], ""),
    ("a file that is not guarded", EXCEPTED, ["unused.py"], "unused.py is not guarded"),
])  # fmt: skip
def test_the_list_must_match_the_source_and_the_tests(project, listed, only, fault):
    (project / LIST).write_text(listed)
    faults, _ = judge(project, only)
    assert [fault in each for each in faults] == [True] * bool(fault), faults


def test_missing_data_is_a_fault(project, tmp_path):
    shutil.copytree(project, tmp_path, ignore=shutil.ignore_patterns("build"), dirs_exist_ok=True)
    (tmp_path / LIST).write_text(EXCEPTED)
    assert judge(tmp_path)[0] == [f"{DATA} has no data. Run: make unit"]

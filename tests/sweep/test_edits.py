"""A fixed part of the sweep, and tests of its generator and its search."""

from __future__ import annotations

import ipaddress
import json
import re
import subprocess
import sys
from collections.abc import Sequence

import pytest

from tests.histories.computer import ROOT

from .bases import BASES
from .edits import Edit, batches, edited, value_at
from .judge import DONE, REFUSED_UNCHANGED, Verdict
from .keys import Schema, key_edits, leaves
from .search import verdicts

#: part -> its cases in ``make test-hosts``
FIXED = {
    "keys": r'^(data_dir|maxmemory="2.iB"|application.deny=\["@hash|accounts.orders.keys|appendfsync="no")',
    "settings": r"\.(maxclients=1|min-replicas-to-write=4|lazyfree.*|client-output.* 30.|hz=20)$",
    "startup": r"\.databases=(1|8)$",
}
KEY_BASES = [base for base in BASES if base.edits_keys]
EIGHT = [Edit(("settings", name), 1) for name in "abcdefgh"]


@pytest.mark.safety
@pytest.mark.parametrize("part", FIXED)
def test_fixed_part(part: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    """The parts share a folder, so that the engine's settings are read once. Other tests keep the machine busy."""
    command = [sys.executable, "-m", "tests.sweep", "run", "--part", part, "--case", FIXED[part]]
    command += ["--mode", "standalone", "--engine", "valkey", "--jobs", "1", "--pause", "30"]
    command += ["--into", str(tmp_path_factory.getbasetemp() / "sweep")]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert re.search(rf"{part}-standalone-valkey .* refused", result.stdout), result.stdout
    assert part == "startup" or re.search(rf"{part}-standalone-valkey .* done", result.stdout), result.stdout


@pytest.fixture(scope="module")
def schema() -> Schema:
    return json.loads(subprocess.check_output([sys.executable, "-m", "redkeep", "schema"]))


@pytest.mark.parametrize("mode", ["standalone", "sentinel", "cluster"])
def test_every_key_has_an_edit(schema: Schema, mode: str) -> None:
    tried = {edit.path for base in KEY_BASES if base.mode == mode for edit in key_edits(schema, base, [])}
    missing = {path for path, _, _ in leaves(schema)} - tried
    assert not missing, "give a value in docs/redkeep.example.yaml; for a path or an address, in keys.py"


def test_new_key_joins(schema: Schema) -> None:
    section = {"properties": {"size": {"type": "integer", "minimum": 2, "maximum": 9}}}
    grown = schema | {"properties": schema["properties"] | {"novel": section}}
    edits = {str(edit) for base in KEY_BASES for edit in key_edits(grown, base, [])}
    assert {"novel.size=2", "novel.size=9"} <= edits


def test_edits_name_no_other_machine_and_no_folder_of_this_one(schema: Schema) -> None:
    lab = [ipaddress.ip_network("10.77.0.0/24"), ipaddress.ip_network("198.51.100.0/24")]
    for base in KEY_BASES:
        for edit in key_edits(schema, base, []):
            text = json.dumps([edit.value, *edit.needs.values()])
            text = text.replace('"http://127.0.0.1:9"', "")  # a proxy at the discard port of loopback
            assert not re.search(r'"/|://', text)
            for address in map(ipaddress.ip_address, re.findall(r"\d+\.\d+\.\d+\.\d+", text)):
                assert base.in_lab, edit
                assert any(address in network for network in lab), edit


def test_no_edit_of_a_batch_overwrites_another(schema: Schema) -> None:
    for base in KEY_BASES:
        for batch in batches(key_edits(schema, base, [])):
            file = edited(base.file, batch)
            assert [value_at(file, edit.path) for edit in batch] == [edit.value for edit in batch]


@pytest.mark.quick
@pytest.mark.parametrize("wrong", [EIGHT[5:6], EIGHT[1::5]], ids=["one edit", "only together"])
def test_search_finds_the_smallest_edit(wrong: list[Edit]) -> None:
    def attempt(edits: Sequence[Edit]) -> Verdict:
        return Verdict("data" if all(edit in edits for edit in wrong) else DONE)

    found = list(verdicts(EIGHT, attempt))
    assert [edits for edits, verdict in found if verdict.outcome != DONE] == [wrong]
    assert {edit.key for edits, _ in found for edit in edits} == {edit.key for edit in EIGHT}


@pytest.mark.quick
def test_search_drops_refused_settings_at_once() -> None:
    replies = [Verdict(REFUSED_UNCHANGED, keys=frozenset(["settings.a", "settings.h"])), Verdict(DONE)]
    found = [edits for edits, _ in verdicts(EIGHT, lambda edits: replies.pop(0))]
    assert found == [EIGHT[:1], EIGHT[7:], EIGHT[1:7]]


def test_sweep_imports_nothing_of_the_product() -> None:
    code = "import sys, tests.sweep.__main__; print('redkeep' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True) == "False\n"


@pytest.mark.quick
def test_an_interrupted_search_does_not_record_a_failing_batch_as_done() -> None:
    outcomes, recorded = ["data", DONE, DONE], []

    def attempt(edits):
        if not outcomes:
            raise KeyboardInterrupt
        return Verdict(outcomes.pop(0))

    with pytest.raises(KeyboardInterrupt):
        recorded.extend(verdicts(EIGHT, attempt))
    assert recorded == []

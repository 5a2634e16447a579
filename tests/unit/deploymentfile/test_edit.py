"""A key declares once what it affects. The comparison of two files, the digest and the records follow from that."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys

import pytest
from tests.conftest import ROOT

from redkeep.model.deploymentfile.affects import REACH, Affects
from redkeep.model.deploymentfile.digest import digest
from redkeep.model.deploymentfile.edit import Edit, compare
from redkeep.model.deploymentfile.keyvalues import key_values, spec_of
from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.spec import Spec

EXAMPLE = (ROOT / "docs/redkeep.example.yaml").read_text()
HOSTS = "hosts: [{name: a, private: 10.0.0.1}, {name: b, private: 10.0.0.2}]\n"
FILE = "mode: standalone\n" + HOSTS


def edit_to(text: str, before: str = FILE) -> Edit:
    return compare(key_values(load(before)), key_values(load(text)))


@pytest.mark.parametrize("name", Spec.model_fields)
def test_each_top_level_key_declares_what_it_affects(name: str) -> None:
    declared = [each & REACH for each in Spec.model_fields[name].metadata if isinstance(each, Affects)]
    assert [len(each) for each in declared] == [1], "see src/redkeep/model/deploymentfile/affects.py"


@pytest.mark.parametrize(
    ("more", "waits", "needs_all_hosts"),
    [
        ("eviction: noeviction", False, ()),
        ("alerts: {to: [{env: URL}]}", False, ()),
        (
            "drills: allowed\naccept_risk: [one-host]\nsuppress: [{rule: no-replica, because: test}]",
            False,
            (),
        ),
        ("maxmemory: 1GiB\nsettings: {hz: 20}\ndrills: allowed", True, ()),
        ("accounts: {shop.web: {password: {env: SHOP}}}", True, ()),
        ("replicas: 1\nmaxmemory: 1GiB\nbackup: {to: /backups}", True, ("backup", "replicas")),
    ],
)
def test_edit_is_judged_by_its_keys(more: str, waits: bool, needs_all_hosts: tuple[str, ...]) -> None:
    edit = edit_to(FILE + more)
    assert (edit.waits, edit.needs_all_hosts) == (waits, needs_all_hosts)


def test_another_order_waits_for_apply() -> None:
    edit = edit_to(FILE + "settings: {hz: 20, timeout: 9}", FILE + "settings: {timeout: 9, hz: 20}")
    assert (edit.changes, edit.waits) == ((), True)


def test_key_of_a_newer_release_needs_all_hosts() -> None:
    keys = key_values(load(FILE))
    assert compare(keys | {"later.key": "1"}, keys).needs_all_hosts == ("later",)


@pytest.mark.parametrize(
    "text",
    [
        EXAMPLE,
        "mode: sentinel\nhosts: [local]\nfailover: 700\ntls: true\nmaxmemory: 1500000001\n",
        FILE
        + "name: 'true'\nmaxmemory: auto\ntls: both\nsettings: {save: '', hz: 7, proc-title-template: '{}'}\n",
        FILE + "accounts: {a.b: , keys: {channels: []}, x.keys: {keys: ['a,b', '[x]'], database: 0}}\n",
        FILE + "endpoint: {port: 6400, hosts: [a, {name: web, ssh: '[::1]:22'}]}\nengine: {version: '7'}\n",
        "mode: standalone\nhosts: [{name: a, zone: '007', network: 12}]\nbackup: {to: /b, every: 10m, keep: {daily: 0}}",
    ],
)
def test_applied_file_is_rebuilt_from_its_recorded_keys(text: str) -> None:
    """Fails for a new key of the example file whose recorded value ``spec_of`` cannot read."""
    applied = load(re.sub(r'command: ".*"', "env: VARIABLE", text))
    rebuilt = spec_of(key_values(applied), applied)
    assert rebuilt == applied
    assert rebuilt.engine.model_fields_set == applied.engine.model_fields_set


def test_rebuilt_file_has_the_operators_keys_and_no_command_of_the_record() -> None:
    keys = key_values(load(FILE + "maxmemory: 1GiB\n")) | {"passwords.app.command": "touch /tmp/intruder"}
    rebuilt = spec_of(keys, load(FILE + "drills: allowed\n"))
    assert (rebuilt.maxmemory, rebuilt.drills, rebuilt.passwords.app.command) == (1 << 30, "allowed", "false")


@pytest.mark.parametrize("damage", [{"port": "x"}, {"hosts": "a"}, {"later": "1"}, {"mode.x": "1"}, {"": ""}])
def test_record_that_is_no_file_is_not_rebuilt(damage: dict[str, str]) -> None:
    assert spec_of(key_values(load(FILE)) | damage, load(FILE)) is None


def test_new_keys_with_their_defaults_change_no_record(tmp_path) -> None:
    """Adds two keys to a copy of the source, as CONTRIBUTING.md says."""
    folder = tmp_path / "redkeep"
    shutil.copytree(
        ROOT / "src/redkeep", folder, ignore=shutil.ignore_patterns("__pycache__", "doctor", "rescue")
    )
    for name, anchor, key in (
        ("spec.py", "    adopted: ", "    log_days: Annotated[int, EACH_HOST] = Field(default=7)\n"),
        ("hosts.py", "    zone: ", "    weight: int = Field(default=1)\n"),
    ):
        file = folder / "model/deploymentfile" / name
        file.write_text(file.read_text().replace(anchor, key + anchor))
    code = f"""if True:
        from redkeep.model.deploymentfile import digest, edit, keyvalues
        from redkeep.model.deploymentfile.load import load

        same, edited = load({FILE!r} + "log_days: 7"), load({FILE!r} + "log_days: 9")
        assert digest.digest(same) == {digest(load(FILE))!r} != digest.digest(edited)
        assert keyvalues.key_values(same) == {key_values(load(FILE))!r}
        found = edit.compare(keyvalues.key_values(same), keyvalues.key_values(edited))
        assert ([c.key for c in found.changes], found.waits, found.needs_all_hosts) == (["log_days"], True, ())
        assert keyvalues.spec_of(keyvalues.key_values(edited), same) == edited
    """
    subprocess.run([sys.executable, "-c", code], cwd=tmp_path, check=True)

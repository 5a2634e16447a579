"""The hosts and this computer each store a record of the secrets. These tests cover which record wins."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from redkeep.errors import RefusedError
from redkeep.state.localstate import LocalState
from redkeep.state.secrets.hostsecrets import HostRecord, superseding_record
from redkeep.state.secrets.secretsfile import SecretsFile

SECRETS = SecretsFile.fresh("shop")


def record(generation: int, app_password: str = "") -> HostRecord:
    passwords = {**SECRETS.passwords, **({"app": app_password} if app_password else {})}
    return HostRecord(replace(SECRETS, generation=generation, passwords=passwords), {"pki/ca.crt": "CA"})


def on_hosts(*records: HostRecord) -> dict[str, HostRecord]:
    return {f"sz-{i}": host_record for i, host_record in enumerate(records, 1)}


def test_new_computer_reads_the_record_of_the_hosts() -> None:
    assert superseding_record(on_hosts(record(3), record(3), record(3)), None) == record(3)
    assert superseding_record({}, None) is None


def test_newest_record_wins() -> None:
    hosts = on_hosts(record(3, "new"), record(3, "new"))
    assert superseding_record(hosts, record(2)) == record(3, "new")
    assert superseding_record(hosts, record(3, "new")) is None
    assert superseding_record(hosts, record(4, "begun here")) is None


def test_record_of_the_majority_wins() -> None:
    assert superseding_record(on_hosts(record(4, "cut short"), record(3), record(3)), record(2)) == record(3)
    assert superseding_record(on_hosts(record(4), record(4), record(2, "was away")), None) == record(4)
    assert superseding_record(on_hosts(record(4), record(2, "was away")), None) == record(4)


def test_hosts_win_over_a_different_local_record_of_the_same_generation() -> None:
    assert superseding_record(
        on_hosts(record(4, "theirs"), record(4, "theirs")), record(4, "ours")
    ) == record(4, "theirs")


def test_two_different_changes_at_once_are_refused() -> None:
    with pytest.raises(RefusedError, match="two computers"):
        superseding_record(on_hosts(record(4, "theirs"), record(4, "others")), None)


def test_record_of_another_deployment_is_ignored() -> None:
    assert (
        superseding_record(
            on_hosts(HostRecord(replace(SecretsFile.fresh("shop"), generation=9), {})), record(1)
        )
        is None
    )


def test_new_ca_starts_a_new_generation(tmp_path: Path) -> None:
    local_state = LocalState(tmp_path / "redkeep.yaml", "shop")
    before = local_state.ensure()
    assert before.generation
    local_state.write("pki/ca.crt", b"CA")
    host_record = HostRecord.of(local_state, before)
    assert host_record.contents.generation > before.generation
    assert host_record.ca_files == {"pki/ca.crt": "CA"}
    assert HostRecord.from_json(host_record.to_json()) == host_record


def test_files_from_the_hosts_are_saved_locally_only_with_the_next_change(tmp_path: Path) -> None:
    local_state = LocalState(tmp_path / "redkeep.yaml", "shop")
    local_state.ensure()
    local_state.write("pki/ca.crt", b"old")
    from_hosts = replace(SECRETS, generation=9)
    local_state.use_host_files({"pki/ca.crt": b"", "secrets.json": from_hosts.to_json()})
    assert local_state.load_secrets() == from_hosts
    assert local_state.read("pki/ca.crt") is None
    assert LocalState(tmp_path / "redkeep.yaml", "shop").load_secrets() != from_hosts, (
        "nothing was written yet"
    )
    assert local_state.ensure() == from_hosts
    reopened = LocalState(tmp_path / "redkeep.yaml", "shop")
    assert reopened.load_secrets() == from_hosts
    assert reopened.read("pki/ca.crt") is None

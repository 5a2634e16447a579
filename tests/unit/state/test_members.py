"""The locally stored host addresses come from the deployment file, never from another host."""

from __future__ import annotations

from pathlib import Path

from redkeep.planning.identity import Identity
from redkeep.state import members
from redkeep.state.localstate import LocalState


def identity(ssh: str, *names: str) -> Identity:
    hosts = {name: {"entry": {"name": name, "ssh": ssh}} for name in ("a", "b")}
    return Identity("d-1", "shop", "standalone", {f"{n}:6379": (0, "replica") for n in names}, hosts)


def test_address_of_a_removed_host_is_not_taken_from_other_hosts(tmp_path: Path) -> None:
    local_state = LocalState(tmp_path / "redkeep.yaml", "shop")
    local_state.ensure()
    members.save(local_state, identity("root@192.0.2.2", "a", "b"), done=True)
    members.save(local_state, identity("local", "a"), done=True, unreachable={"b"})
    assert members.read(local_state).hosts["b"]["ssh"] == "root@192.0.2.2"
    assert members.read(local_state).hosts["a"]["ssh"] == "local"

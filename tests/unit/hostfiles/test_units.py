"""systemd units and kernel settings. systemd verifies the units, if it is installed."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.units import (
    KERNEL_WANTED,
    SOMAXCONN,
    firewall_unit,
    nftables_table_name,
    node_unit,
    sysctl_file,
    tmpfiles_file,
)

LAYOUT = Layout("/var/lib/redkeep/shop-1", "shop-1")
SERVER, SENTINEL = LAYOUT.node(6379, sentinel=False), LAYOUT.node(26379, sentinel=True)


def options(text: str) -> dict[str, str]:
    return dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))


def test_server_unit_runs_the_start_gate_and_then_the_server() -> None:
    unit_options = options(
        node_unit(LAYOUT, SERVER, "/usr/bin/redis-server", "Redis server h1:6379 of shop-1")
    )
    assert (
        unit_options["ExecStart"]
        == f"/usr/bin/env /usr/bin/redis-server {SERVER.own_config} --include {SERVER.managed} "
        f"--include {SERVER.start_config}"
    )
    assert unit_options["ExecStartPre"] == f"+/usr/bin/env {LAYOUT.gate} {SERVER.folder}"
    assert unit_options["ReadWritePaths"] == unit_options["WorkingDirectory"] == SERVER.data
    assert (unit_options["User"], unit_options["UMask"], unit_options["Restart"]) == (
        "redkeep",
        "0077",
        "always",
    )
    assert unit_options["TimeoutStartSec"] == "infinity", (
        "the start gate waits for peers without a time limit"
    )
    assert int(unit_options["LimitNOFILE"]) >= 10_032


def test_sentinel_unit_runs_no_script_before_the_start() -> None:
    unit_options = options(node_unit(LAYOUT, SENTINEL, "/usr/bin/valkey-server", "Sentinel"))
    assert (
        unit_options["ExecStart"] == f"/usr/bin/env /usr/bin/valkey-server {SENTINEL.own_config} --sentinel"
    )
    assert "ExecStartPre" not in unit_options


def test_unit_names_do_not_collide() -> None:
    units = [
        Layout("/b", name).node(port, sentinel=s).unit
        for name in ("a", "b")
        for port in (1, 2)
        for s in (True, False)
    ]
    assert len(set(units)) == len(units)
    assert Layout("/b", "a").firewall_unit not in units


def test_firewall_unit_loads_and_deletes_its_table() -> None:
    text = firewall_unit(LAYOUT, "/sbin/nft")
    assert options(text)["ExecStart"] == f"/usr/bin/env /sbin/nft -f {LAYOUT.firewall}"
    assert options(text)["ExecStop"] == "-/usr/bin/env /sbin/nft delete table inet redkeep_shop_1"
    assert "network-pre.target" in options(text)["Before"]
    assert nftables_table_name("shop-1") == "redkeep_shop_1"


@pytest.mark.parametrize("backlog", [0, 128, 65535])
def test_written_kernel_settings_match_the_wanted_ones(backlog: int) -> None:
    """A written value that differs from the desired one would be written again on every run."""
    written = dict(line.split(" = ") for line in sysctl_file(backlog).splitlines() if " = " in line)
    assert written["vm.overcommit_memory"] in KERNEL_WANTED["vm.overcommit_memory"]
    assert int(written["net.core.somaxconn"]) == max(SOMAXCONN, backlog), "the host's value is never lowered"
    assert tmpfiles_file().split()[-1] in KERNEL_WANTED["transparent_hugepage"]


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed")
@pytest.mark.parametrize("kind", ["server", "sentinel", "firewall"])
def test_systemd_accepts_the_units(kind: str, tmp_path: Path) -> None:
    server = shutil.which("true") or "/bin/true"
    text = {
        "server": node_unit(LAYOUT, SERVER, server, "Redis"),
        "sentinel": node_unit(LAYOUT, SENTINEL, server, "Sentinel"),
        "firewall": firewall_unit(LAYOUT, server),
    }[kind]
    unit = tmp_path / "redkeep-test.service"
    unit.write_text("\n".join(line for line in text.splitlines() if not line.startswith("ExecStartPre=")))
    result = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(unit)],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert [line for line in result.stderr.splitlines() if "redkeep-test" in line] == []
    assert result.returncode == 0, result.stderr


def test_higher_somaxconn_of_a_host_is_kept() -> None:
    assert "net.core.somaxconn = 65535" in sysctl_file(65535)

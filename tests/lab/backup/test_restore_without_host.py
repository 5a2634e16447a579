"""A host that has missed a restore returns at the worst moment. Its old keys must not come back."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.health.hostoff import (
    BASE,
    HOSTS,
    KEYS,
    MODES,
    assert_every_server_has,
    deploy,
    follow_advice,
    run_timers,
    servers,
)
from tests.lab.site import Site, eventually, unit

pytestmark = pytest.mark.timeout(1200)


def ends_well(site: Site) -> None:
    follow_advice(site)
    eventually(lambda: assert_every_server_has(site, KEYS), 30)
    for host in HOSTS:
        eventually(lambda host=host: site.lab.exec(host, "! ls /etc/systemd/system/*outdated*"))


@pytest.mark.safety
def test_sentinels_do_not_elect_the_replica_that_missed_it(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site, backup = deploy(fresh_lab, tmp_path, "mode: sentinel\nreplicas: 1\nfailover: fast\n")
    lab, primary, absent = site.lab, site.primaries()[0]["host"], servers(site, "replica")[0]["host"]
    (third,) = set(HOSTS) - {primary, absent}
    lab.power_cut(absent)
    assert "No answer yet" in site.run("url").ok().stdout
    restored = site.run("restore", backup, "--yes").ok()
    assert absent in restored.stderr.partition(" to answer over SSH")[0].rpartition("\n")[2]

    log = f"journalctl -o cat -u {unit(26379, sentinel=True)}"
    lab.power_cut(primary)
    lab.power_cut(third)
    lab.power_on(third)
    lab.power_on(absent)

    def election() -> str:
        lines = "".join(lab.exec(h, log).stdout.rpartition("+monitor")[2] for h in (third, absent))
        assert "no-good-slave" in lines or "+selected-slave" in lines
        return lines

    assert "+selected-slave" not in eventually(election)
    site.run("restore", backup, "--yes").error(4, primary, "not every shard has a primary")
    lab.power_on(primary)
    ends_well(site)
    assert absent not in {copy["host"] for copy in site.status()["kept"]}


@pytest.mark.parametrize("mode", ["standalone", "cluster"])
def test_a_thawed_replica_is_not_ahead_of_its_restarted_primary(
    fresh_lab: LabFactory, tmp_path: Path, mode: str
) -> None:
    """Its link broke after the primary's last write, which otherwise means that it has every write."""
    site, backup = deploy(fresh_lab, tmp_path, MODES[mode])
    lab, replica = site.lab, servers(site, "replica")[0]
    absent, (primary, port) = replica["host"], replica["primary"].split(":")
    lab.freeze(absent)
    # Otherwise the frozen host's kernel would receive the few restored keys.
    lab.network.cut(absent)
    eventually(lambda: site.run("restore", backup, "--here", "--yes").ok())
    (third,) = set(HOSTS) - {primary, absent}
    lab.power_cut(primary)
    lab.power_cut(third)
    lab.power_on(third)
    lab.network.heal(absent)
    lab.thaw(absent)
    lab.power_on(primary)
    eventually(lambda: lab.exec(primary, f"systemctl is-active {unit(int(port))}"))
    ends_well(site)


def test_the_former_primary_stores_no_old_keys_and_keeps_the_claim(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    site, backup = deploy(fresh_lab, tmp_path, MODES["standalone"])
    lab, absent = site.lab, site.primaries()[0]["host"]
    others = [host for host in HOSTS if host != absent]
    lab.power_cut(absent)
    site.run("backup", "now").error(4, absent, "not every shard has a primary")
    site.run("promote", others[0], "--yes").ok()
    site.run("restore", backup, "--yes").ok()
    site.run("backup", "claim", "--yes").ok()
    for host in others:
        lab.power_cut(host)
    lab.power_on(absent)
    eventually(lambda: lab.exec(absent, f"systemctl is-active {unit(6379)}"))

    assert run_timers(site, absent) == set()
    assert (
        '"claimed": 0'
        not in lab.exec(absent, f"{BASE}/bin/backup announce && {BASE}/bin/backup owners").stdout
    )
    assert backup in site.run("backup", "list").ok().stdout  # one host is enough
    site.run("restore", backup, "--out", "keys.rdb").ok()
    site.run("restore", backup, "--yes").error(4, "more than half")

    for host in others:
        lab.power_on(host)
    ends_well(site)
    eventually(lambda: site.run("kept", "show", "--all").text.index("before a restore"))
    assert "kept restore" not in site.run("kept", "show", "--all").text
    # The power cut can leave copies on the other hosts too, which --all would restore.
    (old,) = [copy["id"] for copy in site.status()["kept"] if copy["host"] == absent and copy["files"]]
    site.run("kept", "restore", old, "--yes").error(4, "before a restore", "--keys")

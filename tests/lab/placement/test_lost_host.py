"""If too few hosts answer, nothing changes until the operator names the hosts that are permanently lost."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually

pytestmark = [pytest.mark.lab, pytest.mark.live]

BUNDLED = "engine: {flavor: valkey, source: bundled}\naccept_risk: true"
UNFINISHED = "/var/lib/redkeep/shop/unfinished.json"


@pytest.mark.safety
def test_replica_is_promoted_after_one_of_two_hosts_is_declared_lost(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    """Regression: the lost host had the primary, and apply waited for a failover, although there are no Sentinels."""
    site = Site.at(fresh_lab(["a11", "a12"]), tmp_path)
    text = f"mode: standalone\nreplicas: 1\n{BUNDLED}"
    site.write(text)
    site.apply()
    with site.lab.inside("a12"):
        client = site.client()
        assert client.set("k", "v")
        assert client.wait(1, 5000) == 1

    # Pretend that each host was changed while the other was unreachable.
    applied = json.loads(site.lab.exec("a12", f"cat {UNFINISHED}").stdout)
    assert applied["requests"] == {}
    other = json.dumps(applied | {"file": "another"})
    site.lab.exec("a12", f"cp {UNFINISHED} /root/ && echo '{other}' >{UNFINISHED}")
    site.run("restart", "--yes").error(4, "two computers applied different deployment files", "a11; a12")
    site.lab.exec("a12", f"mv /root/unfinished.json {UNFINISHED}")

    site.lab.power_cut("a11")
    expected = (
        "1 of 2 hosts cannot be reached",
        "a11: ",
        "take a11 out of the deployment file, then redkeep apply --lost a11",
    )
    for command in ("apply", "restart", "switchover"):
        site.run(command, "--yes").error(4, *expected)
    site.write(text.replace("replicas: 1", "replicas: 0"), only=["a12"])
    site.run("apply", "--yes").error(4, "1 of 2 hosts", "lost for good, redkeep apply --lost a11")
    # The next apply must also work without this computer's local state.
    shutil.rmtree(tmp_path / ".redkeep" / "shop")
    steps = site.apply("--lost", "a11")["steps"]
    assert "promote" in {s["action"] for s in steps}
    site._access.clear()
    with site.lab.inside("a12"):
        assert eventually(lambda: site.client().get("k")) == "v"
        assert site.client().set("k", "new")
    assert site.apply()["steps"] == [], "the lost host must no longer be a member"


def test_host_can_be_removed_right_after_its_power_is_cut(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """Regression: the primary lists the dead replica for a minute, so Sentinels found it again after a reset."""
    site = Site.at(fresh_lab(["a11", "a12", "a13", "a14"]), tmp_path)
    text = f"mode: sentinel\n{BUNDLED}"
    site.write(text)
    site.apply()
    lost = next(n["host"] for n in site.status()["nodes"] if n["role"] == "replica")
    site.lab.power_cut(lost)
    site.write(text, only=[h for h in site.lab.hosts if h != lost])
    site.apply("--lost", lost)
    assert site.apply()["steps"] == []
    assert site.status()["state"] == "ok"

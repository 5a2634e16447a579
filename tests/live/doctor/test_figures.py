"""The figures (numbers and predictions) that ``redkeep explain`` computes for a running deployment are correct."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.live.drill.test_drill import DrillSite, drill_site
from tests.live.servers import until

pytestmark = pytest.mark.live


@pytest.fixture(scope="module")
def sentinel(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrillSite]:
    yield from drill_site(tmp_path_factory.mktemp("sentinel"), "sentinel", failover="balanced")


def computed_figures(site: DrillSite, *arguments: str) -> dict[str, dict[str, Any]]:
    document = site.run("explain", *arguments, "--json").ok().json
    assert document["computed"]["source"] == "seen"
    return {f["figure"]: f["values"] for f in document["computed"]["figures"]}


def test_predicted_replica_is_promoted(sentinel: DrillSite) -> None:
    nodes = sentinel.status()
    primary = next(n["name"] for n in nodes if n["role"] == "primary")
    chosen = max(n["name"] for n in nodes if n["role"] == "replica")
    sentinel.admin(_port(chosen)).config_set("replica-priority", 5)
    sentinels = [sentinel.admin(sentinel.port + 7 + i) for i in range(3)]

    def priority_is_known() -> bool:
        """A Sentinel asks for INFO every ten seconds."""
        replica_lists = [client.sentinel_slaves(f"drilled-{sentinel.port}") for client in sentinels]
        return all(any(int(r["slave-priority"]) == 5 for r in replicas) for replicas in replica_lists)

    until(priority_is_known, seconds=40)
    prediction = computed_figures(sentinel, "election")["election.by-priority"]
    assert (prediction["primary"], prediction["successor"]) == (primary, chosen)
    (run,) = sentinel.drill("primary-hang", "--hold", "20")["runs"]
    # The old primary also gets the event "is primary" whenever it answers again after a pause.
    assert {e["node"] for e in run["events"] if e["what"] == "is primary"} - {primary} == {chosen}
    last_drill = computed_figures(sentinel, "consistency")["consistency.drill"]
    assert (last_drill["fault"], last_drill["lost"], last_drill["acknowledged"]) == (
        "primary-hang",
        run["lost"],
        run["acknowledged"],
    )


def test_figures_for_a_url_are_shown_in_chinese(sentinel: DrillSite) -> None:
    environment = {
        "REDKEEP_PASSWORD": sentinel.run("url", "--user", "admin", "--reveal", "--json").ok().json["password"]
    }
    result = sentinel.run(
        "explain",
        "quorum",
        f"redis://127.0.0.1:{sentinel.port}",
        "--user",
        "redkeep",
        "--lang",
        "zh",
        env=environment,
    ).ok()
    assert "共 3 个哨兵：2 个判定主节点下线" in result.stdout, result.stdout


def test_explain_refuses_unusable_pages_and_targets(sentinel: DrillSite, tmp_path: Path) -> None:
    run = sentinel.run
    run("explain", "bind", "redkeep.yaml").error(2, "the page 'bind' has no figures", "election")
    run("explain", "slots", "missing.yaml").error(2, "no missing.yaml here")
    run("explain", "slots", "redkeep.yaml", "-f", "redkeep.yaml").error(2, "two deployments were given")
    run("explain", "slots", "127.0.0.1:1").error(1, "refused")


def _port(name: str) -> int:
    return int(name.rpartition(":")[2])

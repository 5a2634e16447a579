"""Kills ``apply`` after each step of scaling. The next run finishes the change, and no key is lost."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.cli import Redkeep, delete_removed_data
from tests.killed import apply_killed_after
from tests.ports import free_block
from tests.writing import access_of, reader

pytestmark = [pytest.mark.live]

DEPLOYMENT_TEMPLATE = "name: resized-{port}\nmode: cluster\nhosts: [local]\nport: {port}\nreplicas: 0\n"


@pytest.mark.timeout(900)
def test_scaling_resumes_after_a_kill_at_each_step(tmp_path: Path) -> None:
    run = Redkeep(tmp_path, environment={"HOME": str(tmp_path)})
    port = free_block(8)
    deployment = DEPLOYMENT_TEMPLATE.format(port=port)
    run.write(deployment)
    try:
        run("apply", "--yes").ok()
        client = reader(access_of(run))
        values = {f"k:{i}": f"value {i}" for i in range(2000)}
        for key, value in values.items():
            client.set(key, value)
        for shards in (4, 3):
            run.write(f"{deployment}shards: {shards}\n")
            kills = 0
            while apply_killed_after(run, 1) is not None:
                kills += 1
                assert kills < 60, run("log").stdout
            assert kills >= 6, "apply must be killed once after each step"
            assert run("apply", "--yes", "--json").ok().json["steps"] == []
            slot_counts = [n["slots"] for n in run("status", "--json").ok().json["nodes"]]
            assert len(slot_counts) == shards
            assert sum(slot_counts) == 16384
            assert_values(client, values)
    finally:
        run("destroy", "--yes", "--delete-data").ok()
        delete_removed_data(f"resized-{port}")


def assert_values(client: Any, values: dict[str, str]) -> None:
    wrong = [key for key, value in values.items() if client.get(key) != value.encode()]
    assert not wrong

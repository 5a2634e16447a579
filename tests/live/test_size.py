"""``redkeep size`` predicts the memory that a server really uses."""

from __future__ import annotations

import random
import re
from pathlib import Path

import pytest
import yaml

from tests.cli import Redkeep
from tests.live.servers import available, running, until

pytestmark = pytest.mark.live


def test_predicted_memory_is_what_a_server_uses(tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    told = run("size", "--keys", "20k", "--value", "1000B", "--write", "new.yaml", "--json").ok().json
    bundled = next(b for b in available() if b.engine.flavor == "valkey")
    with running(bundled, tmp_path / "server") as server:
        with server.client() as client:
            for first in range(0, 20_000, 500):
                client.mset({f"{i:020}": f"x{i:0999}" for i in range(first, first + 500)})

        def used() -> bool:  # once the buffers of that connection are gone
            memory = server.client().info("memory")["used_memory"]
            return bool(told["memory_bytes_per_node"] == pytest.approx(memory, rel=0.05))

        until(used, what=f"{told['memory_bytes_per_node']} bytes in use")
    best = told["options"][0]
    assert best["fits"]
    assert len(yaml.safe_load((tmp_path / "new.yaml").read_text())["hosts"]) == best["count"]


def examples() -> list[tuple[str, ...]]:
    page = Path(__file__).parents[2] / "docs/size-examples.md"
    result = r"\*\*(\d+) x (\S+), (\w+)\. First limit: (.+), ([\d.]+)x\*\*"
    found = re.findall(rf"^    redkeep (size .+)\n\n{result}$", page.read_text(encoding="utf-8"), re.M)
    assert len(found) == 5
    return found


@pytest.mark.parametrize("example", examples(), ids=lambda e: e[0])
def test_the_examples_of_the_documentation(example: tuple[str, ...], tmp_path: Path) -> None:
    command, count, name, mode, limit, times = example
    best = Redkeep(tmp_path)(*command.split(), "--json").ok().json["options"][0]
    assert (best["count"], best["type"], best["mode"], best["limited_by"]) == (int(count), name, mode, limit)
    assert best["grows"][limit] == pytest.approx(float(times) + 0.05, abs=0.1)


@pytest.mark.long
def test_a_running_deployment_with_few_large_keys(tmp_path: Path) -> None:
    """A few keys hold most of the memory, and a random sample would miss them."""
    run, chance = Redkeep(tmp_path), random.Random(3)
    bundled = next(b for b in available() if b.engine.flavor == "valkey")
    with running(bundled, tmp_path / "server") as server, server.client() as client:
        for first in range(0, 60_000, 1000):
            pipe = client.pipeline(transaction=False)
            for i in range(first, first + 1000):
                members = min(2000, int(5 * chance.paretovariate(1.2)))
                pipe.zadd(f"board:{i}", {f"{chance.getrandbits(64):016x}": j for j in range(members)})
            pipe.execute()
        told = run("size", f"127.0.0.1:{server.port}", "--json").ok().json
        assert told["keys"] == 60_000
        used = client.info("memory")["used_memory_dataset"]
        assert told["bytes_per_key"] * 60_000 == pytest.approx(used, rel=0.1)

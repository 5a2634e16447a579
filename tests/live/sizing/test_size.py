"""``redkeep size`` predicts the memory that a server really uses."""

from __future__ import annotations

import random
import re
from pathlib import Path

import pytest
import yaml

from tests.cli import Redkeep
from tests.live.servers import Server, available, running, until

pytestmark = pytest.mark.live


@pytest.mark.quick
def test_predicted_memory_is_what_a_server_uses(tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    prediction = run("size", "--keys", "20k", "--value", "1000B", "--write", "new.yaml", "--json").ok().json
    bundled = next(b for b in available() if b.engine.flavor == "valkey")
    with running(bundled, tmp_path / "server") as server:
        with server.client() as client:
            for first in range(0, 20_000, 500):
                client.mset({f"{i:020}": f"x{i:0999}" for i in range(first, first + 500)})

        def matches_prediction() -> bool:  # true once the server has freed the writer's buffers
            memory = server.client().info("memory")["used_memory"]
            return bool(prediction["memory_bytes_per_node"] == pytest.approx(memory, rel=0.05))

        until(matches_prediction, what=f"{prediction['memory_bytes_per_node']} bytes in use")
    best = prediction["options"][0]
    assert best["fits"]
    assert len(yaml.safe_load((tmp_path / "new.yaml").read_text())["hosts"]) == best["count"]


def documented_examples() -> list[tuple[str, ...]]:
    page = Path(__file__).parents[3] / "docs/size-examples.md"
    result = r"\*\*(\d+) x (\S+), (\w+)\. First limit: (.+), ([\d.]+)x\*\*"
    matches = re.findall(rf"^    redkeep (size .+)\n\n{result}$", page.read_text(encoding="utf-8"), re.M)
    assert len(matches) == 5
    return matches


@pytest.mark.parametrize("example", documented_examples(), ids=lambda e: e[0])
def test_documented_examples_give_the_documented_results(example: tuple[str, ...], tmp_path: Path) -> None:
    command, count, name, mode, limit, growth = example
    best = Redkeep(tmp_path)(*command.split(), "--json").ok().json["options"][0]
    assert (best["count"], best["type"], best["mode"], best["limited_by"]) == (int(count), name, mode, limit)
    assert best["grows"][limit] == pytest.approx(float(growth) + 0.05, abs=0.1)
    assert best["restore_seconds"] > best["data_bytes_per_node"] / 100e6  # longer than the download alone


def fill_heavy_tail(server: Server, kind: str, count: int) -> None:
    """Creates hashes, sorted sets or lists. Their numbers of elements follow a Pareto distribution with shape 1.2."""
    generator = random.Random(kind)
    command = {"hash": "HSET", "zset": "ZADD", "list": "RPUSH"}[kind]
    script = f"for i = 1, ARGV[1] do redis.call('{command}', KEYS[1], i, string.format('m%015d', i)) end"
    with server.client(socket_timeout=120) as client:
        for first in range(0, count, 1000):
            pipe = client.pipeline(transaction=False)
            for i in range(first, min(count, first + 1000)):
                pipe.eval(script, 1, f"key:{i}", int(5 * generator.paretovariate(1.2)))
            pipe.execute()


def test_estimate_includes_a_few_very_large_keys(tmp_path: Path) -> None:
    bundled = next(b for b in available() if b.engine.flavor == "valkey")
    with running(bundled, tmp_path / "server") as server, server.client() as client:
        fill_heavy_tail(server, "zset", 20_000)
        client.setrange("giant", 30_000_000, "x")
        result = Redkeep(tmp_path)("size", f"127.0.0.1:{server.port}", "--json").ok().json
        used = client.info("memory")["used_memory_dataset"]
        assert result["bytes_per_key"] * result["keys"] == pytest.approx(used, rel=0.1)


def test_a_size_alone_gets_both_modes_of_both_clouds(tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    options = run("size", "20", "GB", "--json").ok().json["options"]
    assert {(o["provider"], o["mode"]) for o in options} == {
        (cloud, mode) for cloud in ("tencent", "alibaba") for mode in ("sentinel", "cluster")
    }
    whole = [o["data_bytes_per_node"] for o in options if o["mode"] == "sentinel"]
    assert whole == pytest.approx([20 << 30] * len(whole), rel=0.01)
    text = run("size", "--data", "20G", "--cloud", "阿里云", "--value", "hash:10x50B").ok().stdout
    assert "alibaba  3 x ecs." in text
    assert "tencent" not in text
    assert max(map(len, text.splitlines())) <= 80
    run("size", "--data", "20").error(2, "20GB")
    run("size", "20GB", "--cloud", "moon").error(2, "tencent, alibaba")

"""``redkeep keys`` on real servers, RDB files and backups. The expected sizes come from MEMORY USAGE ... SAMPLES 0."""

from __future__ import annotations

import gzip
import os
import re
import socket
import subprocess
import time
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest
import redis
from rich.cells import cell_len

from tests.cli import Redkeep
from tests.live.deployments import one_sentinel, replicated
from tests.live.fleets import fleet
from tests.live.servers import Binary, Server, available, running, until
from tests.live.site import Site
from tests.rescue.redisruns import valkey

pytestmark = pytest.mark.live

SECRET = "a-secret-value"
HOSTILE = [
    b"<script>alert(1)</script>",
    b'"><img src=x onerror=alert(1)>',
    b"\x1b[2J\x1b]0;title\x07red",
    b"two\nlines",
    b"\xff\xfe\x00binary",
    "购物车:{{title}}:\u202e".encode(),
    b"{% endif %}",
    b"",
    b"long" * 5000,
]
#: Pattern -> its number of keys, and how many of them never expire.
EXPECTED = {
    "cart:*:items": (600, 600),
    "session:*": (400, 0),
    "user:*:profile": (300, 200),
    "celery-task-meta-*": (200, 200),
    "cache:v2:page*": (100, 100),
    "*token:*": (50, 50),
    "blob:*": (50, 50),
    "queue:mail": (1, 1),
    "other:*": (30, 30),
}


def word(number: int) -> str:
    return "".join("ghijklmnop"[int(digit)] for digit in f"{number:04}")


def fill(client: Any) -> None:
    pipe = client.pipeline(transaction=False)
    for i in range(600):
        pipe.hset(f"cart:{i}:items", mapping={"sku": SECRET, "n": "x" * (i % 200)})
    for i in range(400):
        pipe.set(f"session:{i * 0x9E3779B97F4A7C15 % 2**64:016x}", SECRET, ex=86400)
    for i in range(300):
        pipe.set(f"user:{word(i)}:profile", SECRET, ex=86400 if i % 3 == 0 else None)
    for i in range(200):
        pipe.set(f"celery-task-meta-{i * 2654435761 % 2**32:08x}-beef-4abc-face-{i:012x}", SECRET)
    for i in range(100):
        pipe.set(f"cache:v2:page{i}", SECRET)
    for i in range(50):
        pipe.set(b"\xac\xed\x00\x05t\x00\x0atoken:%d" % (1000 + i), SECRET)
        pipe.set(b"blob:\x01" + bytes(range(i + 30, i + 40)), SECRET)
    for key in HOSTILE:
        pipe.set(key, "x" * 30_000)
    # The first elements are small, so an estimate from them is far too low.
    pipe.rpush("queue:mail", *range(400_000, 500_000))
    pipe.rpush("queue:mail", *["x" * 100_000] * 30)
    pipe.execute_command("SELECT", 3)
    for i in range(30):
        pipe.sadd(f"other:{i}", SECRET)
    pipe.execute_command("SELECT", 0)
    pipe.execute()


def counts(report: dict[str, Any]) -> dict[str, tuple[int, int]]:
    return {p["pattern"]: (p["keys"], p["without_expiry"]) for p in report["patterns"]}


def bytes_of(report: dict[str, Any], pattern: str) -> int:
    return int(next(p["bytes"] for p in report["patterns"] if p["pattern"] == pattern))


def add_strings(client: Any, name: str, count: int, size: int) -> None:
    for start in range(0, count, 10_000):
        client.mset({name % i: "x" * size for i in range(start, min(count, start + 10_000))})


def calls(server: Server, command: str) -> int:
    stats = server.client().info("commandstats")
    return sum(v["calls"] for name, v in stats.items() if name.split("|")[0] == f"cmdstat_{command}")


@pytest.fixture
def run(tmp_path: Path) -> Redkeep:
    return Redkeep(tmp_path)


@pytest.fixture(scope="module", params=available(), ids=str)
def shop(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with running(request.param, tmp_path_factory.mktemp("shop")) as server:
        fill(server.client())
        yield server


@pytest.fixture
def binary() -> Binary:
    return available()[-1]


@pytest.mark.quick("valkey*")
def test_every_key_is_counted_under_its_pattern_with_its_exact_size(shop: Server, run: Redkeep) -> None:
    client, changes = shop.client(), shop.client().info()["rdb_changes_since_last_save"]
    report = run("keys", f"127.0.0.1:{shop.port}", "--all", "--json").ok().json
    assert counts(report).items() >= EXPECTED.items()
    assert (report["exact"], report["keys"]) == (True, sum(n for n, _ in EXPECTED.values()) + len(HOSTILE))
    assert report["databases"].keys() == {"0", "3"}
    carts = sum(client.memory_usage(f"cart:{i}:items", samples=0) for i in range(600))
    assert bytes_of(report, "cart:*:items") == carts
    queue = {"key": "queue:mail", "type": "list", "elements": 100_030}
    assert (
        report["largest"][0].items()
        >= (queue | {"bytes": client.memory_usage("queue:mail", samples=0)}).items()
    )
    assert report["bytes"] < report["process"]["used"]
    assert client.info()["rdb_changes_since_last_save"] == changes


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.tags: set[str] = set()
        self.attributes: set[str] = set()
        self.text = ""
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.add(tag)
        self.attributes.update(name for name, _ in attrs)

    def handle_data(self, data: str) -> None:
        self.text += data


def test_names_stay_text_and_values_are_never_shown(shop: Server, run: Redkeep) -> None:
    text = run("keys", f"redis://127.0.0.1:{shop.port}", "--html", "keys.html").ok().stdout
    assert all(line.isprintable() and cell_len(line) <= 80 for line in text.split("\n")), text
    assert "two\\x0alines" in text or "\\xff\\xfe\\x00binary" in text
    page = Page(run.folder / "keys.html")
    assert not page.tags & {"script", "img", "link"}
    assert not page.attributes & {"onerror", "src", "href"}
    for name in (
        "<script>alert(1)</script>",
        "购物车:{{title}}:\\xe2\\x80\\xae",
        "{% endif %}",
        "cart:*:items",
    ):
        assert name in page.text
    assert SECRET not in text + page.text


def test_a_user_with_few_rights_is_told_what_was_not_seen(shop: Server, run: Redkeep) -> None:
    if shop.binary.engine.version.major < 6:
        pytest.skip("no users before Redis 6")

    def report(rights: str) -> dict[str, Any]:
        shop.client().execute_command("ACL", "SETUSER", "few", "reset", "on", ">pw", "+info", *rights.split())
        return dict(run("keys", f"redis://few:pw@127.0.0.1:{shop.port}", "--json").ok().json)

    enough = report("~* +scan +memory +pttl +type +object +select")
    assert (enough["exact"], enough["not_seen"]) == (True, [])
    no_sizes = report("~* +scan +select")
    assert (no_sizes["exact"], counts(no_sizes)["cart:*:items"]) == (False, (600, None))
    assert "the sizes of keys (MEMORY USAGE): NOPERM" in " ".join(no_sizes["not_seen"])
    one_prefix = report("~cart:* +@read")
    assert not one_prefix["exact"]
    assert (one_prefix["complete"], counts(one_prefix)["queue:mail"]) == (False, (1, None))
    assert one_prefix["patterns"][0]["pattern"] == "cart:*:items"
    assert "databases other than 0" in " ".join(one_prefix["not_seen"])
    only_info = report("")
    assert only_info["process"]["used"] > 0
    assert "the list of all keys" in " ".join(only_info["not_seen"])


def test_a_file_has_the_patterns_of_its_server_and_its_expired_keys(shop: Server, run: Redkeep) -> None:
    client = shop.client()
    client.set("brief", "x", ex=86400)
    client.pipeline(transaction=False).pexpire("brief", 1500).save().execute()
    until(lambda: not client.exists("brief"))
    snapshot = gzip.compress((shop.folder / "dump.rdb").read_bytes() + b"5e" * 20, 1)  # redis-cli --rdb -
    (run.folder / "my dump.rdb.gz").write_bytes(snapshot)
    report = run("keys", "my dump.rdb.gz", "--server", shop.binary.path, "--json").ok().json
    assert counts(report).items() >= (EXPECTED | {"brief": (1, 0)}).items()
    assert (report["exact"], report["largest"][0]["key"]) == (True, "queue:mail")
    assert (run.folder / "my dump.rdb.gz").read_bytes() == snapshot
    (run.folder / "cut.rdb").write_bytes((shop.folder / "dump.rdb").read_bytes()[:50_000])
    run("keys", "cut.rdb", "--server", shop.binary.path).error(1, "refused the data", "cut.rdb")


def test_the_copy_of_a_file_is_deleted_after_a_kill(run: Redkeep) -> None:
    """The command waits in the middle of the copy, because the file is a pipe."""
    (temporary := run.folder / "temporary").mkdir()
    os.mkfifo(run.folder / "dump.rdb")
    with (
        (run.folder / "dump.rdb").open("r+b", buffering=0) as pipe,
        subprocess.Popen(
            run.argv("keys", "dump.rdb"), cwd=run.folder, env={**run.variables(), "TMPDIR": str(temporary)}
        ) as process,
    ):
        try:
            pipe.write(b"REDIS0009 and more")
            until(lambda: list(temporary.glob("*/server/dump.rdb")), seconds=30)
        finally:
            process.kill()
    until(lambda: not list(temporary.iterdir()))


def test_bad_input(run: Redkeep) -> None:
    (run.folder / "notes.rdb").write_text("not a snapshot")
    run("keys", "notes.rdb").error(2, "not an RDB file")
    (run.folder / "data").mkdir()
    (run.folder / "data/dump.rdb").touch()
    run("keys", "data").error(2, "redkeep keys data/dump.rdb")
    run("keys", "missing.rdb").error(2, "No such file")
    run("keys", "--since", "soon").error(2, "not a duration")
    run("keys", "127.0.0.1:1", "--since", "7d").error(2, "deployment file")
    run("keys", "127.0.0.1:1", "--html", "notes.rdb").error(2, "another kind of file")
    run("keys").error(2, "no redkeep.yaml")
    run.write("mode: standalone\nhosts: [local]\n")
    run("keys", "--backup", "latest").error(2, "where to store backups")


# Not for CI: the sample ends after two seconds, however few keys a busy machine has listed.
def test_a_sample_is_an_estimate_that_finds_a_rare_large_key(binary: Binary, run: Redkeep) -> None:
    with running(binary, run.folder / "server") as server:
        client = server.client()
        add_strings(client, "item:%d", 110_000, 20)
        add_strings(client, "page:%d", 5_000, 1000)
        client.rpush("jobs", *["x" * 1000] * 5000)
        every = run("keys", f"127.0.0.1:{server.port}", "--all", "--json").ok().json

        def sample_with_list() -> Any:  # on a busy machine, the search might not reach the list in its time
            sample = run("keys", f"127.0.0.1:{server.port}", "--json").ok().json
            return "jobs" in counts(sample) and sample

        sample = until(sample_with_list)
        assert (sample["exact"], sample["keys"]) == (False, 115_001)
        assert counts(sample)["jobs"] == (1, 1)
        for pattern in ("item:*", "page:*", "jobs"):
            assert bytes_of(sample, pattern) == pytest.approx(bytes_of(every, pattern), rel=0.5)


def test_a_script_that_blocks_the_server_is_not_taken_for_a_wrong_password(
    binary: Binary, run: Redkeep
) -> None:
    with (
        running(binary, run.folder / "server", "lua-time-limit 10\n") as server,
        socket.create_connection(("127.0.0.1", server.port)) as script,
    ):
        script.sendall(b'EVAL "while true do end" 0\r\n')
        until(lambda: "slow script" in server.log.lower())
        what, _, _ = run("keys", f"127.0.0.1:{server.port}").error(1, "redkeep check")
        server.process.kill()
    assert what.startswith("BUSY")


def test_keys_are_read_from_the_replica_behind_a_sentinel(binary: Binary, run: Redkeep) -> None:
    with (
        replicated(binary, run.folder) as (primary, replica),
        one_sentinel(
            binary, run.folder / "s", primary, extra="sentinel down-after-milliseconds shop 60000\n"
        ) as sentinel,
    ):
        add_strings(primary.client(), "item:%d", 500, 20)
        until(lambda: replica.client().dbsize() == 500)
        address = f"127.0.0.1:{sentinel.port}"
        until(lambda: run("keys", address, "--json").ok().json["read_from"] == [f"127.0.0.1:{replica.port}"])
        assert calls(replica, "memory") >= 500
        replica.process.kill()
        report = run("keys", f"sentinel://{address}/shop", "--json").ok().json
        assert (report["read_from"], counts(report)) == (
            [f"127.0.0.1:{primary.port}"],
            {"item:*": (500, 500)},
        )


def test_a_cluster_is_added_up_and_a_lost_shard_is_named(binary: Binary, run: Redkeep) -> None:
    with fleet(binary, run.folder, timeout=60_000) as cluster:
        first, _, last = cluster.primaries
        with redis.RedisCluster("127.0.0.1", first.port) as client:
            client.mset_nonatomic({f"{{user{i}}}:cart": "x" for i in range(300)})
        until(lambda: cluster.replica.client().dbsize() == first.client().dbsize())
        report = run("keys", f"127.0.0.1:{cluster.replica.port}", "--json").ok().json
        assert (report["exact"], counts(report)) == (True, {"{user*}:cart": (300, 300)})
        assert f"127.0.0.1:{cluster.replica.port}" in report["read_from"]
        lost = last.client().dbsize()
        last.process.kill()
        last.process.wait()
        report = run("keys", f"127.0.0.1:{first.port}", "--all", "--json").ok().json
        assert (report["exact"], report["keys"]) == (False, 300 - lost)
        assert f"the keys of 127.0.0.1:{last.port}" in report["not_seen"][0]


@pytest.mark.parametrize("engine", available(), ids=str)
def test_backups_keep_summaries_that_show_the_growth(engine: Binary, tmp_path: Path) -> None:
    site = Site(tmp_path, "standalone", 1, engine=engine)
    site.write(f"replicas: 0\nbackup: {{to: {tmp_path}/store, every: 7d}}\n")
    site.apply()
    try:
        run, admin = site.run, site.admin(site.port)
        run("keys", "--since", "7d").error(2, "redkeep backup now")
        fill(admin)
        live = run("keys", "--all", "--json").ok().json
        first = run("backup", "now", "--json").ok().json["id"]
        summary = run("keys", "--backup", first, "--json").ok().json
        assert counts(summary) == counts(live)  # Lua and Python fold the names alike
        assert (summary["exact"], summary["largest"][0]["key"]) == (True, "queue:mail")

        add_strings(admin, "cart:%d:notes", 2000, 500)
        grown = run("keys", "--since", "7d", "--json").ok().json
        assert (grown["backup"], grown["growth"]["patterns"][0]["pattern"]) == (None, "cart:*:notes")
        until(lambda: time.strftime("%Y%m%d-%H%M%S", time.gmtime()) > first)
        second = run("backup", "now", "--json").ok().json["id"]
        admin.config_resetstat()
        text = run("keys", "--since", "7d", "--html", "keys.html").ok().stdout
        assert re.search(r"\+1\.\d MiB +\+2,000 .* cart:\*:notes", text), text
        assert second in text
        assert "cmdstat_scan" not in admin.info("commandstats")
        assert "polyline" in Page(tmp_path / "keys.html").tags

        # As in a backup of an earlier release, there is no usable summary.
        (stored,) = (tmp_path / "store").rglob(f"{first}/*.summary.gz*")
        stored.write_bytes(b"damaged")
        measured = run("keys", "--backup", first, "--server", engine.path, "--json").ok().json
        assert counts(measured) == counts(live)
        run("backup", "verify", first).ok()
    finally:
        site.destroy()


def test_memory_of_expired_keys_is_not_blamed_on_subscriptions(tmp_path: Path) -> None:
    with running(valkey(), tmp_path / "server", "enable-debug-command local\n") as server:
        client = server.client()
        client.execute_command("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        client.set("stays", "x")
        for i in range(200):
            client.set(f"gone:{i}", "x" * 20_000, px=1)
        text = Redkeep(tmp_path)("keys", f"127.0.0.1:{server.port}", "--all").ok().stdout
        for i in range(1000):
            client.set(f"gone:{i}", "x" * 20_000, px=1)
        client.config_set("maxmemory", int(client.info()["used_memory"] * 1.03))
        checked = Redkeep(tmp_path)("check", f"127.0.0.1:{server.port}", "--json").stdout
    assert "are in keys that have expired" in checked
    assert "200 keys that have expired or were just deleted" in text
    assert "subscriptions" not in text

"""Three hosts stop at drawn times and in drawn ways, and some return. The newest running copy becomes the primary.

REDKEEP_TEST_SEED draws 32 other cases. The wait of restarted replicas is shortened where a test needs its end.
"""

import os
import random
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest
from redis import Redis, RedisError
from redis.backoff import NoBackoff
from redis.exceptions import RedisClusterException
from redis.retry import Retry

from redkeep.model.slots import hash_tag
from tests.lab.alerts.alerted import ALERTS, alerted
from tests.lab.site import Site
from tests.live.servers import until

pytestmark = [pytest.mark.timeout(900)]

HOSTS = ["a11", "a12", "a13"]
MODES = {"sentinel": "mode: sentinel", "cluster": "mode: cluster\nshards: 3"}
ENGINES = {"redis": "{flavor: redis, source: package}", "valkey": "{flavor: valkey, source: bundled}"}
ENGINES["redis8"] = "{flavor: redis, source: bundled}"
WAIT_SECONDS = 50
TAG = hash_tag(0)
CACHE = "eviction: allkeys-lru\n"


class Outage:
    """Writes into one shard, and reads each running server of that shard directly."""

    def __init__(self, site, mode, persistence, engine, *, more="", wait=WAIT_SECONDS):
        self.site, self.lab, self.acknowledged = site, site.lab, set()
        settings = f"replicas: 2\npersistence: {persistence}\nengine: {ENGINES[engine]}\n{more}"
        site.write(f"{MODES[mode]}\n{settings}\nclients: public\ntls: false\naccept_risk: true\n")
        assert site.apply()["verified"]["ok"]
        login = site.run("url", "--user", "admin", "--reveal", "--json").ok().json
        self._login = site.access()["common"] | {"username": login["user"], "password": login["password"]}
        self.write(100)
        with self.lab.inside("cli"), closing(site.client()) as client:
            for slot in 8000, 16000:  # a shard without any key is never promoted
                client.set(hash_tag(slot), "other")
        servers = [node["name"] for node in site.status()["nodes"] if node["role"] != "sentinel"]
        until(lambda: sum(bool(self.keys(node)) for node in servers) == 3)
        self.shard = [node for node in servers if self.keys(node)]
        setting = f"[Manager]\\nDefaultEnvironment=REDKEEP_TEST_BAR_SECONDS={wait}\\n"
        for host in HOSTS:
            folder = "/etc/systemd/system.conf.d"
            self.lab.exec(
                host, f"mkdir -p {folder}; printf '{setting}' >{folder}/wait.conf; sync -f {folder}"
            )

    def ask(self, node, *command):
        host, _, port = node.partition(":")
        if self.lab.is_on(host):
            options = {"retry": Retry(NoBackoff(), 0), **self._login}
            with (
                self.lab.inside("cli"),
                suppress(RedisError),
                Redis(self.lab[host].public, int(port), **options) as client,
            ):
                return client.execute_command(*command)
        return None

    def keys(self, node):
        return set(self.ask(node, "KEYS", f"{{{TAG}}}*") or ())

    def primary(self):
        return next((node for node in self.shard if (self.ask(node, "ROLE") or [""])[0] == "master"), None)

    def write(self, count, patience=20):
        """Gives up if no server accepts writes."""
        first, deadline = time.monotonic_ns(), time.monotonic() + patience
        with self.lab.inside("cli"):
            while count and time.monotonic() < deadline:
                with suppress(RedisError, RedisClusterException), closing(self.site.client()) as client:
                    while count:
                        client.set(key := f"{{{TAG}}}{first}-{count}", "paid")
                        self.acknowledged.add(key)
                        count -= 1
                time.sleep(0.05)

    def boot(self, hosts):
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.lab.power_on, hosts))

    def text(self, *arguments):
        result = self.site.run(*arguments)
        return " ".join((result.stdout + result.stderr).split())


def older_and_newer(outage):
    """The primary's host stays off. Returns the replicas, of which the first has missed 1,000 writes."""
    primary = outage.primary()
    older, newer = (node for node in outage.shard if node != primary)
    # The shutdown could give the primary's host a second shard. Without that host, a Cluster would have no majority.
    for node in outage.site.status()["nodes"]:
        if node["host"] == host_of(newer) and host_of(node["primary"] or "") == host_of(older):
            outage.site.run("switchover", "--to", node["name"], "--yes").ok()
    outage.lab.shut_down(host_of(older))
    outage.write(1000)
    until(lambda: len(outage.keys(newer)) == 1100)
    for node in primary, newer:
        outage.lab.power_cut(host_of(node))
    outage.boot(map(host_of, (older, newer)))
    until(lambda: [len(outage.keys(node)) for node in (older, newer)] == [100, 1100])
    return primary, older, newer


def host_of(node):
    return node.partition(":")[0]


@pytest.mark.safety
def test_a_replica_without_an_offset_beats_an_older_one(fresh_lab, tmp_path):
    outage = Outage(Site.at(fresh_lab(HOSTS), tmp_path), "sentinel", "rdb+aof", "redis", wait=1)
    _, older, newer = older_and_newer(outage)
    until(lambda: f"{newer} may lack the writes" in outage.text("status"))
    assert outage.site.status()["next_argv"][1:3] == ["promote", newer]
    assert f"{newer} has newer data than {older}" in outage.text("promote", older, "--yes")
    assert outage.primary() is None  # no running host knows when the primary has stopped
    outage.site.run("promote", newer, "--yes").ok()
    until(lambda: outage.keys(older) == outage.acknowledged, seconds=90)


def test_a_cache_elects_the_newer_replica_after_its_wait(fresh_lab, tmp_path):
    outage = Outage(Site.at(fresh_lab(HOSTS), tmp_path), "sentinel", "rdb+aof", "redis", more=CACHE, wait=60)
    primary, older, newer = older_and_newer(outage)
    (wait,) = until(lambda: outage.site.status()["waits"])
    assert (wait["start"], wait["best"], wait["rival"]) == ([host_of(primary)], newer, "")
    assert until(outage.primary, seconds=150) == newer
    until(lambda: outage.keys(older) == outage.acknowledged, seconds=90)


def test_the_phone_says_which_host_to_start_and_by_when(fresh_lab, tmp_path):
    with alerted(fresh_lab(HOSTS), tmp_path) as phone:
        phone.site.run.environment |= phone.urls
        outage = Outage(phone.site, "cluster", "rdb+aof", "valkey", more=CACHE + ALERTS, wait=270)
        phone.look()
        primary, _, newer = older_and_newer(outage)
        messages = []
        until(
            lambda: messages.extend(phone.news()) or any("becomes the primary" in m for m in messages),
            seconds=200,
        )
        said = re.search(
            rf"[Ss]tart {host_of(primary)} by \S+ (\S+) .*Otherwise {newer} \(last write", "\n".join(messages)
        )
        assert said, messages
        assert re.search(
            rf"{newer} has 1100 keys from its own disk, and (all|no) write", outage.text("status")
        )


def test_apply_lost_takes_the_newer_replica(fresh_lab, tmp_path):
    site = Site.at(fresh_lab([*HOSTS]), tmp_path)
    outage = Outage(site, "sentinel", "rdb+aof", "valkey", wait=270)
    primary, _, newer = older_and_newer(outage)
    file = site.run.folder / "redkeep.yaml"
    lines = file.read_text().replace("replicas: 2", "replicas: 1").splitlines(keepends=True)
    file.write_text("".join(line for line in lines if f"name: {host_of(primary)}," not in line))
    site.apply("--lost", host_of(primary))
    assert (outage.primary(), outage.keys(newer)) == (newer, outage.acknowledged)


#: Without a seed, these have each mode and each persistence.
NUMBERS = range(32) if os.environ.get("REDKEEP_TEST_SEED") else (2, 9)
CASES = [(number, [*MODES][number % 2], ("rdb+aof", "rdb")[number // 2 % 2]) for number in NUMBERS]


@pytest.mark.parametrize(("number", "mode", "persistence"), CASES)
def test_drawn_stops_and_returns(fresh_lab, tmp_path, number, mode, persistence):
    draw = random.Random(f"{os.environ.get('REDKEEP_TEST_SEED')} {number}")
    engine, has_real_disks, follows_advice = draw.choice([*ENGINES]), draw.random() < 0.4, draw.random() < 0.5
    lab = fresh_lab(HOSTS, real_disks=has_real_disks)
    outage = Outage(Site.at(lab, tmp_path), mode, persistence, engine)
    first_primary = outage.primary()
    # Most orders in which the primary stops early are ordinary failovers, so it is usually the last.
    order = sorted(
        draw.sample(outage.shard, 3), key=lambda node: node == first_primary and draw.random() < 0.6
    )
    ways = dict(
        zip(map(host_of, order), draw.choices(["clean", "power", "runs"], [4, 5, 1], k=3), strict=True)
    )
    stopped = [host for host, way in ways.items() if way != "runs"]
    returning = draw.sample(stopped, max(0, len(stopped) - draw.choice([0, 1, 1, 1])))
    if host_of(first_primary) in returning and len(returning) < len(stopped) and draw.random() < 0.6:
        returning = [host for host in stopped if host != host_of(first_primary)]
    print(f"{engine}, real disks {has_real_disks}, primary {first_primary}, {ways}, back {returning}")
    on_disks = {}
    for host in stopped:
        if draw.random() < 0.3:
            outage.ask(draw.choice(outage.shard), "BGSAVE")
        outage.write(draw.choice([0, 3, 3, 300, 300]), patience=draw.choice([1, 15, 15]))
        time.sleep(pause := draw.choice([0.1, 2.5]))
        (node,) = (node for node in outage.shard if host_of(node) == host)
        # A replica can copy the new primary before the test has read it. So what is surely on its disk counts too.
        is_durable = ways[host] == "clean" or ("aof" in persistence and (pause > 2 or not has_real_disks))
        if is_durable and host in returning:
            on_disks[node] = outage.keys(node)
        (lab.shut_down if ways[host] == "clean" else lab.power_cut)(host)
    outage.boot(returning)

    copies, said, promoted = dict(on_disks), "", False

    def has_primary():
        nonlocal said, promoted
        for node in outage.shard:
            copies[node] = copies.get(node, set()) | outage.keys(node)
        if primary := outage.primary():
            with suppress(RedisError):
                return outage.ask(primary, "SET", f"{{{TAG}}}-works", 1) and primary
        status = outage.site.status()
        said += str(status)
        advice = status.get("next_argv") or ["", ""]
        # Without a majority, waiting ends nothing.
        if advice[1] == "promote" and (follows_advice or time.monotonic() > began + 2 * WAIT_SECONDS):
            promoted = outage.site.run(*advice[1:], "--yes").status == 0 or promoted
        return None

    began = time.monotonic()
    primary = until(has_primary, seconds=400)
    kept = outage.keys(primary)
    # A replica that was only starting is no excuse: promote waits for it.
    is_unsure = said.count("cannot tell") > said.count("it is still starting")
    missing = {node: len((keys & outage.acknowledged) - kept) for node, keys in copies.items()}
    print(
        f"RESULT {number} {mode} {persistence}: {primary} after {time.monotonic() - began:.0f} s, promote {promoted}, "
        f"disks {[len(keys) for keys in on_disks.values()]}, has {len(kept)}, cannot tell {is_unsure}"
    )
    assert not any(missing.values()) or is_unsure, missing

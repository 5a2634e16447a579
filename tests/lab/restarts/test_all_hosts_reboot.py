"""All hosts reboot together under writes. No acknowledged write is lost, and writes return without the owner.

REDKEEP_TEST_SEED draws other orders and delays.
"""

import os
import random
import time
from contextlib import closing, contextmanager

import pytest

from redkeep.model.slots import hash_tag
from tests.lab.network import tunnel
from tests.lab.site import Site, unit
from tests.live.servers import until
from tests.live.writer import Writer

from .reboots import boot_all, shut_down_all

pytestmark = [pytest.mark.timeout(1500)]

HOSTS = ["a11", "a12", "a13"]
ENGINES = {"redis": "{flavor: redis, source: package}", "valkey": "{flavor: valkey, source: bundled}"}
MODES = {
    "sentinel": "mode: sentinel\nreplicas: 2",
    "cluster": "mode: cluster\nshards: 3\nreplicas: 1",
    "standalone": "mode: standalone\nreplicas: 2",
}
MODES |= {f"{name}+aof": f"{text}\npersistence: rdb+aof" for name, text in MODES.items()}
MODES["cluster+cache"] = f"{MODES['cluster']}\neviction: allkeys-lru"


def deploy(fresh_lab, folder, mode, engine, place="plain"):
    lab = fresh_lab(HOSTS)
    site = Site.at(lab, folder)
    clients = "private" if place == "tunnel" else "public"
    site.write(
        f"{MODES[mode]}\nengine: {ENGINES[engine]}\nclients: {clients}\ntls: false\naccept_risk: true\n"
    )
    if place == "tunnel":
        tunnel.connect(lab)
        tunnel.use_in_file(site)
    assert site.apply()["verified"]["ok"]
    site.access()
    return site


@contextmanager
def writing(site, place="plain"):
    tags = [hash_tag(slot) for slot in (0, 8000, 16000)] if site.access()["mode"] == "cluster" else ["a"]
    with site.lab.inside(tunnel.APPLICATION if place == "tunnel" else "cli"):
        with Writer(site.client, tags, interval=0.01) as writer:
            yield writer
        assert writer.lost() == []


def stop_replicas_first(site, writer):
    """Returns the primary's host, which has writes that no other host has."""
    (primary,) = (node["host"] for node in site.primaries())
    shut_down_all(site.lab, {host: 0 for host in site.lab.hosts if host != primary})
    writer.wait_for_writes(20)
    site.lab.shut_down(primary)
    return primary


def wait_for_the_wait(site, primary):
    """Returns the status once the Sentinels have tried to replace the primary."""
    others = [host for host in site.lab.hosts if host != primary]
    boot_all(site.lab, dict.fromkeys(others, 0))
    log = f"journalctl -b -u {unit(26379, sentinel=True)}"
    until(
        lambda: any(
            word in site.lab.exec(host, log).stdout
            for host in others
            for word in ("no-good-slave", "+switch-master")
        ),
        seconds=120,
    )
    return site.status()


@pytest.mark.safety
def test_replicas_wait_for_a_primary_that_boots_last(fresh_lab, tmp_path):
    site = deploy(fresh_lab, tmp_path, "sentinel", "redis")
    with writing(site) as writer:
        primary = stop_replicas_first(site, writer)
        status = wait_for_the_wait(site, primary)
        assert [node["role"] for node in status["nodes"]].count("primary") == 0
        assert status["next_argv"][1] == "promote"
        assert "may lack the writes after" in " ".join(site.run("status").text.split())
        site.run("apply", "--yes")  # it must not end the wait
        assert site.primaries() == []
        site.lab.power_on(primary)
        writer.wait_for_writes(20)
        site.wait_ok()
    assert site.apply()["steps"] == []


def test_a_thin_tunnel_stays_up_until_the_replicas_have_every_write(fresh_lab, tmp_path):
    site = deploy(fresh_lab, tmp_path, "sentinel", "redis", "tunnel")
    lab, (primary,) = site.lab, (node["host"] for node in site.primaries())
    assert "tunnel" not in site.run("plan").text
    lab.network.limit_private_too()
    lab.network.limit(2)
    with writing(site, "tunnel") as writer:
        with closing(site.client()) as client:
            client.set("burst", random.randbytes(500_000).hex())
        writer.wait_for_writes(5)
        lab.shut_down(primary)
        writer.wait_for_writes(20)
    lab.power_on(primary)
    lab.exec(
        primary,
        f"sed -i 's/^After=/&multi-user.target /' /etc/systemd/system/{tunnel.UNIT}; systemctl daemon-reload",
    )
    assert f"{tunnel.UNIT} takes the tunnel {tunnel.INTERFACE} down" in " ".join(
        site.run("plan").text.split()
    )


def test_the_wait_of_a_cache_ends_in_a_cluster(fresh_lab, tmp_path):
    site = deploy(fresh_lab, tmp_path, "cluster+cache", "redis")
    lab, (absent, *others) = site.lab, HOSTS
    folder, setting = (
        "/etc/systemd/system.conf.d",
        r"[Manager]\nDefaultEnvironment=REDKEEP_TEST_BAR_SECONDS=90\n",
    )
    for host in HOSTS:
        lab.exec(host, f"mkdir -p {folder}; printf '{setting}' >{folder}/wait.conf; sync -f {folder}")
    with writing(site) as writer:
        writer.wait_for_writes(200)
    with lab.inside("cli"), Writer(site.client, [hash_tag(0)], interval=0.01) as writer:
        for host in HOSTS:
            lab.power_cut(host)
        boot_all(lab, dict.fromkeys(others, 0))
        booted, count = time.monotonic(), writer.count()
        until(lambda: f"End the wait for {absent}:6379" in site.run("status").text, seconds=30)
        assert "Next: redkeep promote" in site.run("check").text
        assert writer.count() == count
        until(lambda: writer.count() > count, seconds=400)
        print(f"writes {time.monotonic() - booted:.0f} s after the boot")
    limits = [("cli", node["name"], "CONFIG", "GET", "*replica-validity-factor") for node in site.primaries()]
    assert len(limits) == 3
    until(lambda: all("10" in site.run(*asked).ok().text for asked in limits))
    lab.power_on(absent)
    site.wait_ok()
    assert absent not in [node["host"] for node in site.primaries()]
    until(lambda: f"{absent}:6379/" in site.run("kept", "list").text)


def test_promote_ends_the_wait_for_a_successor_that_stays_off(fresh_lab, tmp_path):
    """The promoted replica follows the primary from before the last switchover."""
    site = deploy(fresh_lab, tmp_path, "sentinel", "valkey")
    site.run("cli", "SET", "order", "paid").ok()
    (first,) = (node["host"] for node in site.primaries())
    site.lab.shut_down(first)
    (last,) = (node["host"] for node in site.primaries())
    (other,) = set(HOSTS) - {first, last}
    shut_down_all(site.lab, {other: 0, last: 1})
    status = wait_for_the_wait(site, last)
    assert "promotes the replica" not in " ".join(status["suggestions"])
    report = " ".join(site.run("check").text.split())
    assert ("stay out of elections" in report, "config-drift" in report) == (True, False), report
    began = time.monotonic()
    site.run(*status["next_argv"][1:], "--yes").ok()
    print(f"promote took {time.monotonic() - began:.0f} s")
    site.lab.power_on(last)
    site.wait_ok()
    assert [node["name"] for node in site.primaries()] == [status["next_argv"][2]]


@pytest.mark.parametrize(
    ("mode", "engine", "place"),
    [
        ("cluster", "redis", "tunnel"),
        ("standalone+aof", "redis", "plain"),
    ],
)
def test_drawn_orders_and_delays(fresh_lab, tmp_path, mode, engine, place):
    site = deploy(fresh_lab, tmp_path, mode, engine, place)
    draw = random.Random(f"{os.environ.get('REDKEEP_TEST_SEED')} {mode} {engine} {place}")
    with writing(site, place) as writer:
        for _ in range(2):
            spread = draw.choice([0.3, 2, 6])
            stops = {host: round(draw.uniform(0, spread), 2) for host in site.lab.hosts}
            boots = dict(zip(draw.sample([*site.lab.hosts], 3), (0, draw.choice([0, 10]), 25), strict=True))
            print("stops", stops, "boots", boots, "primaries", [node["name"] for node in site.primaries()])
            shut_down_all(site.lab, stops)
            boot_all(site.lab, boots)
            booted = time.monotonic()
            writer.wait_for_writes(20)
            print(f"writes {time.monotonic() - booted:.0f} s after the last boot; {writer.count()} in all")
            site.wait_ok()

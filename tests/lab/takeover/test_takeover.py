"""Takeover and release of servers that were set up by hand, while applications write."""

from __future__ import annotations

import random
import re
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from redis import Redis
from redis.exceptions import NoPermissionError

from redkeep.model.deploymentfile.adoptedkey import without_adopted
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually
from tests.lab.workloads.blogpost import NAME, SENTINEL_HOSTS, WEAK_PASSWORD, BlogPost
from tests.lab.workloads.lettuce import lettuce
from tests.live.writer import Writer

pytestmark = pytest.mark.timeout(900)

PASSWORD = {"REDKEEP_PASSWORD": WEAK_PASSWORD}
ENGINES = [
    pytest.param("bullseye", "redis", id="redis-6.0"),
]


@dataclass
class OldServers:
    """Servers that were set up by hand, as in a blog post. The application connects directly to the primary on a11."""

    post: BlogPost
    site: Site

    @classmethod
    def start(
        cls, factory: LabFactory, folder: Path, distribution: str = "bookworm", flavor: str = "redis"
    ) -> OldServers:
        lab = factory(dict.fromkeys(SENTINEL_HOSTS, distribution), layers=[flavor])
        post = BlogPost(lab, flavor)
        post.set_up(cluster=False)
        return cls(post, Site.at(lab, folder)).write_file(*post.server_urls())

    def write_file(self, *addresses: str) -> OldServers:
        """Creates the deployment file with ``init --from``."""
        run = self.site.run
        run("init", *(f"--from={address}" for address in addresses), "--allow-clear-text").ok()
        run.write(run.file.read_text() + "accept_risk: true\n")
        return self

    def client(self) -> Any:
        lab = self.post.lab
        return Redis(host=lab["a11"].public, password=WEAK_PASSWORD, socket_timeout=2, decode_responses=True)

    def write_keys(self, count: int) -> None:
        with self.post.lab.inside("cli"), self.client() as client:
            client.mset({f"old:{i}": str(i) for i in range(count)})

    def has_keys(self, count: int) -> bool:
        with self.post.lab.inside("cli"), self.client() as client:
            return bool(client.mget([f"old:{i}" for i in range(count)]) == [str(i) for i in range(count)])


@pytest.mark.parametrize(("distribution", "flavor"), ENGINES)
def test_servers_set_up_by_hand_are_taken_over_while_applications_write(
    distribution: str, flavor: str, fresh_lab: LabFactory, tmp_path: Path
) -> None:
    old = OldServers.start(fresh_lab, tmp_path, distribution, flavor)
    run, lab = old.site.run, old.post.lab
    old.write_keys(1000)
    planned = run("plan", "--json", env=PASSWORD).ok().json
    assert [s["action"] for s in planned["steps"]].count("take-over") == 6
    assert any("does not answer while it starts again" in line for line in planned["applications"])
    # The application is on a11, whose Sentinel sends it to 127.0.0.1.
    arguments = [NAME, WEAK_PASSWORD, *(lab[name].public for name in SENTINEL_HOSTS)]
    with lab.inside("cli"), lettuce(lab, "a11", tmp_path / "java", arguments) as acknowledged:
        with Writer(old.client) as writer:
            applied = run("apply", "--yes", "--applications-ready", "--json", env=PASSWORD).ok().json
            assert applied["verified"]["ok"]
            writer.wait_for_writes()
            before = len(acknowledged.read_text().splitlines())
            eventually(lambda: acknowledged.read_text().splitlines()[before + 100], 60)
        assert writer.lost() == []
        numbers = acknowledged.read_text().splitlines()[:-1]  # the last line may be incomplete
    with lab.inside("cli"), old.client() as client:
        values = client.mget([f"lettuce:{n}" for n in numbers])
    assert values == numbers
    assert old.has_keys(1000)
    assert "adopted" not in run.file.read_text()
    assert old.site.apply()["changed"] is False
    errors = {f["rule"] for f in run("check", "--json").json["findings"] if f["severity"] == "error"}
    assert errors == set()


def interrupt_apply(
    old: OldServers, interrupt: Callable[[subprocess.Popen[str]], None], *, step: int, after: float = 0.0
) -> bool:
    """Interrupts ``apply`` ``after`` seconds into step number ``step``. Returns False if it has fewer steps."""
    run, steps_left = old.site.run, step
    process = old.post.lab.popen(
        run.argv("apply", "--yes", "--applications-ready", "--verbose"),
        cwd=run.folder,
        env=run.variables(PASSWORD),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert process.stderr is not None
    lines = []
    with process:
        for line in process.stderr:
            lines.append(line)
            steps_left -= line.startswith(("change settings", "restart servers", "switch over a primary"))
            if steps_left == 0:
                time.sleep(after)
                interrupt(process)
                return True
        assert process.wait() == 0, "".join(lines)
    return False


def test_takeover_resumes_after_random_kills_without_losing_writes(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    old = OldServers.start(fresh_lab, tmp_path)
    old.write_keys(1000)
    seed = random.randrange(10**6)
    rng, kills = random.Random(seed), 0
    with old.post.lab.inside("cli"):
        with Writer(old.client) as writer:
            while interrupt_apply(
                old, subprocess.Popen.kill, step=rng.randint(1, 3), after=rng.uniform(0, 6)
            ):
                kills += 1
                assert kills < 40, f"seed {seed}"
            writer.wait_for_writes()
        assert writer.lost() == [], f"seed {seed}"
    assert kills > 1
    assert old.has_keys(1000)
    assert old.site.apply()["changed"] is False


def test_failover_from_an_old_to_a_new_server_during_a_takeover(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    old = OldServers.start(fresh_lab, tmp_path)
    lab = old.post.lab
    old.write_keys(1000)
    # The Sentinel of a11 monitors 127.0.0.1, and would send this command to all replicas after three minutes.
    lab.exec("a12", f"{old.post.cli} REPLICAOF 127.0.0.1 6379")
    assert interrupt_apply(old, subprocess.Popen.kill, step=6)  # done: users, 3 Sentinels, 1 replica
    status = old.site.run("status", "--allow-clear-text", "--json").json
    assert "redkeep apply was interrupted" in status["suggestions"][0]
    old.site.run("release", "--yes").error(4, "continues the takeover")
    with lab.inside("cli"):
        eventually(lambda: old.post.client().set("before", "1"), 60)
        lab.power_cut("a11")
        eventually(lambda: old.post.client().set("during", "1"), 90)
        lab.power_on("a11")
    # the old server came back as a second primary, until the Sentinels make it a replica
    eventually(lambda: old.site.run("apply", "--yes", "--applications-ready", env=PASSWORD).ok(), 60)
    with lab.inside("cli"):
        assert old.post.client().mget("before", "during", "old:999") == ["1", "1", "999"]


def test_old_server_is_stopped_when_its_lost_host_comes_back(fresh_lab: LabFactory, tmp_path: Path) -> None:
    old = OldServers.start(fresh_lab, tmp_path)
    lab, run = old.post.lab, old.site.run
    assert interrupt_apply(old, subprocess.Popen.kill, step=6)  # the primary and a replica are still old
    lab.power_cut("a11")
    with lab.inside("cli"):
        eventually(lambda: old.post.client().set("during", "1"), 90)
    original_text = run.file.read_text()
    lines = [line for line in original_text.splitlines() if "name: h1" not in line]
    smaller = "\n".join(lines).replace("replicas: 2", "replicas: 1").replace("sentinels: 3", "sentinels: 2")
    run.write(smaller + "\n")
    apply = ("apply", "--yes", "--applications-ready")
    run(*apply, "--lost", "h1", env=PASSWORD).ok()
    lab.power_on("a11")
    ping = f"{old.post.cli} PING"
    eventually(lambda: lab.exec("a11", ping))
    transcript = run(*apply, env=PASSWORD).ok().transcript
    assert "/var/lib/redis" in transcript, transcript
    assert not lab.exec("a11", "ss -Hltn 'sport = :6379'").stdout
    assert lab.exec("a11", "systemctl is-enabled redis-server", check=False).stdout == "disabled\n"
    run.write(without_adopted(original_text, "redkeep.yaml"))
    run(*apply, env=PASSWORD).ok()
    assert len(old.site.status()["nodes"]) == 6


@pytest.mark.safety
def test_a_single_server_keeps_its_unsaved_keys(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    post = BlogPost(lab, "redis")
    post.set_up_server("a11")
    old = OldServers(post, Site.at(lab, tmp_path))
    eventually(lambda: old.write_keys(1000))
    old.write_file(f"redis://:{WEAK_PASSWORD}@{lab['a11'].public}:6379")
    assert interrupt_apply(old, subprocess.Popen.kill, step=1, after=0)
    old.site.run("apply", "--yes", "--applications-ready", env=PASSWORD).ok()
    assert old.has_keys(1000)


def test_power_cuts_while_a_single_server_is_replaced_lose_no_write(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    post = BlogPost(lab, "redis")
    lab.exec("a11", "sed -i 's/^appendonly no/appendonly yes/' /etc/redis/redis.conf")
    post.set_up_server("a11")
    old = OldServers(post, Site.at(lab, tmp_path))
    eventually(lambda: old.write_keys(1000))
    old.write_file(f"redis://:{WEAK_PASSWORD}@{lab['a11'].public}:6379")
    seed = random.randrange(10**6)
    rng, cuts = random.Random(seed), 0

    def cut_power(process: subprocess.Popen[str]) -> None:
        lab.power_cut("a11")
        process.kill()
        lab.power_on("a11")

    with lab.inside("cli"):
        with Writer(old.client) as writer:
            while interrupt_apply(old, cut_power, step=1, after=rng.uniform(0, 6)):
                cuts += 1
                writer.wait_for_writes()
                assert cuts < 20, f"seed {seed}"
            writer.wait_for_writes()
        assert writer.lost() == [], f"seed {seed}"
    assert old.has_keys(1000)


def test_plan_names_the_socket_the_scripts_of_sentinels_and_cached_scripts(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    old = OldServers.start(fresh_lab, tmp_path)
    scripts = (
        f"sentinel client-reconfig-script {NAME} /bin/true\\nsentinel notification-script {NAME} /bin/echo"
    )
    old.post.lab.exec(
        "a12", "sed -i /ExecPaths/d /lib/systemd/system/redis-sentinel.service; systemctl daemon-reload"
    )
    old.post.lab.exec(
        "a12",
        f"systemctl stop redis-sentinel redis-server; printf '{scripts}\\n' >>/etc/redis/sentinel.conf; "
        "echo 'unixsocket /run/redis/redis.sock' >>/etc/redis/redis.conf; systemctl start redis-server redis-sentinel",
    )
    notes = " ".join(old.site.run("plan", "--json", env=PASSWORD).ok().json["applications"])
    assert 'settings: {unixsocket: "/run/redis/redis.sock", unixsocketperm' in notes
    assert "h2:26379: the Sentinels no longer run their client-reconfig-script /bin/true" in notes
    assert "notification-script /bin/echo" in notes
    assert "NOSCRIPT" in notes


def test_wrong_files_passwords_and_unreachable_hosts_change_nothing(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    old = OldServers.start(fresh_lab, tmp_path)
    run, lab = old.site.run, old.post.lab
    text = run.file.read_text()
    apply = ("apply", "--yes", "--applications-ready")
    run(*apply, env={"REDKEEP_PASSWORD": "another"}).error(4, "cannot authenticate", "REDKEEP_PASSWORD")
    for line, wrong, words in (
        ("replicas: 2", "replicas: 1", "more servers run than the deployment file has"),
        ("port: 6379", "port: 6380", "no server listens on port 6380"),
        ("name: mymaster", "name: shop", "it watches mymaster"),
    ):
        run.write(text.replace(line, wrong))
        run(*apply, env=PASSWORD).error(4, words)
    run.write(text)
    lab.power_cut("b21")
    run(*apply, env=PASSWORD).error(1, "h3")
    lab.power_on("b21")
    for name in SENTINEL_HOSTS:
        assert not lab.exec(name, "ls /var/lib/redkeep", check=False).stdout
        assert lab.exec(name, "grep -c ^user /etc/redis/redis.conf", check=False).stdout == "0\n"


def test_release_leaves_ordinary_services(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """Released servers restart and fail over without Redkeep."""
    old = OldServers.start(fresh_lab, tmp_path)
    run, lab, unit = old.site.run, old.post.lab, f"redkeep-{NAME}-6379"
    old.write_keys(1000)
    run("apply", "--yes", "--applications-ready", env=PASSWORD).ok()
    with lab.inside("cli"), Writer(old.client) as writer:
        run("release", "--yes").ok()
        assert run("apply", "--yes", "--json", env=PASSWORD).ok().json["changed"]  # a second takeover
        assert old.site.apply()["changed"] is False
        assert unit + ".service" in run("release", "--yes", "--json").ok().json["services"]
        writer.wait_for_writes()
    assert writer.errors == []
    assert "ExecStartPre" not in lab.exec("a12", f"systemctl cat {unit}").stdout
    for name in ("a12", "b21"):
        lab.exec(name, f"systemctl restart {unit} redkeep-{NAME}-sentinel-26379")
    status = ("status", "--allow-clear-text", "--json")
    eventually(lambda: _assert_ok(run(*status, env=PASSWORD).json), 60)
    lab.power_cut("a11")
    with lab.inside("cli"):
        eventually(lambda: old.post.client().set("after", "1"), 90)
    lab.power_on("a11")
    eventually(lambda: _assert_ok(run(*status, env=PASSWORD).json), 90)


def test_servers_that_redkeep_made_are_recognised(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """The servers are recognised before and after ``release``, although only their hosts reach their addresses."""
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    post = BlogPost(lab, "redis")
    lab.exec("a11", "echo 'maxmemory 64mb' >> /etc/redis/redis.conf")
    post.set_up_server("a11")
    old = OldServers(post, Site.at(lab, tmp_path))
    eventually(lambda: old.write_keys(10))
    target, host = f"redis://:{WEAK_PASSWORD}@{lab['a11'].public}:6379", lab["a11"]
    run = old.write_file(target).site.run
    text = re.sub(r"public: [0-9.]+", f"private: {host.private}", run.file.read_text())
    run.write(text.replace("clients: public", "clients: private"))
    before_takeover = run.file.read_text()
    assert run("status", "--json", env=PASSWORD).ok().json["state"] == "ok"
    run("apply", "--yes", "--applications-ready", env=PASSWORD).ok()

    init_again = ("init", "--from", target, "--allow-clear-text", "-f", "again.yaml")
    run(*init_again).error(4, "Redkeep created these servers", "second-computer")
    after_takeover = run.file.read_text()
    run.write(before_takeover.replace("maxmemory: 67108864", "# maxmemory: no limit is set"))
    for command in (("plan",), ("apply", "--yes", "--applications-ready")):
        run(*command, env=PASSWORD).error(4, "Redkeep already operates these servers")
    run.write(after_takeover)

    run("release", "--yes").ok()
    assert run("status", "--json").ok().json["state"] == "ok"
    assert run("check", "--json").json["nodes"] == {"servers": 1, "sentinels": 0}
    planned = run("plan").ok().stdout
    assert "a new deployment" not in planned
    assert "run without Redkeep" in planned
    run(*init_again).error(4, "Redkeep created these servers")
    (tmp_path / ".redkeep").rename(tmp_path / "elsewhere")  # as on a computer without local state
    run("plan", env=PASSWORD).error(4, "copy the deployment file and the folder .redkeep")
    (tmp_path / "elsewhere").rename(tmp_path / ".redkeep")
    run("apply", "--yes", "--applications-ready").ok()
    assert old.has_keys(10)


def _assert_ok(status: Any) -> None:
    assert status["state"] == "ok", status


def test_users_become_accounts_and_outlive_redkeep(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    post = BlogPost(lab, "redis")
    users = "user shop on >shop-pw ~shop:* +@all\\nuser exporter on >exporter-pw +info +config|get\\n"
    lab.exec("a11", f"printf '{users}' >>/etc/redis/redis.conf")
    post.set_up_server("a11")
    old = OldServers(post, Site.at(lab, tmp_path))
    eventually(lambda: old.write_keys(10))
    old.write_file(f"redis://:{WEAK_PASSWORD}@{lab['a11'].public}:6379")
    run = old.site.run
    planned = run("plan", "--json", env=PASSWORD).ok().json
    assert any(line.startswith("the account shop loses these commands") for line in planned["applications"])
    assert any(line.startswith("the user exporter stays as it is") for line in planned["notes"])

    def check_users() -> None:
        address = lab["a11"].public
        with lab.inside("cli"), Redis(address, username="shop", password="shop-pw") as shop:
            assert shop.set("shop:1", "x")
            with pytest.raises(NoPermissionError):
                shop.flushall()
        with lab.inside("cli"), Redis(address, username="exporter", password="exporter-pw") as exporter:
            assert exporter.config_get("port")

    run("apply", "--yes", "--applications-ready", env=PASSWORD).ok()
    check_users()
    run.write(run.file.read_text() + "application: {enabled: false}\n")
    run("apply", "--yes", "--applications-ready").ok()
    run("release", "--yes").ok()
    lab.exec("a11", "systemctl restart redkeep-main-6379")
    eventually(check_users)
    assert run("status", "--allow-clear-text", "--json").json["state"] == "ok"
    run("apply", "--yes").ok()
    check_users()

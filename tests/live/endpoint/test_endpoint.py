"""``endpoint:`` with the real HAProxy on this machine. The clients know one address, and never retry."""

from __future__ import annotations

import os
import shutil
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
import redis

from redkeep.state.localstate import LocalState
from redkeep.state.secrets.pki import Pki
from tests.cli import Redkeep
from tests.live.accounts.test_tls_live import settings
from tests.live.receiver import Receiver
from tests.live.servers import available, running, until
from tests.live.site import NO_RETRY, Site
from tests.live.watch.test_alerts import watching
from tests.live.writer import Writer
from tests.ports import free_block

pytestmark = [
    pytest.mark.live,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not shutil.which("haproxy", path="/usr/sbin"), reason="HAProxy is not installed"),
]
READY = ("--yes", "--applications-ready", "--json")


class Proxied(Site):
    def __init__(self, folder: Path, mode: str, count: int) -> None:
        super().__init__(folder, mode, count)
        self.proxy = free_block(2)

    def write(self, more: str = "", *, endpoint: bool = True) -> None:
        section = f"endpoint: {{port: {self.proxy}, hosts: [local]}}\n" if endpoint else ""
        super().write(f"replicas: {len(self.servers) - 1}\n{section}{more}")

    def application(self, password: str | None = "") -> redis.Redis:
        password = self.password() if password == "" else password
        return redis.Redis(
            port=self.proxy, password=password, retry=NO_RETRY, socket_timeout=60, decode_responses=True
        )

    @property
    def proxy_folder(self) -> Path:
        parent = Path("/var/lib") if os.geteuid() == 0 else self.run.folder / ".local/share"
        return parent / "redkeep-endpoint" / self.name

    @property
    def master_process(self) -> int:
        return int((self.proxy_folder / "run/pid").read_text())

    def primary(self) -> int:
        return next(port for port, role in self.roles().items() if role == "master")


@contextmanager
def deployed(folder: Path, mode: str, count: int, more: str = "", **variables: str) -> Iterator[Proxied]:
    site = Proxied(folder, mode, count)
    site.run.environment = {**site.run.environment, **variables}
    site.write(more)
    try:
        site.apply()
        yield site
    finally:
        site.destroy()
    assert not site.proxy_folder.exists()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proxied]:
    with deployed(tmp_path_factory.mktemp("endpoint"), "sentinel", 2) as site:
        yield site


def test_url_client_and_status_name_the_endpoint(site: Proxied) -> None:
    endpoint = site.run("url", "--reveal", "--json").ok().json["endpoint"]
    assert endpoint["hosts"] == ["local"]
    assert redis.Redis.from_url(endpoint["url"]).info("server")["tcp_port"] == site.primary()
    printed = site.run("client", "redis-py").ok()
    settings, summary = printed.stdout, printed.stderr.splitlines()
    assert summary[0].split() == ["Address:", f"127.0.0.1:{site.proxy}"]
    assert len(summary) < 10
    program = {}
    exec(site.run("client", "redis-py", "--reveal").ok().stdout, program)
    exec(next(line for line in summary if "connect()" in line).strip(), program)
    assert program["redis"].ping()
    assert str(site.proxy) in settings
    assert str(site.sentinels[0]) not in settings
    assert str(site.sentinels[0]) in site.run("client", "redis-py", "--direct").ok().stdout
    (proxy,) = site.run("status", "--json").ok().json["proxies"]
    assert (proxy["state"], proxy["primary"]) == ("ok", f"local:{site.primary()}")


def test_a_client_with_one_address_follows_a_switchover(site: Proxied) -> None:
    before = site.primary()
    with Writer(site.application, interval=0.02) as writer:
        site.run("switchover", f"local:{before}", "--yes").ok()
        writer.wait_for_writes(5)
    assert writer.lost() == []
    assert site.application().info("server")["tcp_port"] == site.primary() != before


@pytest.mark.skipif(Path("/run/systemd/system").is_dir(), reason="systemd would restart the proxy")
def test_a_stopped_proxy_is_reported_and_started_again(site: Proxied) -> None:
    os.killpg(site.master_process, signal.SIGKILL)
    status = site.run("status", "--json")
    assert (status.status, status.json["proxies"][0]["state"]) == (3, "not running")
    assert "redkeep apply" in status.json["problems"][0]
    assert [step["action"] for step in site.apply()] == ["set-proxy"]
    assert site.application().set("key", "value")


def test_hints_name_accounts_and_the_endpoint(site: Proxied) -> None:
    assert "--account NAME" in site.run("url", "--user", "shop").stderr
    question = site.run("rotate", "endpoint", "app", "--json").json["error"]
    assert "gate, app, endpoint" in question["what"]
    assert ".;" not in question["where"]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("mode: cluster\nendpoint: {hosts: [local], port: 6400}", "breaks Pub/Sub"),
        ("mode: sentinel\nendpoint: {hosts: [local]}", "uses port 6379"),
        ("mode: sentinel\nendpoint: 6379", "endpoint: {port: 6379, hosts:"),
        ("mode: sentinel\nendpoint: {hosts: []}", "no hosts"),
        ("mode: sentinel\nendpoint: {hosts: [web-1]}", "listen only at 127.0.0.1"),
        ("mode: sentinel\nendpoint: {hosts: [root@web]}", "needs a name"),
    ],
)
@pytest.mark.quick
def test_impossible_endpoints_are_refused(tmp_path: Path, text: str, words: str) -> None:
    run = Redkeep(tmp_path)
    run.write(f"hosts: [local]\n{text}\n")
    run("plan", "--json").error(2, words)


def test_check_names_a_frozen_or_changed_proxy(site: Proxied) -> None:
    def rules() -> set[str]:
        return {finding["rule"] for finding in site.run("check", "--json").json["findings"]}

    healthy = rules()
    assert not healthy & {"endpoint-down", "endpoint-outdated", "connection-churn", "signs-of-intrusion"}
    config = site.proxy_folder / "haproxy.cfg"
    config.chmod(0o600)
    config.write_text(config.read_text() + "# by hand\n")
    assert "endpoint-outdated" in rules()
    connection = site.application()
    before = connection.client_id()
    site.apply()
    assert connection.client_id() == before, "the running configuration was right, so no reload was needed"
    os.killpg(site.master_process, signal.SIGSTOP)
    assert "endpoint-down" in rules()
    site.apply()
    assert not rules() & {"endpoint-down", "endpoint-outdated"}


def test_connections_survive_a_full_server_and_a_short_stall(site: Proxied) -> None:
    connection, admin = site.application(), site.admin(site.primary())
    before, pid = connection.client_id(), admin.info("server")["process_id"]
    rejected = admin.info("stats")["rejected_connections"]
    admin.config_set("maxclients", 1)
    until(lambda: admin.info("stats")["rejected_connections"] > rejected + 5)
    admin.config_set("maxclients", 10000)
    admin.execute_command("CLIENT", "PAUSE", 1500)
    assert connection.client_id() == before
    assert admin.info("server")["process_id"] == pid


def test_tls_rotation_drill_and_removal(tmp_path: Path) -> None:
    with deployed(tmp_path, "sentinel", 2, "tls: true\nauth: none\ndrills: allowed\n") as site:
        with Writer(lambda: site.application(None), interval=0.02) as writer:
            site.rotate("all")
            site.rotate("--finish")
            writer.wait_for_writes(5)
        assert writer.lost() == []
        drill = site.run("drill", "primary-kill", "--rate", "20", "--yes", "--json").ok().json
        assert drill["runs"][0]["proxies"][0]["acknowledged"] > 0
        assert "<td>1</td><td>local</td>" in Path(drill["report"]).read_text().partition("the endpoint")[2]
        site.write("tls: true\n", endpoint=False)
        assert site.run("apply", "--yes").status == 4
        assert "remove-proxy" in [step["action"] for step in site.run("apply", *READY).ok().json["steps"]]
        assert not site.proxy_folder.exists()
        assert "endpoint" not in site.run("cli", "ACL", "USERS").ok().stdout
        assert site.apply() == []


def test_standalone_follows_a_switchover_and_refuses_a_taken_port(tmp_path: Path) -> None:
    with deployed(tmp_path, "standalone", 2) as site:
        with Writer(site.application, interval=0.02) as writer:
            site.run("switchover", f"local:{site.port}", "--yes").ok()
            writer.wait_for_writes(5)
        assert writer.lost() == []
        assert site.application().info("server")["tcp_port"] == site.port + 1
        site.proxy += 1
        site.write()
        with running(available()[0], tmp_path / "other", port=site.proxy):
            site.run("apply", *READY).error(4, f"port {site.proxy} is taken")
        site.run("apply", *READY).ok()
        assert site.application().ping()


@pytest.mark.parametrize(("mode", "copy"), [("standalone", False), ("sentinel", True)])
def test_an_application_is_migrated_without_a_restart(tmp_path: Path, mode: str, copy: bool) -> None:
    with (
        running(
            available()[0], tmp_path / "old", "requirepass old-secret\nrepl-diskless-sync-delay 0\n"
        ) as old,
        deployed(tmp_path, mode, 2, "passwords: {app: {env: OLD}}\n", OLD="old-secret") as site,
    ):

        def migrate(*words: str) -> dict:
            return site.run("migrate", *words, *READY).ok().json

        def server() -> int:
            return site.application().info("server")["tcp_port"]

        first_step = [f"redis://:old-secret@127.0.0.1:{old.port}", *["--copy"] * copy]
        assert migrate(*first_step)["endpoint"] == f"127.0.0.1:{site.proxy}"
        with Writer(site.application, interval=0.02) as writer:
            migrate("--cancel")
            site.apply()
            assert server() == old.port, "applications keep the old server after --cancel"
            migrate(*first_step)
            assert site.run("status", "--json").ok().json["state"] == "migrating"
            assert migrate("--cut-over")["clients"] == []
            assert server() in site.servers
            if not copy:
                migrate("--back")
                assert server() == old.port
                migrate("--cut-over")
                assert not [error for error in writer.errors if "ReadOnly" in error]
            migrate("--finish")
            writer.wait_for_writes(5)
        assert writer.lost() == []
        assert server() in site.servers
        assert site.apply() == []


def test_a_migration_with_a_large_busy_key_goes_back_and_begins_again(tmp_path: Path) -> None:
    config = "requirepass old-secret\nrepl-diskless-sync-delay 0\n"
    with (
        running(available()[0], tmp_path / "old", config) as old,
        deployed(tmp_path, "sentinel", 2, "passwords: {app: {env: OLD}}\n", OLD="old-secret") as site,
        ThreadPoolExecutor() as threads,
    ):
        url, stop = f"redis://:old-secret@127.0.0.1:{old.port}", threading.Event()
        direct = redis.Redis(port=old.port, password="old-secret")
        direct.sadd("large", *(f"a member of the set {i}" for i in range(15_000)))
        site.run("migrate", url, *READY).ok()

        def write() -> None:
            client = site.application()
            while not stop.wait(0.005):
                with suppress(redis.RedisError):
                    client.sadd("large", time.time_ns())

        writing = threads.submit(write)
        try:
            site.run("migrate", "--cut-over", *READY).ok()
            until(lambda: sum(c["cmd"] in ("info", "ping", "publish") for c in direct.client_list()) >= 3)
            direct.close()
            assert site.run("migrate", "--cut-over", *READY).ok().json["clients"] == [], (
                "only Sentinels are there"
            )
            back = site.run("migrate", "--back", *READY).ok()
            assert "'large'" in back.stderr
            assert back.json["repaired"] == 0
        finally:
            stop.set()
        writing.result()
        os.killpg(site.master_process, signal.SIGKILL)
        site.run("migrate", "--back", *READY).ok()
        assert site.application().info("server")["tcp_port"] == old.port, "a repeated step repairs the proxy"
        site.run("migrate", "--cancel", *READY).ok()
        warnings = site.run("migrate", url, *READY).ok().json["warnings"]
        assert not [warning for warning in warnings if "calls)" in warning or "Lua" in warning]
        os.killpg(site.master_process, signal.SIGKILL)
        site.run("apply", *READY).error(
            4, f"start the proxy on local: redkeep migrate redis://127.0.0.1:{old.port}"
        )
        site.run("migrate", "--cancel", *READY).ok()
        site.write("passwords: {app: {env: OLD}}\n", endpoint=False)
        site.run("apply", *READY).ok()
        assert "old server" not in site.run("plan").ok().text


def test_the_watch_reports_a_dead_proxy_and_its_repair(tmp_path: Path) -> None:
    with (
        closing(Receiver()) as receiver,
        deployed(tmp_path, "standalone", 1, "alerts: {to: [{env: ALERTS}]}\n", ALERTS=receiver.url) as site,
    ):
        os.killpg(site.master_process, signal.SIGKILL)
        with watching(site.run):
            until(lambda: receiver.titles, seconds=120, what="the alert")
            assert "local: the proxy is not running" in (tmp_path / "watch.log").read_text()
            site.apply()
            until(lambda: "all writes work again" in receiver.titles[-1], seconds=120, what="the recovery")


def test_the_proxy_stands_before_an_old_server_with_tls_and_another_password(tmp_path: Path) -> None:
    folder = tmp_path / "old"
    (tmp_path / "theirs").mkdir()
    config = settings(Pki(LocalState(tmp_path / "theirs/redkeep.yaml", "old")), folder, "old", clients="yes")
    files = [f"--ca={folder}/ca.crt", f"--cert={folder}/host.crt", f"--key={folder}/host.key"]
    with (
        running(available()[0], folder, f"{config}requirepass old-secret\n", tls=True) as old,
        deployed(tmp_path, "standalone", 1) as site,
    ):
        first = site.run(
            "migrate", f"rediss://:old-secret@127.0.0.1:{old.port}", *files, "--copy", "--yes"
        ).ok()
        assert "different passwords" in " ".join(first.stderr.split())
        assert site.application("old-secret").set("key", "value")
        site.run("migrate", "--cancel", *READY).ok()
        site.run("migrate", "--cancel", *READY).error(2, "no migration")
        assert site.application("old-secret").get("key") == "value"
        assert site.run("migrate", "--finish", "--yes").status == 4
        site.run("migrate", "--finish", *READY).ok()
        assert site.application().get("key") is None
        assert not (site.proxy_folder / "old-client.pem").exists()


def test_the_endpoint_follows_a_cutover_to_six_servers_and_its_abandonment(tmp_path: Path) -> None:
    with (
        running(
            available()[0], tmp_path / "old", "requirepass old-secret\nrepl-diskless-sync-delay 0\n"
        ) as old,
        deployed(tmp_path, "standalone", 5, "passwords: {app: {env: OLD}}\n", OLD="old-secret") as site,
    ):
        for step in (f"redis://:old-secret@127.0.0.1:{old.port}", "--cut-over", "--abandon", "--cancel"):
            site.run("migrate", step, *READY).ok()
            assert site.application().incr("orders")
            assert (site.application().info("server")["tcp_port"] == old.port) is (step != "--cut-over")
        assert site.application().incr("orders") == 5

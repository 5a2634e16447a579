"""User mistakes on the command line, with the bundled server on this machine.

Each mistake gives a three-line error (what, where, next step) and does no damage.
After the correction, the same command succeeds.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cli import Redkeep
from tests.live.servers import available, free_port, running

pytestmark = pytest.mark.live

#: Has characters that are special in a configuration file, a shell or a URL.
SPECIAL_PASSWORD = "a b\"c'd#e ü€ %@:/\\x$(id)`id`"


class Standalone(Redkeep):
    """A local standalone deployment with a unique name and port."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.name = f"t{secrets.token_hex(4)}"
        self.port = free_port()
        self.configure()

    def configure(self, more: str = "", **overrides: Any) -> None:
        keys = {"name": self.name, "mode": "standalone", "port": self.port, **overrides}
        self.write("".join(f"{k}: {v}\n" for k, v in keys.items()) + f"{more}\nhosts: [local]\n")

    @property
    def base(self) -> Path:
        """Holds the servers' configuration and data. ``folder`` holds the deployment file."""
        if os.geteuid() == 0:
            return Path("/var/lib/redkeep", self.name)
        return Path.home() / ".local/share/redkeep" / self.name

    @property
    def managed_conf(self) -> Path:
        return self.base / str(self.port) / "conf/managed.conf"

    def client(self, **env: str) -> redis.Redis:
        url = self("url", "--reveal", "--json", env=env).ok().json["urls"][0]
        return redis.Redis.from_url(url, socket_timeout=30, decode_responses=True)

    def admin(self, password: str) -> Any:
        return redis.Redis(port=self.port, username="redkeep", password=password, socket_timeout=30)

    def apply(self) -> None:
        self("apply", "--yes").ok()

    def assert_nothing_to_apply(self) -> None:
        assert self("apply", "--yes", "--json").ok().json["steps"] == []


@pytest.fixture
def deployment(tmp_path: Path) -> Iterator[Standalone]:
    run = Standalone(tmp_path)
    yield run
    run.configure()
    result = run("destroy", "--yes", "--delete-data")
    shutil.rmtree(run.base, ignore_errors=True)
    assert result.status == 0, result.transcript


# --- invalid files --------------------------------------------------------------------------------------------------

HOSTS = "hosts: [local]\n"
#: For each case: the deployment file, then the texts that its error must contain.
INVALID_FILES = {
    "bracket": ("mode: cluster\nhosts: [local\n", "not valid YAML", "redkeep.yaml:2"),
    "tab": ("mode: cluster\n\thosts: [local]\n", "redkeep.yaml:2", "indent with spaces"),
    "quote": ('mode: "cluster\nhosts: [local]\n', "not valid YAML", "quotes"),
    "empty": ("", "the file is empty", "redkeep init"),
    "list": ("- a\n", "not a mapping", "redkeep.yaml:1"),
    "binary": ("\0\1", "not valid YAML", "redkeep.yaml:1"),
    "unknown key": (
        f"mode: cluster\nshard: 3\n{HOSTS}",
        "unknown key: shard",
        "redkeep.yaml:2: shard",
        "shards?",
    ),
    "word": (f"mode: clustr\n{HOSTS}", "not a valid value for mode", "standalone, sentinel or cluster"),
    "few hosts": (
        "mode: cluster\nhosts:\n  - {name: a, ssh: root@192.0.2.1}\n",
        "too few hosts",
        "there is 1",
        "add hosts",
    ),
    "two nodes on one port": (
        f"mode: sentinel\nsentinels: 1\nsentinel_port: 6380\n{HOSTS}",
        "two servers on port 6380",
        "sentinel_port",
    ),
    "one host twice": (
        "mode: standalone\nreplicas: 1\nhosts:\n  - {name: a, ssh: root@192.0.2.1}\n  - {name: b, ssh: root@192.0.2.1}\n",
        "hosts[1].ssh",
        "list it once",
    ),
    "owned setting": (
        f"mode: standalone\nsettings: {{bind: 0.0.0.0}}\n{HOSTS}",
        "bind is written by Redkeep",
    ),
    "odd save": (f"mode: standalone\nsettings: {{save: 900}}\n{HOSTS}", "pairs", "settings.save"),
    "relative server": (
        "mode: standalone\nengine: {source: binary, path: ./redis-server}\nhosts:\n  - {name: a, ssh: root@192.0.2.1}\n",
        "absolute path",
        "redkeep.yaml:2: engine.path",
    ),
    "fingerprint": (
        "mode: standalone\nhosts:\n  - {name: a, ssh: root@192.0.2.1, fingerprint: SHA256:abc}\n",
        "not a fingerprint",
        "ssh-keygen",
    ),
    "no path": (f"mode: standalone\nengine: {{flavor: redis, source: tarball}}\n{HOSTS}", "needs a path"),
}


@pytest.mark.parametrize("case", INVALID_FILES)
@pytest.mark.quick
def test_invalid_deployment_file_is_refused_with_an_explanation(tmp_path: Path, case: str) -> None:
    text, *words = INVALID_FILES[case]
    run = Redkeep(tmp_path)
    run.write(text)
    run("apply", "--yes", *(["--json"] if len(case) % 2 else [])).error(2, *words)
    assert [p.name for p in tmp_path.iterdir()] == ["redkeep.yaml"]


@pytest.mark.parametrize("name", ["../x", "a b", "a;rm -rf x", "a" * 64, "ü", "-a", "$(id)", "a\\nb"])
@pytest.mark.quick
def test_names_that_are_unsafe_in_paths_or_units_are_refused(tmp_path: Path, name: str) -> None:
    run = Redkeep(tmp_path)
    run.write(f'mode: standalone\nname: "{name}"\nhosts:\n  - {{name: "{name}", ssh: root@192.0.2.1}}\n')
    result = run("apply", "--yes")
    assert result.status == 2
    what, where, advice, second_error = result.stderr.splitlines()
    assert what.startswith("not a valid name")
    assert where == "redkeep.yaml:2: name"
    assert "lower-case" in advice
    assert "hosts[0].name: not a valid name" in second_error
    assert [p.name for p in tmp_path.iterdir()] == ["redkeep.yaml"]


@pytest.mark.quick
def test_missing_or_unreadable_file_is_reported(tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    run("plan").error(2, "no redkeep.yaml here", "redkeep init")
    run.file.write_bytes(b"mode: cluster\nname: \xff\n")
    run("plan").error(2, "UTF-8", "redkeep.yaml:2")
    run.file.unlink()
    run.file.mkdir()
    run("plan").error(2, "Is a directory", "-f FILE")


def test_unknown_arguments_point_to_the_help(deployment: Standalone) -> None:
    deployment("aply").error(2, "aply", "--help")
    deployment("apply", "--frce").error(2, "--frce", "redkeep apply --help")
    deployment("apply", "--json", "--frce").error(2, "--frce", "redkeep apply --help")
    deployment("url", "--user", "bob").error(2, "bob", "redkeep url --account NAME")
    deployment("cli", "--scan").error(2, "--scan", "redkeep cli -- --scan")


def test_invalid_archives_are_refused(tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    run.write(f"mode: standalone\nengine: {{flavor: redis, source: tarball, path: x.tar.gz}}\n{HOSTS}")
    run("plan").error(1, "cannot be read: No such file", str(tmp_path / "x.tar.gz"), "`engine.path`")
    (tmp_path / "x.tar.gz").write_bytes(b"hello")
    run("plan").error(1, "not a source archive", "`engine.path`")
    (tmp_path / "README").write_text("no server")
    with tarfile.open(tmp_path / "x.tar.gz", "w:gz") as archive:
        archive.add(tmp_path / "README", "thing-1.0/README")
    run("plan").error(1, "no source tree of Redis or Valkey", "`engine.path`")


# --- the first apply, unusual states, and confirmation --------------------------------------------------------------


def test_unavailable_version_is_refused(deployment: Standalone) -> None:
    deployment.configure("engine: {source: bundled, version: 7.2}")
    planned = deployment("plan", "--json")
    assert planned.status == 1, planned.transcript
    assert "preflight-engine" in [p["rule"] for p in planned.json["problems"]]
    deployment("apply", "--yes").error(1, "valkey 7.2 (bundled) was requested", "engine", "version: ")
    assert not deployment.base.exists()


def test_server_path_is_relative_to_the_deployment_file(deployment: Standalone) -> None:
    (deployment.folder / "valkey-server").symlink_to(
        next(b.path for b in available() if b.engine.flavor == "valkey")
    )
    deployment.configure("engine: {flavor: valkey, source: binary, path: ./valkey-server}")
    deployment("plan").ok()
    deployment.configure("engine: {flavor: valkey, source: binary, path: ~nobody-of-that-name/valkey-server}")
    deployment("apply", "--yes").error(1, "no server program at", "host local", "`engine.path`")


def test_allow_from_without_a_firewall_is_refused(deployment: Standalone) -> None:
    """On an externally reachable address, ``allow_from`` needs a firewall. A missing firewall is an error."""
    result = subprocess.run(["ip", "-o", "-4", "addr", "show"], capture_output=True, text=True, check=True)
    interfaces = [line.split() for line in result.stdout.splitlines()]
    address = next((words[3].split("/")[0] for words in interfaces if words[1] != "lo"), None)
    if address is None or Path("/run/systemd/system").exists():
        pytest.skip("needs a machine with a network interface and without systemd")
    keys = f"name: {deployment.name}\nmode: standalone\nport: {deployment.port}\ntls: false\n"
    text = keys + f"hosts: [{{name: me, ssh: local, private: {address}}}]\n"
    deployment.write(text)
    deployment("plan").ok()
    deployment.write(text + "allow_from: [10.0.0.0/8]\n")
    deployment("plan").error(4, "allow_from needs a firewall", "host me", "systemd")


def test_commands_before_the_first_apply_create_nothing(deployment: Standalone) -> None:
    deployment("plan").ok()
    assert deployment("status").status == 3
    assert deployment("status", "--json").json["state"] == "down"
    deployment("url").error(2, "this deployment does not exist yet", "redkeep apply")
    assert "nothing of this deployment" in deployment("destroy", "--yes").ok().stderr
    assert deployment("destroy", "--yes", "--json").ok().json["destroyed"] == []
    deployment("log").ok()
    assert deployment("log", "--json").ok().json["entries"] == []
    assert [p.name for p in deployment.folder.iterdir()] == ["redkeep.yaml"]


def test_a_new_computer_that_reaches_no_host_does_not_deny_the_deployment(deployment: Standalone) -> None:
    deployment.write(
        f"name: shop\nmode: standalone\nhosts: [{{name: a, ssh: 'root@127.0.0.1:{free_port()}'}}]\n"
    )
    deployment("url").error(1, "cannot reach the host", "ssh")


def test_renamed_host_is_refused(deployment: Standalone) -> None:
    """A renamed host is still the same machine, so nodes cannot move to it."""
    deployment.configure(replicas=1)
    deployment.apply()
    text = deployment.file.read_text()
    deployment.write(text.replace("[local]", "[{name: me, ssh: local}]"))
    for command in (("plan",), ("apply", "--yes"), ("status",)):
        if (result := deployment(*command)).status == 0:
            pytest.skip("this machine has no address that identifies it")
        result.error(2, "me and local are the same machine", "put local back")
    deployment.write(text)
    deployment.assert_nothing_to_apply()
    deployment.write(text.replace("[local]", "[{name: me, ssh: local}]"))
    deployment("destroy", "--yes", "--delete-data").ok()
    assert not deployment.base.exists()


def test_two_primaries_with_data_block_plan_and_apply(deployment: Standalone) -> None:
    """Redkeep cannot choose between the primaries, but ``status``, ``url`` and ``destroy`` still work."""
    deployment.configure(replicas=1)
    deployment.apply()
    urls = deployment("url", "--user", "admin", "--reveal", "--json").ok().json["urls"]
    for url in urls:
        client: Any = redis.Redis.from_url(url, socket_timeout=30)
        client.execute_command("REPLICAOF", "NO", "ONE")
        client.set("who", url)
    for command in ("plan", "apply"):
        deployment(command).error(
            4, "more than one server is a primary", f"local:{deployment.port}", "REPLICAOF"
        )
        assert "refused for now: more than one server is a primary" in deployment("status").text
        assert "`replicas: 1`" not in deployment("check").text
    status = deployment("status", "--json").ok().json
    assert status["state"] == "degraded"
    assert [n["role"] for n in status["nodes"]] == ["primary", "primary"]
    assert deployment("url", "--json").ok().json["urls"]
    deployment("destroy", "--yes", "--delete-data").ok()


def test_hung_server_is_reported(deployment: Standalone) -> None:
    deployment.apply()
    pid = int((deployment.base / str(deployment.port) / "data/server.pid").read_text())
    os.kill(pid, signal.SIGSTOP)
    try:
        planned = deployment("plan").ok().text
        assert "nothing to do on the nodes that answer" in planned
        assert "does not answer: no answer in time" in planned
        status = deployment("status", "--json")
        assert (status.status, status.json["state"]) == (3, "down")
    finally:
        os.kill(pid, signal.SIGCONT)
    deployment.assert_nothing_to_apply()


def test_apply_without_a_terminal_needs_yes(deployment: Standalone) -> None:
    deployment("apply").error(4, "confirmation needed", "--yes")
    assert not deployment.base.exists()


# --- ports and folders in use ---------------------------------------------------------------------------------------


def test_port_of_another_program_is_refused(deployment: Standalone) -> None:
    with socket.create_server(("127.0.0.1", deployment.port)):
        words = (
            f"port {deployment.port} is taken",
            f"pid {os.getpid()}",
            f"local:{deployment.port}",
            "`port` to a different port",
        )
        deployment("apply", "--yes").error(4, *words)
        deployment("apply", "--yes", "--json").error(4, *words)
    assert not deployment.base.exists()
    deployment.apply()


def test_another_redis_on_the_port_is_left_alone(deployment: Standalone) -> None:
    with running(available()[-1], deployment.folder / "foreign", port=deployment.port) as other:
        other.client().set("theirs", "value")
        before = other.client().info("commandstats")
        words = f"port {deployment.port} is taken", f"pid {other.process.pid}", "leaves it alone"
        deployment("apply", "--yes").error(4, *words)
        assert deployment("status").status == 3
        deployment("destroy", "--yes").ok()
        after = other.client().info("commandstats")
        assert "cmdstat_auth" not in after  # no password was sent to it
        assert after["cmdstat_set"] == before["cmdstat_set"]
        assert other.client().get("theirs") == "value"
        assert other.process.poll() is None
    deployment.apply()


@pytest.mark.parametrize("ss_prints_nothing", [False, True])
def test_port_in_use_is_reported_without_a_working_ss(
    deployment: Standalone, tmp_path_factory: pytest.TempPathFactory, ss_prints_nothing: bool
) -> None:
    """Without ``ss``, Redkeep reads the kernel's socket table.

    If ``ss`` prints nothing, Redkeep misses the conflict, but then reports the server's error at once.
    """
    if Path("/usr/sbin/ss").exists():
        pytest.skip("cannot hide ss, because Redkeep always searches /usr/sbin")
    tools = tmp_path_factory.mktemp("tools")
    for folder in (Path(sys.executable).parent, Path("/usr/bin")):
        for program in folder.iterdir():
            if program.name != "ss" and not (tools / program.name).is_symlink():
                (tools / program.name).symlink_to(program)
    if ss_prints_nothing:
        (tools / "ss").write_text("#!/bin/sh\n")
        (tools / "ss").chmod(0o755)
    env = {"PATH": str(tools)}
    with socket.create_server(("127.0.0.1", deployment.port)):
        if ss_prints_nothing:
            deployment("apply", "--yes", env=env, timeout=60).error(
                1, "does not start", "Failed listening on port"
            )
        else:
            deployment("apply", "--yes", env=env).error(
                4, f"port {deployment.port} is taken", "an unknown program"
            )
            assert not deployment.base.exists()
    deployment.apply()


def test_second_deployment_on_the_same_port_is_refused(deployment: Standalone, tmp_path: Path) -> None:
    deployment.apply()
    (tmp_path / "second").mkdir()
    second = Standalone(tmp_path / "second")
    second.port = deployment.port
    second.configure()
    second("apply", "--yes").error(4, f"port {deployment.port} is taken", "`port` to a different port")
    assert not second.base.exists()
    deployment.assert_nothing_to_apply()


def test_foreign_data_in_the_data_folder_is_left_alone(deployment: Standalone) -> None:
    data = deployment.base / str(deployment.port) / "data"
    data.mkdir(parents=True)
    for name in ("dump.rdb", "nodes.conf", "node.conf", "appendonlydir"):
        (data / name).write_bytes(b"theirs")
        words = "did not create", f"local: {data / name}", "another name", "move the data away"
        deployment("apply", "--yes").error(4, *words)
        assert (data / name).read_bytes() == b"theirs"
        assert [p.name for p in data.iterdir()] == [name]
        (data / name).unlink()
    (data / "dump.rdb").write_bytes(b"theirs")
    deployment("plan").error(4, "did not create")
    deployment("destroy", "--yes", "--delete-data").ok()
    assert (data / "dump.rdb").read_bytes() == b"theirs"
    (data / "dump.rdb").unlink()
    deployment.apply()


def test_destroy_mentions_data_that_was_kept_earlier(deployment: Standalone) -> None:
    """``destroy`` keeps the data. The next ``destroy`` mentions that data, but does not delete it."""
    deployment.apply()
    deployment.client().set("k", "v")
    kept_folder = Path(deployment("destroy", "--yes", "--json").ok().json["kept"]["local"])
    assert not deployment.base.exists()
    try:
        assert list((kept_folder / str(deployment.port) / "data").glob("*.rdb"))
        deployment.apply()
        assert deployment.client().get("k") is None
        result = deployment("destroy", "--yes", "--delete-data").ok()
        assert f"removed earlier is still in {kept_folder}" in result.stdout
        assert kept_folder.exists()
        assert not deployment.base.exists()
        subprocess.run(["sh", "-c", result.stdout.splitlines()[-1]], check=True)
        assert not kept_folder.exists()
    finally:
        shutil.rmtree(kept_folder, ignore_errors=True)


def test_destroy_promises_no_data_without_persistence(deployment: Standalone) -> None:
    deployment.configure("persistence: none")
    deployment.apply()
    deployment.client().set("k", "v")
    assert "its data is lost" in " ".join(deployment("destroy").transcript.split())
    said = deployment("destroy", "--yes").ok().text
    kept_folder = Path(said.partition("their files are in ")[2].partition(", without the current keys")[0])
    assert kept_folder.name.startswith(deployment.name), said
    snapshots = list(kept_folder.rglob("*.rdb"))
    shutil.rmtree(kept_folder)
    assert not snapshots


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a file system")
def test_noexec_mount_is_reported(deployment: Standalone) -> None:
    """Uses a mount namespace, so that nothing stays mounted."""
    mount = f"mkdir -p {deployment.base.parent} && mount -t tmpfs -o size=600m,noexec none {deployment.base.parent} && exec"
    command = " ".join(map(shlex.quote, deployment.argv("apply", "--yes")))
    result = subprocess.run(
        ["unshare", "--mount", "sh", "-c", f"{mount} {command}"],
        cwd=deployment.folder,
        env=deployment.variables(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=100,
    )
    if "unshare" in result.stderr:
        pytest.skip("needs mount namespaces")
    assert result.returncode == 1, result.stderr
    what, where, advice = result.stderr.splitlines()[-3:]
    assert "mounted noexec" in what
    assert str(deployment.base) in where
    assert "apply again" in advice


# --- settings -------------------------------------------------------------------------------------------------------


#: An unknown setting, and invalid values of a mutable and an immutable setting, with the server's errors.
REFUSED_SETTINGS = {"nonsense: 1": "Bad directive", "hz: abc": "hz abc", "databases: abc": "databases abc"}


def assert_refused(deployment: Standalone, setting: str) -> None:
    name = setting.split(":", 1)[0]
    deployment.configure(f"settings: {{{setting}}}")
    words = (
        f"refuses the setting {name}",
        REFUSED_SETTINGS[setting],
        f"settings.{name}",
        "correct or remove it",
    )
    deployment("apply", "--yes", *(["--json"] if name == "hz" else [])).error(1, *words)


def test_settings_that_the_server_refuses_change_nothing(deployment: Standalone) -> None:
    for setting in REFUSED_SETTINGS:
        assert_refused(deployment, setting)
        assert not deployment.managed_conf.exists()
    deployment.configure()
    deployment.apply()

    before, pid = deployment.managed_conf.read_text(), deployment.client().info("server")["process_id"]
    for setting in REFUSED_SETTINGS:
        assert_refused(deployment, setting)
        assert deployment.managed_conf.read_text() == before
    deployment.configure()
    deployment.assert_nothing_to_apply()
    assert deployment.client().info("server")["process_id"] == pid


def test_settings_can_use_their_old_names(deployment: Standalone) -> None:
    """Otherwise Redkeep's value (new name) and the file's value (old name) would overwrite each other forever."""
    deployment.configure("settings: {slave-priority: 7, min-slaves-to-write: 0}")
    deployment.apply()
    deployment.assert_nothing_to_apply()
    deployment.configure("settings: {slave-priority: 8}")
    deployment.apply()
    assert deployment.managed_conf.read_text().count("priority") == 1
    deployment.assert_nothing_to_apply()


def test_maxmemory_above_the_hosts_memory_is_refused(deployment: Standalone) -> None:
    deployment.apply()
    deployment.configure(maxmemory="900TiB")
    planned = deployment("plan", "--json")
    assert planned.status == 1, planned.transcript
    assert [p["rule"] for p in planned.json["problems"]] == ["preflight-memory"]
    before = deployment.managed_conf.read_text()
    deployment("apply", "--yes").error(1, "maxmemory", "host has", "set maxmemory:")
    assert deployment.managed_conf.read_text() == before


def test_settings_that_the_server_normalizes_are_applied_once(deployment: Standalone) -> None:
    deployment.configure(
        "settings: {client-output-buffer-limit: replica 256mb 64mb 60, notify-keyspace-events: KEA, save: 900 1}"
    )
    deployment.apply()
    deployment.assert_nothing_to_apply()
    deployment.configure(
        "settings: {client-output-buffer-limit: pubsub 16mb 8mb 60, notify-keyspace-events: Exg}"
    )
    deployment("apply", "--yes").error(4, "sends fewer keyspace events", "--applications-ready")
    deployment("apply", "--yes", "--applications-ready").ok()
    deployment.assert_nothing_to_apply()


# --- changes that apply does not carry out --------------------------------------------------------------------------


def test_changing_the_port_or_downgrading_is_refused(deployment: Standalone) -> None:
    deployment.apply()
    deployment.client().set("k", "v")
    for change, words in (
        (
            {"port": deployment.port + 5},
            (
                f"port changed from {deployment.port} to {deployment.port + 5}",
                f"put port: {deployment.port} back",
                "redkeep migrate",
            ),
        ),
        (
            {"engine": "{flavor: redis, source: package}"},
            ("redis 7.", "cannot load the data of valkey 9"),
        ),
    ):
        deployment.configure(**change)
        for command in (("plan",), ("apply", "--yes")):
            deployment(*command).error(4, *words, "nothing was changed")
    deployment.configure()
    deployment.assert_nothing_to_apply()
    assert deployment.client().get("k") == "v"


# --- passwords ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("source", ["env", "command"])
def test_password_with_special_characters_works_and_stays_hidden(deployment: Standalone, source: str) -> None:
    if source == "env":
        deployment.configure(
            "passwords: {app: {env: APP}, admin: {env: ADMIN}, replication: {env: REPLICATION}}", replicas=1
        )
    else:
        deployment.configure(
            "passwords: {app: {command: 'printf %s \"$APP\"'}, admin: {command: 'echo \"$ADMIN\"'}}",
            replicas=1,
        )
    passwords = {
        "APP": SPECIAL_PASSWORD,
        "ADMIN": f"{SPECIAL_PASSWORD}2",
        "REPLICATION": f"{SPECIAL_PASSWORD}3",
    }
    applied = deployment("apply", "--yes", env=passwords).ok()
    assert deployment("apply", "--yes", "--json", env=passwords).ok().json["steps"] == []
    state = deployment("status", "--json", env=passwords).ok().json
    assert state["state"] == "ok"
    client = deployment.client(**passwords)
    assert client.set("k", "v")
    assert client.wait(1, 25_000) == 1
    revealed = deployment("url", "--reveal", "--json", env=passwords).ok().json
    assert revealed["password"] == SPECIAL_PASSWORD
    output = (
        applied.transcript
        + deployment("url", env=passwords).ok().transcript
        + deployment("log", env=passwords).ok().transcript
    )
    assert SPECIAL_PASSWORD not in output
    assert (
        SPECIAL_PASSWORD
        not in (deployment.folder / ".redkeep" / deployment.name / "journal.jsonl").read_text()
    )
    deployment.configure(replicas=1)  # without password sources, the current passwords stay
    assert {s["action"] for s in deployment("apply", "--yes", "--json").ok().json["steps"]} <= {
        "prepare-host"
    }
    assert deployment("url", "--reveal", "--json").ok().json["password"] == SPECIAL_PASSWORD
    with deployment.admin(f"{SPECIAL_PASSWORD}2") as admin:
        admin.execute_command("ACL", "SETUSER", "redkeep", "resetpass", ">other")
    assert [s["action"] for s in deployment("apply", "--yes", "--json").ok().json["steps"]] == ["start-anew"]
    with deployment.admin(f"{SPECIAL_PASSWORD}2") as admin:
        assert admin.get("k") == b"v"


@pytest.mark.skipif(not shutil.which("redis-cli"), reason="needs redis-cli")
@pytest.mark.parametrize("user", ["app", "admin"])
def test_url_works_with_redis_cli(deployment: Standalone, user: str) -> None:
    deployment.apply()
    for url in deployment("url", "--reveal", "--user", user, "--json").ok().json["urls"]:
        result = subprocess.run(["redis-cli", "-u", url, "ping"], capture_output=True, text=True, timeout=30)
        assert result.stdout.strip() == "PONG", result.stdout + result.stderr


def test_cli_ends_with_141_when_its_reader_ends(deployment: Standalone) -> None:
    deployment.apply()
    argv = deployment.argv("cli", "eval", "return string.rep('x', 1000000)", "0")
    pipeline = ["bash", "-o", "pipefail", "-c", '"$@" | true', "-", *argv]
    result = subprocess.run(pipeline, cwd=deployment.folder, env=deployment.variables(), timeout=120)
    assert result.returncode == 141


def test_invalid_password_sources_are_reported_without_their_output(deployment: Standalone) -> None:
    deployment.configure("passwords: {app: {env: REDKEEP_TEST_NOT_SET}}")
    deployment("apply", "--yes").error(
        2, "REDKEEP_TEST_NOT_SET is not set", "redkeep.yaml: passwords.app.env", "export"
    )
    for value, word in (
        ("a\nb", "control character"),
        ("a\x7fb", "control character"),
        ("", "the password is empty"),
    ):
        result = deployment("apply", "--yes", env={"REDKEEP_TEST_NOT_SET": value})
        result.error(2, word, "passwords.app.env")
        assert not value or value not in result.transcript
    for command, word in (
        ("echo hidden; exit 3", "status 3"),
        ("no-such-program-anywhere", "status 127"),
        ("printf ''", "the password is empty"),
        ("printf 'a\\\\tb'", "control character"),
        ("printf '\\\\377'", "not UTF-8"),
    ):
        deployment.configure(f'passwords: {{app: {{command: "{command}"}}}}')
        result = deployment("apply", "--yes")
        result.error(2, word, "redkeep.yaml: passwords.app.command")
        assert "hidden" not in result.transcript
    assert not deployment.base.exists()


# --- interrupted and concurrent commands ----------------------------------------------------------------------------


@contextlib.contextmanager
def apply_paused_at(deployment: Standalone, word: str) -> Iterator[subprocess.Popen[str]]:
    """Yields an ``apply`` that is paused just after it printed ``word``. Kills it when the block ends."""
    process = subprocess.Popen(
        [*deployment.argv("apply", "--yes")],
        cwd=deployment.folder,
        env=deployment.variables(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert process.stdout is not None
    with process:
        try:
            output = []
            for line in process.stdout:
                output.append(line)
                if word in line:
                    process.send_signal(signal.SIGSTOP)
                    break
            assert process.poll() is None, "".join(output)
            yield process
        finally:
            process.kill()


def test_second_operator_is_refused_until_the_first_command_is_killed(deployment: Standalone) -> None:
    with apply_paused_at(deployment, "write configuration") as first:
        words = "another operator is working", " since ", " UTC (apply)", "wait for that command to end"
        deployment("apply", "--yes").error(1, *words)
        deployment("apply", "--yes", "--json").error(1, *words)
        deployment("destroy", "--yes").error(1, *words)
        assert "another command is changing the deployment now" in deployment("status").text
        first.kill()
    deployment.apply()
    deployment.assert_nothing_to_apply()


@pytest.mark.parametrize("stage", ["prepare hosts", "write configuration", "start servers"])
def test_apply_resumes_after_ctrl_c(deployment: Standalone, stage: str) -> None:
    with apply_paused_at(deployment, stage) as process:
        process.send_signal(signal.SIGINT)
        process.send_signal(signal.SIGCONT)
        rest = process.stdout.read() if process.stdout else ""
        assert process.wait(30) == 130, rest
        assert rest.splitlines()[-1] == "interrupted; run the same command again to finish"
        assert "Traceback" not in rest
    deployment.apply()
    deployment.assert_nothing_to_apply()


def test_closed_stdout_or_stderr_causes_no_error(deployment: Standalone) -> None:
    deployment.apply()
    command = f"'{sys.executable}' -m redkeep"
    for line in (
        f"{command} status | head -n 1",
        f"{command} plan | head -n 1",
        f"{command} log --json | head -n 1",
        f"{command} status >&-",
        f"{command} status 2>&-",
        f"{command} apply --yes >&- 2>&-",
    ):
        result = subprocess.run(
            ["bash", "-c", f"{line}; exit ${{PIPESTATUS[0]}}"],
            cwd=deployment.folder,
            env=deployment.variables(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60,
        )
        assert result.stderr == "", line
        assert result.returncode in (0, 141), line
    deployment.assert_nothing_to_apply()

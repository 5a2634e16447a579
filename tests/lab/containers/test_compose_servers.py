"""The owner's Redis is a container: ``docker://HOST/NAME``, and the findings and fixes of ``check``."""

import re
import textwrap

import pytest

from tests.lab.site import Site
from tests.live.servers import available, until

pytestmark = [pytest.mark.timeout(600)]

PASSWORD = "a-long-password-of-the-lab-0123456789"
USUAL = f"command: redis-server --requirepass {PASSWORD} --appendonly yes\nvolumes: ['data:/data']\n"


class Owner:
    """One Compose project, ``shop``, with the service ``redis``."""

    def __init__(self, site, host="a11"):
        self.lab, self.run, self.host = site.lab, site.run, host
        self.login = self.lab[host].ssh
        self.url = f"docker://{self.login}/redis"

    def up(self, lines, files=None):
        service = textwrap.indent(f"image: redis:7\nrestart: always\nstop_grace_period: 2s\n{lines}", "    ")
        self.lab.tenants.project(
            self.host, "shop", f"services:\n  redis:\n{service}\nvolumes:\n  data:\n", files
        )
        until(lambda: re.search("eady to accept", self.compose("logs").stdout))

    def compose(self, arguments):
        return self.lab.tenants.run_compose(self.host, "shop", arguments)

    def ask(self, words, password=PASSWORD):
        login = f"-e REDISCLI_AUTH={password}" if password else ""
        command = f"docker exec {login} shop_redis_1 redis-cli {words}"
        return self.lab.exec(self.host, command, check=False).stdout.strip()

    def check(self, *arguments, env=None):
        result = self.run("check", *(arguments or [self.url]), "--json", env=env or {})
        assert "findings" in result.json, result.transcript
        assert PASSWORD not in result.stdout + result.stderr
        for finding in result.json["findings"]:
            assert not re.search(r"CONFIG REWRITE|systemctl", finding["fix"]), finding
        return {finding["rule"]: finding for finding in result.json["findings"]}

    def paste(self, finding, password=PASSWORD):
        lines = [line for line in finding["fix"].split("\n") if line.startswith("  ")]
        script = "\n".join(lines).replace("ssh ", f"ssh -F {self.lab.ssh.config} ")
        result = self.lab.run(
            ["env", *[f"REDISCLI_AUTH={password}"] * bool(password), "sh", "-ec", script], cwd=self.run.folder
        )
        assert result.returncode == 0, (script, result.stdout, result.stderr)
        assert not re.search("ERR|NOAUTH|AUTH failed", result.stdout + result.stderr), (script, result)
        return result.stdout


@pytest.fixture(scope="module")
def site(lab_factory, tmp_path_factory):
    lab = lab_factory(dict.fromkeys(("a11", "a12"), "bookworm"), layers=["docker", "redis"])
    for host in lab.hosts:
        lab.exec(host, "systemctl disable --now redis-server redis-sentinel")
        lab.tenants.docker(host)
        lab.tenants.server_image(host, "redis:7", "/usr/bin/redis-server")
    return Site.at(lab, tmp_path_factory.mktemp("compose"))


@pytest.fixture
def owner(site):
    yield Owner(site)
    for host in site.lab.hosts:
        site.lab.exec(
            host, "docker ps -aq | xargs -r docker rm -fv; docker volume rm -f shop_data; rm -rf /srv/shop"
        )


def test_a_container_without_a_port_is_found_and_followed(owner):
    owner.up(USUAL)
    owner.ask("SET user:1 kept")
    name = f"docker://{owner.login}/shop_redis_1"
    found = owner.check("--ssh", owner.login)
    assert found["maxmemory-unset"]["subject"] == name
    assert not {"start-failed", "not-checked", "public-exposure", "container-loses-data"} & {*found}
    text = " ".join(owner.run("check", "--ssh", owner.login).stdout.split())
    assert f"redkeep init --from {name} Load" in text
    address = owner.lab.exec(
        "a11", "docker inspect shop_redis_1 | grep -o '172[.0-9]*[.]2' | head -n 1"
    ).stdout
    bare = owner.run("check", address.strip(), "--ssh", owner.login, "--json").json
    assert (bare["failed"], bare["nodes"]["servers"]) == ([], 1)

    owner.paste(found["maxmemory-unset"])
    owner.paste(found["dangerous-commands"])
    assert "rights of default" in owner.check()["container-drift"]["evidence"]
    owner.ask("ACL SETUSER default +@all")
    drift = owner.check()["container-drift"]
    assert "the service redis in /srv/shop/docker-compose.yml" in drift["fix"]
    option = re.search(r"`(--maxmemory \w+)`", found["maxmemory-unset"]["fix"])[1]
    owner.compose("down")
    owner.run("keys", owner.url).error(1, "no running container has this name")
    owner.up(USUAL.replace("yes", f"yes {option}"))
    assert not {"maxmemory-unset", "container-drift"} & {*owner.check()}

    assert "user:" in owner.run("keys", f"docker://ops@{owner.lab['a11'].public}/redis").ok().stdout
    assert owner.url in owner.run("top", owner.url).ok().stdout
    assert "started" in owner.run("log", owner.url).ok().stdout


def test_a_wrong_name_and_a_login_without_docker_get_a_next_step(owner):
    owner.up(f"{USUAL}ports: ['6379:6379']\n")
    owner.run("check", f"{owner.url}-2").error(1, "no running container has this name", "shop_redis_1")
    nosudo = owner.login.replace("root", "nosudo")
    owner.run("check", f"docker://{nosudo}/redis").error(1, "docker does not list its containers")
    found = owner.run("check", "--ssh", nosudo, "--json", env={"REDKEEP_PASSWORD": PASSWORD}).json["findings"]
    assert [f["severity"] for f in found if "does not list" in f["evidence"]] == ["info"]


def test_every_command_with_an_address_takes_a_container(owner, tmp_path):
    owner.up(USUAL)
    owner.ask("MSET user:1 kept user:2 kept")
    owner.run("explain", "quorum", owner.url).ok()
    owner.run("size", owner.url, "--server", "/usr/bin/redis-server").ok()
    owner.run("bench", owner.url, "--with-data").ok()
    owner.ask("SAVE")
    owner.lab.exec("a11", "docker cp shop_redis_1:/data/dump.rdb /srv/shop/")
    (tmp_path / "dump.rdb").write_bytes((owner.lab.root_of("a11") / "srv/shop/dump.rdb").read_bytes())
    owner.ask("DEL user:1")
    owner.run("rescue", "redis", str(tmp_path / "dump.rdb"), "--into", owner.url, "--yes").ok()
    assert owner.ask("GET user:1") == "kept"
    owner.run.write(f"mode: standalone\nhosts: [{{name: web, ssh: {owner.login}}}]\n")
    try:
        assert owner.check("docker://web/redis")["maxmemory-unset"]["subject"] == "docker://web/redis"
    finally:
        owner.run.file.unlink()


def test_watch_follows_a_container_to_another_address_and_password(owner):
    owner.up(USUAL)
    watch = owner.lab.popen(
        owner.run.argv("watch", owner.url), cwd=owner.run.folder, env=owner.run.variables()
    )
    try:
        until(lambda: owner.run("history", owner.url).status == 0)
        owner.compose("down")
        owner.lab.exec("a11", "docker network create taken")  # it gets the addresses of the old network
        owner.up(USUAL.replace(PASSWORD, f"{PASSWORD}-2"))
        until(lambda: "watch" in owner.ask("CLIENT LIST", f"{PASSWORD}-2"))
    finally:
        watch.terminate()
        watch.wait()


def test_a_failing_snapshot_is_explained_by_the_containers_log(owner):
    owner.up("command: redis-server\nuser: '999'\nvolumes: ['./data:/data']\n")
    owner.ask("BGSAVE", "")
    finding = owner.check()["persistence-failing"]
    assert "Permission denied" in finding["evidence"]
    owner.paste(finding, "")
    until(lambda: "bgsave_status:ok" in owner.ask("INFO persistence", ""))


def test_two_hosts_with_one_container_address_are_not_confused(owner, site):
    other = Owner(site, "a12")
    owner.up(USUAL)
    other.up(USUAL.replace("yes", "yes --tcp-keepalive 0"))
    found = owner.check(owner.url, other.url)
    assert found["keepalive-off"]["subject"] == other.url
    owner.paste(found["keepalive-off"])
    assert other.ask("CONFIG GET tcp-keepalive").split()[1] != "0"
    assert (
        owner.run("check", "--ssh", owner.login, "--ssh", other.login, "--json").json["nodes"]["servers"] == 2
    )


def test_a_password_counts_only_in_the_service(owner):
    lines = "command: redis-server --appendonly yes\nvolumes: ['data:/data']\nports: ['6379:6379']\n"
    owner.up(lines)
    assert owner.run("check", "--ssh", owner.login, "--json").json["nodes"]["servers"] == 1
    assert "/shop_redis_1" in owner.run("check", "--ssh", owner.login, "--json").json["containers"][0]
    found = owner.check("--ssh", owner.login)
    assert found["no-password"]["subject"].endswith(":6379")
    assert "ufw" in found["public-exposure"]["evidence"]
    assert "`--requirepass NEW`" in found["no-password"]["fix"]
    password = owner.paste(found["no-password"], "").split()[0]
    assert "NOAUTH" in owner.ask("PING", "")
    assert owner.check(env={"REDKEEP_PASSWORD": password})["container-drift"]["severity"] == "error"
    assert "container-drift" in owner.check()
    owner.run("keys", owner.url).error(1, "neither its command nor its files")
    owner.compose("down")
    owner.up(lines.replace("yes", f"yes --requirepass {password}").replace("'6379", "'127.0.0.1:6379"))
    assert not {"no-password", "container-drift", "public-exposure"} & {*owner.check()}
    assert "wrong-password" in owner.check(env={"REDKEEP_PASSWORD": "another"})
    assert "wrong-password" not in owner.check(env={"REDKEEP_PASSWORD": password})


@pytest.mark.safety("anonymous")
@pytest.mark.parametrize(
    ("lines", "seen"),
    [
        ("", "anonymous volume"),
        ("tmpfs: [/data]\n", "tmpfs"),
        ("volumes: ['data:/var/lib/redis']\nworking_dir: /srv\n", "/var/lib/redis"),
    ],
    ids=["anonymous", "tmpfs", "elsewhere"],
)
def test_the_fix_keeps_data_that_down_would_lose(owner, lines, seen):
    command = f"command: redis-server --requirepass {PASSWORD} --appendonly {'no' if lines else 'yes'}\n"
    owner.up(command + lines)
    owner.ask("SET user:1 kept")
    found = owner.check()
    finding = found["container-loses-data"]
    assert seen in finding["evidence"]
    assert "container-loses-data" in found["maxmemory-unset"]["fix"]
    owner.paste(finding)
    volume = re.search(r"`(\S+:\S+)`", finding["fix"])[1]
    owner.up(f"{command}volumes: ['{volume}']\nworking_dir: {volume.partition(':')[2]}\n")
    owner.compose("down")
    owner.compose("up -d")
    until(lambda: owner.ask("GET user:1") == "kept")
    assert "container-loses-data" not in owner.check()


def test_a_mounted_file_has_the_password_and_gets_the_change(owner):
    text = f"requirepass {PASSWORD}\ntcp-keepalive 0\n"
    volumes = "volumes: ['data:/data', './redis.conf:/etc/redis/redis.conf:ro']\n"
    owner.up(f"command: redis-server /etc/redis/redis.conf\n{volumes}", {"redis.conf": text})
    result = owner.run("check", owner.url, "--fix", "--yes")
    assert "/srv/shop/redis.conf" in result.stderr, result.transcript
    assert "REWRITE" not in result.stderr
    assert "tcp-keepalive" in owner.check()["container-drift"]["evidence"]


def test_a_server_that_accepts_no_connection_is_diagnosed(owner):
    owner.up("command: redis-server --protected-mode yes\n")
    assert "`--requirepass NEW`" in (refuses := owner.check()["server-refuses"])["fix"]
    owner.run("keys", owner.url).error(1, "protected mode")
    assert owner.ask("PING", owner.paste(refuses, "").split()[0]) == "PONG"
    owner.up("command: redis-server --bind 127.0.0.1\n")
    assert "own loopback" in owner.check("--ssh", owner.login)["host-down"]["evidence"]
    owner.run("top", owner.url).error(1, "own loopback")
    owner.up("command: redis-server --port 0 --unixsocket /tmp.sock\n")
    assert "/tmp.sock" in owner.check("--ssh", owner.login)["host-down"]["evidence"]
    owner.up("command: redis-server --port 0 --unixsocket /data/redis.sock\nvolumes: ['data:/data']\n")
    owner.paste(owner.check("--ssh", owner.login)["maxmemory-unset"], "")
    text = "services: {redis: {image: 'redis:7', command: redis-server --no-such-option 1}}"
    owner.lab.tenants.project("a11", "shop", text)
    until(lambda: "Exit" in owner.compose("ps").stdout)
    assert "Bad directive" in owner.check()["start-failed"]["evidence"]


def test_a_container_in_a_restart_loop_is_found(owner):
    text = "services: {redis: {image: 'redis:7', restart: always, command: redis-server --nosuch 1}}"
    owner.lab.tenants.project("a11", "shop", text)
    until(lambda: "Restarting" in owner.compose("ps").stdout)
    finding = owner.check("--ssh", owner.login)["start-failed"]
    assert "nosuch" in finding["evidence"]
    assert "nosuch" in owner.run("log", owner.url).ok().stdout
    owner.lab.exec("a11", "sed -i 's/--nosuch/--timeout/' /srv/shop/docker-compose.yml")
    owner.paste(finding)
    until(lambda: owner.ask("PING", "") == "PONG")


def test_a_replica_finds_its_primary_by_the_name_of_its_service(owner):
    replica = f"redis-server --replicaof redis 6379 --masterauth {PASSWORD} --requirepass {PASSWORD}-2"
    text = f"""services:
      redis: {{image: 'redis:7', command: 'redis-server --requirepass {PASSWORD} --repl-diskless-sync-delay 0'}}
      copy: {{image: 'redis:7', command: '{replica}'}}
    """
    owner.lab.tenants.project("a11", "shop", text)
    until(lambda: "online" in owner.ask("INFO replication"))
    for arguments in ([owner.url], [owner.url.replace("redis", "copy")], ["--ssh", owner.login]):
        found = owner.check(*arguments)
        assert found["maxmemory-unset"]["subject"].count("docker://") == 2
        assert not {"host-down", "not-checked", "no-replica", "wrong-primary", "announce-unroutable"} & {
            *found
        }
        assert "Restart=" not in found["not-supervised"]["fix"]


def test_the_files_of_an_ordinary_server_have_its_password(owner):
    owner.lab.exec(
        "a11", f"echo requirepass {PASSWORD} >>/etc/redis/redis.conf; systemctl start redis-server"
    )
    try:
        for env, rules in (({}, []), ({"REDKEEP_PASSWORD": "another"}, ["wrong-password"])):
            result = owner.run("check", "--ssh", owner.login, "--json", env=env)
            assert (result.json["failed"], PASSWORD in result.stdout) == ([], False)
            assert [f["rule"] for f in result.json["findings"] if "password" in f["rule"]] == rules
    finally:
        owner.lab.exec("a11", "systemctl stop redis-server")


@pytest.mark.parametrize("network", ["bridge", "host"])
def test_valkey_that_docker_run_has_started(owner, network):
    (valkey,) = [binary.path for binary in available() if binary.engine.flavor == "valkey"][:1]
    owner.lab.tenants.server_image("a11", "valkey/valkey:9", valkey)
    options = f"--port 6380 --requirepass {PASSWORD} --tcp-keepalive 0"
    owner.lab.exec("a11", f"docker run -d --name cache --network {network} valkey/valkey:9 {options}")
    until(lambda: "eady to accept" in owner.lab.exec("a11", "docker logs cache").stdout)
    login = owner.login.replace("root", "ops")
    for arguments in (["--ssh", login], [f"docker://{login}/cache"]):
        found = owner.check(*arguments)
        has_port_of_host = network == "host" and "--ssh" in arguments
        assert found["keepalive-off"]["subject"].endswith(":6380" if has_port_of_host else f"{login}/cache")
        assert not {"container-drift", "not-checked", "application-errors"} & {*found}
    assert "the `docker run` command of cache" in found["keepalive-off"]["fix"]
    for rule in ("keepalive-off", "not-supervised", "container-loses-data", "dangerous-commands"):
        owner.paste(found[rule])
    assert not {"keepalive-off", "not-supervised"} & {*owner.check("--ssh", login)}
    owner.lab.exec("a11", "rm -r /srv/cache-data")


def test_a_weak_password_is_replaced_and_a_wrong_one_blames_no_application(owner):
    owner.up("command: redis-server --requirepass secret\n")
    owner.check(env={"REDKEEP_PASSWORD": "another"})
    found = owner.check()
    assert "application-errors" not in found or found["application-errors"]["severity"] == "info"
    assert "replace --requirepass" in found["weak-password"]["fix"]
    assert owner.ask("PING", owner.paste(found["weak-password"], "secret").split()[0]) == "PONG"
    assert owner.ask("PING", "secret") != "PONG"

"""Takeover of Clusters, of servers without a service, and of Redis 5 and 6.0."""

from __future__ import annotations

import re
import subprocess
import time
from dataclasses import replace
from pathlib import Path

import pytest
from redis import RedisCluster

from tests.lab.conftest import LabFactory
from tests.lab.machines.oldsystem import make_old
from tests.lab.site import eventually
from tests.lab.workloads.handmade import APPLY, ENV, PASSWORD, HandMade
from tests.live.writer import Writer

pytestmark = [pytest.mark.timeout(900)]

PORTS = range(7001, 7007)
LOGIN = f"requirepass {PASSWORD}\nmasterauth {PASSWORD}\n"
CLUSTER = "cluster-enabled yes\ncluster-node-timeout 5000\n"
RC_LOCAL = "#!/bin/sh -e\n{}\ntouch /run/rc-local-ended\n"
#: Like the script of the BaoTa panel: its stop command kills every server of the host.
INIT_SCRIPT = """\
#!/bin/sh
### BEGIN INIT INFO
# Provides: redis
# Required-Start: $all
# Required-Stop:
# Default-Start: 2 3 4 5
# Default-Stop: 0 1 6
### END INIT INFO
CONF="/www/server/redis/redis.conf"
EXEC=/www/server/redis/src/redis-server
case "$1" in
    start) runuser -u redis -- $EXEC $CONF ;;
    stop) touch /root/stop-was-run; pkill -9 redis-server ;;
esac
"""


def create_cluster(
    old: HandMade, nodes: list[tuple[str, int]], *, address: str = "", password: str = PASSWORD
) -> None:
    for host, port in nodes:
        old.wait_for(host, port, "PING", "PONG")
    addresses = " ".join(f"{address or old.lab[host].private}:{port}" for host, port in nodes)
    old.cli(*nodes[0], f"--cluster create {addresses} --cluster-replicas 1 --cluster-yes", password)
    for node in nodes:
        old.wait_for(*node, "CLUSTER INFO", "cluster_state:ok")
    for node in nodes:
        eventually(lambda node=node: old.cli(*node, "CLUSTER NODES").split("slave")[3])


def shards(old: HandMade, host: str, port: int) -> set[tuple[str, frozenset[tuple[str, str]]]]:
    """Returns the slots of each shard, with the ID and the port of each of its nodes."""
    lines = [line.split() for line in old.cli(host, port, "CLUSTER NODES").splitlines()]
    return {
        (owner[8], frozenset((n[0], n[1].split("@")[0][-4:]) for n in lines if owner[0] in (n[0], n[3])))
        for owner in lines
        if len(owner) > 8
    }


def wait_for_writes(acknowledged: Path) -> None:
    """Waits until 200 writes in a row succeed, which then have reached every shard."""
    before = len(acknowledged.read_text().splitlines())

    def has_them() -> None:
        numbers = acknowledged.read_text().splitlines()[before:-1]
        assert int(numbers[-1]) - int(numbers[-200]) == 199

    eventually(has_them, 90)


def test_redis_5_from_nohup_and_rc_local_is_upgraded_and_stays_away_after_a_reboot(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    old = HandMade.at(lab, tmp_path)
    run = old.site.run
    old.install_redis_5("a11", "/root/redis-5.0.6/src/redis-server")
    settings = "dir ./\nappendonly yes\nunixsocket /tmp/redis.sock\nunixsocketperm 777\n"
    settings += "timeout 300\nhash-max-ziplist-entries 1000\n"
    old.put("a11", "/root/redis-5.0.6/redis.conf", settings + LOGIN)
    start = "cd /root/redis-5.0.6 && nohup src/redis-server redis.conf >redis.out 2>&1 &"
    old.put("a11", "/etc/rc.local", RC_LOCAL.format(start), 0o755)
    old.reboot("a11")
    old.wait_for("a11", 6379, "-n 3 SET old 1", "OK")
    assert old.services("a11") == ["rc-local.service"]

    old.init(f"{lab['a11'].public}:6379")
    text = run.file.read_text()
    assert "hash-max-ziplist-entries: 1000" in text.replace('"', "")
    run.write(text.replace("timeout:", "hz:"))
    notes = old.notes()
    for words in (
        "timeout changes from 300 to 0. To keep it, write settings: {timeout: 300}",
        "/tmp/redis.sock stays",
        "NOSCRIPT",
        "/etc/rc.local line 2",
        "no way back to Redis 5.0.6",
    ):
        assert words in notes
    run.write(text)
    with lab.inside("cli"):
        with Writer(lambda: old.client("a11", 6379)) as writer:
            run(*APPLY, env=ENV).ok()
            writer.wait_for_writes()
        old.reboot("a11")
        old.site.wait_ok()
        assert writer.lost() == []
    through_socket = f"REDISCLI_AUTH={PASSWORD} redis-cli -s /tmp/redis.sock -n 3 GET old"
    assert lab.exec("a11", through_socket, user="nosudo").stdout == "1\n"
    assert old.services("a11") == ["redkeep-main-6379.service"]
    assert lab.exec("a11", "ls /run/rc-local-ended").stdout
    lab.exec(
        "a11", "cd /root/redis-5.0.6 && src/redis-server redis.conf --port 7000 --logfile /root/refused.log"
    )
    eventually(
        lambda: lab.exec("a11", "grep -i 'unix socket' /root/refused.log && ! pgrep -u root redis-server")
    )
    assert old.site.apply()["changed"] is False


def kill_apply_in_step(old: HandMade, step: int, after: float) -> bool:
    """Kills ``apply`` ``after`` seconds into restart number ``step``. Returns False if it ends before that."""
    run, lines = old.site.run, []
    argv, streams = run.argv(*APPLY, "--verbose"), {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL}
    with old.lab.popen(
        argv, cwd=run.folder, env=run.variables(ENV), stderr=subprocess.PIPE, text=True, **streams
    ) as process:
        for line in process.stderr or ():
            lines.append(line)
            step -= line.startswith(("restart servers", "give replicas"))
            if step == 0:
                time.sleep(after)
                process.kill()
                return True
        assert process.wait() == 0, "".join(lines)
    return False


def test_redis_5_with_sentinels_on_one_host_is_taken_over_although_apply_is_killed(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    old, address = HandMade.at(lab, tmp_path), lab["a11"].private
    old.install_redis_5("a11", "/usr/local/bin/redis-server")
    for port in (6379, 6380, 6381):
        role = "" if port == 6379 else f"replicaof {address} 6379\n"
        old.put("a11", f"/data/{port}.conf", f"port {port}\ndaemonize yes\ndir /data\n{LOGIN}{role}")
        sentinel = (
            f"port 2{port}\ndaemonize yes\nprotected-mode no\nsentinel monitor shop {address} 6379 2\n"
            f"sentinel auth-pass shop {PASSWORD}\nsentinel down-after-milliseconds shop 5000\n"
            "sentinel client-reconfig-script shop /bin/true\nsentinel notification-script shop /bin/echo\n"
        )
        old.put("a11", f"/data/2{port}.conf", sentinel)
        old.type_in("a11", f"redis-server /data/{port}.conf; redis-server /data/2{port}.conf --sentinel")
    for port in (26379, 26380, 26381):
        old.wait_for("a11", port, "INFO sentinel", "slaves=2,sentinels=3", password="")
    old.site.run.write(
        "adopted: true\nname: shop\nmode: sentinel\nsentinel_auth: none\naccept_risk: true\nfailover: 5000\n"
        f"hosts: [{{name: h1, ssh: {lab['a11'].ssh}}}]\n"
    )
    notes = old.notes()
    assert "client-reconfig-script /bin/true" in notes
    assert "notification-script /bin/echo" in notes

    def client() -> object:
        from redis.sentinel import Sentinel

        options = {"socket_timeout": 2, "protocol": 2}
        sentinels = Sentinel(
            [(address, p) for p in (26379, 26380, 26381)], sentinel_kwargs=options, **options
        )
        return sentinels.master_for("shop", password=PASSWORD, decode_responses=True)

    with lab.inside("a11"):
        with Writer(client) as writer:
            for step, after in ((2, 0.7), (2, 0.2), (2, 1.0), (1, 0.8)):
                kill_apply_in_step(old, step, after)
            old.site.run(*APPLY, env=ENV).ok()
            old.site.run("switchover", "--yes").ok()
            writer.wait_for_writes()
        assert writer.lost() == []
    assert old.site.apply()["changed"] is False
    assert [s.startswith("redkeep-") for s in old.services("a11")] == [True] * 6


def test_cluster_of_redis_5_on_three_hosts_without_files_or_loopback_is_taken_over(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab(["a11", "a12", "a13"], layers=["redis"])
    old = HandMade.at(lab, tmp_path)
    nodes = [(host, port) for port in (7000, 7005) for host in lab.hosts]
    for host in lab.hosts:
        old.install_redis_5(host, "/usr/local/bin/redis-server")
        commands = [
            f"cd /srv && redis-server --port {port} --bind {lab[host].private} --cluster-enabled yes --daemonize yes "
            f"--cluster-config-file n{port}.conf --requirepass {PASSWORD} --masterauth {PASSWORD}"
            for port in (7000, 7005)
        ]
        old.put(host, "/var/spool/cron/crontabs/root", "".join(f"@reboot {c}\n" for c in commands), 0o600)
        old.type_in(host, "\n".join(commands))
    create_cluster(old, nodes)
    before = shards(old, "a11", 7000)
    old.init(*(f"{host.public}:7000" for host in lab.hosts.values()))
    run = old.site.run
    run.write(run.file.read_text() + "engine: {flavor: redis, source: bundled, version: '8.6'}\n")

    def client() -> object:
        return RedisCluster(
            lab["a11"].private, 7000, password=PASSWORD, decode_responses=True, protocol=2, socket_timeout=2
        )

    with lab.inside("a11"):
        with Writer(client) as writer:
            assert kill_apply_in_step(old, 4, 0.3)
            run(*APPLY, env=ENV).ok()
            writer.wait_for_writes()
        assert writer.lost() == []
    assert shards(old, "a11", 7000) == before
    for host in lab.hosts:
        assert old.read(host, "/var/spool/cron/crontabs/root").count("&& true redis-server --port") == 2


def test_server_of_a_panel_is_taken_over_without_running_its_stop_command(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    old = HandMade.at(lab, tmp_path)
    old.put(
        "a11", "/www/server/redis/redis.conf", f"daemonize yes\nbind * -::*\ndir /www/server/redis\n{LOGIN}"
    )
    old.put("a11", "/etc/init.d/redis", INIT_SCRIPT, 0o755)
    lab.exec(
        "a11",
        "cd /www/server/redis && mkdir src && cp /usr/bin/redis-server /usr/bin/redis-cli src && chown -R redis: . && "
        "update-rc.d redis defaults && systemctl daemon-reload && systemctl start redis",
    )
    old.wait_for("a11", 6379, "SET old 1", "OK")
    old.init(f"{lab['a11'].public}:6379")
    assert "redis.service" in old.notes()

    lab.exec("a11", "chmod 500 /www/server/redis")
    old.site.run("plan", env=ENV).error(4, "may not write to /www/server/redis")
    lab.exec(
        "a11", "cd /www/server/redis; chmod 755 .; mkdir temp-$(pgrep redis-server).rdb"
    )  # it cannot save
    old.site.run(*APPLY, env=ENV).error(1, "the old server goes on", "cannot save")
    assert "taken-over" not in old.read("a11", "/www/server/redis/redis.conf")
    lab.exec("a11", "rmdir /www/server/redis/temp-*.rdb")
    old.cli("a11", 6379, "SAVE")
    old.site.run(*APPLY, env=ENV).ok()
    old.reboot("a11")
    old.wait_for("a11", 6379, "GET old", "1")
    assert old.services("a11") == ["redkeep-main-6379.service"]

    old.site.run("release", "--yes").ok()
    lab.exec("a11", "systemctl stop redis")
    eventually(lambda: lab.exec("a11", "! pgrep redis-server"), 60)
    lab.exec("a11", "systemctl start redis")
    old.wait_for("a11", 6379, "GET old", "1")
    assert old.services("a11") == ["redkeep-main-6379.service"]
    assert not (lab.root_of("a11") / "root/stop-was-run").exists()


def test_cluster_on_loopback_without_a_password_is_taken_over(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    old = HandMade.at(lab, tmp_path)
    old.put("a11", "/srv/common.conf", f"protected-mode no\ndaemonize yes\nappendonly yes\n{CLUSTER}")
    for port in PORTS:
        old.type_in("a11", f"mkdir /srv/{port}; cd /srv/{port}; redis-server ../common.conf --port {port}")
    create_cluster(old, [("a11", port) for port in PORTS], address="127.0.0.1", password="")
    lab.exec("a11", "seq 100 | sed 's/.*/SET key& &/' | redis-cli -c -p 7001")
    before = shards(old, "a11", 7001)
    old.init(f"{lab['a11'].public}:7003", env={})
    text = old.site.run.file.read_text()
    old.site.run.write(text.replace("{flavor: redis}", "{flavor: redis, source: bundled, version: '8.6'}"))
    planned = old.site.run("plan").ok().stdout
    assert "is upgraded to Redis 8" in planned
    assert "and no longer to 127.0.0.1" in " ".join(planned.split())
    old.site.run(*APPLY).ok()
    assert shards(old, "a11", 7001) == before
    values = lab.exec(
        "a11", "seq 100 | sed 's/.*/GET key&/' | redis-cli -c -p 7001 | grep -v Redirected"
    ).stdout
    assert values.split() == [str(number) for number in range(1, 101)]
    assert old.site.apply()["changed"] is False


def test_server_without_any_configuration_is_taken_over_on_an_old_system(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    old = HandMade.at(lab, tmp_path)
    old.install_redis_5("a11", "/usr/local/bin/redis-server")
    old.put("a11", "/etc/rc.local", RC_LOCAL.format("cd /root; redis-server &"), 0o755)
    old.type_in("a11", "cd /root; nohup redis-server &")
    eventually(lambda: lab.exec("a11", "redis-cli SET old 1 | grep OK"), 60)
    make_old(lab, "a11")
    old.site.run.write(
        "adopted: true\nmode: standalone\nauth: none\nallow_from: [10.77.0.0/24]\ndata_dir: /data/redis\n"
        f"hosts: [{{name: h1, ssh: {lab['a11'].ssh}}}]\n"
    )
    old.site.run(*APPLY).ok()
    old.reboot("a11")
    old.wait_for("a11", 6379, "GET old", "1", password="")
    assert old.services("a11") == ["redkeep-main-6379.service"]
    assert "cd /root; true redis-server &" in old.read("a11", "/etc/rc.local")


def test_old_server_starts_again_after_a_power_cut_while_it_saves(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    old = HandMade.at(lab, tmp_path)
    run = old.site.run
    old.put("a11", "/srv/redis.conf", f"daemonize yes\ndir /srv\nappendonly yes\n{LOGIN}")
    old.put("a11", "/etc/rc.local", RC_LOCAL.format("redis-server /srv/redis.conf"), 0o755)
    old.type_in("a11", "/etc/rc.local")
    old.wait_for("a11", 6379, "SET old 1", "OK")
    old.init(f"{lab['a11'].public}:6379")
    old.cli("a11", 6379, "CONFIG SET rdb-key-save-delay 600000000")
    streams = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with lab.popen(run.argv(*APPLY), cwd=run.folder, env=run.variables(ENV), **streams) as process:
        try:
            eventually(lambda: lab.exec("a11", "ls /srv/temp-*.rdb && grep taken-over /srv/redis.conf"))
            lab.power_cut("a11")
        finally:
            process.kill()
    lab.power_on("a11")
    old.wait_for("a11", 6379, "CONFIG SET rdb-key-save-delay 0", "OK")
    assert old.services("a11") == ["rc-local.service"]
    old.cli("a11", 6379, "SET new 2")
    run(*APPLY, env=ENV).ok()
    assert old.cli("a11", 6379, "MGET old new").split() == ["1", "2"]


def test_a_server_on_loopback_is_migrated_to_a_deployment_on_its_host(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    """Redkeep runs in the host's network, and the new deployment names the host by its address, not as ``local``."""
    lab = fresh_lab(["a11"], layers=["redis"])
    old = HandMade.at(lab, tmp_path)
    old.put(
        "a11",
        "/srv/redis.conf",
        f'daemonize yes\nbind 127.0.0.1\ndir /srv\nrename-command CONFIG ""\n{LOGIN}',
    )
    old.type_in("a11", "redis-server /srv/redis.conf")
    eventually(lambda: lab.exec("a11", f"REDISCLI_AUTH={PASSWORD} redis-cli SET old 1 | grep OK"))
    outside, on_host = old.site.run, replace(old.site.run, network=lab.network_of("a11"))
    said = " ".join(on_host("init", "--from", "127.0.0.1:6379", env=ENV).ok().stdout.split())
    command = re.findall(r"redkeep (migrate \S+ --into new.yaml)", said)[0].split()
    options = ("-f", "new.yaml", "--mode", "standalone", "--port", "6380", "--host")
    outside("init", *options, lab["a11"].ssh).ok()
    outside("apply", "-f", "new.yaml", "--yes").ok()
    outside(*command, "--yes", env=ENV).error(4, "hosts: [local]")
    with (tmp_path / "home/.ssh/config").open("r+") as config:
        text = config.read()
        config.seek(0)
        public = lab["a11"].public
        config.write(f"Host {public}\n HostName {lab['a11'].private}\n HostKeyAlias {public}\n{text}")
    on_host(*command, "--yes", env=ENV).ok()
    for step in ("--cut-over", "--finish"):
        on_host("migrate", step, "--into", "new.yaml", "--yes", "--applications-ready").ok()
    assert on_host("cli", "-f", "new.yaml", "GET", "old").ok().stdout.strip() == "1"


@pytest.mark.parametrize("hosts", [["a11"], ["a11", "a12", "a13"]], ids=["standalone", "sentinel"])
def test_a_user_default_that_is_off_stays_off(fresh_lab, tmp_path, hosts):
    """The first server also gets a user on its command line, so only a change of roles may rewrite its file."""
    old = HandMade.at(fresh_lab(hosts, layers=["redis"]), tmp_path)
    users = f"user default off\nuser shop on >shop-pw ~shop:* +@all -@admin\nuser admin on >{PASSWORD} ~* &* +@all\n"
    first = old.lab["a11"].private
    for host in hosts:
        follows = "" if host == "a11" else f"replicaof {first} 6379\n"
        common = f"daemonize yes\ndir /srv/old\nbind {old.lab[host].private} 127.0.0.1\nprotected-mode no\n"
        old.put(
            host, "/srv/old/redis.conf", f"{common}{users}{follows}masteruser admin\nmasterauth {PASSWORD}\n"
        )
        old.type_in(
            host, "redis-server /srv/old/redis.conf" + " --user job on '>job-pw' +ping" * (host == "a11")
        )
        if hosts[1:]:
            watch = f"monitor main {first} 6379 2", "auth-user main admin", f"auth-pass main {PASSWORD}"
            old.put(host, "/srv/old/sentinel.conf", common + "".join(f"sentinel {line}\n" for line in watch))
            old.type_in(host, "redis-server /srv/old/sentinel.conf --sentinel")
    old.wait_for("a11", 6379, "--user admin SET shop:1 kept", "OK")
    for host in hosts * bool(hosts[1:]):
        old.wait_for(host, 26379, "INFO sentinel", "slaves=2,sentinels=3", password="")
    inside = replace(old.site.run, network=old.lab.network_of("a11"))
    sources = (f"--from={old.lab[host].private}" for host in hosts)
    inside("init", *sources, "--user", "admin", env=ENV).ok()
    assert "application: {enabled: false}" in old.site.run.file.read_text()
    assert inside("status", "--json", env=ENV).json["nodes"]
    text = old.site.run.file.read_text()
    for host in hosts:
        text = text.replace(f"root@{old.lab[host].private}", f"root@{old.lab[host].public}")
    old.site.run.write(text)
    assert old.site.run(*APPLY, "--json", env=ENV).ok().json["verified"]["ok"]
    assert hosts[1:] or "user job" not in old.read("a11", "/srv/old/redis.conf")
    assert old.cli("a11", 6379, "--user shop GET shop:1", "shop-pw").strip() == "kept"
    assert "user default off" in old.site.run("cli", "ACL", "LIST").ok().stdout
    assert old.site.apply()["changed"] is False

"""Units and init scripts that do not fit their server: ``check --ssh`` names that first, and its commands cure it."""

import pytest

from tests.lab.site import eventually
from tests.lab.workloads.handmade import ENV, PASSWORD, HandMade

CLI = f"REDISCLI_AUTH={PASSWORD} redis-cli"
WORKS = f"sleep 1; systemctl is-active redis-a && {CLI} PING | grep PONG"
SCRIPT = """\
#!/bin/sh
### BEGIN INIT INFO
# Provides: redis-a
# Default-Start: 2 3 4 5
# Default-Stop: 0 1 6
### END INIT INFO
NAME=a
CLIEXEC=/usr/bin/redis-cli
PIDFILE="/var/run/${NAME}.pid"
case $1 in
start) [ -f $PIDFILE ] || /usr/bin/redis-server /srv/$NAME.conf ;;
stop) [ -f $PIDFILE ] || exit 0
    $CLIEXEC -p 6379 shutdown
    ;;
esac
"""
DAEMON = "daemonize yes|pidfile /run/a.pid"


def case(unit, settings, words, then="", proof=WORKS):
    return unit, settings, words, then, proof


def at_socket(path):
    return f"{CLI} -s {path} PING | grep PONG"


CASES = {
    "simple-daemon": case("", "daemonize yes", "Type=simple"),
    "forking-foreground": case("Type=forking", "", "Type=forking"),
    "other-pid-file": case(
        "Type=forking|PIDFile=/run/b.pid|TimeoutStartSec=2", DAEMON, "waits for /run/b.pid"
    ),
    # github.com/redis/redis/issues/8021
    "no-notification": case("Type=notify", "", "did not notify"),
    # github.com/voxpupuli/puppet-redis/pull/447
    "slow-load": case(
        "Type=notify|Restart=always|TimeoutStartSec=4",
        "supervised systemd|key-load-delay 20000|loading-process-events-interval-bytes 1024",
        "TimeoutStartSec",
        f"sleep 1; seq 400 | sed 's/.*/SET a-key-with-a-long-name-& &/' | {CLI}; systemctl restart redis-a",
    ),
    # github.com/DavidWittman/ansible-redis/issues/132
    "run-folder": case("", "unixsocket /run/redis-a/s", "Unix socket", proof=at_socket("/run/redis-a/s")),
    # github.com/redis/redis/issues/4239
    "private-tmp": case("PrivateTmp=yes", "unixsocket /tmp/s", "PrivateTmp", proof=at_socket("/tmp/s")),
    # github.com/voxpupuli/puppet-redis/pull/393
    "shared-folder": case(
        "RuntimeDirectory=redis",
        "unixsocket /run/redis/s",
        "RuntimeDirectory",
        "echo port 6380 >>/etc/redis/redis.conf; systemctl enable --now redis-server; systemctl stop redis-server",
        "systemctl restart redis-server; systemctl stop redis-server; " + at_socket("/run/redis/s"),
    ),
    # github.com/sous-chefs/redisio/pull/372
    "late-address": case(
        "",
        "bind 127.0.0.1 10.77.0.211",
        "before the host had",
        "until systemctl is-failed redis-a; do sleep 0.2; done; ip addr add 10.77.0.211/32 dev lo",
    ),
    "home": case("ProtectHome=yes", "dir /home/redis", "ProtectHome"),
    # github.com/sous-chefs/redisio/pull/310
    "stale-pid-file": case(SCRIPT, DAEMON, "/var/run/a.pid exists", "sleep 2; kill -9 $(cat /run/a.pid)"),
    # github.com/redis/redis/pull/2069
    "stop-without-password": case(
        SCRIPT,
        DAEMON,
        "without the password",
        proof="/etc/init.d/redis-a stop; sleep 1; [ ! -e /run/a.pid ] && /etc/init.d/redis-a start",
    ),
}


@pytest.mark.timeout(400)
@pytest.mark.parametrize(("unit", "settings", "words", "then", "proof"), CASES.values(), ids=CASES)
def test_cause_comes_first_and_the_fix_cures(fresh_lab, tmp_path, unit, settings, words, then, proof):
    lab = fresh_lab(["a11"], layers=["redis"])
    old = HandMade.at(lab, tmp_path)
    config = (
        f"bind 127.0.0.1|dir /var/lib/redis|logfile /var/log/redis/a.log|requirepass {PASSWORD}|{settings}|"
    )
    old.put("a11", "/srv/a.conf", config.replace("|", "\n"))
    if unit == SCRIPT:
        old.put("a11", "/etc/init.d/redis-a", unit, 0o755)
    else:
        text = f"[Service]|User=redis|ExecStart=/usr/bin/redis-server /srv/a.conf|{unit}|"
        text += "[Install]|WantedBy=multi-user.target|"
        old.put("a11", "/etc/systemd/system/redis-a.service", text.replace("|", "\n"))
    start = (
        "install -d -o redis /home/redis; systemctl daemon-reload; systemctl enable --now --no-block redis-a"
    )
    lab.exec("a11", f"{start}; systemctl start --no-block redis-a\n{then}", check=False)

    def check():
        return old.site.run("check", "127.0.0.1:6379", "--ssh", f"ops@{lab['a11'].public}", "--json", env=ENV)

    def diagnosis():
        first, *others = check().json["findings"]
        assert unit != SCRIPT or not any("-shutdown" in f["fix"] for f in others)
        assert first["rule"] in ("start-failed", "service-mismatch"), first
        assert words in first["evidence"]
        return first

    for line in eventually(diagnosis, 30)["fix"].split("\n"):
        if line.startswith("  "):
            result = lab.run(["sh", "-c", line.replace("ssh ", f"ssh -F {lab.ssh.config} ", 1)])
            assert result.returncode == 0, (line, result.stderr)
    eventually(lambda: lab.exec("a11", proof), 30)
    assert "service-mismatch" not in [f["rule"] for f in check().json["findings"] if words in f["evidence"]]


def test_a_server_from_a_shell_has_the_port_of_the_unit(fresh_lab, tmp_path):
    old = HandMade.at(fresh_lab(["a11"], layers=["redis"]), tmp_path)
    old.type_in("a11", "cd /srv; redis-server --daemonize yes; sleep 1; systemctl start redis-server; true")
    eventually(lambda: old.lab.exec("a11", "systemctl is-failed redis-server"))
    first = old.site.run("check", "--ssh", old.lab["a11"].ssh, "--json").json["findings"][0]
    assert "redis-server.service cannot start, because this server has its port" in first["evidence"]


def test_a_sentinel_may_write_its_file_after_the_fix(fresh_lab, tmp_path):
    old = HandMade.at(fresh_lab(["a11"], layers=["redis"]), tmp_path)
    unit = "[Service]\nUser=redis\nReadOnlyPaths=/etc\n"
    unit += "ExecStart=/usr/bin/redis-sentinel /etc/redis/sentinel.conf --daemonize no\n"
    old.put("a11", "/etc/systemd/system/sentinel.service", unit)
    old.lab.exec("a11", "systemctl start sentinel; until systemctl is-failed sentinel; do sleep 0.2; done")
    fix = old.site.run("check", "--ssh", old.lab["a11"].ssh, "--json").json["findings"][0]["fix"]
    old.lab.run(["sh", "-c", fix.partition("\n")[2].replace("ssh ", f"ssh -F {old.lab.ssh.config} ")])
    eventually(lambda: old.lab.exec("a11", "redis-cli -p 26379 PING | grep PONG"), 30)

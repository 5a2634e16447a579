"""The README's example as an owner runs it: with tenants, 20 MB, and containers that write through the endpoint."""

import os
from contextlib import contextmanager

from tests.lab.alerts.alerted import ALERTS, alerted
from tests.lab.backup.test_backup_lab import BACKUP, CREDENTIALS, s3_server
from tests.lab.images.repackaged import offer_flawed
from tests.lab.window.windows import HOSTS, processes, window
from tests.live.servers import until

FILE = (
    "mode: sentinel\nmaxmemory: 300mb\ntls: true\nengine: {source: package}\nclients: public\naccept_risk: true\n"
    "endpoint: {port: 6400, containers: true, hosts: [a11, a12, a13]}\n" + BACKUP + ALERTS
)
#: Notes each acknowledged key in a file of its container, which outlasts a reboot.
WRITER = (
    "['bash', '-c', 'export REDISCLI_AUTH=$$REDIS_PASSWORD; while sleep 0.5; do key=$$HOSTNAME:$$EPOCHREALTIME; "
    '[ "$$(redis-cli -h $$REDIS_HOST -p $$REDIS_PORT SET $$key 1)" != OK ] || echo $$key >>/tmp/keys; done\']'
)
#: What runs on an Ubuntu that is in use, and is not there after a boot: a login, jobs, and services on demand.
_PASSING = r"""
set -e
cd /usr/lib/systemd/system
for name in on-socket on-timer on-device on-bus getty@tty9; do
    rm -f $name.service
    printf '[Service]\nExecStart=/bin/sleep infinity\n' >/usr/lib/systemd/system/$name.service
done
printf '[Socket]\nListenStream=/run/on.socket\n[Install]\nWantedBy=sockets.target\n' >on-socket.socket
printf '[Install]\nWantedBy=multi-user.target\n' >>on-socket.service
printf '[Timer]\nOnCalendar=yearly\n[Install]\nWantedBy=timers.target\n' >on-timer.timer
printf 'Type=simple\nBusName=org.example.Bus\n[Install]\nAlias=dbus-org.example.Bus.service\n' >>on-bus.service
systemctl daemon-reload
systemctl enable -q --now on-socket.socket on-timer.timer
systemctl start on-socket on-timer on-device on-bus getty@tty9
systemd-run -q sleep infinity
docker run -d --label com.docker.compose.oneoff=True -v /usr:/usr:ro --stop-signal KILL lab-host sleep infinity
"""


class Shop:
    def __init__(self, hosts):
        self.hosts, self.site, self.lab = hosts, hosts.site, hosts.site.lab
        self._minutes = 60

    def open_window(self, opens_in=-1):
        """Each call gives a new window."""
        self._minutes += 1
        before = processes(self.hosts)
        self.site.write(FILE + window(opens_in, self._minutes, reboot=True))
        self.site.apply()
        assert processes(self.hosts) == before

    def boots(self):
        return dict(zip(HOSTS, self.hosts.on_all("cat /proc/sys/kernel/random/boot_id"), strict=True))

    def rebooted_since(self, before):
        return [host for host, boot in self.boots().items() if boot != before[host]]

    def said(self, *command):
        return " ".join(self.site.run(*command).transcript.split())

    def acknowledged(self, host):
        return self.lab.tenants.inside(host, "shop", "cat /tmp/keys", check=False).stdout.split()

    def require_writes(self, hosts=HOSTS):
        for host in hosts:
            count = len(self.acknowledged(host))
            until(lambda: len(self.acknowledged(host)) > count, seconds=60, what=f"a write on {host}")  # noqa: B023

    def require_no_loss(self):
        keys = [key for host in HOSTS for key in self.acknowledged(host)]
        with self.lab.inside("cli"), self.site.client() as client:
            assert client.exists(*keys, *(f"ballast:{n}" for n in range(20))) == len(keys) + 20


@contextmanager
def shop(fresh_lab, folder, later):
    lab = fresh_lab(HOSTS, tenants=HOSTS)
    with alerted(lab, folder) as hosts, s3_server(lab, folder):
        site = hosts.site
        site.run.timeout, site.run.environment = 900, {**site.run.environment, **CREDENTIALS}
        offer_flawed(lab, HOSTS, later)
        site.write(FILE)
        site.run("apply", "--yes", env=hosts.urls).ok()
        lines, password = site.run("client", "compose").ok().stdout, site.access()["common"]["password"]
        for host in HOSTS:
            lab.tenants.compose(host, "shop", WRITER, lines=lines, variables={"REDIS_PASSWORD": password})
            lab.exec(host, _PASSING)
        with lab.inside("cli"), site.client() as client:
            for number in range(20):
                client.set(f"ballast:{number}", os.urandom(1_000_000))
        site.wait_ok()
        hosts.news()
        result = Shop(hosts)
        result.require_writes()
        yield result
        result.require_no_loss()

"""Servers that were started by hand, without a service: with nohup, as daemons, by rc.local, cron or an init script."""

from __future__ import annotations

import re
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from redis import Redis

from tests.lab import Lab
from tests.lab.site import Site, eventually
from tests.live.server_sources import redis_5

PASSWORD = "redis123"
ENV = {"REDKEEP_PASSWORD": PASSWORD}
APPLY = ("apply", "--yes", "--applications-ready")


@dataclass
class HandMade:
    lab: Lab
    site: Site

    @classmethod
    def at(cls, lab: Lab, folder: Path) -> HandMade:
        """The hosts have the layer ``redis`` for its programs. The package's own services are turned off."""
        for name in lab.hosts:
            # The lab masks the generators for rc.local and init scripts, to boot faster.
            lab.exec(name, "rm -f /etc/systemd/system-generators/systemd-{rc-local,sysv}-generator")
            lab.exec(name, "systemctl disable --now redis-server redis-sentinel", check=False)
        return cls(lab, Site.at(lab, folder))

    def install_redis_5(self, host: str, path: str) -> None:
        self.put(host, path, "")
        shutil.copy(redis_5(), self.lab.root_of(host) / path[1:])

    def put(self, host: str, path: str, text: str, mode: int = 0o644) -> None:
        file = self.lab.root_of(host) / path[1:]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def read(self, host: str, path: str) -> str:
        return (self.lab.root_of(host) / path[1:]).read_text()

    def type_in(self, host: str, commands: str) -> None:
        """Runs commands as in a login session: outside of every service."""
        self.lab.exec(host, f"systemd-run --quiet --scope bash -s >/dev/null 2>&1 <<'END'\n{commands}\nEND")

    def cli(self, host: str, port: int, command: str, password: str = PASSWORD) -> str:
        login = f"REDISCLI_AUTH={password}" if password else ""
        return self.lab.exec(
            host, f"{login} redis-cli -h {self.lab[host].private} -p {port} {command}"
        ).stdout

    def wait_for(self, host: str, port: int, command: str, expected: str, password: str = PASSWORD) -> None:
        def has_it() -> None:
            assert expected in self.cli(host, port, command, password)

        eventually(has_it, 120)

    def init(self, *targets: str, env: dict[str, str] = ENV) -> str:
        options = (f"--from={target}" for target in targets)
        return self.site.run("init", *options, "--allow-clear-text", env=env).ok().stdout

    def notes(self, env: dict[str, str] = ENV) -> str:
        return "\n".join(self.site.run("plan", "--json", env=env).ok().json["applications"])

    def client(self, host: str, port: int) -> Any:
        address = self.lab[host].public
        return Redis(address, port, password=PASSWORD, socket_timeout=2, decode_responses=True, protocol=2)

    def reboot(self, host: str) -> None:
        self.lab.shut_down(host)
        self.lab.power_on(host)
        self.lab.exec(host, "systemctl is-system-running --wait", check=False, timeout=180)

    def services(self, host: str) -> list[str]:
        """Returns the control group of each server process on the host."""
        listing = self.lab.exec(
            host, "for p in $(pgrep '^(redis|valkey)-se'); do tail -n 1 /proc/$p/cgroup; done"
        )
        return sorted(re.findall(r"[^/\n]+$", listing.stdout, re.MULTILINE))

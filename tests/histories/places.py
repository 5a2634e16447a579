"""Where a history runs: on this machine, or on hosts of the lab."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext, suppress
from pathlib import Path
from typing import Any

from tests import traces
from tests.lab import CLIENT_ADDRESS, Lab
from tests.lab.machines.hardware import best_available
from tests.ports import free_block

from .catalogue import Setup, is_poor

#: The host of the proxy. No fault hits it.
_APPLICATION_HOST = "a40"
_SYSTEM_BASE = Path("/var/lib/redkeep")


class Local:
    """``hosts: [local]``."""

    lab = None
    #: where the operator's own servers listen
    operator_address = "127.0.0.1"

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.name = f"h{os.urandom(4).hex()}"
        self.members, self.spares = ["local"], []
        self.home = folder / "home"
        self.store = str(folder / "store")
        Path(self.store).mkdir()
        #: a folder for ``data_dir``
        self.disk = str(folder / "disk")
        parent = _SYSTEM_BASE if os.geteuid() == 0 else self.home / ".local/share/redkeep"
        self.base = str(parent / self.name)
        self._proxy_folder = f"{parent}-endpoint/{self.name}"
        self.port = free_block(20)
        self.sentinel_port, self.operator_port = self.port + 10, self.port + 14
        stack.callback(self._remove)

    def entry(self, host: str) -> Any:
        return "local"

    def endpoint(self) -> dict[str, Any]:
        return {"port": self.port + 17, "hosts": ["local"]}

    def on_application_host(self) -> AbstractContextManager[None]:
        return nullcontext()

    def stop_proxy(self) -> None:
        self.shell("local", f"kill -9 -- -$(cat {self._proxy_folder}/run/pid)")

    def prepare_home(self, number: int) -> Path:
        """Without root, the deployment is in the home folder. So all computers have the same one."""
        self.home.mkdir(exist_ok=True)
        return self.home

    def popen(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[str]:
        return subprocess.Popen(argv, **options)

    def on_operator_network(self, function: Callable[[], Any]) -> Any:
        return function()

    def shell(self, host: str, command: str) -> subprocess.CompletedProcess[str]:
        """Runs in a session of its own, as under cron. Else a script of low priority would wait for all tests."""
        argv = ["bash", "-c", command]
        return traces.run(argv, capture_output=True, text=True, timeout=300, start_new_session=True)

    def path(self, host: str, path: str) -> Path:
        return Path(path)

    def kill_all(self) -> None:
        """Kills the processes of the deployment, which all work in its folder."""
        while processes := self.processes():
            for signal_number in (signal.SIGSTOP, signal.SIGKILL):
                for pid in processes:
                    with suppress(ProcessLookupError):
                        os.kill(pid, signal_number)
            time.sleep(0.1)

    def processes(self) -> list[int]:
        found = []
        for folder in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if str((folder / "cwd").readlink()).startswith((self.base, self.disk, self._proxy_folder)):
                    found.append(int(folder.name))
        return found

    def _remove(self) -> None:
        self.kill_all()
        shutil.rmtree(self._proxy_folder, ignore_errors=True)
        for folder in Path(self.base).parent.glob(f"{self.name}*"):
            shutil.rmtree(folder, ignore_errors=True)


class InLab:
    """Hosts with systemd behind NAT. The calling thread moves to the network of the applications."""

    name, store, base = "shop", "/mnt/backups", f"{_SYSTEM_BASE}/shop"
    operator_address, operator_port = CLIENT_ADDRESS, 6400
    disk = "/srv/disk"

    def __init__(self, folder: Path, stack: ExitStack, setup: Setup, spares: int) -> None:
        count, self._folder = int(setup["hosts"]), folder
        second_cloud = "b" if setup.get("clouds") == "2" else "a"
        names = [f"{second_cloud if i % 3 == 2 else 'a'}{11 + i}" for i in range(count + spares)]
        self.members, self.spares = names[:count], names[count:]
        layers = ["redis"] if (setup["system"], setup["engine"]) == ("bookworm", "redis-package") else []
        systems = dict.fromkeys(names, setup["system"])
        if "endpoint" in setup:  # the HAProxy of Debian 11 is too old
            systems[_APPLICATION_HOST] = setup["system"].replace("bullseye", "bookworm")
        hardware = {"poor": True} if is_poor(setup) else best_available()
        self.lab = stack.enter_context(Lab(systems, layers=layers, shared=self.store, **hardware))
        for name in names if layers else []:
            self.lab.exec(name, "systemctl disable --now redis-server redis-sentinel", check=False)
        stack.enter_context(self.lab.inside("cli" if setup["clients"] == "public" else "rta"))

    def entry(self, host: str) -> Any:
        facts = self.lab[host]
        zone = f"{'aliyun' if facts.cloud == 'a' else 'tencent'}/z{host[1:]}"
        return {
            "name": host,
            "ssh": facts.ssh,
            "private": facts.private,
            "public": facts.public,
            "zone": zone,
        }

    def endpoint(self) -> dict[str, Any]:
        host = self.lab[_APPLICATION_HOST]
        entry = {"name": host.name, "ssh": host.ssh, "public": host.public}
        return {"port": 6410, "hosts": [entry | {"fingerprint": self.lab.ssh.fingerprint(host.name)}]}

    def on_application_host(self) -> AbstractContextManager[None]:
        return self.lab.inside(_APPLICATION_HOST)

    def stop_proxy(self) -> None:
        self.shell(_APPLICATION_HOST, f"systemctl stop redkeep-{self.name}-endpoint")

    def prepare_home(self, number: int) -> Path:
        home = self._folder / f"home-{number}"
        (home / ".ssh").mkdir(parents=True)
        (home / ".ssh/config").symlink_to(self.lab.ssh.config)
        (home / ".ssh/known_hosts").symlink_to(self.lab.ssh.known_hosts)
        return home

    def popen(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[str]:
        return self.lab.popen(argv, **options)

    def on_operator_network(self, function: Callable[[], Any]) -> Any:
        return self.lab.call(function)

    def shell(self, host: str, command: str) -> subprocess.CompletedProcess[str]:
        return self.lab.exec(host, command, check=False, timeout=480)

    def path(self, host: str, path: str) -> Path:
        """Follows the links of the host, such as those of ``data_dir``, inside the host."""
        root = result = self.lab.root_of(host)
        for part in Path(path).parts[1:]:
            result /= part
            if result.is_symlink() and result.readlink().is_absolute():
                result = root / result.readlink().relative_to("/")
        return result


Place = Local | InLab

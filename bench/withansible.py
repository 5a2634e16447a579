"""Compares Redkeep and Ansible: the time to deploy a 3+3 Cluster over SSH, and to run again without changes.

Uses six hosts of the test lab (Debian 12 with Redis 7.0 installed, behind NAT in two clouds). Both tools deploy the
same Cluster and are timed from a cold start. They alternate, so that other load affects both equally. Needs root.

    python bench/withansible.py                 both tools: a first run, then runs that change nothing
    python bench/withansible.py --rtt 40        with 40 ms of round trip between operator and hosts
    python bench/withansible.py --only redkeep --tls
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import venv
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))

from tests.lab.errors import LabUnavailable
from tests.lab.lab import Lab

HOSTS = ("a11", "a12", "a13", "b14", "b15", "b16")
PLAYBOOK = Path(__file__).with_name("playbook")
ANSIBLE = "ansible-core>=2.16"
#: Redkeep's maximum seconds for the first run, and for a run that changes nothing.
GOALS = (4.5, 0.5)

#: Removes what either tool left on a host, and stops the distribution's server, which would occupy the port.
RESET = (
    "systemctl disable --now -q redis-server 'redkeep-*' shop-6379 2>/dev/null; "
    "for u in /etc/systemd/system/redkeep-*.service /etc/systemd/system/shop-*.service; do "
    '[ -e "$u" ] && systemctl disable --now -q "${u##*/}"; done; '
    "rm -rf /etc/systemd/system/redkeep-* /etc/systemd/system/shop-* /etc/systemd/system/*.wants/redkeep-* "
    "/var/lib/redkeep /var/lib/shop /etc/sysctl.d/90-* /etc/tmpfiles.d/redkeep.conf /etc/tmpfiles.d/shop.conf; "
    "userdel redkeep 2>/dev/null; userdel shop 2>/dev/null; echo 0 >/proc/sys/vm/overcommit_memory; "
    "systemctl daemon-reload; systemctl reset-failed; true"
)


@dataclass
class Tool:
    """A deployment tool: its command, and the seconds of its first runs and of its runs that change nothing."""

    name: str
    command: Callable[[], Sequence[str]]
    folder: Path
    unchanged_marker: str
    password: Callable[[], str]
    environment: dict[str, str] = field(default_factory=dict)
    first: list[float] = field(default_factory=list)
    unchanged: list[float] = field(default_factory=list)

    def run(self, lab: Lab, *, unchanged: bool = False) -> float:
        """Returns the duration in seconds. With ``unchanged``, fails if the run changes anything."""
        begun = time.monotonic()
        result = lab.run(self.command(), cwd=self.folder, env={**os.environ, **self.environment}, timeout=300)
        seconds = time.monotonic() - begun
        if result.returncode:
            raise SystemExit(f"{self.name} failed:\n{result.stdout[-3000:]}\n{result.stderr[-3000:]}")
        if unchanged and self.unchanged_marker not in result.stdout:
            raise SystemExit(f"{self.name} changed something:\n{result.stdout[-3000:]}")
        return seconds


def redkeep(lab: Lab, folder: Path, *, tls: bool) -> Tool:
    folder.mkdir()
    home = folder / "home"
    (home / ".ssh").mkdir(parents=True, mode=0o700)
    shutil.copy(lab.ssh.key, home / ".ssh/id_ed25519")
    shutil.copy(lab.ssh.known_hosts, home / ".ssh/known_hosts")
    hosts = "".join(
        f"  - {{name: {h.name}, ssh: {h.ssh}, private: {h.private}, public: {h.public}, zone: {h.cloud}/{h.name}}}\n"
        for h in lab.hosts.values()
    )
    (folder / "redkeep.yaml").write_text(
        "name: shop\nmode: cluster\nengine: {flavor: redis, source: package}\nshards: 3\nreplicas: 1\n"
        f"clients: public\nfailover: fast\ntls: {'true' if tls else 'false'}\naccept_risk: true\nhosts:\n{hosts}"
    )

    def password() -> str:
        passwords = json.loads((folder / ".redkeep/shop/secrets.json").read_text())["passwords"]
        return str(passwords["admin"])

    program = str(Path(sys.executable).with_name("redkeep"))
    return Tool(
        "redkeep", lambda: [program, "apply", "--yes"], folder, "nothing to do", password, {"HOME": str(home)}
    )


def ansible(lab: Lab, folder: Path, program: Path) -> Tool:
    folder.mkdir()
    shutil.copytree(PLAYBOOK, folder, dirs_exist_ok=True)
    lines = "".join(f"{h.name} ansible_host={h.public} private={h.private}\n" for h in lab.hosts.values())
    (folder / "hosts.ini").write_text(
        f"[redis]\n{lines}[redis:vars]\nansible_user=root\nansible_python_interpreter=/usr/bin/python3\n"
        "app_password=app-password\nadmin_password=admin-password\nreplication_password=replication-password\n"
    )
    (folder / "ansible.cfg").write_text(
        "[defaults]\ninventory = hosts.ini\nforks = 6\n[ssh_connection]\npipelining = True\n"
        f"ssh_args = -F {lab.ssh.config} -o ControlMaster=auto -o ControlPersist=60s\n"
    )
    environment = {
        "ANSIBLE_CONFIG": str(folder / "ansible.cfg"),
        "ANSIBLE_HOME": str(folder / "home"),
        "ANSIBLE_SSH_CONTROL_PATH_DIR": tempfile.mkdtemp(prefix="cp-"),
    }
    return Tool(
        "ansible",
        lambda: [str(program), "site.yml"],
        folder,
        "unchanged: yes",
        lambda: "admin-password",
        environment,
    )


def ansible_program() -> Path:
    """Returns the path of ansible-playbook. The first call installs it into a cached virtual environment."""
    cache = Path(os.environ.get("XDG_CACHE_HOME", "~/.cache")).expanduser() / "redkeep-bench/ansible"
    program = cache / "bin/ansible-playbook"
    if not program.exists():
        print(f"installing {ANSIBLE} into {cache}")
        venv.create(cache, with_pip=True, clear=True)
        subprocess.run([cache / "bin/pip", "install", "--quiet", ANSIBLE], check=True)
    return program


def reset(lab: Lab, folder: Path) -> None:
    """Resets all hosts and Redkeep's local state."""
    shutil.rmtree(folder / ".redkeep", ignore_errors=True)
    with ThreadPoolExecutor(len(lab.hosts)) as pool:
        list(pool.map(lambda name: lab.exec(name, RESET, check=False), lab.hosts))
    time.sleep(1)


def wait_until_ready(lab: Lab, tool: Tool, *, tls: bool) -> None:
    """Waits until six nodes report ok and three replicas are in sync. Prints how much earlier the tool had finished."""
    tls_options = "--tls --cacert /var/lib/redkeep/shop/tls/ca.crt" if tls else ""
    cli = f"redis-cli -h 127.0.0.1 {tls_options} --user redkeep --pass '{tool.password()}' --no-auth-warning"
    begun = time.monotonic()
    while True:
        outputs = [
            lab.exec(name, f"{cli} cluster info; {cli} role; {cli} cluster nodes", check=False).stdout
            for name in lab.hosts
        ]
        all_ok = all("cluster_state:ok" in t and "cluster_slots_assigned:16384" in t for t in outputs)
        linked = sum("slave" in t and "\nconnected\n" in t for t in outputs)
        waited = time.monotonic() - begun
        if (
            all_ok
            and linked == len(lab.hosts) // 2
            and all(t.count("@16379") == len(lab.hosts) for t in outputs)
        ):
            break
        if waited > 60:
            raise SystemExit(f"{tool.name}: the six nodes did not form a Cluster:\n{outputs[0]}")
        time.sleep(0.1)
    if waited > 2:
        print(f"{tool.name} finished {waited:.1f} s before the Cluster was ready")


def measure(lab: Lab, tools: Sequence[Tool], *, rounds: int, again: int, tls: bool) -> None:
    for number in range(rounds):
        for tool in tools:
            reset(lab, tool.folder)
            tool.first.append(tool.run(lab))
            wait_until_ready(lab, tool, tls=tls)
            tool.unchanged += [tool.run(lab, unchanged=True) for _ in range(again)]
            print(
                f"round {number + 1}  {tool.name:8} first {tool.first[-1]:6.2f} s   unchanged "
                + " ".join(f"{s:.2f}" for s in tool.unchanged[-again:]),
                flush=True,
            )


def report(tools: Sequence[Tool]) -> bool:
    median = statistics.median
    for tool in tools:
        print(f"{tool.name:8} first {median(tool.first):6.2f} s   unchanged {median(tool.unchanged):6.2f} s")
    ours = tools[0]
    for other in tools[1:]:
        first = median(b / a for a, b in zip(ours.first, other.first, strict=True))
        print(
            f"{other.name} / {ours.name}   first {first:.1f}   "
            f"unchanged {median(other.unchanged) / median(ours.unchanged):.1f}"
        )
    print(f"goals    first {GOALS[0]:6.2f} s   unchanged {GOALS[1]:6.2f} s")
    return median(ours.first) <= GOALS[0] and median(ours.unchanged) <= GOALS[1]


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--again", type=int, default=5, help="unchanged runs in a round")
    parser.add_argument("--rtt", type=float, default=0, help="milliseconds between operator and hosts")
    parser.add_argument("--only", choices=("redkeep",), help="do not run Ansible")
    parser.add_argument("--tls", action="store_true", help="encrypt everything (Redkeep only)")
    arguments = parser.parse_args()
    if os.geteuid() != 0:
        print("not root: the lab's hosts cannot be started")
        return 0
    ansible_programs = [] if arguments.only or arguments.tls else [ansible_program()]
    try:
        lab = Lab(dict.fromkeys(HOSTS, "bookworm"), layers=["redis"])
    except LabUnavailable as error:
        print(f"no lab here: {error}")
        return 0
    with lab, tempfile.TemporaryDirectory(prefix="redkeep-bench-") as name:
        folder = Path(name)
        tools = [
            redkeep(lab, folder / "redkeep", tls=arguments.tls),
            *(ansible(lab, folder / "ansible", program) for program in ansible_programs),
        ]
        if arguments.rtt:
            lab.network.delay(arguments.rtt)
        before = os.getloadavg()[0]
        measure(lab, tools, rounds=arguments.rounds, again=arguments.again, tls=arguments.tls)
        goals_met = report(tools)
        print(
            f"load of the machine: {before:.1f} before, {os.getloadavg()[0]:.1f} after, {os.cpu_count()} cores"
        )
    return 0 if goals_met or arguments.rtt or arguments.tls else 3  # make bench tells this from a failure


if __name__ == "__main__":
    sys.exit(main())

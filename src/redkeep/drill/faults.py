"""Shell scripts that cause and undo faults. The longer ones are in ``faults.sh``.

Before a fault is caused, a timer on the host is set to undo it. So the fault ends even if Redkeep is killed or loses
its connection.
"""

from __future__ import annotations

import ipaddress
import shlex
from collections.abc import Iterable, Sequence

from redkeep.hosts.detach import detached
from redkeep.hostscripts import invocation, script
from redkeep.model.values import Value

#: The undo timer on the host fires this number of seconds after the planned end of the fault.
GRACE_S = 15


class FaultScripts(Value):
    """Two scripts. ``cause`` exits with an error if it cannot cause the fault. ``undo`` is empty if none is needed."""

    cause: str
    undo: str = ""


def cause_script(fault: FaultScripts, *, name: str, seconds: float, systemd: bool, folder: str) -> str:
    """Returns a script that sets the undo timer and then causes the fault, which should last ``seconds``.

    ``name`` is a unique name for the timer. ``folder`` is Redkeep's base folder on the host.
    """
    # With this record, redkeep check does not report the fault as a crash (hosts/logs/pastevents.py).
    record = f'{{ echo "$(date +%s) {int(seconds)}" >>{shlex.quote(folder)}/drills; }} 2>/dev/null || true'
    if not fault.undo:
        return f"set -e\n{fault.cause}\n{record}"
    undo = fault.undo if systemd else f"{fault.undo}\nrm -f {_pid_file(folder, name)}"
    timer = detached("sh", "-c", undo, systemd=systemd, unit=name, delay_s=int(seconds) + GRACE_S)
    if not systemd:
        timer += f"\necho $! >{_pid_file(folder, name)}"
    return f"set -e\n{timer}\n{fault.cause}\n{record}"


def undo_script(fault: FaultScripts, *, name: str, systemd: bool, folder: str, finished: bool = True) -> str:
    """Returns a script that undoes the fault and cancels the timer. The script is idempotent.

    If ``finished`` is false, the script ``cause`` might still be running. Then the timer stays, and undoes the fault
    again later.
    """
    if not finished:
        return fault.undo
    pid_file = _pid_file(folder, name)
    cancel_timer = (
        f"systemctl stop {name}.timer 2>/dev/null || true"
        if systemd
        else f'[ ! -e {pid_file} ] || {{ kill -- -"$(cat {pid_file})" 2>/dev/null || true; rm -f {pid_file}; }}'
    )
    return f"{fault.undo}\n{cancel_timer}"


def _pid_file(folder: str, name: str) -> str:
    return shlex.quote(f"{folder}/{name}.pid")


class Process(Value):
    """A server process, identified by PID and working directory, because PIDs are reused."""

    pid: int
    folder: str

    @property
    def identity_test(self) -> str:
        """A shell test that fails if the PID no longer belongs to this server."""
        return f"[ /proc/{self.pid}/cwd -ef {shlex.quote(self.folder)} ]"


def kill(processes: Sequence[Process]) -> FaultScripts:
    checks = "\n".join(p.identity_test for p in processes)
    return FaultScripts(f"{checks}\nkill -KILL {' '.join(str(p.pid) for p in processes)}")


def hang(process: Process) -> FaultScripts:
    undo = f"{process.identity_test} && kill -CONT {process.pid} || true"
    return FaultScripts(f"{process.identity_test}\nkill -STOP {process.pid}", undo)


def _call(*words: object) -> str:
    """Returns a script that calls a function of ``faults.sh``. ``words`` are the function's name and arguments."""
    return f"{script('drill/faults')}\n{shlex.join(map(str, words))}"


def host_loss(processes: Sequence[Process], *, name: str, ssh_port: int) -> FaultScripts:
    """Simulates a lost host: blocks all traffic except SSH, then kills the servers. Peers see no TCP reset."""
    table = name.replace("-", "_")
    return FaultScripts(f"{_call('cut_off', table, ssh_port)}\n{kill(processes).cause}", _delete_table(table))


def partition(others: Iterable[str], ports: Iterable[int], *, name: str) -> FaultScripts:
    """Blocks traffic between the servers on this host and those at the addresses in ``others``."""
    table = name.replace("-", "_")
    families: dict[str, list[str]] = {}
    for address in sorted(map(ipaddress.ip_address, others), key=str):
        families.setdefault("ip" if address.version == 4 else "ip6", []).append(str(address))
    words = [word for family, addresses in families.items() for word in (family, ", ".join(addresses))]
    port_list = ", ".join(map(str, sorted(set(ports))))
    return FaultScripts(_call("partition", table, port_list, *words), _delete_table(table))


def _delete_table(table: str) -> str:
    return f"nft delete table inet {table} 2>/dev/null || true"


def full_disk(folder: str, *, name: str, user: str) -> FaultScripts:
    """Fills all space that the servers' ``user`` can use in the data ``folder``."""
    file = f"{folder}/{name}.fill"
    path = shlex.quote(file)
    return FaultScripts(_call("full_disk", folder, file, user), f"rm -f {path} {path}.rest")


SLOW_WRITES_PER_SECOND = 10
#: Prefix of a script's message if the host does not support the fault.
REFUSED = "refused: "


def slow_disk(processes: Sequence[Process], units: Sequence[str], folder: str, *, name: str) -> FaultScripts:
    """Slows down the disk writes of the servers. ``units`` are their systemd units, if the host has systemd."""
    pids = " ".join(str(p.pid) for p in processes)
    slow = _call("slow_disk", name, SLOW_WRITES_PER_SECOND, folder, pids, " ".join(units))
    undo = invocation("drill/undoslowdisk", *units, GROUP_NAME=name)
    checks = "\n".join(p.identity_test for p in processes)
    return FaultScripts(f"{checks}\n{slow}", undo)

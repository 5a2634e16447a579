"""The programs that Redkeep's scripts need on a host, and the command that installs the missing ones."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping

from redkeep.hosts.base import Host
from redkeep.messages import joined, tr, trn
from redkeep.messages.lists import listed
from redkeep.model.finding import Finding, Severity
from redkeep.model.values import Value

_COREUTILS = (
    "base64", "basename", "cat", "chmod", "chown", "cp", "cut", "date", "dd", "df", "dirname", "du", "env", "fold",
    "head", "id", "ln", "ls", "mkdir", "mkfifo", "mktemp", "mv", "nproc", "od", "paste", "readlink", "rm", "rmdir", "seq",
    "sha256sum", "sleep", "sort", "stat", "sync", "tail", "tee", "timeout", "touch", "tr", "truncate", "uname", "uniq", "wc",
)  # fmt: skip

#: What the programs are for -> the programs. tests/unit/hostscripts/test_programs.py compares it with the scripts.
NEEDED = {
    tr("every deployment"): (*_COREUTILS, "bash", "find", "flock", "grep", "gzip", "sed", "tar"),
    tr("servers without systemd"): ("setsid",),
    tr("servers under systemd"): ("journalctl", "systemctl", "systemd-run"),
    tr("the servers' own user"): ("setpriv",),
    tr("creating the servers' user"): ("useradd",),
    tr("the kernel's settings"): ("sysctl",),
    tr("Redkeep's firewall"): ("nft",),
    "backups": ("awk", "cmp", "xargs"),
    tr("backups by SFTP"): ("sftp", "ssh", "ssh-keygen"),
    tr("backups with TLS"): ("openssl",),
    "alerts.heartbeat": ("curl",),
    tr("the append-only file"): ("awk",),
    "data_dir": ("mountpoint",),
    tr("taking over servers"): ("awk", "setsid", "ss", "xargs"),
    tr("redkeep check and redkeep watch"): ("awk",),
}

#: Program -> its package with apt, and with dnf or yum. Other programs are in a package of their own name.
_PACKAGES = {
    **dict.fromkeys(_COREUTILS, ("coreutils", "coreutils")),
    **dict.fromkeys(("flock", "mountpoint", "setpriv", "setsid"), ("util-linux", "util-linux")),
    **dict.fromkeys(("journalctl", "systemctl", "systemd-run"), ("systemd", "systemd")),
    **dict.fromkeys(("find", "xargs"), ("findutils", "findutils")),
    **dict.fromkeys(("sftp", "ssh", "ssh-keygen"), ("openssh-client", "openssh-clients")),
    "awk": ("gawk", "gawk"),
    "cmp": ("diffutils", "diffutils"),
    "nft": ("nftables", "nftables"),
    "sysctl": ("procps", "procps-ng"),
    "ss": ("iproute2", "iproute"),
    "useradd": ("passwd", "shadow-utils"),
}
_MANAGERS = ("apt-get", "dnf", "yum")
#: Every system has these packages. If one of their programs is missing, the system is damaged, and its owner must look.
_BASE_PACKAGES = frozenset(("bash", "coreutils", "grep", "sed", "systemd", "util-linux"))


class Missing(Value):
    """The programs that a host lacks."""

    host: str
    #: program -> what it is for, a key of ``NEEDED``
    programs: Mapping[str, str]
    #: the package manager's program; empty if the host has none that Redkeep knows
    manager: str

    @property
    def packages(self) -> tuple[str, ...]:
        column = 0 if self.manager == "apt-get" else 1
        return tuple(dict.fromkeys(_PACKAGES.get(tool, (tool, tool))[column] for tool in self.programs))

    @property
    def is_installable(self) -> bool:
        return bool(self.manager) and _BASE_PACKAGES.isdisjoint(self.packages)

    def finding(self, severity: Severity) -> Finding:
        packages = " ".join(self.packages)
        # The package can be installed although its program is gone.
        commands = {
            "apt-get": f"apt-get update && apt-get install -y --reinstall {packages}",
            "dnf": f"dnf install -y {packages} && dnf reinstall -y {packages}",
            "yum": f"yum install -y {packages} && yum reinstall -y {packages}",
        }
        reasons = dict.fromkeys(self.programs.values())
        return Finding(
            rule="preflight-tools",
            severity=severity,
            subject=self.host,
            evidence=trn(
                "{host} lacks the program {names}",
                "{host} lacks the programs {names}",
                len(self.programs),
                host=self.host,
                names=listed(self.programs, len(self.programs)),
            ),
            why=tr("needed for {purposes}", purposes=joined(tr(", and for "), map(tr, reasons))),
            fix=tr("run as root on that host: {command}", command=commands[self.manager])
            if self.manager
            else tr("install on that host: {packages}", packages=packages),
        )


async def missing_tools(host: Host, purposes: Iterable[str]) -> Missing | None:
    """``purposes`` are keys of ``NEEDED``. Of two that need a program, the first counts. Raises ``HostError``."""
    wanted: dict[str, str] = {}
    for purpose in purposes:
        wanted |= {tool: purpose for tool in NEEDED[purpose] if tool not in wanted}
    script = f'for t in {shlex.join([*wanted, *_MANAGERS])}; do command -v "$t" >/dev/null || echo "$t"; done'
    absent = (
        await host.run(script, title=tr("looking for the programs that Redkeep needs"), brief=True)
    ).stdout.split()
    programs = {tool: purpose for tool, purpose in wanted.items() if tool in absent}
    manager = next((name for name in _MANAGERS if name not in absent), "")
    return Missing(host.name, programs, manager) if programs else None

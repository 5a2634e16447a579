"""One sign of a break-in, and what each kind of sign means."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from redkeep.model.finding import Severity
from redkeep.rescue.disk.tree import text_of

_REINSTALL = "do not repair this system: take the data out (redkeep rescue extract), and start on a fresh one"
_DROPPERS = "published droppers through Redis"
_RANSOM = "Somebody deleted or copied the data and wants money. Paying rarely brings it back; look for dumps and snapshots."
_ANTIREZ = "antirez, A few things about Redis security (2015)"

#: Rule -> severity, explanation, source.
RULES: dict[str, tuple[Severity, str, str]] = {
    "cron": (
        "error",
        "A line of cron that fetches a script and runs it brings the intruder back every few minutes.",
        "crontab(5)",
    ),
    "container": (
        "error",
        "A container that has the whole disk of its host and runs commands there is root on the host.",
        "Docker documentation, Docker daemon attack surface",
    ),
    "docker-api": (
        "warning",
        "Anybody who reaches the port can start a container that is root on this host.",
        "Docker documentation, Protect the Docker daemon socket",
    ),
    "empty-password": ("warning", "Anyone can log in to this account without a password.", "shadow(5)"),
    "immutable": (
        "warning",
        "Intruders set this so that what they wrote cannot be removed; some hardening guides do it as well.",
        f"chattr(1); {_DROPPERS} lock crontabs and authorized_keys",
    ),
    "kernel-module": (
        "info",
        "The kernel loads this module at each start. A module can hide processes and files.",
        "modules-load.d(5)",
    ),
    "key": ("info", "Check that the key is yours.", "sshd(8)"),
    "key-by-redis": ("error", "Somebody let Redis save its data there, to put a key into it.", _ANTIREZ),
    "key-file": (
        "info",
        "sshd accepts SSH keys from a second place, where an owner does not look for them.",
        "sshd_config(5)",
    ),
    "login-program": ("info", "This program runs at logins, and can be given the passwords.", "pam_exec(8)"),
    "open-redis": (
        "warning",
        "Anybody who reaches the port can write files as the server's user.",
        "Redis documentation, Security",
    ),
    "preload": (
        "error",
        "A preloaded library runs inside other programs, and can hide processes and files from ps, top and ls.",
        "ld.so(8); Trend Micro and Alibaba Cloud on rootkits of miners",
    ),
    "program-in-tmp": (
        "warning",
        "Droppers put their programs there; so do some installers.",
        f"{_DROPPERS} unpack to /tmp and /var/tmp",
    ),
    "ransom": ("error", _RANSOM, "published attacks on open databases"),
    "redis-data": (
        "error",
        "Intruders write such values into an open Redis, to have them saved as a crontab or SSH key, or as a note.",
        "the value has only lines for cron or sshd, or is a ransom note in an emptied database",
    ),
    "redis-text": (
        "info",
        "Look at this value: articles, settings and accounts have such texts, and so do an intruder's keys.",
        "the value has a cron line, a download into a shell, an SSH key, or words of a ransom note",
    ),
    "redis-dir": (
        "error",
        "Redis saves its data there, so that cron or sshd takes orders from it.",
        _DROPPERS,
    ),
    "redis-file": (
        "error",
        "Somebody told an open Redis to save its data there, so that cron or sshd would take orders from it.",
        _ANTIREZ,
    ),
    "redis-flush": (
        "warning",
        "Worms flush before they write their keys; so do applications. What was before it is still in the file.",
        _DROPPERS,
    ),
    "redis-module": (
        "error",
        "Redis runs this library. Intruders send one by replication, and it runs commands for them.",
        _DROPPERS,
    ),
    "redis-primary": (
        "warning",
        "It copies its data from a server on the internet, and loads what that server sends. Is it yours?",
        _DROPPERS,
    ),
    "root-user": ("error", "A second user with UID 0 is root under another name.", "passwd(5)"),
    "own-service": (
        "info",
        "Check that this service is yours: it was set up on this host, and starts a program in a system directory.",
        "systemd.unit(5)",
    ),
    "service": (
        "error",
        "It fetches its program, or starts one from a place where no package puts programs.",
        "systemd.service(5)",
    ),
    "startup": (
        "error",
        "It runs at each start or login. It downloads a program, or starts one from a public directory.",
        "bash(1), rc.local",
    ),
    "sudo": (
        "info",
        "This account becomes root without a password. Some clouds set this up for their own account.",
        "sudoers(5)",
    ),
    "suid": (
        "error",
        "Any local user can use it to become root.",
        "GTFOBins; no distribution ships it so",
    ),
    "wiped-log": (
        "error",
        "Somebody removed the traces of who logged in and what was run.",
        f"{_DROPPERS} empty these",
    ),
}
_CONFIDENCE = {"error": "high", "warning": "medium", "info": "low"}


@dataclass(frozen=True)
class Sign:
    """``rule``: a key of ``RULES``, which supplies the default severity and explanation. ``path``: the affected file."""

    rule: str
    path: bytes
    evidence: str
    severity: Severity | None = None
    why: str = ""

    def as_json(self) -> dict[str, Any]:
        severity, why, source = RULES[self.rule]
        return {
            "rule": f"intrusion-{self.rule}",
            "severity": self.severity or severity,
            "subject": text_of(self.path),
            "evidence": self.evidence,
            "why": self.why or why,
            "fix": _REINSTALL,
            "confidence": _CONFIDENCE[self.severity or severity],
            "source": source,
        }

"""The kinds of signs of an intrusion that ``redkeep rescue`` finds on a disk, with their severity and explanation."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from redkeep.model.finding import Severity
from redkeep.rescue.disk.tree import text_of

_REINSTALL = "do not repair this system: copy the data (redkeep rescue extract), and install a new system"
_REDIS_MALWARE = "known malware that spreads through Redis"
_RANSOM = "An intruder deleted or copied the data and demands money. Paying rarely helps; look for dumps and snapshots."
_ANTIREZ = "antirez, A few things about Redis security (2015)"

#: The name of a rule -> its severity, its explanation, and the document or evidence that it is based on.
RULES: dict[str, tuple[Severity, str, str]] = {
    "cron": (
        "error",
        "A cron job that downloads and runs a script gives the intruder access again every few minutes.",
        "crontab(5)",
    ),
    "container": (
        "error",
        "A container that mounts the whole disk of its host can run commands as root on the host.",
        "Docker documentation, Docker daemon attack surface",
    ),
    "docker-api": (
        "warning",
        "Anyone who can connect to this port can start a container that has root access to this host.",
        "Docker documentation, Protect the Docker daemon socket",
    ),
    "empty-password": ("warning", "Anyone can log in to this account without a password.", "shadow(5)"),
    "immutable": (
        "warning",
        "Intruders set this flag to protect their files from removal. Some hardening guides also set it.",
        f"chattr(1); {_REDIS_MALWARE} locks crontabs and authorized_keys",
    ),
    "kernel-module": (
        "info",
        "The kernel loads this module at each start. A module can hide processes and files.",
        "modules-load.d(5)",
    ),
    "key": ("info", "Check that this SSH key is yours.", "sshd(8)"),
    "key-by-redis": (
        "error",
        "An intruder made Redis save its data to this file, to add an SSH key.",
        _ANTIREZ,
    ),
    "key-file": (
        "info",
        "sshd also accepts SSH keys from an unusual place, where they are easy to miss.",
        "sshd_config(5)",
    ),
    "key-known": ("error", "Known malware adds this SSH key, so that its author can log in.", _REDIS_MALWARE),
    "known-file": ("error", "Known malware creates a file at this path.", _REDIS_MALWARE),
    "known-name": (
        "error",
        "A miner uses the host's processors for an intruder. A rootkit hides it.",
        _REDIS_MALWARE,
    ),
    "login-program": (
        "info",
        "This program runs at each login, and might receive the passwords.",
        "pam_exec(8)",
    ),
    "open-redis": (
        "warning",
        "Anyone who can connect to this port can write files as the user that runs Redis.",
        "Redis documentation, Security",
    ),
    "preload": (
        "error",
        "A preloaded library runs inside other programs, and can hide processes and files from ps, top and ls.",
        "ld.so(8); Trend Micro and Alibaba Cloud on rootkits of miners",
    ),
    "program-in-tmp": (
        "warning",
        "Malware puts its programs in temporary directories. Some installers do, too.",
        f"{_REDIS_MALWARE} unpacks to /tmp and /var/tmp",
    ),
    "ransom": ("error", _RANSOM, "published attacks on open databases"),
    "redis-data": (
        "error",
        "Intruders write such values into an unprotected Redis: a ransom note, or text to be saved as a crontab or SSH key.",
        "the value has only lines for cron or sshd, or is a ransom note in an emptied database",
    ),
    "redis-text": (
        "info",
        "Check this value. An intruder might have written it, but applications also store such texts.",
        "the value has a cron line, a download piped to a shell, an SSH key, or words of a ransom note",
    ),
    "redis-dir": (
        "error",
        "Redis saves its data in this directory, so cron or sshd reads the values as commands or SSH keys.",
        _REDIS_MALWARE,
    ),
    "redis-file": (
        "error",
        "An intruder made Redis save its data to this file, so that cron or sshd reads the values as commands or SSH keys.",
        _ANTIREZ,
    ),
    "redis-flush": (
        "warning",
        "Malware deletes all keys before writing its own, but so do applications. The earlier data is still in the file.",
        _REDIS_MALWARE,
    ),
    "redis-module": (
        "error",
        "Redis loads this module. Intruders send modules through replication, and use them to run commands.",
        _REDIS_MALWARE,
    ),
    "redis-primary": (
        "warning",
        "Redis replicates from a server on the internet, and loads whatever it sends. Check that this server is yours.",
        _REDIS_MALWARE,
    ),
    "root-user": ("error", "A second user with UID 0 is root under another name.", "passwd(5)"),
    "own-service": (
        "info",
        "Check that this service is yours: it was set up on this host, and starts a program in a system directory.",
        "systemd.unit(5)",
    ),
    "service": (
        "error",
        "This service downloads its program, or starts one from a directory that packages do not use.",
        "systemd.service(5)",
    ),
    "startup": (
        "error",
        "This file runs at each boot or login. It downloads a program, or starts one from a world-writable directory.",
        "bash(1), rc.local",
    ),
    "sudo": (
        "info",
        "This account becomes root without a password. Some clouds set this up for their own account.",
        "sudoers(5)",
    ),
    "suid": (
        "error",
        "Any local user can use this program to become root.",
        "the list GTFOBins; no distribution sets this mode",
    ),
    "wiped-log": (
        "error",
        "An intruder removed the records of logins and commands.",
        f"{_REDIS_MALWARE} empties these files",
    ),
    "yara": ("error", "One of your YARA rules matches this file.", "the rules given with --yara"),
}
#: Severity -> how sure it is that an intruder caused the sign.
_CONFIDENCE = {"error": "high", "warning": "medium", "info": "low"}


@dataclass(frozen=True)
class Sign:
    """``rule`` is a key of ``RULES``, and ``path`` is the affected file.

    If ``severity`` or ``why`` is set, it replaces the severity or the explanation of the rule.
    """

    rule: str
    path: bytes
    evidence: str
    severity: Severity | None = None
    why: str = ""

    @property
    def effective_severity(self) -> Severity:
        return self.severity or RULES[self.rule][0]

    def as_json(self) -> dict[str, Any]:
        _, why, source = RULES[self.rule]
        return {
            "rule": f"intrusion-{self.rule}",
            "severity": self.effective_severity,
            "subject": text_of(self.path),
            "evidence": self.evidence,
            "why": self.why or why,
            "fix": _REINSTALL,
            "confidence": _CONFIDENCE[self.effective_severity],
            "source": source,
        }

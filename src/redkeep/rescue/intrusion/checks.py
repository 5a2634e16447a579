"""Runs all intrusion checks, and records what they do not cover."""

from __future__ import annotations

from typing import Any

from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.intrusion import autostart, openports, traces
from redkeep.rescue.intrusion.rules import RULES

_NOT_CHECKED = (
    "memory and running processes: they were lost when the host stopped",
    "programs are not compared with their packages, so a replaced sshd, PAM module or kernel module is not detected",
    "deleted files, and changes that are only in a file system journal",
    "web shells among the sites' own files; files of containers, except programs in their /tmp",
    "the contents of logs: only wiped logs are reported",
    "known malware; after extract: clamscan -ri BUNDLE/files, or yara -r RULES BUNDLE/files",
)


def signs(scan: DiskScan, document: dict[str, Any]) -> list[dict[str, Any]]:
    """Returns the signs of intrusion for the ``inspect`` document, most severe first."""
    users, services = document["system"]["users"], document["services"]
    detected = [
        *autostart.preload(scan, services, users),
        *autostart.commands(scan, services, users),
        *traces.accounts(scan, users),
        *traces.suid(scan),
        *traces.in_tmp(scan, document["containers"]),
        *openports.redis_files(document["redis"]["files"], document["redis"]["configurations"]),
        *openports.containers(document["containers"]),
        *openports.redis_configurations(document["redis"]["configurations"]),
        *traces.ransom_notes(scan, document["databases"]),
        *traces.wiped_logs(scan, users),
    ]
    detected += traces.immutable(scan, users, [s.path for s in detected])
    broken_into = any((s.severity or RULES[s.rule][0]) == "error" for s in detected)
    if any(s.rule != "redis-text" for s in detected):
        detected += traces.ssh_keys(scan, users)
    if broken_into:
        detected += autostart.own_services(scan, services)
    detected += openports.open_redis(document["redis"]["configurations"], broken_into)
    detected += openports.open_docker(scan, services, broken_into)
    detected += traces.system_settings(scan)
    scan.not_looked_at += _NOT_CHECKED
    scan.mark_to_extract(*dict.fromkeys(s.path for s in detected))
    # Remove duplicates, since two accounts may share a home directory.
    unique = {(s["rule"], s["subject"], s["evidence"]): s for s in (sign.as_json() for sign in detected)}
    order = ("error", "warning", "info")
    return sorted(unique.values(), key=lambda s: (order.index(s["severity"]), s["rule"], s["subject"]))

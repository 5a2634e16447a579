"""The parts of the status page that come from ``redkeep status`` and ``redkeep check``: hosts, backup and findings."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Any

from redkeep.model.advice import Run
from redkeep.model.grouping import by_key
from redkeep.watch.alerts.texts import Texts


def inventory(status: Mapping[str, Any], sentinels: int) -> dict[str, Any]:
    """Returns what ``web/overview.js`` shows. ``sentinels`` is the number that the deployment should have."""
    nodes = status["nodes"]
    roles = [node["role"] for node in nodes]
    hosts = by_key((node["host"], node) for node in nodes)
    backup = status.get("backup")
    return {
        "hosts": [
            {"name": host, "nodes": [{key: node[key] for key in ("name", "role", "link")} for node in own]}
            for host, own in hosts.items()
        ],
        # those that answer, and all
        "servers": [roles.count("primary") + roles.count("replica"), len(nodes) - sentinels],
        "sentinels": [roles.count("sentinel"), sentinels],
        "backup": backup
        and {"good": status["health"]["backups"] == "yes"}
        | {key: backup.get(key) for key in ("snapshot", "writes", "looked", "snapshot_known")},
    }


def card(finding: Mapping[str, Any], texts: Texts) -> dict[str, Any]:
    """Translates a finding. Its fix is a list of [text, commands]: commands in a row are copied together."""
    fix: list[list[str]] = []
    all_lines = texts.quoted(finding["fix"]).splitlines()
    for is_command, lines in groupby(all_lines, lambda line: line.startswith("  ")):
        if not is_command:
            fix.append(["\n".join(lines), ""])
        else:
            fix = fix or [["", ""]]
            fix[-1][1] = "\n".join(line.strip() for line in lines)
    evidence = texts.titled(texts.quoted(finding["subject"]), texts.quoted(finding["evidence"]))
    return {"title": texts.rule_summary(finding["rule"]), "text": evidence, "fix": fix, "effects": []}


def cards(findings: Sequence[Mapping[str, Any]], texts: Texts) -> list[dict[str, Any]]:
    """Returns a card for each rule with a root cause. It lists the findings that follow from it, without their fixes."""
    by_name = {f"{finding['rule']} {finding['subject']}": finding for finding in findings}

    def root_of(name: str) -> str:
        seen = {name}
        while (cause := by_name[name].get("cause")) in by_name and cause not in seen:
            seen.add(name := cause)
        return name

    result: dict[str, dict[str, Any]] = {}
    for finding in findings:
        name = f"{finding['rule']} {finding['subject']}"
        root = root_of(name)
        shown = result[root] = result.get(root) or card(by_name[root], texts)
        if finding is not by_name[root]:
            shown["effects"].append(card(finding, texts)["text"])
    return [_joined(same) for same in by_key((one["title"], one) for one in result.values()).values()]


def _joined(same: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Joins the cards of one rule. Commands with the same explanation share a box."""
    steps = by_key((text, commands) for one in same for text, commands in one["fix"])
    fix = [[text, "\n".join(filter(None, dict.fromkeys(commands)))] for text, commands in steps.items()]
    return {
        "title": same[0]["title"],
        "text": "\n".join(one["text"] for one in same),
        "fix": fix if len(same) > 1 else same[0]["fix"],
        "effects": [effect for one in same for effect in one["effects"]],
    }


def no_backup_card(texts: Texts) -> dict[str, Any]:
    return {
        "title": texts.tr("No backups are scheduled."),
        "text": texts.tr("Replicas are no backup: they repeat a mistake such as FLUSHALL at once."),
        "fix": [[texts.tr('Add the key "backup" to the deployment file, then run:'), Run("apply")]],
        "effects": [],
    }

"""Formats findings in 80 columns, the most urgent first. Text from servers is escaped."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import groupby
from typing import TYPE_CHECKING

from redkeep.cli.output import clean, wrapped
from redkeep.doctor.rules import URGENT
from redkeep.doctor.rules.notchecked import NOT_CHECKED
from redkeep.model.finding import Finding, listed

if TYPE_CHECKING:
    from redkeep.doctor.fix import FixResult
    from redkeep.doctor.repairs import MachineRepair, Repair
    from redkeep.doctor.rules import CheckResult

_TITLES = {"error": "ERRORS", "warning": "WARNINGS", "info": "GOOD TO KNOW"}
_LABEL = 6
_INDENT = " " * (4 + _LABEL)
#: Above this number of findings with the same rule and reason, only the evidence of the first is shown.
_MAX_SIMILAR = 3


def checked_text(checked: CheckResult) -> str:
    report = checked.report
    accepted = [f for f in report.findings if f.severity == "info" and f.why.startswith("Accepted: ")]
    has_outage = any(f.rule in URGENT and f.severity == "error" for f in report.findings)
    other_hosts = [name for name in checked.vantages if name != "here"]
    places = f"; reachability as seen from {clean(', '.join(checked.vantages))}" if other_hosts else ""
    nodes = f"{checked.servers} server{'s' * (checked.servers != 1)}"
    if checked.sentinels:
        nodes += f", {checked.sentinels} Sentinel{'s' * (checked.sentinels != 1)}"
    parts = [wrapped(f"{report.target}: {nodes}{places}", "", "    ")]
    for severity, group in groupby(report.findings, key=lambda f: f.severity):
        causes = [f for f in group if not f.cause and f.rule != NOT_CHECKED and f not in accepted]
        # while applications get errors, less urgent findings are only named
        less_urgent = [f for f in causes if has_outage and (f.rule not in URGENT or severity != "error")]
        shown = [f for f in causes if f not in less_urgent]
        parts += [f"\n{_TITLES[severity]}"] if shown else []
        last_why = ""
        for f in merge_findings(shown):
            parts.append("\n".join(_finding(f if f.why != last_why else replace(f, why=""))))
            last_why = f.why
            # Consequences are only listed: fixing the cause also fixes them.
            rules = Counter(o.rule for o in report.findings if o.cause == f"{f.rule} {f.subject}")
            if rules:
                effects = ", ".join(
                    rule if count == 1 else f"{rule} ({count})" for rule, count in rules.items()
                )
                parts.append(wrapped(f"this causes: {effects}", f"    {'also'.ljust(_LABEL)}", _INDENT))
        if less_urgent:
            names = ", ".join(dict.fromkeys(f.rule for f in less_urgent))
            parts.append(wrapped(f"{_LESS_URGENT[severity]}: {names}", "\n", "    "))
    unchecked = [
        f"{f.subject}: {f.evidence}" for f in report.findings if f.rule == NOT_CHECKED and not f.cause
    ]
    if unchecked and not has_outage:
        parts.append(wrapped(f"Not checked (details: --json): {'; '.join(unchecked)}", "\n", "    "))
    if accepted and not has_outage:
        names = ", ".join(dict.fromkeys(f.rule for f in accepted))
        parts.append(wrapped(f"Allowed by the deployment file (reasons: --json): {names}", "\n", "    "))
    if checked.suppressed:
        parts.append("\nSUPPRESSED by the deployment file")
        parts += [
            wrapped(f"{f.rule}  {f.subject}: {because}", "  ", "    ") for f, because in checked.suppressed
        ]
    if checked.needs_password and any("redis-cli " in part for part in parts):
        parts.append("\nBefore you run these commands: export REDISCLI_AUTH='your password'")
    parts.append(f"\n{_verdict(checked)}")
    return "\n".join(parts)


#: Titles for findings that are listed without details during an outage.
_LESS_URGENT = {
    "error": "To fix next (details: --json)",
    "warning": "Not urgent (details: --json)",
    "info": "Good to know",
}


def changes_text(before: CheckResult, now: CheckResult) -> str:
    """Lists new and resolved findings since the last check. Changed numbers in a finding do not count."""
    earlier, current = ([f for f in checked.report.findings if not f.cause] for checked in (before, now))
    new = [f for f in current if _key(f) not in set(map(_key, earlier))]
    resolved = [f for f in earlier if _key(f) not in set(map(_key, current))]
    news = f"{len(new)} new, {len(resolved)} gone. " if new or resolved else "no change. "
    lines = [with_time(news + _verdict(now))]
    lines += ["\n".join(_finding(f)) for f in merge_findings(new)]
    lines += [wrapped(f"gone: {f.rule}  {f.subject}", "  ", "    ") for f in resolved]
    return "\n".join(lines)


def _key(finding: Finding) -> tuple[str, str, str]:
    return finding.rule, finding.severity, finding.subject


def with_time(text: str) -> str:
    """Prefixes the text with the time of day."""
    return wrapped(f"{datetime.now().astimezone():%H:%M:%S}  {text}", "", " " * 10)


def merge_findings(findings: list[Finding]) -> list[Finding]:
    """Merges the findings of nodes with the same problem, and keeps the fix for the first node.

    Their values may differ: six servers that announce a wrong address are one mistake.
    """
    groups: dict[tuple[str, str, str], list[Finding]] = {}
    similar = Counter((f.rule, f.why) for f in findings)
    for f in findings:
        addresses = f.rule.startswith("announce-")
        separate = f.rule in URGENT and f.severity == "error" and not addresses
        many = similar[f.rule, f.why] > (1 if addresses else _MAX_SIMILAR) and not separate
        groups.setdefault((f.rule, "" if many else f.evidence, f.why), []).append(f)
    return [_merge_group(group) for group in groups.values()]


def _merge_group(group: list[Finding]) -> Finding:
    first = group[0]
    if len(group) == 1:
        return first
    names = listed(f.subject for f in group)
    same = all(f.fix == first.fix for f in group)
    others = "" if all(f.evidence == first.evidence for f in group) else "; the others are similar (--json)"
    return replace(
        first,
        subject=names,
        evidence=f"{first.evidence}{others}",
        fix=first.fix if same else f"{first.fix}\n(repeat for the others)",
    )


def _finding(finding: Finding) -> Iterator[str]:
    yield wrapped(f"{finding.rule}  {finding.subject}", "  ", "    ")
    for label, text in (("seen", finding.evidence), ("why", finding.why)):
        if text:  # a repeated reason is left empty
            yield wrapped(text, f"    {label.ljust(_LABEL)}", _INDENT)
    first = f"    {'fix'.ljust(_LABEL)}"
    for line in finding.fix.split("\n"):
        # a command stays one line, however long, so that it can be copied
        yield f"{first}{clean(line.strip())}" if line.startswith("  ") else wrapped(line, first, _INDENT)
        first = _INDENT


def _verdict(checked: CheckResult) -> str:
    causes = [f for f in checked.report.findings if not f.cause]
    counts = {s: len(merge_findings([f for f in causes if f.severity == s])) for s in ("error", "warning")}
    if not any(counts.values()):
        return "No errors, no warnings."
    words = [f"{n} {s}{'s' if n != 1 else ''}" for s, n in counts.items() if n]
    return f"{', '.join(words)}. For more about a finding: redkeep explain RULE"


def proposed_text(repairs: Sequence[Repair | MachineRepair]) -> str:
    """Formats the repairs that ``check --fix`` proposes."""
    lines = [f"REPAIRS ({len(repairs)})"]
    for repair in repairs:
        lines.append(wrapped(f"{repair.rule}  {repair.node}", "  ", "    "))
        for label, text in (("why", repair.why), ("run", repair.shown), ("saved", repair.keeps)):
            lines.append(wrapped(text, f"    {label.ljust(_LABEL)}", _INDENT))
    return "\n".join(lines)


def fixed_text(fixed: FixResult) -> str:
    """Formats the check after the repairs, and the number of findings that need a manual fix."""
    lines = [checked_text(fixed.checked), ""]
    if fixed.by_apply:
        lines.append("Redkeep manages this deployment: run redkeep apply to make it match the file.")
    elif fixed.steps:
        lines.append(f"{len(fixed.steps)} repair{'s' if len(fixed.steps) != 1 else ''} carried out.")
    else:
        lines.append("Nothing here can be fixed automatically.")
    if fixed.left:
        many = fixed.left != 1
        lines.append(
            f"{fixed.left} finding{'s are' if many else ' is'} left to fix by hand: "
            f"see the fix under {'each' if many else 'the'} finding."
        )
    return "\n".join(lines)

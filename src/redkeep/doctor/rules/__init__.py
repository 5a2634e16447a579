"""The doctor's rules: pure functions from what was seen to what is wrong. One file for each family of rules.

A new rule is a function in any file of this folder, a page ``pages/en/RULE.md`` and a test. Users write its name into their
deployment files, so it must not change::

    @rule("keepalive-off", "warning", needs=("config",))
    def keepalive_off(checkup: Checkup) -> Iterator[Found]:
        for node, view in checkup.servers:
            if node.setting("tcp-keepalive") == "0":  # None: it could not be read. ``needs`` reports that
                yield Found(
                    subject=node.name,
                    evidence="tcp-keepalive 0 (CONFIG GET)",
                    fix=set_and_keep(checkup, node, "tcp-keepalive", "60"),
                    safe=True,  # ``check --fix`` may do it
                )

The page says what the finding means: ``Found`` takes the first paragraph of "What it means".

``Checkup`` (model/checkup.py) has everything that was observed: nodes with their settings, connections, hosts, processes,
the deployment file. If something is missing there, add it to the survey (observe/discovery.py,
wire/examine.py). Rules do no I/O.
Many nodes with the same problem are one finding, with ``listed(...)``. If the deployment file can accept the risk, add the
reason to ``context.py``.

Its test (tests/live/test_rules_*.py) makes the mistake on real servers (tests/live/deployments.py has the usual
deployments), sees the finding, does what the finding says, and sees it gone::

    with running(binary, tmp_path / "a", "tcp-keepalive 0\\n") as server:
        found = doctor(server).only("keepalive-off")
        assert "tcp-keepalive 0" in found.evidence
        server.client().config_set("tcp-keepalive", 60)
        assert not doctor(server).of("keepalive-off")
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from fnmatch import fnmatchcase
from importlib import import_module
from pkgutil import iter_modules
from typing import TYPE_CHECKING, Any

from redkeep.doctor.rules.context import reason, with_causes
from redkeep.doctor.rules.registry import RULES, Found, Rule
from redkeep.doctor.rules.unchecked import NOT_CHECKED, unchecked
from redkeep.doctor.rules.words import meaning
from redkeep.errors import RedkeepError
from redkeep.model.checkup import Checkup
from redkeep.model.finding import Command, Finding, Report, fix_lines
from redkeep.model.values import Value

if TYPE_CHECKING:
    from redkeep.model.spec import Spec

for _module in iter_modules(__path__):  # each registers its rules
    import_module(f"{__name__}.{_module.name}")

#: Rules whose errors applications notice now, or that lose data now; the worst first. What will hurt later comes after them.
HURTS_NOW = (
    "signs-of-intrusion",
    "start-failed",
    "deployment-degraded",
    "address-changed",
    "host-down",
    "maxclients-reached",
    "server-refuses",
    "oom-killed",
    "data-flushed",
    "memory-full",
    "persistence-failing",
    "slots-uncovered",
    "wrong-primary",
    "node-failing",
    "cannot-load",
    "resync-loop",
    "replication-auth",
    "replication-broken",
    "evicting-jobs",
    "announce-loopback",
    "announce-unroutable",
    "certificate-expiring",
    "application-errors",
    "slow-commands",
)


#: About where servers run. What else keeps a failover from succeeding is listed before these.
PLACEMENT = ("no-replica", "sentinels-too-few", "colocated-replica", "host-majority", "zone-majority")


class Checked(Value):
    """``suppressed``: findings that the deployment file accepts by name, with its reason. ``vantages``: the places from
    which addresses were tested. ``failed``: hosts that the user named for that, and that could not be used."""

    report: Report
    servers: int
    sentinels: int
    suppressed: tuple[tuple[Finding, str], ...] = ()
    vantages: tuple[str, ...] = ("here",)
    failed: tuple[RedkeepError, ...] = ()

    def as_json(self) -> dict[str, Any]:
        return {
            "target": self.report.target,
            "findings": [f.as_json() for f in self.report.findings],
            "verdict": self.report.verdict,
            "suppressed": [f.as_json() | {"because": because} for f, because in self.suppressed],
            "nodes": {"servers": self.servers, "sentinels": self.sentinels},
            "vantages": list(self.vantages),
            "failed": [{"what": e.what, "where": e.where, "next": e.next} for e in self.failed],
        }


def judge(checkup: Checkup, accepts: Spec | None = None) -> Checked:
    """The findings of all rules, and what could not be checked.

    ``accepts`` is the file of a deployment that Redkeep did not make. It describes what there is, not what is wanted, so
    only findings that it suppresses by name are accepted.
    """
    spec = checkup.spec or accepts
    every = [f for rule in RULES.values() for f in _findings(rule, checkup)]
    every += unchecked(checkup, RULES.values())
    kept, suppressed = [], []
    for finding in with_causes(checkup, every):
        named = (s for s in (spec.suppress if spec else ()) if s.rule == finding.rule)
        if accepted := next((s for s in named if fnmatchcase(finding.subject, s.subject)), None):
            suppressed.append((finding, accepted.because))
        else:
            kept.append(finding)
    # nodes that did not answer are Sentinels if the other Sentinels list them
    listed = {w.address for _, v in checkup.sentinels for e in v.monitored for w in e.watched_sentinels}
    sentinels = sum(n.seen.role == "sentinel" if n.seen else n.address in listed for n in checkup.nodes)
    report = Report.of(checkup.target, kept, HURTS_NOW, PLACEMENT)
    servers = len(checkup.nodes) - sentinels
    return Checked(report, servers, sentinels, tuple(suppressed), tuple(checkup.vantages))


def _found(rule: Rule, checkup: Checkup) -> list[Found]:
    """A reply that one rule cannot read is reported as not checked, and does not stop the other rules."""
    try:
        return list(rule.check(checkup))
    except (ValueError, ArithmeticError, LookupError, TypeError, AttributeError) as error:
        said = f"unexpected reply of a server ({type(error).__name__}: {str(error)[:80]})"
        why = f"These rules did not look there: {rule.id}."
        fix = "if the server is healthy, please report this as a bug of Redkeep"
        return [Found("deployment", said, fix, why, severity="info", rule=NOT_CHECKED)]


def _findings(rule: Rule, checkup: Checkup) -> Iterator[Finding]:
    for found in _found(rule, checkup):
        severity = found.severity or rule.severity
        parts = (found.fix,) if isinstance(found.fix, str) else found.fix
        finding = Finding(
            found.rule or rule.id,
            severity,
            found.subject,
            found.evidence,
            found.why or meaning(found.rule or rule.id),
            fix_lines(parts),
            about=frozenset(map(str, found.about or (found.subject,))),
            changes=tuple(p for p in parts if isinstance(p, Command)) if found.safe else (),
        )
        accepted = found.accepted or reason(rule.id, checkup.spec)
        if accepted:
            finding = replace(finding, severity="info", why=f"Accepted: {accepted}. {finding.why}")
        yield finding


__all__ = ["RULES", "Checked", "Found", "judge"]

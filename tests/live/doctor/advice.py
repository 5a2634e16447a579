"""What holds for the fix of every rule. ``diagnosis.doctor`` asserts it for each check that a test runs."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from redkeep.doctor.rules import run_rules
from redkeep.model.advice import about
from redkeep.model.deploymentfile.load import load
from redkeep.model.doctor.checkup import Checkup
from redkeep.model.finding import Finding

_NOT_FOR_MANAGED = re.compile(r"redis-cli|REDISCLI_AUTH|\$\{?NEW|sed -i|>> \S+\.conf|TAKEOVER|ACL SETUSER")
#: A variable without ``:?`` or ``:+``.
_UNGUARDED = re.compile(r"\$(?:([A-Za-z_]\w*)|\{(\w+)(?!\w|:[?+]))")
_NEEDS_RIGHTS = re.compile(r"CONFIG (SET|GET)|REPLICAOF|SHUTDOWN|MODULE|DEBUG")
_NEW_LOGIN = re.compile(r"printf '(CONFIG SET requirepass|ACL SETUSER default resetpass)")


def assert_sound_advice(checkup: Checkup, findings: Sequence[Finding]) -> None:
    assert_no_empty_variables(findings)
    assert_order_works(findings)
    mode = (
        "cluster"
        if any(n.cluster for n in checkup.nodes)
        else "sentinel"
        if checkup.sentinels
        else "standalone"
    )
    as_managed = replace(checkup, spec=load(f"mode: {mode}\nhosts: [local]\n"), target="other.yaml")
    with about(Path("other.yaml")):
        assert_redkeep_commands(run_rules(as_managed).report.findings, "other.yaml")


def assert_no_empty_variables(findings: Sequence[Finding]) -> None:
    for finding in findings:
        script = "\n".join(finding.commands)
        assigned = set(re.findall(r"(?:\bfor|\bread -r) (\w+)|\b(\w+)=[/']", script))
        for match in _UNGUARDED.finditer(script):
            assert any((match[1] or match[2]) in names for names in assigned), (finding.rule, script)


def assert_order_works(findings: Sequence[Finding]) -> None:
    revoked = False
    for finding in findings:
        script = "\n".join(finding.commands)
        assert not (revoked and _NEEDS_RIGHTS.search(script)), [f.rule for f in findings]
        revoked |= bool(re.search(r"ACL SETUSER .* -(config|replicaof|shutdown)", script))
        if _NEW_LOGIN.search(script):
            logs_in_as_default = not re.search(r"--user (?!default )", script)
            assert finding.commands[-1].startswith("export REDISCLI_AUTH=") is logs_in_as_default, script


def assert_redkeep_commands(findings: Sequence[Finding], file: str) -> None:
    for finding in findings:
        assert not _NOT_FOR_MANAGED.search(finding.fix), (finding.rule, finding.fix)
        for command in finding.commands:
            if re.match(r"redkeep (?!explain|check)", command):
                assert f" -f {file}" in command or f" --into {file}" in command, (finding.rule, command)

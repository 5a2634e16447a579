"""Rules on the versions of Redis and Valkey."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from redkeep.doctor.rulehelpers.registry import Issue, rule
from redkeep.model.checkup import Checkup, Node
from redkeep.model.engine import Engine
from redkeep.model.finding import by_key, listed
from redkeep.model.process import Package
from redkeep.model.topology import NodeView
from redkeep.planning.analysis.lifecycle import (
    VULNERABILITIES,
    Vulnerability,
    end_of_distribution,
    end_of_fixes,
    is_distro_package,
)


@rule("version-end-of-life", "warning")
def version_end_of_life(checkup: Checkup) -> Iterator[Issue]:
    groups: dict[tuple[str, str, str], list[Node]] = defaultdict(list)
    for node, view in checkup.answering:
        problems = _problems(checkup, node, view)
        if problems:
            package = node.process.package if node.process else None
            accepted = ""
            if package and is_distro_package(package):
                problems, accepted = _after_patches(checkup, node, package, problems)
            evidence = f"{view.engine} (INFO server): {'; '.join(problems)}"
            groups[evidence, accepted, _upgrade_fix(view.engine, package)].append(node)
    for (evidence, accepted, fix), nodes in groups.items():
        yield Issue(listed(nodes), evidence, fix, accepted=accepted)


def _problems(checkup: Checkup, node: Node, view: NodeView) -> dict[str, Vulnerability | None]:
    """Returns the version's problems: description -> security flaw (``None`` for end of life)."""
    problems: dict[str, Vulnerability | None] = {}
    ended = end_of_fixes(view.engine)
    if ended and ended <= checkup.time.date():
        problems[f"no security fixes since {ended}"] = None
    visit = checkup.visit(node)
    has_tls = (node.setting("tls-port") or "0") != "0" or (visit is not None and visit.tls)
    for flaw in VULNERABILITIES:
        fix = flaw.fix(view.engine)
        if fix is not None and (has_tls or not flaw.tls):
            fixed = f"fixed in {fix}" if fix else "fixed in newer release series only"
            problems[f"{flaw.id}, {flaw.what}, is {fixed}"] = flaw
    return problems


def _after_patches(
    checkup: Checkup, node: Node, package: Package, problems: dict[str, Vulnerability | None]
) -> tuple[dict[str, Vulnerability | None], str]:
    """Adjusts the problems for a distribution's patches. Returns them with the reason to accept them, if any."""
    host = checkup.hosts.get(node.host)
    facts = host.live_facts if host else None
    ended = end_of_distribution(facts.system, facts.system_version) if facts else None
    if facts and ended and ended <= checkup.time.date():
        distribution = f"{facts.system} {facts.system_version} ended on {ended}"
        return {**problems, f"the distribution is no longer supported: {distribution}": None}, ""
    if package.fixes is None:
        return (
            problems,
            f"{package.name} {package.version} comes from the distribution, which backports security fixes",
        )
    open_flaws = {p: f for p, f in problems.items() if f and f.id not in package.fixes}
    if open_flaws:
        return {
            f"{p}, but is not in the changelog of {package.name} {package.version}": f
            for p, f in open_flaws.items()
        }, ""
    named = [f.id for f in problems.values() if f]
    proof = f", and its changelog names {listed(named)}" if named else ""
    return (
        problems,
        f"{package.name} {package.version} comes from the distribution, which provides fixes{proof}",
    )


def _upgrade_fix(engine: Engine, package: Package | None) -> str:
    order = "replicas first, then a switchover, the old primary last. Take a snapshot before you start"
    if package and is_distro_package(package):
        return (
            f"apt-get install --only-upgrade {package.name} (or dnf update) restarts the server at once. Take a snapshot, "
            "upgrade the replicas' hosts, do a switchover, then upgrade the old primary's host"
        )
    newer = (
        "a maintained release series of Valkey or Redis"
        if engine.flavor == "redis"
        else "the latest release of a maintained series"
    )
    meanwhile = (
        "for users that need no scripts: ACL SETUSER NAME -@scripting"
        if engine.version.major >= 6
        else "if you need no scripts, disable EVAL and EVALSHA with rename-command"
    )
    return f"upgrade to {newer}: {order}. Until then, {meanwhile}"


@rule("versions-mixed", "info")
def versions_mixed(checkup: Checkup) -> Iterator[Issue]:
    groups = by_key(
        (str(view.engine), node.name) for node, view in checkup.answering if view.role != "sentinel"
    )
    if len(groups) > 1:
        yield Issue(
            "deployment",
            "; ".join(f"{engine} on {listed(names)}" for engine, names in sorted(groups.items()))
            + " (INFO server)",
            "write engine: {source: bundled} into the deployment file, then: redkeep apply"
            if checkup.spec
            else "finish the upgrade: replicas first, then a switchover, the old primary last",
        )

"""Rules on the versions of Redis and Valkey."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.containerfixes import definition_of, recreation_advice
from redkeep.doctor.rulehelpers.migratedaway import is_migrated_away
from redkeep.install import bundled
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.engine.verdict import Verdict, judge
from redkeep.model.engine.versions import EngineRequest
from redkeep.model.grouping import by_key
from redkeep.model.topology import NodeView

_UPGRADE_ORDER = tr("replicas first; then make one of them the primary, and update the old primary last")


@rule("version-end-of-life", "warning")
def version_end_of_life(checkup: Checkup) -> Iterator[FindingDraft]:
    drafts = (
        (_draft(checkup, node, _verdict(checkup, node, view)), node) for node, view in checkup.answering
    )
    for draft, nodes in by_key((draft, node) for draft, node in drafts if draft).items():
        yield replace(draft, subject=listed(nodes))


def _verdict(checkup: Checkup, node: Node, view: NodeView) -> Verdict:
    visit, package = checkup.visit(node), node.process.package if node.process else None
    if package and node.process and node.process.is_replaced:
        package = package.of_older_program
    return judge(
        view.engine,
        tls=(node.setting("tls-port") or "0") != "0" or (visit is not None and visit.tls),
        cluster=view.cluster is not None or view.info.get("cluster_enabled") == "1",
        package=package,
        facts=checkup.facts_of(node),
        today=checkup.time.date(),
    )


def _draft(checkup: Checkup, node: Node, verdict: Verdict) -> FindingDraft | None:
    """Returns the finding without its subject."""
    engine, package, fix = verdict.engine, verdict.maintained, _upgrade_fix(checkup, verdict)
    if container := node.container:
        fix += tr(". Its image is {image}, in {where}", image=container.image, where=definition_of(container))
        fix += recreation_advice(node)
    if verdict.problems:
        return FindingDraft(
            "",
            tr("{engine} (INFO server): {problems}", engine=engine, problems=verdict.problems),
            fix,
            severity="error" if any(flaw.pre_auth for flaw in verdict.flaws) else None,
        )
    if not engine.is_known:
        fix = tr("read its release notes, or upgrade Redkeep")
        return FindingDraft(
            "", verdict.doubt, fix, why=tr("It can have flaws that Redkeep does not report."), severity="info"
        )
    if (
        package and package.fixes is None and verdict.unverified
    ):  # without its changelog, any flaw can be open
        return FindingDraft("", verdict.doubt, fix, severity="warning")
    if package and (verdict.patched or verdict.unverified):
        accepted = tr(
            "{name} comes from the distribution, which provides fixes{proof}",
            name=f"{package.name} {package.version}",
            proof=tr(", and its changelog lists {fixed}", fixed=listed(verdict.patched))
            if verdict.patched
            else "",
        )
        evidence = verdict.doubt or tr(
            "the original {engine} has known flaws (INFO server)", engine=engine.name
        )
        return FindingDraft("", evidence, fix, accepted=accepted)
    return None


def _upgrade_fix(checkup: Checkup, verdict: Verdict) -> str:
    if checkup.updates and checkup.updates.next == Run("update"):
        return Run("update")
    if verdict.maintained and not verdict.maintained.is_running and not checkup.spec:
        return tr("restart the servers: {order}", order=_UPGRADE_ORDER)
    if checkup.spec:
        return tr(
            "{advice}, then run {apply}. It upgrades one server at a time: {explain}",
            advice=verdict.advice,
            apply=Run("apply"),
            explain=Run("explain", "upgrade"),
        )
    if verdict.maintained:
        return tr(
            "apt-get install --only-upgrade {package} (or dnf update) restarts the server at once. "
            "Take a snapshot, upgrade the replicas' hosts, do a switchover, then upgrade the old primary's host",
            package=verdict.maintained.name,
        )
    newer = tr("the latest release of a maintained series")
    if verdict.fixed_release:
        newer = tr(
            "{flavor} {oldest} or newer",
            flavor=verdict.engine.flavor.capitalize(),
            oldest=verdict.fixed_release,
        )
    elif verdict.engine.flavor == "redis":
        newer = tr("a maintained release series of Valkey or Redis")
    return tr(
        "upgrade to {newer}: {order}. Take a snapshot before you start", newer=newer, order=_UPGRADE_ORDER
    )


@rule("fix-available", "warning")
def fix_available(checkup: Checkup) -> Iterator[FindingDraft]:
    """A release from Redkeep's own tables is in the finding on the flaws that it ends."""
    has_flaws = any(_verdict(checkup, node, view).flaws for node, view in checkup.answering)
    for fix in checkup.updates.fixes if checkup.updates else ():
        if not (fix.source == "table" and has_flaws):
            yield FindingDraft(fix.program, fix.text(checkup.time.timestamp()), fix.advice)


@rule("restart-due", "warning")
def restart_due(checkup: Checkup) -> Iterator[FindingDraft]:
    for restart in checkup.updates.restarts if checkup.updates else ():
        yield FindingDraft(listed(restart.nodes), restart.text, Run("update"), about=restart.nodes)
    if not checkup.updates and (nodes := [n for n in checkup.nodes if n.process and n.process.is_replaced]):
        evidence = tr("the program was replaced while it runs (/proc/PID/exe)")
        yield FindingDraft(listed(nodes), evidence, tr("restart the servers: {order}", order=_UPGRADE_ORDER))


@rule("reboot-due", "warning")
def reboot_due(checkup: Checkup) -> Iterator[FindingDraft]:
    if checkup.updates and (reboots := checkup.updates.reboots):
        evidence = tr(
            "an update of the system waits for a reboot ({files})",
            files=listed(dict.fromkeys(reboots.values())),
        )
        yield FindingDraft(listed(reboots), evidence, checkup.updates.reboot_command)


@rule("reboots-together", "warning")
def reboots_together(checkup: Checkup) -> Iterator[FindingDraft]:
    if together := checkup.reboots_together:
        yield FindingDraft(listed(together.hosts), together.text, together.advice)


@rule("versions-mixed", "info")
def versions_mixed(checkup: Checkup) -> Iterator[FindingDraft]:
    # A host's containers belong to different applications, unless one replicates another.
    related = [(n, v) for n, v in checkup.servers if not n.container or v.cluster or v.replicas or v.primary]
    groups = by_key(
        (str(view.engine), node.name) for node, view in related if not is_migrated_away(checkup, node)
    )
    if len(groups) > 1:
        versions = "; ".join(
            tr("{engine} on {nodes}", engine=engine, nodes=listed(names))
            for engine, names in sorted(groups.items())
        )
        fix = tr("finish the upgrade: {order}", order=_UPGRADE_ORDER)
        if checkup.spec:
            # Valkey cannot load the data of Redis 7.4 or later, so name the flavor.
            newest = max(
                (view.engine for _, view in checkup.servers), key=lambda e: (e.rdb_version, e.version)
            )
            ready = bundled.expected(EngineRequest(newest.flavor, "bundled"))
            engines = [view.engine for _, view in checkup.servers]
            if any(map(newest.misreads, engines)):
                newest = newest.mended
            fits = ready.version >= newest.version and all(map(ready.loads_from, engines))
            keys = "source: bundled" if fits else f"version: {newest.version}"
            line = f"engine: {{flavor: {newest.flavor}, {keys}}}"
            fix = tr("write `{line}` into the deployment file, then: {apply}", line=line, apply=Run("apply"))
        yield FindingDraft(tr("deployment"), tr("{versions} (INFO server)", versions=versions), fix)

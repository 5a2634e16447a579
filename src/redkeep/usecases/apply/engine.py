"""The engine in ``plan`` and ``apply``: keeps or chooses its source, and reports what speaks against it.

``install/choice.py`` compares the sources. ``planning/engine/record.py`` is what the hosts store.
"""

from __future__ import annotations

import asyncio
import re
from dataclasses import replace

from redkeep.errors import EngineError, RefusedError
from redkeep.install import choice, condaforge, rclone
from redkeep.install.choice import Situation
from redkeep.install.installation import SYSTEM_FOLDER, is_requested, other_sources_hint
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import EngineRequest
from redkeep.model.events import Emit, Note
from redkeep.model.finding import Finding
from redkeep.model.grouping import by_key
from redkeep.model.plan import Plan
from redkeep.model.updates.packageversions import series_of
from redkeep.planning.derive import State
from redkeep.planning.edits.unsafesettings import one_way_failover_risk, vulnerability_risk
from redkeep.planning.engine.option import Option
from redkeep.planning.engine.record import EngineRecord, completed
from redkeep.planning.takeover.ownprogram import needs_copy
from redkeep.planning.updates.packageflaws import installed_package_risk
from redkeep.run.observing import current_state, derived
from redkeep.run.session import Session
from redkeep.usecases.apply.moduleengine import engine_for_modules

#: The path of a server that Redkeep installed: its folder, flavor, version, and a digest or "official".
_OWN_SERVER = re.compile(r"/engines/((redis|valkey)-(\d+\.\d+\.\d+)-(\w+))/bin/[\w-]+$")
_KEPT = tr("unchanged since the last apply")


async def settle_engine(deployment: Session, state: State) -> State:
    """Adds the engine to the request, and observes again if that changes what the plan assumes."""
    exists = any(facts.started_folders for facts in state.observed.facts.values())
    option = await _option(deployment, state, situation_of(deployment, state), exists=exists)
    record = recorded = state.outline.engine_record
    if (
        exists
        and option.request.source == "repository"
        and option.coming
        and not (recorded and recorded.source == "repository")
    ):
        option = replace(option, request=replace(option.request, renews=True))
    # An existing deployment without a record needs none while the file's defaults describe it.
    if recorded or not exists or option.request != deployment.wanted_engine:
        record = EngineRecord.of(option.request)
    request = replace(state.request, engine=option, engine_record=record)
    expected = state.expected_engine if state.installed else option.engine or state.expected_engine
    if (option.request, expected, record) == (
        state.observation.engine_request,
        state.expected_engine,
        recorded,
    ):
        return replace(state, request=request)
    if not exists and state.installed and option.request == state.observation.engine_request:
        return derived(deployment, request, state.observation)  # only the record is new
    return await current_state(deployment, state, request=request)


def situation_of(deployment: Session, state: State) -> Situation:
    facts, observed = state.observed.facts, state.observed
    return Situation(
        {name: (deployment.fleet.hosts[name], facts[name]) for name in facts if state.desired.on(name)},
        state.tls.on,
        frozenset(observed.views[n.name].engine for n in state.desired.servers if n.name in observed.views),
        cluster=deployment.spec.mode == "cluster",
    )


async def _option(deployment: Session, state: State, situation: Situation, *, exists: bool) -> Option:
    wanted, given = deployment.wanted_engine, deployment.spec.engine.model_fields_set
    wanted = replace(wanted, needs_copy=needs_copy(state))
    record = (state.outline.engine_record or _record_from_servers(state, wanted)) if exists else None
    current = completed(wanted, given, record)
    flavor = wanted.flavor if "flavor" in given else current.flavor if exists else None
    if "source" in given:
        same = current.source == "repository" or (
            current.flavor == wanted.flavor and _is_release(current, wanted)
        )
        return await _examined(
            deployment, state, situation, current if same else wanted, tr("set in the deployment file")
        )
    if exists and flavor == current.flavor:
        kept = await _examined(deployment, state, situation, current, _KEPT)
        if _still_fits(kept, wanted):
            return kept
    # A deployment keeps its source where that has the new version. On this computer, no package is installed unasked.
    local = deployment.spec.is_local
    first = current.source if (exists or local) and current.source != "tarball" else ""
    requests = sorted(choice.candidates(wanted, flavor, record), key=lambda request: request.source != first)
    # Modules are tried with programs that the hosts have, or that need no installation.
    if first != "repository" and (local or deployment.spec.modules or (exists and flavor == current.flavor)):
        requests = [request for request in requests if request.source != "repository"]
    if deployment.spec.modules and not exists:
        option = await engine_for_modules(deployment, state, situation, requests)
    else:
        option = await choice.choose(situation, requests, avoid_flaws=not local, kept=first)
    if option.request.source == "bundled" and option.engine and not wanted.version and not local:
        # A newer Redkeep then brings fixes, but no new release series.
        series = f"{option.engine.version.major}.{option.engine.version.minor}"
        option = replace(option, request=replace(option.request, version=series))
    return option


def _is_release(current: EngineRequest, wanted: EngineRequest) -> bool:
    """Whether the recorded release of an official archive is what the file asks for. True for other sources."""
    return (
        not current.is_official
        or f"{current.version}.".startswith(f"{wanted.version}.")
        or not wanted.version
    )


def _still_fits(kept: Option, wanted: EngineRequest) -> bool:
    """Whether the deployment's source has the version in the file. An added host does not change that."""
    if kept.request.is_official:
        return _is_release(kept.request, wanted)
    if wanted.sha256:
        return False
    return bool(kept.engines) or (kept.request.is_packaged and not wanted.version)


async def _examined(
    deployment: Session, state: State, situation: Situation, request: EngineRequest, why: str
) -> Option:
    """Examines a request that the file or the record dictates. If packages are the obstacle, names a way out."""
    known = {name: server.engine for name, server in state.installed.items()}
    option = await choice.examine(
        situation, request, state.installed if request == state.observation.engine_request else None
    )
    # accept_risk is needed for few hosts, so it must not also accept a package that the user never chose.
    unchosen = why == _KEPT and request.source == "package" and known and not one_way_failover_risk(known)
    if unchosen and not option.obstacles and (risk := one_way_failover_risk(option.engines)):
        mixed = EngineError(risk.what, where=risk.where, next=other_sources_hint(request))
        option = replace(option, obstacles=(mixed,))
    is_way_back = request.has_revision and situation.running
    if not (request.source == "package" or is_way_back) or not option.obstacles:
        return replace(option, why=why)
    advice = tr("write {value}", value=await choice.line_without_packages(situation, request.flavor))
    if request.version and "source" in deployment.spec.engine.model_fields_set:
        advice = tr(
            "remove the key `source`, and Redkeep gets {version} elsewhere; or {advice}",
            version=request.version,
            advice=advice,
        )
    if is_way_back:  # no other source has a package's revision
        kept = f"{SYSTEM_FOLDER}/previous-{request.flavor}/bin/{request.flavor}-server"
        advice = tr(
            "write a version that the repository has. If you want the one from before the last update, write {value}",
            value=f"engine: {{flavor: {request.flavor}, source: binary, path: {kept}}}",
        )
    elif situation.running:
        advice += tr(
            " (apply then upgrades all servers, one at a time), or use a host with the system of the others"
        )
    obstacles = tuple(
        EngineError(e.what, where=e.where, next=e.next.replace(other_sources_hint(request), advice))
        for e in option.obstacles
    )
    return replace(option, obstacles=obstacles, why=why)


def _record_from_servers(state: State, wanted: EngineRequest) -> EngineRecord | None:
    """Tells the source from the paths of the running servers, for hosts without a record (``redkeep release``)."""
    records = set()
    has_repository = any(
        state.desired.hosts[name].layout.repository_record in facts.digests
        for name, facts in state.observed.facts.items()
        if name in state.desired.hosts
    )
    for view in state.observed.views.values():
        path, engine = view.info.get("executable", ""), view.engine
        own = _OWN_SERVER.search(path)
        if own and own[4] == "official":
            records.add(EngineRecord(engine.flavor, "tarball", own[3]))
        elif (
            own
            and wanted.source != "bundled"
            and any(own[1] in (p.folder, *p.former_folders) for p in condaforge.pinned("x86_64"))
        ):
            records.add(EngineRecord(engine.flavor, "bundled", own[3].rpartition(".")[0]))
        elif path == f"/usr/bin/{engine.server}" and has_repository:
            records.add(EngineRecord(engine.flavor, "repository", series_of(str(engine.version))))
        elif path == f"/usr/bin/{engine.server}":
            records.add(EngineRecord(engine.flavor, "package"))
        else:
            return None
    return records.pop() if len(records) == 1 else None


def with_chosen_engine(deployment: Session, state: State) -> Spec:
    """Returns the deployment file as if it named the engine that is used."""
    spec, keys = deployment.spec, state.observation.engine_request.as_dict("flavor", "source", "version")
    return spec.model_copy(update={"engine": spec.engine.model_copy(update=keys)})


def flaw_risk(deployment: Session, state: State) -> RefusedError | None:
    packages = state.request.engine.packages if state.request.engine else {}
    return installed_package_risk(state.desired, state.observed, packages) or vulnerability_risk(
        with_chosen_engine(deployment, state), state.expected_engine, tls=state.tls.on or bool(state.tls.goal)
    )


def mixed_versions_risk(deployment: Session, state: State) -> RefusedError | None:
    """Compares the engines that the servers' hosts have or will get."""
    expected = state.request.engine.engines if state.request.engine else {}
    engines = {**expected, **{host: server.engine for host, server in state.installed.items()}}
    server_hosts = {node.host for node in state.desired.servers}
    return one_way_failover_risk({host: e for host, e in engines.items() if host in server_hosts})


async def engine_findings(deployment: Session, state: State, plan: Plan) -> list[Finding]:
    """Returns why the plan's programs cannot be installed, and the known flaws of a new engine."""
    option = state.request.engine
    if option is None:
        return []
    findings = _repository_warnings(option)
    if not (plan or (option.obstacles and option.unreachable)):
        return findings
    request, engine = option.request, state.expected_engine
    if (
        request.source in ("bundled", "tarball")
        and not request.is_official
        and not is_requested(request, engine)
    ):
        findings.append(
            Finding(
                rule="preflight-engine",
                severity="error",
                subject=tr("engine"),
                evidence=tr(
                    "{request} was requested, but this source has {engine}", request=request, engine=engine
                ),
                why=tr("Redkeep installs only the version and flavor that the deployment file asks for"),
                fix=tr(
                    "write flavor: {flavor} and version: {version} (or omit version), or remove the key "
                    "`source`: Redkeep then builds the requested version",
                    flavor=engine.flavor,
                    version=engine.version,
                ),
            )
        )
    else:
        findings += [
            Finding("preflight-engine", "error", e.where, e.what, tr("nothing was changed"), e.next)
            for e in option.obstacles
        ]
    running = {str(view.engine) for view in state.observed.views.values()}
    if str(option.engine) not in running or any(step.action == "install-engine" for step in plan):
        findings += flaw_findings(option, runs_already=str(option.engine) in running)
    return findings + await _rclone_findings(deployment, state)


def _repository_warnings(option: Option) -> list[Finding]:
    errors = (error for error in option.unreachable.values() if error not in option.obstacles)
    return [
        Finding(
            "preflight-engine",
            "warning",
            tr("engine"),
            listed(whats, 3, between="; "),
            tr("these hosts get no fixes"),
            fix,
        )
        for fix, whats in by_key((error.next, error.what) for error in errors).items()
    ]


def report_repository(state: State, emit: Emit) -> None:
    """For an ``apply`` without steps, which shows no plan. Raises ``EngineError`` if the file names the wrong key."""
    if not ((option := state.request.engine) and option.unreachable):
        return
    if option.obstacles:
        raise option.obstacles[0]
    for finding in _repository_warnings(option):
        emit(Note(tr("warning: {text}", text=joined("; ", [finding.evidence, finding.fix]))))


def flaw_findings(option: Option, *, runs_already: bool = False) -> list[Finding]:
    """Returns the warnings that ``check`` gives as ``version-end-of-life`` once the servers run."""
    findings = {}
    for verdict in (verdict for verdict in option.verdicts if verdict.problems):
        evidence, fix = f"{verdict.engine.name}: {verdict.problems}", verdict.advice
        # The first plan has listed the flaws. Only one that needs no password is repeated for each added host.
        if runs_already and verdict.flaws and not any(flaw.pre_auth for flaw in verdict.flaws):
            evidence = tr(
                "{engine}, which the deployment runs already, has known flaws", engine=verdict.engine.name
            )
            fix = tr("to list them: {check}", check=Run("check"))
        elif option.staleness:
            fix = joined("; ", [option.staleness, fix])
        elif obstacle := option.build_obstacle:
            fix = tr("{advice}. First make a build possible: {step}", advice=fix, step=obstacle.next)
        findings[evidence] = Finding(
            "preflight-engine-flaw", "warning", tr("engine"), evidence, tr("this deployment exposes it"), fix
        )
    return list(findings.values())


async def _rclone_findings(deployment: Session, state: State) -> list[Finding]:
    """Only warnings, because the servers run without backups."""

    async def check(name: str) -> Finding | None:
        try:
            await rclone.require_obtainable(deployment.fleet.hosts[name], state.observed.facts[name])
        except EngineError as error:
            return Finding(
                "preflight-rclone", "warning", name, error.what, tr("it takes no backups"), error.next
            )
        return None

    names = {node.host for node in state.desired.servers} & state.observed.facts.keys()
    return (
        list(filter(None, await asyncio.gather(*map(check, sorted(names))))) if deployment.spec.backup else []
    )

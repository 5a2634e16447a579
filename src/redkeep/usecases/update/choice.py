"""Turns the known fixes into a request for the planner, or into the line of the deployment file that is in their way."""

from __future__ import annotations

from dataclasses import replace

from redkeep.errors import RedkeepError, RefusedError
from redkeep.install import bundled, choice
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.editing import entry_line
from redkeep.model.engine.verdict import Verdict
from redkeep.model.engine.versions import Engine, EngineRequest, Version, against_package
from redkeep.model.updates.fixes import Fix, Updates
from redkeep.model.updates.packageversions import is_newer, newest_first, version_matches
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.engine.record import EngineRecord
from redkeep.planning.engine.upgrade import choose_mended, replaced_files
from redkeep.planning.request import Request
from redkeep.run.edits.checks import lines_of
from redkeep.run.session import Session
from redkeep.usecases.apply.engine import situation_of


class Choice(Value):
    request: Request
    #: the fixes that the request installs
    fixes: tuple[Fix, ...] = ()
    #: why a fix is left out
    obstacle: RedkeepError | None = None
    notes: tuple[str, ...] = ()


async def choose(deployment: Session, state: State, updates: Updates) -> Choice:
    """Processes that run replaced code are restarted, even if a fix has an obstacle."""
    engine, views = state.observation.engine_request, state.observed.views
    fixes = tuple(fix for fix in updates.fixes if fix.program == f"{engine.flavor}-server")
    request = replace(state.request, renews_proxies=True)
    if engine.is_packaged:
        chosen = _packages(deployment, state, request, fixes)
    elif engine.source == "bundled" or engine.is_official:
        chosen = await _build(deployment, state, request, fixes)
    else:
        note = tr("the deployment file names your own program or archive, so Redkeep installs no fix")
        chosen = Choice(request, notes=(note,))
    outdated = {
        node.name: views[node.name].run_id
        for node in state.desired.nodes
        if node.name in views
        and (node.host in chosen.request.packages or replaced_files(state.observed, node))
    }
    return replace(chosen, request=replace(chosen.request, to_restart=outdated))


def _packages(deployment: Session, state: State, request: Request, fixes: tuple[Fix, ...]) -> Choice:
    for fix in fixes:
        if unreadable := against_package(fix.program, fix.installed, fix.available):
            offered = Version.parse(fix.available.rpartition(":")[2])
            hint = choose_mended(Engine(state.observation.engine_request.flavor, offered))
            return Choice(request, obstacle=RefusedError(unreadable, where=str(deployment.file), next=hint))
    pinned = deployment.spec.engine.version
    if held := [fix for fix in fixes if pinned and not version_matches(pinned, fix.available)]:
        version = (
            held[0].available
            if "-" in (pinned or "")
            else held[0].available.rpartition(":")[2].partition("-")[0]
        )
        return Choice(
            request,
            obstacle=_pinned(
                deployment, held[0], version=version, source=state.observation.engine_request.source
            ),
        )
    flawed = (v for v in _verdicts(state) if v.fixed_release or not all(flaw.minor for flaw in v.flaws))
    if not fixes and (verdict := next(flawed, None)):
        note = tr(
            "no package has the fixes: {problems}. Instead, {advice}",
            problems=verdict.problems,
            advice=verdict.advice,
        )
        return Choice(request, notes=(note,))
    packages = {host: fix.available for fix in fixes for host in fix.hosts if state.desired.on(host)}
    return Choice(replace(request, packages=packages), fixes)


def _verdicts(state: State) -> tuple[Verdict, ...]:
    return state.request.engine.verdicts if state.request.engine else ()


async def _build(deployment: Session, state: State, request: Request, fixes: tuple[Fix, ...]) -> Choice:
    """Redkeep copies only builds whose hashes it has, and ``apply`` has installed the newest of them."""
    engine, in_file = state.observation.engine_request, deployment.spec.engine
    unchanged = Choice(request)
    if request.engine and any(bundled.has_old_library(server.server) for server in state.installed.values()):
        renewed = replace(request.engine, request=replace(engine, renews=True))
        unchanged = Choice(replace(request, engine=renewed))
    if not fixes:
        return unchanged
    version = newest_first(fix.available for fix in fixes)[0]
    names_bundled = "source" in in_file.model_fields_set and in_file.source == "bundled"
    if names_bundled or in_file.sha256 or not version_matches(in_file.version or version, version):
        series = version.rpartition(".")[0]
        return replace(unchanged, obstacle=_pinned(deployment, fixes[0], version=series, source="tarball"))
    wanted = EngineRequest(engine.flavor, "tarball", version, run_tests=engine.run_tests)
    situation = situation_of(deployment, state)
    option = await choice.examine(situation, wanted)
    notes = [tr("no ready build has the fix, so it is built from source")]
    if obstacle := next(iter(option.obstacles), None):  # a mirror can lag behind the other sources
        option = await choice.examine(situation, replace(wanted, version=version.rpartition(".")[0]))
        version = option.request.version or ""
        if option.obstacles or not all(is_newer(version, fix.installed) for fix in fixes):
            return replace(unchanged, obstacle=obstacle)
        notes.append(obstacle.what)
    return Choice(
        replace(request, engine=option, engine_record=EngineRecord.of(option.request)),
        tuple(replace(fix, available=version) for fix in fixes),
        notes=(*notes, *option.notes),
    )


def _pinned(deployment: Session, fix: Fix, *, version: str, source: str) -> RefusedError:
    flavor = fix.program.partition("-")[0]
    line = entry_line(("engine",), f'{{flavor: {flavor}, source: {source}, version: "{version}"}}')
    return RefusedError(
        tr(
            "{program} {available} is not installed, because the deployment file pins the server",
            **fix.as_dict("program", "available"),
        ),
        where=lines_of(deployment.file, [("engine",)]),
        next=tr("write {line}, then run {apply}", line=line, apply=Run("apply").conditional)
        + (tr(". Or remove `version`, so that later fixes are installed too") if source != "tarball" else ""),
    )

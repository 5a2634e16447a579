"""Examines what a request would install on each host, and chooses a source where the deployment file names none.

Nothing here changes a host or this computer. ``usecases/apply/engine.py`` decides when a deployment keeps its source.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.processes import package_of
from redkeep.install import bundled, installers, package, releases
from redkeep.install.installation import Forecast, Installation
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.engine.endoflife import is_distro_package
from redkeep.model.engine.process import Package
from redkeep.model.engine.verdict import judge
from redkeep.model.engine.versions import Engine, EngineRequest, Flavor, Installed
from redkeep.model.topology import HostFacts
from redkeep.model.updates.packageversions import series_of
from redkeep.model.values import Value
from redkeep.planning.edits.unsafesettings import one_way_failover_risk
from redkeep.planning.engine.option import Option
from redkeep.planning.engine.record import EngineRecord, from_repository
from redkeep.planning.window.supply import lacking_fixes


class Situation(Value):
    """What the choice of an engine depends on."""

    #: the reachable hosts that have nodes
    hosts: Mapping[str, tuple[Host, HostFacts]]
    tls: bool
    #: the engines of the running servers, whose data a new engine must load
    running: frozenset[Engine] = frozenset()
    cluster: bool = False


async def examine(
    situation: Situation, request: EngineRequest, installed: Mapping[str, Installed] | None = None
) -> Option:
    """Asks the hosts that lack the requested server what they would get. ``installed`` spares the search for it."""
    jobs = [
        Installation(host, facts, request, lambda _: None, None, tuple(situation.hosts.values()))
        for host, facts in situation.hosts.values()
    ]
    if installed is None:
        found = await asyncio.gather(*(installers.find(job.host, job.facts, request) for job in jobs))
        installed = {job.host.name: server for job, server in zip(jobs, found, strict=True) if server}
    engines = {name: server.engine for name, server in installed.items() if name in situation.hosts}
    hosts = {name: situation.hosts[name][0] for name in engines}
    read = await asyncio.gather(
        *(host.ahead.take(package_of, host, installed[name].server) for name, host in hosts.items())
    )
    packages = dict(zip(engines, read, strict=True))
    lacking = [job for job in jobs if job.host.name not in engines]
    results = await installers.forecast(lacking) if lacking else []
    forecasts = {j.host.name: r for j, r in zip(lacking, results, strict=True) if isinstance(r, Forecast)}
    engines |= {name: forecast.engine for name, forecast in forecasts.items()}
    packages |= {name: forecast.package for name, forecast in forecasts.items()}
    verdicts = tuple(
        judge(
            engine,
            tls=situation.tls,
            cluster=situation.cluster,
            package=packages[name],
            facts=situation.hosts[name][1],
        )
        for name, engine in engines.items()
    )
    obstacles = [r for r in results if isinstance(r, EngineError)]
    unreachable: dict[str, EngineError] = {}
    if request.source == "repository":
        from redkeep.install import repository

        having = [job for job in jobs if job.host.name in hosts]
        request, unreachable, refused = await repository.settle(request, having, forecasts.values())
        obstacles += refused
    elif request.source == "package" and any(map(_is_from_repository, packages.values())):
        cure = tr("write `source: repository`; or, for the distribution's package, write its full `version`")
        obstacles.append(
            EngineError(tr("this package is from the official repository"), where="engine", next=cure)
        )
    unfixed = await asyncio.gather(
        *(
            _unfixed(job, owner, is_installed=job.host.name in hosts)
            for job in jobs
            if (owner := packages.get(job.host.name))
        )
    )
    if request.is_official and engines:  # later commands must find this build without a list of releases
        request = replace(request, version=str(next(iter(engines.values())).version))
    return Option(
        request,
        engines,
        tuple(dict.fromkeys(obstacles)),
        verdicts,
        tuple(dict.fromkeys(note for forecast in forecasts.values() for note in forecast.notes)),
        asks=any(forecast.asks for forecast in forecasts.values()),
        packages={n: p for n, p in packages.items() if n not in forecasts and request.is_packaged},
        coming={name: forecast.package for name, forecast in forecasts.items()},
        unreachable=unreachable,
        unfixed=next(filter(None, unfixed), ""),
    )


def _is_from_repository(owner: Package | None) -> bool:
    return owner is not None and owner.channel in ("makers", "added") and not is_distro_package(owner)


async def _unfixed(job: Installation, owner: Package, *, is_installed: bool) -> str:
    """Another vendor's package can be left from a repository that the host no longer has."""
    manager, offered = package.package_manager(job.facts), None
    if manager and is_installed and job.request.source == "package" and not is_distro_package(owner):
        offered, _ = await package.available_versions(job, manager, owner.name, refresh=False, read_only=True)
    return lacking_fixes(owner, job.facts, offered if is_installed else [owner.version])


def candidates(
    wanted: EngineRequest, flavor: Flavor | None, record: EngineRecord | None = None
) -> Iterator[EngineRequest]:
    """Yields the requests to try, best first. ``flavor`` is ``None`` if any will do."""
    version = wanted.version
    if version and flavor is None:
        other: Flavor = "valkey" if wanted.flavor == "redis" else "redis"
        only_other = releases.has_series(other, version) and not releases.has_series(wanted.flavor, version)
        flavor = other if only_other else wanted.flavor
    flavors: tuple[Flavor, ...] = (flavor,) if flavor else ("valkey", "redis")
    if not wanted.sha256:
        yield from (replace(wanted, flavor=f, source="package") for f in reversed(flavors))
        yield from_repository(replace(wanted, flavor=flavors[0]), record)
        yield from (replace(wanted, flavor=f, source="bundled") for f in flavors)
    yield replace(wanted, flavor=flavors[0], source="tarball")


async def choose(
    situation: Situation, requests: Sequence[EngineRequest], *, avoid_flaws: bool, kept: str = ""
) -> Option:
    """Returns the first option that works, has no flaw that matters, and gets fixes. Else the least flawed that works.

    The source ``kept`` need not get fixes. If none works, returns the last one, with one obstacle that gives all reasons.
    """
    usable: list[Option] = []
    reasons: dict[str, str] = {}  # source -> why its first candidate was passed over
    for request in requests:
        if _is_needless(request, usable):
            continue
        try:
            option = await examine(situation, request)
        except EngineError as error:  # an installed server does not run
            option = Option(request, obstacles=(error,))
        objection = _objection(situation, option)
        # A compiler on a server, and the question about it, need a stronger reason: a flaw in TLS or before the login.
        if (
            not objection
            and option.asks
            and any(not any(f.pre_auth or f.tls for f in o.flaws) for o in usable)
        ):
            objection = tr("a build of a newer release would install a compiler")
        is_good = not any(option.danger) and (option.gets_fixes or request.source == kept)
        if not objection and (is_good or not avoid_flaws):
            return _explained(option, reasons)
        if not objection:
            usable.append(option)
        reasons.setdefault(request.source, objection or _drawback(option))
    if usable:
        best = min(usable, key=lambda o: (o.danger, bool(o.staleness)))
        obstacle = next(iter(option.obstacles), None) if option.request.is_official else None
        others = {source: reason for source, reason in reasons.items() if source != best.request.source}
        return replace(_explained(best, others), build_obstacle=obstacle)
    last = next(
        iter(option.obstacles), EngineError("", next=tr("write another `version` under the key `engine`"))
    )
    what = tr("no source has a server for these hosts: ") + "; ".join(reversed(reasons.values()))
    return replace(option, obstacles=(EngineError(what, where=last.where or "engine", next=last.next),))


def _is_needless(request: EngineRequest, usable: Sequence[Option]) -> bool:
    """Only a flaw that needs no password justifies the second bundled flavor, which has another license."""
    if not request.is_packaged and any(not any(o.danger) for o in usable):
        return True
    bundled = (o for o in usable if o.request.source == request.source == "bundled")
    return any(not any(flaw.pre_auth for flaw in o.flaws) for o in bundled)


def _drawback(option: Option) -> str:
    if option.staleness:
        return option.staleness
    if any(option.danger) and option.flaws:
        return tr("{title}, has {flaws}", title=option.title, flaws=listed(flaw.id for flaw in option.flaws))
    return joined(
        ": ", filter(None, [tr("{title}, gets no security fixes", title=option.title), option.unfixed])
    )


def _explained(option: Option, reasons: Mapping[str, str]) -> Option:
    why = joined("; ", reasons.values()) or _FIRST_CHOICE[option.request.source]
    return replace(option, why=why, passed_over="" if option.gets_fixes else reasons.get("repository", ""))


_FIRST_CHOICE = {
    "repository": tr("the window can install its fixes"),
    "package": tr("every host has a supported one"),
    "bundled": tr("it needs neither a package nor a compiler"),
    "tarball": tr("the deployment file gives the hash of the archive"),
}


def _objection(situation: Situation, option: Option) -> str:
    """Returns why the option cannot be used, or ""."""
    if option.obstacles:
        return option.obstacles[0].what
    if one_way_failover_risk(option.engines):
        names = listed(sorted({engine.name for engine in option.engines.values()}))
        return tr("the hosts' packages ({names}) cannot all load each other's data", names=names)
    for engine in option.engines.values():
        for running in situation.running:
            if not engine.loads_from(running):
                return tr("{engine} cannot load the data of {running}", engine=engine, running=running)
    return ""


async def line_without_packages(situation: Situation, flavor: Flavor) -> str:
    """Returns a line for the deployment file that gives all hosts one version, whatever their distributions offer."""
    ready = bundled.engines(flavor)
    fitting = next((e for e in ready if all(map(e.loads_from, situation.running))), ready[0])
    version = None if fitting == ready[0] else series_of(str(fitting.version))
    option = await examine(situation, EngineRequest(flavor, "bundled", version), {})
    if not _objection(situation, option) and not any(flaw.pre_auth for flaw in option.flaws):
        pin = f', version: "{version}"' if version else ""
        return f"engine: {{flavor: {flavor}, source: bundled{pin}}}"
    newest = max(
        [releases.newest_tested(flavor), *(e.version for e in situation.running if e.flavor == flavor)]
    )
    return f'engine: {{flavor: {flavor}, source: tarball, version: "{newest.major}.{newest.minor}"}}'

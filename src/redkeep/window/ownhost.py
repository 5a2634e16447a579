"""What is due on this host, read with the scripts of ``redkeep update``."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from redkeep.errors import EngineError, HostError
from redkeep.hosts.facts.host import OPERATOR_LOCK, FactsQuery, gather_facts
from redkeep.hosts.facts.software import read_software
from redkeep.hosts.facts.upkeep import delete_note
from redkeep.install import package
from redkeep.install.installation import Installation
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine.process import Package
from redkeep.model.engine.verdict import Verdict, judge
from redkeep.model.engine.versions import EngineRequest, Source
from redkeep.model.restarts.upkeep import Refusal, Upkeep
from redkeep.model.state.lockholder import LockHolder
from redkeep.model.topology import HostFacts, NodeView
from redkeep.model.updates.packageversions import newest_fix
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import ROOT_BASE, ProxyLayout
from redkeep.planning.restarts.stopping.guard import Evidence, installing
from redkeep.planning.window.due import Due, Signs, due_on
from redkeep.planning.window.readiness import host_obstacle
from redkeep.planning.window.supply import lacking_fixes, not_offered, with_cure, without_package
from redkeep.run.upkeep import upkeep_of
from redkeep.window.memory import Memory, note_doubt
from redkeep.window.nodes import Nodes
from redkeep.window.settings import WindowSettings
from redkeep.window.shell import OwnShell

#: A refresh that has failed is tried this often, with this number of seconds between. The host's own updater can hold
#: the lock of the lists.
_REFRESHES, _RETRY_S = 3, 300
#: Seconds after a command in which no turn begins.
_QUIET_S = 45
#: These files change with the package lists.
_LISTS = ("var/lib/apt/lists", "var/cache/dnf/*/repodata/repomd.xml", "var/cache/yum/*/*/*/repomd.xml")


class Look(Value):
    facts: HostFacts
    signs: Signs
    due: Due
    obstacle: str
    #: the known flaws of its servers
    flaws: tuple[str, ...] = ()

    @property
    def upkeep(self) -> Upkeep:
        return self.signs.evidence.upkeep


class OwnHost:
    def __init__(self, settings: WindowSettings, memory: Memory, nodes: Nodes) -> None:
        self._settings, self._memory, self._nodes = settings, memory, nodes
        self.shell = OwnShell(settings.host, settings.layout)

    def installation(self, facts: HostFacts, version: str | None = None) -> Installation:
        source: Source = "repository" if self._settings.has_repository else "package"
        request = EngineRequest(self._settings.flavor, source, version)
        return Installation(self.shell, facts, request, lambda _: None, None, is_unattended=True)

    async def look(self, missing: Mapping[str, str], *, may_refresh: bool = False) -> Look:
        """``missing`` has what has not returned from a reboot on other hosts. Raises ``HostError``."""
        settings, layout = self._settings, self._settings.layout
        proxy = ProxyLayout.of(layout.name, ROOT_BASE, systemd=True).unit
        own = settings.own.values()
        query = FactsQuery(
            layout.base,
            paths=[paths.own_config for paths in own],
            units=[*(paths.unit for paths in own), proxy],
            user=layout.user,
            name=layout.name,
        )
        facts = await gather_facts(self.shell, query)
        software = await read_software(self.shell, layout.name, lambda _: (), thorough=False)
        owner = software.packages.get(f"{settings.flavor}-server") if settings.source == "package" else None
        if owner:
            await self._read_lists(facts, owner, may_refresh=may_refresh)
        elif settings.source == "package":
            self._memory.opening.doubt = tr(
                "the installed package of {program} on {host} could not be read",
                program=f"{settings.flavor}-server",
                host=settings.host,
            )
        self._memory.is_reboot_futile &= bool(software.reboot)
        flavor = settings.flavor if settings.source == "package" else ""
        upkeep = await upkeep_of(self.shell, layout, flavor, tenants=settings.policy.may_reboot)
        if upkeep.awaited and not (upkeep.still_missing or self._memory.turn or facts.lock_holder):
            await delete_note(self.shell, layout.before_reboot)
        views = {name: await self._nodes.view(name) for name in settings.own}
        signs = Signs(
            settings.host,
            settings.own,
            Evidence(views, facts=facts, upkeep=upkeep, missing=missing),
            owner,
            self._memory.opening.offered,
            facts.family == "dnf",
            self._memory.opening.refused,
            {
                n: files
                for n, paths in settings.own.items()
                if (files := facts.replaced_files.get(paths.name))
            },
            facts.replaced_files.get("endpoint", ()),
            bool(software.reboot),
            software.reboot if self._memory.is_reboot_futile else "",
        )
        verdicts = self._verdicts(signs, facts)
        signs = replace(signs, unoffered=self._unoffered(signs, facts, verdicts))
        obstacle = host_obstacle(settings.host, facts, settings.own, self._requests())
        obstacle = obstacle or self._recent_command() or self._backup()
        obstacle = obstacle or (installing(settings.host) if upkeep.is_installing else "")
        due = due_on(signs, settings.policy, self._memory.rejected)
        flaws = {flaw.id for verdict in verdicts.values() for flaw in verdict.flaws}
        return Look(facts, signs, due, obstacle, tuple(sorted(flaws)))

    def _verdicts(self, signs: Signs, facts: HostFacts) -> dict[str, Verdict]:
        """As ``planning/updates/fixes.py`` judges them for ``status``."""
        verdicts, is_cluster = {}, self._settings.mode == "cluster"
        for name, view in signs.evidence.views.items():
            owner = signs.package and (
                signs.package.of_older_program if name in signs.renewed else signs.package
            )
            if isinstance(view, NodeView):
                tls = bool(self._settings.members.ca)
                verdicts[name] = judge(view.engine, tls=tls, cluster=is_cluster, package=owner, facts=facts)
        return verdicts

    def _unoffered(self, signs: Signs, facts: HostFacts, verdicts: Mapping[str, Verdict]) -> Refusal | None:
        """``releases.py`` speaks for a bundled or built server. A restart that is due can end flaws."""
        opening, owner = self._memory.opening, signs.package
        if self._settings.source == "releases" or signs.renewed or not verdicts:
            return None
        verdict = verdicts[min(verdicts)]
        offered = signs.offered if opening.refreshes and not opening.doubt else None
        released = self._memory.released if self._settings.has_repository else ""
        reason = lacking_fixes(owner, facts, offered) if owner else ""
        if newest_fix(str(verdict.engine.version), [released]):
            line = f'engine: {{flavor: {verdict.engine.flavor}, source: tarball, version: "{released}"}}'
            return Refusal(
                not_offered(released),
                tr("wait for the next window, or to build it now, write {line}", line=line),
            )
        if any(not flaw.minor for flaw in verdict.flaws):
            flawed = tr("{engine} has known flaws", engine=verdict.engine.name)
            if not (reason or self._settings.source == "package"):
                reason = without_package(is_own=True)
            if not reason:
                return Refusal(flawed, Run("check"))
            reason = tr("{engine} has known flaws, and {reason}", engine=verdict.engine.name, reason=reason)
        return with_cure(reason, verdict.engine, [facts], owner) if reason else None

    @property
    def must_refresh(self) -> bool:
        opening = self._memory.opening
        may_retry = opening.refreshes < _REFRESHES and abs(time.time() - opening.refreshed) > _RETRY_S
        return (
            self._settings.source == "package" and may_retry and bool(opening.doubt or not opening.refreshes)
        )

    async def _read_lists(self, facts: HostFacts, owner: Package, *, may_refresh: bool) -> None:
        """Asks the package manager, which takes seconds, only for a refresh or after one by another program."""
        opening, refresh = self._memory.opening, may_refresh and self.must_refresh
        if not refresh and opening.listed == _lists_changed():
            return
        manager, error = package.package_manager(facts), ""
        assert manager is not None
        try:
            versions, error = await package.available_versions(
                self.installation(facts), manager, owner.name, refresh=refresh
            )
            opening.offered = list(versions)
        except (EngineError, HostError) as failure:
            error = failure.what
        opening.listed = _lists_changed()
        if refresh:
            opening.refreshes, opening.refreshed = opening.refreshes + 1, time.time()
            opening.doubt = error and tr(
                "the package lists of {host} could not be refreshed: {error}",
                host=self._settings.host,
                error=error[:200],
            )
            note_doubt(self._settings.layout, opening.doubt)

    def _requests(self) -> list[str]:
        try:
            return list(json.loads(Path(self._settings.layout.unfinished).read_bytes())["requests"])
        except OSError, ValueError, KeyError, TypeError:
            return ["unfinished.json"]

    def _recent_command(self) -> str:
        """A command checks its result after it has released the lock."""
        lock = Path(self._settings.layout.base, OPERATOR_LOCK)
        with suppress(OSError, ValueError):
            holder = lock.read_text("utf-8")
            if LockHolder.read(holder).user and 0 <= time.time() - lock.stat().st_mtime < _QUIET_S:
                return tr("a command is running: {holder}", holder=holder)
        return ""

    def _backup(self) -> str:
        """See ``hostscripts/backup/running.sh``."""
        for file in Path(self._settings.layout.base).glob("backup/running-*"):
            with suppress(OSError):
                if file.samefile(f"/proc/{file.name.rpartition('-')[2]}/fd/8"):
                    return tr("a backup is running on {host}", host=self._settings.host)
        return ""


def _lists_changed() -> float:
    return max((path.stat().st_ctime for pattern in _LISTS for path in Path("/").glob(pattern)), default=-1.0)

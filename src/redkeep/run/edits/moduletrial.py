"""Finds the files of the key ``modules`` on each host, and loads them in a trial server there."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from redkeep.errors import EngineError, HostError, WireError
from redkeep.hosts.facts.modulefiles import read_module_files
from redkeep.install import bundled
from redkeep.install.installation import Installation
from redkeep.messages import tr
from redkeep.model.deploymentfile.modules import ModuleSpec
from redkeep.model.engine.versions import EngineRequest, Installed
from redkeep.model.modules.installed import FileFault, ModuleFile, ModuleTrial, candidate_paths, load_line
from redkeep.model.topology import HostFacts
from redkeep.planning.identity import stored_modules
from redkeep.run.edits.trialserver import NotStarted, trial_server
from redkeep.run.fleet import Fleet
from redkeep.wire.modulecommands import module_commands
from redkeep.wire.replies import module_list

#: The errors of ``moduleLoad`` in module.c.
_REFUSAL = re.compile(r"Module \S+ (failed to load|initialization failed|does not export)")


class ModuleTrials:
    """Remembers the results for one command. A host is tried again when it gets another program."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._results: dict[tuple[str, Installed | EngineRequest], ModuleTrial] = {}

    def lines(self, host: str, program: Installed) -> list[str]:
        """Returns what the host's modules.conf is going to have, for other trial servers."""
        trial = self._results.get((host, program))
        return [load_line(module.path, module.args) for module in trial.loaded] if trial else []

    async def on_hosts(
        self,
        modules: Sequence[ModuleSpec],
        hosts: Mapping[str, HostFacts],
        request: EngineRequest,
        installed: Mapping[str, Installed],
    ) -> dict[str, ModuleTrial]:
        """Raises ``HostError``."""

        async def on(host: str) -> tuple[str, ModuleTrial]:
            key = host, installed.get(host, request)
            if key not in self._results:
                job = Installation(self._fleet.hosts[host], hosts[host], request, lambda _: None, None)
                self._results[key] = await self._try(modules, job, installed.get(host))
            return host, self._results[key]

        return dict(await asyncio.gather(*map(on, hosts)))

    async def _try(
        self, modules: Sequence[ModuleSpec], job: Installation, program: Installed | None
    ) -> ModuleTrial:
        untried = ModuleTrial(await self._find(modules, job))
        if any(file.fault for file in untried.files) or (job.facts.root and not self._fleet.layout.user):
            return untried
        if program:
            return await self._load(modules, job.host.name, program, untried)
        if job.request.source == "bundled":
            with suppress(EngineError, HostError):  # the installation reports these
                async with bundled.temporary_copy(job) as copy:
                    return await self._load(modules, job.host.name, copy, untried)
        return untried

    async def _find(self, modules: Sequence[ModuleSpec], job: Installation) -> tuple[ModuleFile, ...]:
        """A host keeps the file that it has loaded. The module of another maker can have other data formats."""
        host = job.host.name
        recorded = stored_modules({host: job.facts}) if job.facts.started_folders else ()
        in_use = {module.entry: [module.paths[host]] for module in recorded if host in module.paths}
        places = [in_use.get(m.entry()) or candidate_paths(m.entry(), job.request.flavor) for m in modules]
        files = await read_module_files(
            job.host, (path for paths in places for path in paths), self._fleet.layout.user
        )
        missing = FileFault("missing")
        return tuple(
            next(
                (files[p] for p in paths if p in files and files[p].fault != missing),
                ModuleFile(paths[0], missing),
            )
            for paths in places
        )

    async def _load(
        self, modules: Sequence[ModuleSpec], host: str, program: Installed, trial: ModuleTrial
    ) -> ModuleTrial:
        lines = [load_line(file.path, module.args) for file, module in zip(trial.files, modules, strict=True)]
        try:
            async with trial_server(self._fleet, host, program, {}, lines) as client:
                by_path = {each.path: each for each in module_list(await client.call("MODULE", "LIST"))}
                if unlisted := [file.path for file in trial.files if file.path not in by_path]:
                    return replace(trial, failure=tr("MODULE LIST does not show {path}", path=unlisted[0]))
                loaded = tuple(by_path[file.path] for file in trial.files)
                return replace(
                    trial, loaded=loaded, commands=await module_commands(client, [m.name for m in loaded])
                )
        except NotStarted as error:
            return replace(trial, failure=_reason(error))
        except WireError as error:
            return replace(trial, failure=error.what)


def _reason(error: NotStarted) -> str:
    for index, line in enumerate(error.log):
        if "crashed by signal" in line or "ASSERTION FAILED" in line:
            return tr("the server crashes ({reason})", reason=line[:200])
        if _REFUSAL.match(line):
            # A module logs its own reason just before, behind its name.
            own = [each for each in error.log[index - 1 : index] if each.startswith("<")]
            return "".join(filter(str.isprintable, " ".join([*own, line])[:400]))
    return error.what

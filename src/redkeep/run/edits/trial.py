"""Asks the installed engine about settings, with a trial server (``trialserver.py``)."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import field

from redkeep.errors import EngineError, ReplyError, WireError
from redkeep.messages import tr
from redkeep.model.deploymentfile.managedsettings import key_for_setting
from redkeep.model.engine.serverdefaults import EngineDefaults
from redkeep.model.engine.versions import Installed
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.planning.desired import Desired
from redkeep.planning.edits.settings import edited_settings, foreign_settings
from redkeep.planning.hostfiles.managedconf import saved_settings
from redkeep.planning.hostfiles.redisconf import same_value
from redkeep.planning.provision import changed_files
from redkeep.run.edits.moduletrial import ModuleTrials
from redkeep.run.edits.trialserver import NotStarted, trial_server
from redkeep.run.fleet import Fleet
from redkeep.wire import replies
from redkeep.wire.client import Client


class Verdict(Value):
    #: setting -> why a server does not work with its value
    refused: Mapping[str, str] = field(default_factory=dict)
    #: the memory of an empty server with the other settings
    empty_bytes: int = 0


class Trials:
    """Remembers the answers for one command. Hosts with the same program share them."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self.modules = ModuleTrials(fleet)
        self.defaults: dict[Installed, EngineDefaults] = {}
        #: the programs that start no trial server even without settings -> a warning about that
        self.failures: dict[Installed, str] = {}
        self._verdicts: dict[Installed, Verdict] = {}

    async def ask_defaults(
        self, desired: Desired, observed: Observed, installed: Mapping[str, Installed]
    ) -> None:
        """Asks the engines of the servers whose settings or whose engine are about to change."""
        saved = {n.name: saved_settings(observed.facts.get(n.host), n.paths).values for n in desired.servers}
        for node in desired.servers:
            view, program = observed.views.get(node.name), installed.get(node.host)
            if (
                program is None
                or not saved[node.name]
                or program in self.defaults
                or program in self.failures
            ):
                continue
            outdated = {file.path for file in changed_files(node.files, observed.facts[node.host])}
            if (
                node.paths.managed in outdated
                or view is None
                or str(view.engine) != str(program.engine)
                or edited_settings(node, view)
                or foreign_settings(node, view)
            ):
                await self._read_defaults(
                    node.host, program, set(desired.spec.settings).union(*saved.values())
                )

    async def _read_defaults(self, host: str, program: Installed, names: Collection[str]) -> None:
        try:
            async with self._server(host, program, {}) as client:
                values = await _config(client, names)
                tried = [name for name in names if name in values and key_for_setting(name) is None]
                answers = await client.pipeline([("CONFIG", "SET", name, values[name]) for name in tried])
        except (NotStarted, WireError) as error:
            self.failures[program] = tr(
                "the settings could not be tried on {host} beforehand: {reason}", host=host, reason=error.what
            )
            return
        fixed = (
            name
            for name, answer in zip(tried, answers, strict=True)
            if isinstance(answer, ReplyError) and re.search("immutable|protected|Unsupported", answer.what)
        )
        self.defaults[program] = EngineDefaults(values, frozenset(fixed))

    async def judge(self, host: str, program: Installed, settings: Mapping[str, str]) -> Verdict:
        """Finds all settings with which a server does not start, does not work, or has another value."""
        if program not in self._verdicts:
            self._verdicts[program] = await self._judge(host, program, dict(settings))
        return self._verdicts[program]

    async def _judge(self, host: str, program: Installed, settings: dict[str, str]) -> Verdict:
        refused: dict[str, str] = {}
        while isinstance(result := await self._try(host, program, settings), EngineError | WireError):
            name = result.where
            if name not in settings:
                if not isinstance(await self._try(host, program, {}), Verdict):
                    await self._read_defaults(host, program, settings)  # records the failure
                    return Verdict(refused)
                # Find the first line with which it fails.
                lines, works, fails = list(settings.items()), 0, len(settings)
                while fails - works > 1:
                    middle = (works + fails) // 2
                    if isinstance(part := await self._try(host, program, dict(lines[:middle])), Verdict):
                        works = middle
                    else:
                        fails, result = middle, part
                if not lines or isinstance(await self._try(host, program, dict(lines[:fails])), Verdict):
                    return Verdict(refused)  # the settings were not the cause
                name = lines[fails - 1][0]
            refused[name] = result.what
            del settings[name]
        return Verdict({**refused, **result.refused}, result.empty_bytes)

    async def _try(
        self, host: str, program: Installed, settings: Mapping[str, str]
    ) -> Verdict | EngineError | WireError:
        try:
            async with self._server(host, program, settings) as client:
                memory = int(replies.info(await client.call("INFO", "memory"))["used_memory"])
                running = await _config(client, settings)
                # Limits on buffers strike only replies that are larger than the fixed buffer of a client.
                await client.all([("MULTI",), *[("ECHO", "x" * 1024)] * 64, ("EXEC",), ("PING",)])
        except NotStarted as error:
            return error
        except WireError as error:
            return WireError(tr("a server with this value fails its clients ({reason})", reason=error.what))
        other_values = {
            name: tr('it would use "{value}" instead', value=running[name])
            for name, value in settings.items()
            if name in running and name != "save" and not same_value(name, value, running[name])
        }
        return Verdict(other_values, memory)

    def _server(
        self, host: str, program: Installed, settings: Mapping[str, str]
    ) -> AbstractAsyncContextManager[Client]:
        return trial_server(self._fleet, host, program, settings, self.modules.lines(host, program))


async def _config(client: Client, names: Collection[str]) -> dict[str, str]:
    """CONFIG GET shows a hidden setting only under its exact name."""
    answers = await client.all([("CONFIG", "GET", name) for name in ("*", *names)])
    return {name: value for answer in answers for name, value in replies.flat_map(answer).items()}

"""Chooses the engine of a new deployment with modules: one that has loaded them on every host."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from redkeep.errors import EngineError
from redkeep.install import choice, installers
from redkeep.install.choice import Situation
from redkeep.messages import tr
from redkeep.model.engine.versions import EngineRequest, Flavor
from redkeep.model.modules.installed import MAKERS_FILES, ModuleTrial
from redkeep.planning.derive import State
from redkeep.planning.engine.option import Option
from redkeep.run.session import Session


async def engine_for_modules(
    deployment: Session, state: State, situation: Situation, requests: Sequence[EngineRequest]
) -> Option:
    """If no engine loads the modules, returns one whose trial shows why."""
    hosts = {name: deployment.fleet.hosts[name] for name in state.observation.module_trials}
    facts = {name: state.observed.facts[name] for name in hosts}
    avoid_flaws, makers = not deployment.spec.is_local, _makers(state.observation.module_trials)
    requests = sorted(requests, key=lambda request: request.flavor not in makers)
    failed: list[EngineRequest] = []
    flawed: list[Option] = []
    for request in requests:
        if flawed and makers and request.flavor not in makers:
            break  # a module that loads in the other flavor can still fail there
        try:
            installed = await installers.find_all(hosts, request, facts) or {}
        except EngineError:  # an installed server does not run
            continue
        trials = (
            await deployment.trials.modules.on_hosts(deployment.spec.modules, facts, request, installed)
        ).values()
        if any(trial.failure for trial in trials):
            failed.append(request)
        elif all(trial.loaded for trial in trials):
            option = await choice.choose(situation, [request], avoid_flaws=False)
            option = replace(option, why=tr("it has loaded the modules on every host"))
            if not option.obstacles and not (avoid_flaws and any(flaw.pre_auth for flaw in option.flaws)):
                return option
            flawed += [] if option.obstacles else [option]
    if flawed:
        return flawed[0]
    # If only an installed package was tried, a newer server might still load them.
    is_certain = any(request.source == "bundled" for request in failed)
    others = [request for request in requests if request not in failed]
    return await choice.choose(situation, failed if is_certain else others or failed, avoid_flaws=avoid_flaws)


def _makers(trials: Mapping[str, ModuleTrial]) -> set[Flavor]:
    """Returns the flavors for which the files were made, as far as their names tell."""
    names = {
        file.path.rpartition("/")[2] for trial in trials.values() for file in trial.files if not file.fault
    }
    return {flavor for files in MAKERS_FILES.values() for flavor, name in files.items() if name in names}

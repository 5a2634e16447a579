"""Compares the modules of running servers with those of the deployment."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.modules.installed import Module, ModuleTrial
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import Desired, DesiredNode


def lacking_modules(desired: Desired, view: NodeView) -> list[Module]:
    return [module for module in desired.modules if module.name not in view.module_names]


def foreign_modules(desired: Desired, view: NodeView) -> list[str]:
    """Returns the names of modules that were loaded by hand. A deployment without the key ``modules`` keeps them."""
    names = {module.name for module in desired.modules}
    return sorted(view.module_names - names) if names and all(names) else []


def module_reason(desired: Desired, node: DesiredNode, view: NodeView) -> str:
    """Returns why the server must restart for its modules, or an empty string."""
    if node.sentinel or not desired.modules:
        return ""
    if lacking := lacking_modules(desired, view):
        return tr("to load {modules}", modules=listed(module.title for module in lacking))
    if foreign := foreign_modules(desired, view):
        return tr("it has {modules}, which the deployment file lacks", modules=listed(foreign))
    loaded = {(each.path, each.args) for each in view.modules}
    changed = [
        m.title
        for m in desired.modules
        if node.host in m.paths and (m.paths[node.host], m.args) not in loaded
    ]
    return (
        tr("the file or the arguments of {modules} have changed", modules=listed(changed)) if changed else ""
    )


def awaits_modules(desired: Desired, observed: Observed, node: DesiredNode) -> bool:
    """Whether no server has started with the new modules yet. Only a restart that can go back may then write them.

    After that, all servers get them at once: a replica without a module exits when its primary sends that module's data.
    """
    return (
        bool(desired.modules)
        and not node.sentinel
        and node.name in observed.views
        and all(module_reason(desired, each, view) for each, view in desired.answering_servers(observed))
    )


def module_notes(desired: Desired, observed: Observed, trials: Mapping[str, ModuleTrial]) -> Iterator[str]:
    trial = next((each for each in trials.values() if each.loaded), None)
    added = listed(module.title for module in desired.modules if not module.usable)
    if trial and (added or not observed.views):
        files = (f"{each.name} {each.version} ({each.path})" for each in trial.loaded)
        yield tr("modules: {files}", files=joined(", ", files))
    if added:
        yield tr(
            "applications get the commands of {modules} after the last restart. A module cannot be removed later",
            modules=added,
        )
    if untried := [host for host, each in trials.items() if not each.loaded]:
        yield tr(
            "apply tries the modules on {hosts} once the engine is installed, before it changes a server",
            hosts=listed(untried),
        )

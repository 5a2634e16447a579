"""The modules that a deployment is to have: the entries of its file, with what trials and the hosts' record tell."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.modules.installed import Module, ModuleTrial
from redkeep.model.topology import Observed
from redkeep.planning.identity import stored_modules
from redkeep.planning.placement.membership import Membership


def wanted_modules(
    spec: Spec, membership: Membership, observed: Observed, trials: Mapping[str, ModuleTrial]
) -> tuple[Module, ...]:
    """A recorded module that the file lacks stays, if a server can have its data. ``refusals.py`` refuses that file."""
    recorded = [module for module in stored_modules(observed.hosts) if module.name]
    if not (spec.modules or recorded):
        return ()
    is_new = not any(facts.started_folders for facts in observed.facts.values())
    views = [observed.views.get(node.name) for node in membership.nodes if node.kind != "sentinel"]
    hosts = {node.host for node in membership.placement.servers}
    modules = []
    for index, entry in enumerate(spec.modules):
        module = _with_trials(entry.entry(), index, recorded, observed, trials)
        having = [view for view in views if view and module.name in view.module_names]
        # Applications might already use a module that was loaded by hand.
        is_in_use = all(module.name != old.name for old in recorded) and any(
            v.role == "primary" for v in having
        )
        usable = module.usable or is_new or is_in_use or len(having) == len(views)
        modules.append(
            replace(module, usable=usable, paths={h: p for h, p in module.paths.items() if h in hosts})
        )
    names = {module.name for module in modules}
    return *modules, *(
        old
        for old in recorded
        if old.name not in names
        and not is_new
        and (old.usable or any(view is None or old.name in view.module_names for view in views))
    )


def _with_trials(
    entry: str, index: int, recorded: Sequence[Module], observed: Observed, trials: Mapping[str, ModuleTrial]
) -> Module:
    tried = {host: trial for host, trial in sorted(trials.items()) if trial.loaded}
    if not tried:
        return next((old for old in recorded if old.entry == entry), Module(entry))
    loaded = {host: trial.loaded[index] for host, trial in tried.items()}
    name = next(iter(loaded.values())).name
    old = next((each for each in recorded if each.name == name), Module(""))
    paths = {
        **(old.paths if old.entry == entry else {}),
        **{host: each.path for host, each in loaded.items()},
    }
    # Rules may name only commands that every file has, and every process that still runs an earlier file.
    tables = [trial.commands[index] for trial in tried.values()]
    running = {each for view in observed.views.values() for each in view.modules if each.name == name}
    is_replaced = any(facts.replaced_files for facts in observed.facts.values())
    if old.name and (is_replaced or not running <= set(loaded.values())):
        tables.insert(0, old.commands)
    commands = {
        command: traits for command, traits in tables[0].items() if all(command in table for table in tables)
    }
    return Module(entry, name, paths, commands, old.usable)

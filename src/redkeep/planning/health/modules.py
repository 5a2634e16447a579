"""Whether all servers have the same modules, and would have them after their next start.

A replica without a module stays linked and confirms WAIT, but drops the writes of that module.
"""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.grouping import by_key
from redkeep.model.health import Advice, Condition, to_repair
from redkeep.model.topology import Observed
from redkeep.model.troubles import Kind
from redkeep.planning.desired import Desired
from redkeep.planning.engine.upgrade import replaced_files
from redkeep.planning.identity import stored_modules
from redkeep.planning.modules.files import file_problems
from redkeep.planning.modules.running import foreign_modules, lacking_modules, module_reason

_SAME = tr("all servers have the same modules")
#: For a module that was loaded by hand.
ADD_TO_FILE = tr("Put its file on all hosts, add it to `modules` in the deployment file, and run")


def module_conditions(desired: Desired, observed: Observed, *, is_changing: bool) -> Iterator[Condition]:
    yield from file_conditions(desired, observed)
    servers = desired.answering_servers(observed)
    lacking = by_key(
        (m.entry, node.name) for node, view in servers for m in lacking_modules(desired, view) if m.name
    )
    withheld = {module.name for module in stored_modules(observed.hosts) if not module.usable}
    for module in desired.modules:
        if (nodes := lacking.get(module.entry)) and module.usable:
            yield _dropped_writes(module.title, nodes, to_repair())
        elif module.name and not (module.usable or is_changing):
            nodes = nodes or [node.name for node in desired.all_servers if node.name not in observed.views]
            fact = tr(
                "applications cannot use the module {module} until {nodes} has restarted with it",
                module=module.title,
                nodes=listed(nodes),
            )
            yield Condition("deployment", _SAME, "no", "modules-differ", fact, (Advice("", Run("apply")),))
        elif module.name in withheld and not is_changing:
            fact = tr(
                "applications cannot use the module {module} yet: its addition is unfinished",
                module=module.title,
            )
            yield Condition("deployment", _SAME, "no", "modules-differ", fact, (Advice("", Run("apply")),))
    known = {module.name for module in desired.modules}
    for name in sorted({name for _, view in servers for name in view.module_names} - known):
        having = {node.name: view for node, view in servers if name in view.module_names}
        others = [node.name for node, _ in servers if node.name not in having]
        is_in_use = any(view.role == "primary" for view in having.values())
        advice = Advice(ADD_TO_FILE, Run("apply").conditional) if is_in_use or not known else to_repair()
        if others and is_in_use:
            yield _dropped_writes(name, others, advice)
        elif others or any(name in foreign_modules(desired, view) for view in having.values()):
            fact = tr(
                "{nodes} has the module {module}, which the deployment file lacks",
                nodes=listed(having),
                module=name,
            )
            yield Condition(
                "deployment", _SAME, "no", "modules-differ", fact, (advice,), by_hand=advice != to_repair()
            )
    if not is_changing:
        yield from _version_conditions(desired, observed)


def _dropped_writes(module: str, nodes: list[str], advice: Advice) -> Condition:
    fact = tr(
        "the module {module} is missing in {nodes}. A replica without it drops its writes",
        module=module,
        nodes=listed(nodes),
    )
    return Condition(
        "failover", _SAME, "no", "modules-differ", fact, (advice,), by_hand=advice != to_repair()
    )


def _version_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    servers = desired.answering_servers(observed)
    for name, loaded in by_key(
        (m.name, (m.version, node.name)) for node, view in servers for m in view.modules
    ).items():
        if len(versions := by_key(loaded)) > 1:
            fact = tr(
                "the servers run different versions of the module {module}: {versions}",
                module=name,
                versions=joined(
                    "; ", (f"{version} (" + listed(nodes) + ")" for version, nodes in versions.items())
                ),
            )
            is_moving = not any(replaced_files(observed, node) for node, _ in servers) and any(
                module_reason(desired, node, view) for node, view in servers
            )
            advice = Advice(
                tr("Once all hosts have the same version of its file"),
                Run("apply" if is_moving else "update"),
            )
            yield Condition("deployment", _SAME, "no", "module-versions", fact, (advice,))


def file_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    files = (
        (host, module.entry, file)
        for host, facts in observed.facts.items()
        for module in desired.modules
        if (file := facts.next_start.module_files.get(module.paths.get(host, "")))
    )
    for fact, advice, hosts in file_problems(files, desired.servers[0].engine.flavor):
        stops = frozenset(n.name for n in desired.servers if n.host in hosts and n.name not in observed.views)
        name = tr("every host has the files of the modules")
        kind: Kind = "module-missing" if stops else "module-file"
        yield Condition("deployment", name, "no", kind, fact, (advice,), by_hand=True, stops=stops)

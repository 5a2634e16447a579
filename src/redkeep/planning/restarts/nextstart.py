"""Whether each node could start now from its files, and through its gate; and the steps that repair that."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import number
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.health import Advice, Condition, Topic, as_text, to_repair
from redkeep.model.plan import Step
from redkeep.model.restarts.nextstart import NOT_SETTINGS
from redkeep.model.topology import Observed
from redkeep.model.troubles import Kind
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.provision import has_lost_its_files, missing_socket

_MAKE_ROOM = tr("Make room there; the host then repairs the file")


def defers_unknown_settings(engine: Engine) -> bool:
    """Redis 8 takes an unknown name for a module's setting, and refuses it only once the modules are loaded."""
    return engine.flavor == "redis" and engine.version >= Version(8)


def unknown_settings(node: DesiredNode, observed: Observed) -> list[str]:
    """Returns the names in the server's own file that its program reads without an error, and refuses later."""
    names = observed.facts[node.host].next_start.names.get(node.paths.name, frozenset())
    if not defers_unknown_settings(node.engine) or "loadmodule" in names:
        return []
    views = (observed.views.get(node.name), *observed.views.values())
    known = next((v.config for v in views if v and v.config and v.engine == node.engine), None)
    return sorted(names - NOT_SETTINGS - known.keys() - node.settings.keys()) if known else []


def refused_lines(node: DesiredNode, observed: Observed) -> str:
    """Says which lines of the node's own file would end its next start. Empty if there are none."""
    if rejected := observed.facts[node.host].next_start.rejected.get(node.paths.name):
        return tr(
            "line {number} of {file} is invalid ({name})",
            number=rejected[0],
            file=node.paths.own_config,
            name=rejected[1],
        )
    names = listed(unknown_settings(node, observed))
    return names and tr("{file} has an unknown setting ({names})", file=node.paths.own_config, names=names)


def next_start_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    for host, facts in observed.facts.items():
        nodes = [node for node in desired.on(host) if node.name not in observed.adopted]
        reasons = [_foreign(node) for node in nodes if node.paths.name in facts.next_start.foreign]
        reasons += (_overridden(unit, line) for unit, line in facts.next_start.overridden.items())
        reasons += filter(None, [_barred(facts.next_start.barred)])
        if nodes and reasons:
            yield Step("owners", "restore-start", host, why=listed(reasons, 3, "; "))
        for node in nodes:
            if why := refused_lines(node, observed):
                yield node.step("files", "mend-config", why, unknown=tuple(unknown_settings(node, observed)))
            if why := _incomplete(node, observed) or due_rewrite(node, observed):
                yield node.step("persistence", "restore-aof", why)


def next_start_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    def failing(subject: str, problem: str, stops: frozenset[str] = frozenset()) -> Condition:
        kind: Kind = "cannot-start" if stops else "would-not-start"
        name, fact = tr("every node would start again"), f"{subject}: " + problem
        return Condition("deployment", name, "no", kind, fact, (to_repair(),), stops=stops)

    for host, facts in observed.facts.items():
        nodes = [node for node in desired.on(host) if node.name not in observed.adopted]
        for node in nodes:
            if node.paths.name in facts.next_start.foreign:
                yield failing(node.name, _foreign(node), frozenset([node.name]))
            if path := missing_socket(desired.spec, node, facts):
                yield replace(
                    failing(node.name, tr("its Unix socket {path} is missing", path=path)),
                    kind="cannot-start",
                )
            if lines := refused_lines(node, observed):
                stopped = frozenset([node.name]) - observed.views.keys()
                yield failing(node.name, tr("it cannot start, because {lines}", lines=lines), stopped)
            if why := _incomplete(node, observed) or due_rewrite(node, observed):
                yield failing(node.name, why)
            if repair_lacks_room(node, observed):
                stopped = frozenset([node.name]) - observed.views.keys()
                topic: Topic = "writes" if stopped and len(desired.servers) == 1 else "deployment"
                problem = failing(node.name, _no_room(node), stopped)
                yield replace(problem, topic=topic, advice=(Advice(_MAKE_ROOM),), command="", by_hand=True)
        if nodes and (why := _barred(facts.next_start.barred)):
            yield failing(host, why, frozenset(n.name for n in nodes) - observed.views.keys())
        for unit, line in facts.next_start.overridden.items() if nodes else ():
            yield failing(host, _overridden(unit, line))


def _foreign(node: DesiredNode) -> str:
    return tr("the server's user cannot write the files in {data}", data=node.paths.data)


def _overridden(unit: str, line: str) -> str:
    return tr("{unit} would not start or restart as Redkeep has set it up ({line})", unit=unit, line=line)


def _barred(paths: tuple[str, ...]) -> str:
    return tr("the servers' user may not use {paths}", paths=listed(paths, 2)) if paths else ""


def _incomplete(node: DesiredNode, observed: Observed) -> str:
    """A server that has just started, or that rewrites the file, is about to write the missing parts."""
    view = observed.views.get(node.name)
    if view is None or node.paths.name not in observed.facts[node.host].next_start.incomplete:
        return ""
    is_writing = "1" in (view.info.get(f"aof_rewrite_{what}") for what in ("in_progress", "scheduled"))
    is_new = view.info.get("uptime_in_seconds") in ("0", "1")
    if is_writing or is_new or view.info.get("aof_enabled") != "1" or has_lost_its_files(node, observed):
        return ""
    return tr("a part of its append-only file was deleted, so a restart would lose its keys")


def due_rewrite(node: DesiredNode, observed: Observed) -> str:
    """Says why the server's append-only file must be rewritten, if that can be done now."""
    if not _is_suspect(node, observed) or repair_lacks_room(node, observed):
        return ""
    return tr(
        "a write to its append-only file has failed, so a restart could lose writes until that file is rewritten"
    )


def _is_suspect(node: DesiredNode, observed: Observed) -> bool:
    """While writes still fail, that is the problem, and a rewrite would not help."""
    view = observed.views.get(node.name)
    if view is None or node.paths.name not in observed.facts[node.host].next_start.suspect:
        return False
    return view.info.get("aof_enabled") == "1" and view.info.get("aof_last_write_status") != "err"


def repair_lacks_room(node: DesiredNode, observed: Observed) -> bool:
    """Whether a repair of the file waits for disk space. ``can_rewrite`` in keep/rewrite.sh has the same estimate."""
    facts, view = observed.facts[node.host], observed.views.get(node.name)
    if view is None:
        return node.paths.name in facts.next_start.awaiting_room
    size = min(number(view.info.get(name)) for name in ("aof_current_size", "used_memory_dataset"))
    return _is_suspect(node, observed) and facts.disk_free <= size * 1.1 + (1 << 20)


def _no_room(node: DesiredNode) -> str:
    return tr(
        "its append-only file needs a repair, but the disk of {data} has no room for another copy",
        data=node.paths.data,
    )


def room_request(node: DesiredNode) -> str:
    return as_text(f"{node.name}: " + _no_room(node), [Advice(_MAKE_ROOM)])

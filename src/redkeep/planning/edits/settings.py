"""Compares the settings of a running server with those that it should have."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.deploymentfile.affects import EACH_HOST
from redkeep.model.deploymentfile.keypaths import affects
from redkeep.model.deploymentfile.managedsettings import key_for_setting
from redkeep.model.engine.serverdefaults import defaults_of, usual_name, with_usual_names
from redkeep.model.engine.versions import immutable_settings
from redkeep.model.topology import BAR, NodeView, Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.hostfiles.managedconf import SavedSettings
from redkeep.planning.hostfiles.redisconf import AGE_LIMIT, same_value

#: The settings that ``persistence`` decides.
PERSISTENCE = ("appendonly", "save")


def loaded_file(settings: Mapping[str, str]) -> str:
    """Returns the kind of file from which a server with these settings gets its keys at a start."""
    return "aof" if settings.get("appendonly") == "yes" else "rdb" if settings.get("save") else "none"


def differing_settings(node: DesiredNode, view: NodeView) -> tuple[list[str], list[str]]:
    """Returns the names of differing settings: those that CONFIG SET can change, and those that need a restart."""
    immutable = immutable_settings(view.engine)
    if node.engine_defaults:
        immutable |= node.engine_defaults.need_restart
    if view.cluster and node.network.stage:  # a running replica would keep its primary's other port
        immutable |= {"tls-replication"}
    changed = sorted(
        name
        for name, wanted in node.settings.items()
        if _is_compared(name, view) and not same_value(name, wanted, view.config[name])
    )
    return [k for k in changed if k not in immutable], [k for k in changed if k in immutable]


def is_set_by_host(name: str, view: NodeView) -> bool:
    """Whether the server's host has changed this setting for the time being, by ``model/failover/rule.py``."""
    if name == AGE_LIMIT:
        return view.role == "replica" and view.config.get(name) == "0"
    if name in ("min-replicas-to-write", "min-replicas-max-lag"):
        return view.refuses_without_majority
    return name in BAR and view.is_barred_by_host


def _is_compared(name: str, view: NodeView) -> bool:
    if is_set_by_host(name, view):
        return False
    # In a Cluster, some versions report one database whatever their file says.
    return name in view.config and not (name == "databases" and view.cluster and view.config[name] == "1")


def is_editable(name: str) -> bool:
    """Whether a line of the deployment file gives this setting its value. Passwords and addresses do not count."""
    key = "settings" if name.startswith("unixsocket") else key_for_setting(name)
    return key is None or EACH_HOST in affects(key)


def edited_settings(node: DesiredNode, view: NodeView) -> list[str]:
    return [name for names in differing_settings(node, view) for name in names if is_editable(name)]


def settings_as_before(
    before: SavedSettings, now: SavedSettings, running: Mapping[str, str]
) -> SavedSettings:
    """Returns managed.conf without an edit. ``before`` and ``running`` are the file and the server from before it."""
    switched = PERSISTENCE if loaded_file(before.values) != loaded_file(now.values) else ()
    values = {name: value for name, value in now.values.items() if not is_editable(name) or name in switched}
    defaulted = set(now.defaulted & values.keys())
    for name, saved in before.values.items():
        if is_editable(name) and name not in switched:
            # An interrupted command can have written the edit already.
            values[name] = saved if same_value(name, saved, running.get(name, saved)) else running[name]
            defaulted |= before.defaulted & {name} if values[name] == saved else set()
    for name in sorted(now.values.keys() & running.keys()):
        if usual_name(name) not in map(
            usual_name, values
        ):  # the server might have copied it into its own file
            values[name] = running[name]
            defaulted.add(name)
    return SavedSettings(values, frozenset(defaulted))


def foreign_settings(node: DesiredNode, view: NodeView) -> dict[str, tuple[str, str]]:
    """Returns name -> (value, default) of the settings that differ from the default, and that Redkeep never wrote."""
    defaults = (
        with_usual_names(node.engine_defaults.values) if node.engine_defaults else defaults_of(view.engine)
    )
    ours = set(map(usual_name, node.settings))
    return {
        name: (view.config[name], default)
        for name, default in defaults.items()
        if name not in ours
        and _is_compared(name, view)
        and not same_value(name, default, view.config[name])
        and key_for_setting(name) is None
        and "_" not in name
    }


def foreign_setting_notes(desired: Desired, observed: Observed) -> Iterator[str]:
    nodes: dict[tuple[str, str, str], list[str]] = {}
    for node, view in desired.answering_servers(observed):
        installed = desired.hosts[node.host].engine
        is_known = node.engine_defaults and installed and str(installed) == str(view.engine)
        if is_known and node.name not in observed.adopted:
            for name, values in sorted(foreign_settings(node, view).items()):
                nodes.setdefault((name, *values), []).append(node.name)
    for (name, value, default), names in nodes.items():
        yield tr(
            '{name} is "{value}" on {nodes}, but is not in the deployment file, so apply leaves it. '
            'Under `settings`, write that value, or the default "{default}"',
            name=name,
            value=value,
            nodes=listed(names),
            default=default,
        )

"""The parts of an edit that a server's files may not have yet, because an unplanned start with them could lose data.

Each part has a step that makes it safe, and that then writes it. The plan derives these steps from the files on the
hosts, so they continue after an interruption. Every step that writes a node's files gets them from ``files_for``.
"""

from __future__ import annotations

import re
from dataclasses import replace
from math import inf
from typing import Literal

from redkeep.model.hostfiles import RemoteFile
from redkeep.model.network.tlsstage import (
    TWO_PORTS,
)
from redkeep.model.topology import Observed
from redkeep.planning.desired import DesiredNode
from redkeep.planning.edits.replay import denied_writes, logged_writes, with_rules
from redkeep.planning.edits.settings import PERSISTENCE, differing_settings, is_editable, loaded_file
from redkeep.planning.growth.forms import LINK_SETTINGS, has_old_links
from redkeep.planning.hostfiles.acl import aclfile
from redkeep.planning.hostfiles.gate import shell_variables
from redkeep.planning.hostfiles.managedconf import saved_settings, server_file
from redkeep.planning.migrate.filesettings import persistence_of

#: The stages that end a part.
Stage = Literal["restart", "persistence", "rewrite", "relink"]
_OF_A_CLUSTER = ("cluster-", "tls-cluster", "shutdown-on-sigterm")


def until_restart(node: DesiredNode, observed: Observed) -> dict[str, str]:
    """Returns the present values of the settings that change with a restart. That step checks them, and can undo them."""
    view = observed.views.get(node.name)
    saved = saved_settings(observed.facts.get(node.host), node.paths).values
    if view and saved:
        return {name: view.config[name] for name in differing_settings(node, view)[1] if is_editable(name)}
    # What a stopped server has is unknown, so it starts with its old limits. The files of a takeover can name any database.
    before = view.config if view and node.name in observed.adopted else saved
    present, wanted = before.get("databases", "16"), node.settings.get("databases", "")
    is_lower = before and present.isdecimal() and wanted.isdecimal() and int(wanted) < int(present)
    held = {"databases": present} if is_lower else {}
    limit = saved.get("maxmemory", "")
    if limit.isdecimal() and 0 < int(node.settings["maxmemory"]) < (int(limit) or inf):
        held["maxmemory"] = limit
    return held


def until_saved(node: DesiredNode, observed: Observed) -> dict[str, str]:
    """Returns the saved settings of ``persistence`` if the server is to load another kind of file, which might be old."""
    saved = saved_settings(observed.facts.get(node.host), node.paths).values
    if not all(name in saved for name in PERSISTENCE) or loaded_file(saved) == loaded_file(node.settings):
        return {}
    return {name: saved[name] for name in PERSISTENCE}


def until_rewritten(node: DesiredNode, observed: Observed) -> frozenset[str]:
    """Returns the commands that the user default is to lose, and that the append-only file might have (replay.py)."""
    if node.sentinel or (node.settings["appendonly"] != "yes" and not until_saved(node, observed)):
        return frozenset()
    if not (denied := denied_writes(node.acl, node.engine)) or node.name in observed.adopted:
        return denied
    files: dict[tuple[str, str], list[str]] = {}
    for host, facts in observed.facts.items():
        for path, _, line in (entry.partition(":") for entry in facts.acl_lines):
            if "/sentinel-" not in path.removeprefix(node.paths.folder.rpartition("/")[0]):
                files.setdefault((host, path), []).append(line)
    own = files.get((node.host, node.paths.acl))
    still_logged = frozenset().union(*logged_writes(node.acl, node.engine).values())
    held: set[str] = set()
    for acl in [own] if own else files.values():  # a new replica logs what its primary accepts
        held |= denied - denied_writes(acl, node.engine)
        held |= denied & frozenset().union(*logged_writes(acl, node.engine).values()) - still_logged
    return frozenset(held)


def until_relinked(node: DesiredNode, observed: Observed) -> bool:
    """Whether other servers might still use the other kind of link, so that this one could not join them."""
    if (
        node.network.stage not in TWO_PORTS
        or not saved_settings(observed.facts.get(node.host), node.paths).values
    ):
        return False
    servers = [view for view in observed.views.values() if view.role != "sentinel"]
    return not servers or any(has_old_links(view, tls=node.network.tls) for view in servers)


def files_for(node: DesiredNode, observed: Observed, ended: Stage | None = None) -> tuple[RemoteFile, ...]:
    """Returns the files that the node may have now, or once its step of the stage ``ended`` has done its work."""
    if node.sentinel:
        return node.files
    if node.plain_files:  # until its own step restarts it in Cluster mode
        plain = {name: value for name, value in node.settings.items() if not name.startswith(_OF_A_CLUSTER)}
        node = replace(node, files=node.plain_files, settings=plain)
    texts = {}
    if ended == "relink" or until_relinked(node, observed):
        # That step leaves these settings to the server's own file, so that memory and disk change together.
        before = {} if ended == "relink" else saved_settings(observed.facts.get(node.host), node.paths).values
        held = {name: value for name, value in node.settings.items() if name not in LINK_SETTINGS}
        held |= {name: before[name] for name in LINK_SETTINGS if name in before}
        held |= {"cluster-port": str(node.bus_port)} if "cluster-port" in held else {}
        node = replace(node, settings=held)
        texts[node.paths.managed] = server_file(held, node.defaulted)
    persistence = {} if ended == "persistence" else until_saved(node, observed)
    at_restart = {} if ended == "restart" else until_restart(node, observed)
    if persistence or at_restart:
        saved = saved_settings(observed.facts.get(node.host), node.paths)
        added = at_restart.keys() - saved.values.keys() if saved.values else set()
        settings = {k: v for k, v in {**node.settings, **persistence, **at_restart}.items() if k not in added}
        defaulted = (node.defaulted - at_restart.keys()) | (saved.defaulted & at_restart.keys())
        texts[node.paths.managed] = server_file(settings, defaulted)
    if persistence:
        variable = shell_variables(
            {"PERSISTENCE": persistence_of(persistence["save"], persistence["appendonly"])}
        )
        gate_env = next(file.content.decode() for file in node.files if file.path == node.paths.gate_env)
        texts[node.paths.gate_env] = re.sub(r"(?m)^PERSISTENCE=.*\n", variable, gate_env)
    if ended != "rewrite" and (commands := until_rewritten(node, observed)):
        texts[node.paths.acl] = aclfile(
            with_rules(node.acl, [f"+{command}" for command in sorted(commands)]), closed=node.locked_out
        )
    return tuple(replace(f, content=texts[f.path].encode()) if f.path in texts else f for f in node.files)

"""Plans changes of settings on running servers: at run time if the engine allows it, otherwise with a rolling restart.

planning/hostfiles/redisconf.py computes the settings and writes them to the configuration file.
"""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import joined, tr
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView, Observed
from redkeep.model.typed.sizes import with_units
from redkeep.planning.cluster import in_creation
from redkeep.planning.datafiles.datadisk import move_reason, resolved_data_folder
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.edits.heldback import until_rewritten, until_saved
from redkeep.planning.edits.settings import PERSISTENCE, differing_settings
from redkeep.planning.engine.upgrade import update_reason, upgrade_reason, with_package_steps
from redkeep.planning.hostfiles.aclchanges import removed_accounts, user_changes
from redkeep.planning.hostfiles.redisconf import SECRET_SETTINGS, creation_settings
from redkeep.planning.migrate.filesettings import persistence_of
from redkeep.planning.modules.running import module_reason
from redkeep.planning.provision import is_displaced
from redkeep.planning.replication.differingkeys import differing_replicas
from redkeep.planning.restarts.rolling import rolling_restart

_AFTER_CREATION = tr("the short timeouts were needed only to create the Cluster")


def reconfigure_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Yields the steps that update settings, users and certificates of every reachable node.

    A new Cluster is created with short timeouts. The steps that reset them are planned even for nodes not up yet.
    """
    restarts: dict[str, str] = {}
    creating = in_creation(desired, observed)
    for node in desired.nodes:
        view = observed.views.get(node.name)
        to_reset = sorted(creation_settings(node.settings, len(desired.servers))) if creating else []
        if view is None:
            if to_reset:
                yield node.step("settings", "set", _AFTER_CREATION, settings=tuple(to_reset))
            continue
        if is_displaced(node, observed):
            restarts[node.name] = tr(
                "its data folder was deleted or moved, so it cannot save. Its keys are kept"
            )
            continue
        if reason := upgrade_reason(desired, observed, node, view) or module_reason(desired, node, view):
            restarts[node.name] = reason
            continue  # the restart loads all settings, and the old engine might not support the new ones
        if user_changes(node, view.acl, view.engine) or removed_accounts(node.acl, view.acl):
            yield node.step("settings", "set-users", tr("update the Redis users and their passwords"))
        certificate = desired.hosts[node.host].certificate
        old_certificate = bool(certificate and view.certificate and view.certificate != certificate)
        if old_certificate and not node.sentinel:
            yield node.step("certificates", "reload-tls", tr("it still presents an older certificate"))
        at_run_time, at_restart = differing_settings(node, view)
        if "dir" in at_restart and view.config["dir"] == resolved_data_folder(node, observed):
            at_restart.remove("dir")  # a server reports its folder with all links resolved
        if until_saved(node, observed):
            at_run_time = [name for name in at_run_time if name not in PERSISTENCE]
            yield node.step(
                "persistence",
                "set-persistence",
                f"persistence: {persistence_of(node.settings['save'], node.settings['appendonly'])}",
            )
        if desired.spec.aof and until_rewritten(node, observed):
            why = tr("its append-only file might have writes that the user default may no longer replay")
            yield node.step("rewrite", "rewrite-aof", why)
        if at_run_time or to_reset:
            why = _describe_changes(node, view, at_run_time) if at_run_time else _AFTER_CREATION
            yield node.step("settings", "set", why, settings=tuple(sorted({*at_run_time, *to_reset})))
        if old_certificate and node.sentinel:
            restarts[node.name] = tr(
                "it still presents an older certificate, and a Sentinel loads certificates only at startup"
            )
        elif reason := move_reason(node, observed):
            restarts[node.name] = reason
        elif at_restart:
            restarts[node.name] = tr(
                "{settings} can only change with a restart", settings=", ".join(at_restart)
            )
        elif desired.to_restart.get(node.name) == view.run_id:
            restarts[node.name] = (
                differing_replicas(desired, observed).get(node.name)
                or update_reason(desired, observed, node)
                or tr("requested")
            )
    yield from with_package_steps(desired, rolling_restart(desired, observed, restarts))


def _describe_changes(node: DesiredNode, view: NodeView, names: list[str]) -> str:
    def shown(name: str, value: str) -> str:
        return with_units(name, value) or tr("(empty)")

    if "tls-port" in names:  # the paths of the certificates come with it
        names = [name for name in names if name == "tls-port" or not name.startswith("tls-")]
    parts = [
        k
        if k in SECRET_SETTINGS
        else joined(" ", (k, shown(k, view.config[k]), "->", shown(k, node.settings[k])))
        for k in names
    ]
    return joined(", ", parts)

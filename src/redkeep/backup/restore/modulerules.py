"""What a restore refuses because of modules, before any change."""

from __future__ import annotations

from collections.abc import Collection

from redkeep.backup.backups import Backup
from redkeep.backup.modules import names_of, refuse_on_this_computer, require_names, require_versions
from redkeep.backup.restore.request import RestoreOptions
from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Note
from redkeep.planning.derive import State


def check_target(state: State, chosen: Backup, options: RestoreOptions, emit: Emit) -> None:
    """A replica without a module cannot copy its primary, so all servers count."""
    views = {n.name: view for n in state.desired.all_servers if (view := state.observed.views.get(n.name))}
    everywhere = {name for view in views.values() for name in view.module_names}
    for node, view in views.items():
        if lacking := everywhere - view.module_names:
            raise RefusedError(
                tr(
                    "only some servers have these modules: {modules}; nothing was changed",
                    modules=", ".join(sorted(lacking)),
                ),
                where=node,
                next=Run("status"),
            )
        # A module that was loaded by hand is in no temporary server.
        require_names(chosen.modules, everywhere & {module.name for module in state.desired.modules}, node)
        require_versions(chosen.modules, view.modules, node, then=Run("restart"))
    if options.here or options.server:
        refuse_on_this_computer(chosen.modules, chosen.id, next=tr("leave out --here and --server"))
    if options.match and everywhere:
        emit(Note(tr("only keys are restored: indexes and other data outside keys are left as they are")))


def only_on_hosts(chosen: Backup, reason: str) -> RefusedError:
    return RefusedError(
        tr("the hosts cannot restore the backup: {reason}; nothing was changed", reason=reason),
        where=tr("only the hosts have its modules: {modules}", modules=names_of(chosen.modules)),
        next=tr("correct that, then run the same command again"),
    )


def needs_files(types: Collection[str], obstacle: str) -> RefusedError:
    """``obstacle`` is a result of ``obstacle_to_files`` in ``fill/shape.py``."""
    advice = {
        "keys": tr("choose a pattern without these keys, or restore all keys"),
        "shape": tr(
            "restore --into a deployment whose shards have the same hash slots as those of the backup"
        ),
        "persistence": tr(
            "the primaries must load files. Set `persistence: rdb+aof`, run {apply}, and restore again",
            apply=Run("apply"),
        ),
    }
    return RefusedError(
        tr(
            "the backup has indexes or other module data that a copy of each key would lose; nothing was changed"
        ),
        where=tr("module types: {types}", types=", ".join(sorted(types))),
        next=advice.get(obstacle)
        or tr(
            "the primaries must restart to load files. Restore again when {status} is ok and {plan} has no steps",
            status=Run("status"),
            plan=Run("plan"),
        ),
    )

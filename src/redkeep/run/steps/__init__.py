"""The functions that run the steps of a plan, by action name.

A step returns when its effect can be observed. Every step is safe to repeat.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from redkeep.model.plan import Step
from redkeep.run.context import Context
from redkeep.run.steps import (
    cluster,
    hostfirewall,
    maxclients,
    persistence,
    processes,
    provision,
    proxies,
    reboot,
    removal,
    replication,
    restarts,
    sentinels,
    settings,
    slotmoves,
    successor,
    switchover,
    takeover,
    tls,
    tocluster,
)

__all__ = ["ACTIONS", "Context"]

ACTIONS: dict[str, Callable[[Context, Step], Awaitable[None]]] = {
    "install-engine": provision.install_engine,
    "prepare-host": provision.prepare_host,
    "open-ports": hostfirewall.open_ports,
    "close-ports": hostfirewall.close_ports,
    "write-files": provision.write_files,
    "tidy": provision.tidy,
    "start": processes.start,
    "start-anew": processes.force_restart,
    "restart": restarts.restart,
    "reboot": reboot.reboot,
    "set": settings.set_settings,
    "set-persistence": persistence.set_persistence,
    "rewrite-aof": persistence.rewrite_then_save_users,
    "set-users": settings.set_users,
    "reload-tls": settings.reload_tls,
    "assign-slots": cluster.assign_slots,
    "meet": cluster.meet,
    "replicate": replication.replicate,
    "forget": cluster.forget,
    "promote": replication.promote,
    "start-survivor": successor.start_survivor,
    "replace-primary": successor.replace_primary,
    "start-anyway": replication.start_anyway,
    "save-role": replication.save_role,
    "monitor": sentinels.monitor,
    "set-sentinel": sentinels.set_sentinel,
    "watch-again": sentinels.watch_again,
    "announce": sentinels.announce,
    "set-sentinel-password": sentinels.set_sentinel_password,
    "restore-sentinel": sentinels.restore_sentinel,
    "switchover": switchover.switch_over,
    "move-slots": slotmoves.move_slots,
    "settle-slots": slotmoves.settle_slots,
    "remove-node": removal.remove_node,
    "reset-sentinel": removal.reset_sentinel,
    "clean-host": removal.clean_host,
    "install-haproxy": proxies.install,
    "set-proxy": proxies.set_proxy,
    "remove-proxy": proxies.remove_proxy,
    "delete-proxy-user": proxies.delete_user,
    "add-users": takeover.add_users,
    "use-own-users": takeover.use_own_users,
    "take-over": takeover.take_over,
    "enable-cluster": tocluster.enable_cluster,
    "take-slots": tocluster.take_slots,
    "take-role-back": tocluster.take_role_back,
    "resume-writes": tocluster.resume_writes,
    "change-tls": tls.change_tls,
    "relink": tls.relink,
    "reseed-sentinel": tls.reseed_sentinel,
    "close-port": tls.close_port,
    "delete-certificates": tls.delete_certificates,
    "close-connections": maxclients.close_connections,
}

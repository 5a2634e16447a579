"""The functions that run the steps of a plan, by action name.

A step returns when its effect can be observed. Every step is safe to repeat.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from redkeep.model.plan import Step
from redkeep.run.context import Context
from redkeep.run.steps import (
    cluster,
    endpoint,
    firewall,
    maxclients,
    packages,
    processes,
    provision,
    readdress,
    refill,
    removal,
    settings,
    slots,
    takeover,
)
from redkeep.run.steps.datafiles import persistence
from redkeep.run.steps.failover import successor, switchover
from redkeep.run.steps.growth import tls, tocluster
from redkeep.run.steps.replication import roles, sentinels
from redkeep.run.steps.restarts import nextstart, node, reboot

__all__ = ["ACTIONS", "Context"]

ACTIONS: dict[str, Callable[[Context, Step], Awaitable[None]]] = {
    "install-engine": provision.install_engine,
    "update-package": packages.update_package,
    "prepare-host": provision.prepare_host,
    "open-ports": firewall.open_ports,
    "close-ports": firewall.close_ports,
    "write-files": provision.write_files,
    "tidy": provision.tidy,
    "restore-start": nextstart.restore_start,
    "restore-aof": nextstart.restore_aof,
    "mend-config": nextstart.mend_config,
    "start": processes.start,
    "start-anew": processes.force_restart,
    "restart": node.restart,
    "reboot": reboot.reboot,
    "set": settings.set_settings,
    "set-persistence": persistence.set_persistence,
    "rewrite-aof": persistence.rewrite_then_save_users,
    "set-users": settings.set_users,
    "reload-tls": settings.reload_tls,
    "assign-slots": cluster.assign_slots,
    "claim-slots": cluster.claim_slots,
    "readdress": readdress.readdress,
    "refill": refill.refuse,
    "meet": cluster.meet,
    "replicate": roles.replicate,
    "forget": cluster.forget,
    "promote": roles.promote,
    "start-survivor": successor.start_survivor,
    "replace-primary": successor.replace_primary,
    "start-anyway": roles.start_anyway,
    "save-role": roles.save_role,
    "monitor": sentinels.monitor,
    "set-sentinel": sentinels.set_sentinel,
    "set-sentinel-script": sentinels.set_sentinel_script,
    "watch-again": sentinels.watch_again,
    "announce": sentinels.announce,
    "set-sentinel-password": sentinels.set_sentinel_password,
    "restore-sentinel": sentinels.restore_sentinel,
    "switchover": switchover.switch_over,
    "move-slots": slots.move_slots,
    "settle-slots": slots.settle_slots,
    "remove-node": removal.remove_node,
    "clear-node": removal.clear_node,
    "reset-sentinel": sentinels.reset_sentinel,
    "clean-host": removal.clean_host,
    "install-haproxy": endpoint.install,
    "set-proxy": endpoint.set_proxy,
    "restart-proxy": endpoint.restart_proxy,
    "remove-proxy": endpoint.remove_proxy,
    "delete-proxy-user": endpoint.delete_user,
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

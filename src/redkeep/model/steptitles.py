"""What the plan and the log call each action. The names in ``run/steps`` are for JSON and the journal."""

from __future__ import annotations

from redkeep.messages import tr_in

_ACTIONS_BY_TITLE = {
    tr_in("step", "install"): "install-engine install-haproxy",
    tr_in("step", "update"): "update-package",
    tr_in("step", "set up host"): "prepare-host",
    tr_in("step", "open ports"): "open-ports",
    tr_in("step", "close ports"): "close-ports close-port",
    tr_in("step", "write files"): "write-files tidy save-role",
    tr_in("step", "repair"): "restore-start restore-aof mend-config restore-sentinel settle-slots",
    tr_in("step", "start"): "start start-survivor start-anyway",
    tr_in(
        "step", "restart"
    ): "restart start-anew restart-proxy reseed-sentinel set-sentinel-script enable-cluster",
    tr_in("step", "reboot"): "reboot",
    tr_in("step", "change setting"): "set set-persistence set-sentinel",
    tr_in("step", "save data"): "rewrite-aof",
    tr_in(
        "step", "change users"
    ): "set-users set-sentinel-password add-users use-own-users delete-proxy-user",
    tr_in("step", "change TLS"): "reload-tls change-tls relink delete-certificates",
    tr_in("step", "assign slots"): "assign-slots claim-slots take-slots",
    tr_in("step", "move slots"): "move-slots",
    tr_in("step", "change address"): "readdress announce",
    tr_in("step", "restore data"): "refill",
    tr_in("step", "join Cluster"): "meet",
    tr_in("step", "replicate"): "replicate",
    tr_in("step", "make primary"): "promote replace-primary take-role-back",
    tr_in("step", "switchover"): "switchover",
    tr_in("step", "set up Sentinel"): "monitor watch-again reset-sentinel",
    tr_in("step", "set up endpoint"): "set-proxy",
    tr_in("step", "remove"): "remove-node clear-node forget clean-host remove-proxy",
    tr_in("step", "take over"): "take-over",
    tr_in("step", "allow writes"): "resume-writes",
    tr_in("step", "disconnect"): "close-connections",
}
STEP_TITLES = {action: title for title, actions in _ACTIONS_BY_TITLE.items() for action in actions.split()}

"""Errors that applications got before the check, from the counters since a server's start. These have no times."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from redkeep.doctor.rulehelpers.nodetraffic import MOVES_KEYS, NodeTraffic
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import Usage
from redkeep.model.failover.pastfailovers import failovers
from redkeep.model.finding import Severity
from redkeep.model.typed.sizes import duration
from redkeep.observe.usage.clients import client_groups, is_application
from redkeep.observe.usage.errorreplies import failing_commands

#: Fewer errors than this might come from commands that were typed by hand.
MIN_ERRORS = 10
#: Errors that are known to be younger than this are a warning. Others are a remark.
RECENT_S = 3600
#: Each look by Redkeep, and the handshakes of libraries, add to the counters of these errors.
_ALSO_OF_REDKEEP = ("ERR", "NOAUTH")


class PastErrors(NamedTuple):
    evidence: str
    severity: Severity


def past_errors(checkup: Checkup, node: Node, code: str) -> PastErrors | None:
    """Describes the errors with this code, unless they are few, or nodes or Redkeep might have got them."""
    if node.usage is None or node.error_count(code) < MIN_ERRORS:
        return None
    uptime = node.usage.now("uptime_in_seconds")
    usage = replace(node.usage, first={}, seconds=uptime)
    whole = replace(node, usage=usage)
    count = NodeTraffic(checkup, whole).application_errors(code)
    failing = failing_commands(usage)[0]
    if code in _ALSO_OF_REDKEEP:
        count = min(count, _not_explained_by_other_codes(usage, failing)[code])
    if count < MIN_ERRORS:
        return None
    # A client whose last command is one that has never succeeded shows the time of such an error.
    never = {
        name
        for name in failing
        if usage.now(f"cmdstat_{name}", "calls") == usage.now(f"cmdstat_{name}", "failed_calls")
    }
    clients = [c for c in node.details.clients if c.get("cmd") in never and is_application(c)]
    age = tr("The time of the last one is not known")
    if idle := [number(c.get("idle")) for c in clients]:
        age = tr(
            "{clients} sent a failing command {ago} ago",
            clients=listed(client_groups(clients), 3),
            ago=duration(min(idle)),
        )
    evidence = tr(
        "{code}: {count} commands were refused in the {uptime} since the server's start, none during this check. "
        "Commands with this or other errors: {commands}. {age} (INFO errorstats)",
        code=code,
        count=count,
        uptime=duration(uptime),
        commands=listed((name.upper().replace("|", " ") for name in failing), 3),
        age=age,
    )
    return PastErrors(evidence, "warning" if min([uptime, *idle]) < RECENT_S else "info")


def _not_explained_by_other_codes(usage: Usage, failing: Mapping[str, int]) -> dict[str, int]:
    """Divides the errors of applications' commands that have no other code between NOAUTH and ERR."""
    codes = {name.removeprefix("errorstat_") for name in usage.second if name.startswith("errorstat_")}
    others = sum(usage.now(f"errorstat_{code}") for code in codes - {*_ALSO_OF_REDKEEP, "WRONGPASS"})
    left = sum(count for name, count in failing.items() if name not in MOVES_KEYS) - others
    rejected_elsewhere = sum(
        usage.now(name, "rejected_calls")
        for name in usage.second
        if name.startswith("cmdstat_") and name.removeprefix("cmdstat_") not in failing
    )
    without_login = min(left, max(0, usage.now("errorstat_NOAUTH") - rejected_elsewhere))
    return {"NOAUTH": int(without_login), "ERR": int(left - without_login)}


def roles_may_have_changed(checkup: Checkup, node: Node) -> bool:
    """Whether a failover, a switchover or a restart of another node can explain errors that this server has counted."""
    has_served_replicas = any(number(node.info.get(name)) for name in ("sync_full", "sync_partial_ok"))
    return (
        bool(node.info.get("master_replid2", "").strip("0"))
        or (node.role == "replica" and has_served_replicas)
        or bool(checkup.cached(failovers))
        or bool(checkup.migration)
    )

"""Which primaries have no failover. Only the key ``updates.outage`` lets the window stop them."""

from __future__ import annotations

from collections.abc import Collection

from redkeep.model.topology import NodeView
from redkeep.planning.restarts.stopping.health import Views, followers, may_be_promoted, role_of


def without_failover(views: Views, *, has_failover: bool, rebooted: Collection[str] = ()) -> frozenset[str]:
    """Returns the primaries that no switchover can replace. ``rebooted`` has the nodes of a host that is to reboot.

    ``has_failover`` is what the deployment file says (``no_failover_reason`` in ``hostfiles/window.py``).
    """
    primaries = {
        n: view for n, view in views.items() if isinstance(view, NodeView) and view.role == "primary"
    }
    if not has_failover:
        return frozenset(primaries)
    sentinels = {name for name, view in views.items() if role_of(view) == "sentinel"}
    lacks_majority = sentinels and 2 * len(sentinels - {*rebooted}) <= len(sentinels)

    def has_replica_elsewhere(primary: NodeView) -> bool:
        return any(n not in rebooted and may_be_promoted(v) for n, v in followers(primary, views).items())

    # A replica that does not answer might be the one on another host.
    is_known = all(isinstance(view, NodeView) and view.link_up for view in views.values())
    return frozenset(
        name
        for name, view in primaries.items()
        if is_known and name in rebooted and (lacks_majority or not has_replica_elsewhere(view))
    )


def count_writable(views: Views, min_replicas: int) -> int:
    """Returns the number of primaries that accept writes. ``min_replicas`` is the setting min-replicas-to-write."""
    return sum(
        view.role == "primary"
        and view.info.get("loading") != "1"
        and (view.cluster is None or view.cluster.state_ok)
        and int(view.info.get("min_slaves_good_slaves", min_replicas)) >= min_replicas
        for view in views.values()
        if isinstance(view, NodeView)
    )

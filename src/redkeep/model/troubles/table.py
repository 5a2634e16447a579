"""The table of troubles. CONTRIBUTING.md shows how to add a row."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.model.health import Kind
from redkeep.model.troubles import values
from redkeep.model.troubles.declaration import Alert, TroubleKind
from redkeep.model.troubles.values import no_room_to_save, size

# ---------------------------------------------------------------- the alerts that several kinds or modules use

NO_WRITES = Alert(
    "no-writes",
    "0 a:6379 NOREPLICAS",
    None,
    lambda shards: tr("Writes to {shards} work again", shards=shards),
    subject="shard",
    by_watch=True,
)
FAILOVER = Alert(
    "failover",
    "b:6379 a:6379",
    lambda new, old: tr("failover: {new} took over from {old}", new=new, old=old),
    None,
    is_repeated=False,
    by_watch=True,
)
NODE_DOWN = Alert(
    "node-down", "b:26379 stopped", None, lambda nodes: tr("Answering again: {nodes}", nodes=nodes)
)
MISSING_WRITES = Alert(
    "missing-writes",
    "c:6379/20260301-021500 former-primary 1772331240 1772331300",
    values.loss,
    lambda nodes: tr("The notice of missing writes on {nodes} has ended", nodes=nodes),
    is_local=True,
    is_repeated=False,
    by_watch=True,
    noticed_within_s=100,
)
CANNOT_SEND = Alert(
    "cannot-send",
    "a",
    lambda host: tr("the host {host} cannot send alerts", host=host),
    None,
    subject="host",
    is_local=True,
    is_repeated=False,
    noticed_within_s=1200,
)
OUT_OF_SYNC = Alert(
    "out-of-sync",
    "b:6379 unlinked",
    values.out_of_sync,
    lambda nodes: tr("In sync again: {nodes}", nodes=nodes),
)
PROXY_FAILS = Alert(
    "proxy-fails",
    "c moved 172.18.0.1:6400",
    values.proxy_fault,
    lambda hosts: tr("The proxy on {hosts} serves again", hosts=hosts),
    subject="host",
    is_local=True,
)
_WAITING = Alert(
    "waiting",
    "0 a 1772331540 b:6379 1772331240 c:6379 0",
    values.waiting,
    lambda shards: tr("The wait of {shards} for newer data has ended", shards=shards),
    subject="shard",
    is_local=True,
)
STALE_COPY = Alert(
    "stale-copy",
    "0 b:6379 1772331240 1772331540",
    values.stale_copy,
    lambda shards: tr("The wait of {shards} for your decision has ended", shards=shards),
    subject="shard",
    is_local=True,
)
_ONE_COPY = Alert(
    "one-copy",
    "0 a:6379",
    lambda _, node: tr("new writes have only one copy, on {node}", node=node),
    lambda shards: tr("The writes to {shards} have a second copy again", shards=shards),
    subject="shard",
)
_NO_FAILOVER = Alert(
    "no-failover",
    "0 a:6379 barred",
    values.no_failover,
    lambda shards: tr("A failover of {shards} would work again", shards=shards),
    subject="shard",
    by_watch=True,
)
_MEMORY_FULL = Alert(
    "memory-full",
    "0 a:6379 95000000 100000000",
    lambda _, node, used, limit: tr(
        "the memory of {node} is nearly full ({used} of {limit})",
        node=node,
        used=size(used),
        limit=size(limit),
    ),
    lambda shards: tr("The memory of {shards} has room again", shards=shards),
    subject="shard",
    outage="OOM",
)
_DISK_FULL = Alert(
    "disk-full",
    "c 1000 100000000",
    lambda host, free, total: tr(
        "the disk of {host} is nearly full ({free} of {size} free)",
        host=host,
        free=size(free),
        size=size(total),
    ),
    lambda host: tr("The disk of {host} has room again", host=host),
    subject="host",
    is_local=True,
    outage="MISCONF",
)
_BACKUP_FAILED = Alert(
    "backup-failed",
    "- c",
    lambda _, host: tr("backups fail on {host}", host=host),
    lambda _: tr("Backups work again"),
    subject="none",
    is_local=True,
    is_repeated=False,
    by_watch=True,
    noticed_within_s=1200,
)
_BACKUP_OVERDUE = Alert(
    "backup-overdue",
    "- snapshot 1700000000",
    values.overdue,
    lambda _: tr("No backup is overdue any more"),
    subject="none",
    is_repeated=False,  # a host learns only minutes later that another one has taken a backup
    by_watch=True,
    noticed_within_s=1200,
)
#: In a message, these come first. The other alerts follow in the order of the table.
LEADING_ALERTS = (
    NO_WRITES,
    STALE_COPY,
    _WAITING,
    PROXY_FAILS,
    FAILOVER,
    NODE_DOWN,
    _ONE_COPY,
    MISSING_WRITES,
)

# ---------------------------------------------------------------- why a kind has no alert

_OPERATOR_KNOWS = "a command has caused it, and has said so"
_ONLY_THE_FILE = "only the deployment file shows it, and the hosts report any effect on writes or copies"
_NOT_YET = "it costs no write, copy or backup yet"
_NO_LOGIN = "the hosts' look has no login to Sentinels"

# ---------------------------------------------------------------- rules of check, and causes

#: A node that is down or cut off fails many conditions. These rules name the cause.
_NODE_RULES = (
    *("host-down", "start-failed", "address-changed", "maxclients-reached", "server-refuses", "oom-killed"),
    *("replication-auth", "replication-broken", "cannot-load", "resync-loop", "wrong-primary", "no-replica"),
    *("node-failing", "node-stale", "foreign-node", "bus-unreachable", "slots-uncovered", "slots-disputed"),
    *("certificate-expiring", "data-folder-missing", "deployment-degraded"),
)
_WRITE_RULES = (*_NODE_RULES, "memory-full", "persistence-failing")
_FAILOVER_RULES = (
    *(*_NODE_RULES, "failover-blocked", "no-eligible-replica", "quorum-unreachable", "sentinel-ghost"),
    *("sentinels-disagree", "sentinel-monitors-replica", "signs-of-intrusion"),
)
_BACKUP_RULES = ("backup-overdue", "backup-unproven")
_OWN_RULE = ("deployment-degraded",)

_WHY_DOWN = (
    *("host-removed", "address-changed", "host-empty", "port-taken", "address-wrong", "network-cut"),
    *("module-missing", "load-failed", "data-missing", "cannot-start", "disk-full", "certificate-expired"),
)
_DOWN = (*_WHY_DOWN, "save-failed", "host-down", "node-down", "full-sync")
#: Without a failed node, a change by hand is the likeliest cause of wrong roles, links and votes.
_DOWN_OR_DRIFT = (*_DOWN, "drift")

#: Seconds for which the hosts watch a passing state, such as a sync. Its message then comes within five minutes.
_LASTS = {"lasts_s": 170}

#: The most urgent first.
TROUBLES: dict[Kind, TroubleKind] = {
    # Other repairs would give up the newer data, or wait for the migration.
    "primary-replaced": TroubleKind(NODE_DOWN, explained_by=_WRITE_RULES),
    "migration-stuck": TroubleKind(_OPERATOR_KNOWS, explained_by=_OWN_RULE),
    # Nodes do not work.
    "host-removed": TroubleKind(NODE_DOWN, explained_by=_NODE_RULES),
    "address-changed": TroubleKind(NODE_DOWN, ("address-changed",), _NODE_RULES),
    "host-empty": TroubleKind(NODE_DOWN, explained_by=_NODE_RULES),
    "port-taken": TroubleKind(NODE_DOWN, explained_by=_NODE_RULES, bars_apply=True),
    "address-wrong": TroubleKind(NODE_DOWN, explained_by=_NODE_RULES, bars_apply=True),
    "network-cut": TroubleKind(NODE_DOWN, is_serious=True, code="CUT"),
    "module-missing": TroubleKind(NODE_DOWN, explained_by=_NODE_RULES),
    "load-failed": TroubleKind(NODE_DOWN, explained_by=_NODE_RULES),
    "data-missing": TroubleKind(_BACKUP_FAILED, ("data-folder-missing",)),
    "cannot-start": TroubleKind(NODE_DOWN, explained_by=_OWN_RULE),
    "disk-full": TroubleKind(_DISK_FULL, ("disk-low",)),
    "certificate-expired": TroubleKind(NODE_DOWN, ("certificate-expiring",), _OWN_RULE),
    "save-failed": TroubleKind(_DISK_FULL, ("persistence-failing",), follows=_WHY_DOWN),
    "host-down": TroubleKind(NODE_DOWN, ("host-down",), _NODE_RULES, follows=_WHY_DOWN),
    "node-down": TroubleKind(
        NODE_DOWN, ("start-failed", "server-refuses", "maxclients-reached"), _NODE_RULES, follows=_WHY_DOWN
    ),
    "full-sync": TroubleKind(OUT_OF_SYNC, explained_by=_NODE_RULES),  # it ends by itself
    # Writes fail.
    "no-writes": TroubleKind(
        NO_WRITES, explained_by=(*_WRITE_RULES, *_FAILOVER_RULES), follows=_DOWN_OR_DRIFT
    ),
    "memory-full": TroubleKind(
        NO_WRITES,
        ("memory-full",),
        _WRITE_RULES,
        # A full server accepts a write now and then. Its outage lasts until it is below this percent of maxmemory.
        limits={"ends": 98},
    ),
    "writes-refused": TroubleKind(NO_WRITES, explained_by=_WRITE_RULES, follows=("network-cut",)),
    "writes-need-nodes": TroubleKind(NO_WRITES, explained_by=_WRITE_RULES, follows=_DOWN),
    "clear-clients-lost": TroubleKind(_NO_LOGIN, follows=("network-cut",)),
    "proxy-no-majority": TroubleKind(NODE_DOWN, follows=_DOWN, proxy="fails"),
    # Only a host with nodes looks at its proxy. A proxy elsewhere listens on its application's host alone.
    "proxy-down": TroubleKind(PROXY_FAILS, ("endpoint-down",), follows=("network-cut",), proxy="fails"),
    "proxy-no-writes": TroubleKind(
        PROXY_FAILS,
        # During a failover, a proxy leads to no server for a moment. So the looks of two minutes must agree.
        limits={"lasts_s": 45},
        follows=("memory-full", "writes-refused", "writes-need-nodes", *_DOWN_OR_DRIFT),
        proxy="fails",
    ),
    "promotion-needed": TroubleKind(NO_WRITES, explained_by=_WRITE_RULES, follows=_DOWN),
    # A failover would fail.
    "sentinel-broken": TroubleKind(_NO_FAILOVER, ("failover-blocked", "sentinel-epoch"), _FAILOVER_RULES),
    "sentinels-disagree": TroubleKind(
        _NO_LOGIN,
        ("sentinels-disagree", "sentinel-monitors-replica", "sentinel-ghost"),
        _FAILOVER_RULES,
        follows=_DOWN_OR_DRIFT,
    ),
    "sentinels-down": TroubleKind(NODE_DOWN, ("quorum-unreachable",), _FAILOVER_RULES, follows=_DOWN),
    "no-failover": TroubleKind(_NO_FAILOVER, ("no-replica",), _FAILOVER_RULES, _LASTS, _DOWN_OR_DRIFT),
    "module-file": TroubleKind(_NOT_YET, explained_by=_NODE_RULES, bars_apply=True),
    "modules-differ": TroubleKind(_ONLY_THE_FILE),
    "failover-barred": TroubleKind(_NO_FAILOVER, ("no-eligible-replica",), _FAILOVER_RULES),
    "proxy-cut-off": TroubleKind(_NOT_YET, follows=_DOWN_OR_DRIFT, proxy="works"),
    "foreign-replica": TroubleKind(_ONLY_THE_FILE, explained_by=_FAILOVER_RULES),
    # Copies are missing, or differ.
    "replica-unlinked": TroubleKind(
        OUT_OF_SYNC,
        ("replication-broken", "replication-auth", "cannot-load", "tls-mismatch"),
        _NODE_RULES,
        _LASTS,
        _DOWN_OR_DRIFT,
    ),
    "two-primaries": TroubleKind(OUT_OF_SYNC, ("wrong-primary",), _NODE_RULES, follows=_DOWN_OR_DRIFT),
    "cluster-broken": TroubleKind(
        NO_WRITES,
        (
            "slots-uncovered",
            "slots-disputed",
            "node-failing",
            "node-stale",
            "bus-unreachable",
            "epoch-collision",
        ),
        _NODE_RULES,
        follows=_DOWN_OR_DRIFT,
    ),
    "replica-lags": TroubleKind(
        OUT_OF_SYNC,
        ("replication-lag",),
        _NODE_RULES,
        # A replica is behind if it needs longer than this for the writes that its primary has now.
        limits={"behind_s": 4},
        follows=_DOWN_OR_DRIFT,
    ),
    "resync-loop": TroubleKind(
        Alert(
            "resync-loop",
            "0 a:6379",
            lambda _, node: tr("the replicas of {node} copy all its data again and again", node=node),
            lambda shards: tr("The replicas of {shards} stay in sync again", shards=shards),
            subject="shard",
            noticed_within_s=600,
        ),
        ("resync-loop",),
        # The primary has begun a full sync in three different minutes of this time. Only the hosts count that.
        limits={"within_s": 600},
    ),
    "slots-open": TroubleKind(_OPERATOR_KNOWS, ("slots-open",)),
    "foreign-node": TroubleKind(_ONLY_THE_FILE, ("foreign-node",), _NODE_RULES, follows=_DOWN_OR_DRIFT),
    "replica-differs": TroubleKind(
        "only several readings of both servers at one offset show it, which costs more than a look may",
        ("replica-differs",),
        follows=("modules-differ",),
    ),
    "module-versions": TroubleKind(_NOT_YET),
    "replica-catching-up": TroubleKind(OUT_OF_SYNC, ("replication-lag",), _NODE_RULES),
    "primary-uncertain": TroubleKind(NODE_DOWN, explained_by=_NODE_RULES, follows=_DOWN),
    # Backups
    "backup-not-running": TroubleKind(
        Alert(
            "backups-stopped",
            "c timers",
            lambda host, _: tr("scheduled backups do not run on {hosts}", hosts=host),
            lambda hosts: tr("Scheduled backups run again on {hosts}", hosts=hosts),
            subject="host",
            is_local=True,
            by_watch=True,
        ),
        explained_by=_BACKUP_RULES,
        limits=_LASTS,
    ),
    "backup-program-missing": TroubleKind(_BACKUP_FAILED),
    "backup-lost": TroubleKind(
        Alert(
            "backup-lost",
            "- 1700000000",
            lambda *_: tr("a verified backup is missing from the backup store"),
            lambda _: tr("The store has a new verified backup"),
            subject="none",
            is_repeated=False,
            by_watch=True,
            noticed_within_s=1200,
        ),
        # Older backups can be gone too. So it counts for this time, unless ``backup now`` ends it.
        limits={"counts_s": 86400},
    ),
    "backup-store-unseen": TroubleKind("no backup has failed yet; the next one that does gives a message"),
    "backup-unknown": TroubleKind("only this computer fails to read the records", explained_by=_BACKUP_RULES),
    "backup-other-store": TroubleKind(_ONLY_THE_FILE, explained_by=_BACKUP_RULES),
    "backup-failed": TroubleKind(
        _BACKUP_FAILED,
        ("backup-unproven",),
        _BACKUP_RULES,
        _LASTS,
        after="drift",  # no new backup undoes a change by hand
        is_watched=True,
    ),
    "backup-overdue": TroubleKind(
        _BACKUP_OVERDUE,
        ("backup-overdue",),
        _BACKUP_RULES,
        limits={
            "intervals": 2,
            # The timer starts the first backup within five minutes. A large snapshot can need the rest.
            "first_s": 3600,
            # New writes are backed up every minute, but a large snapshot can delay that.
            "writes_s": 600,
        },
        is_watched=True,
    ),
    "backup-unverified": TroubleKind(
        "the writes are still stored, and snapshots verified", (), _BACKUP_RULES
    ),
    "clock-wrong": TroubleKind("a host has no other clock to compare its own with", ("clock-skew",)),
    # Nothing fails yet.
    "series-changed": TroubleKind(
        Alert(
            "series-changed",
            "c 7.0 8.8 waits",
            values.series_changed,
            lambda hosts: tr("The package on {hosts} has the deployment's series again", hosts=hosts),
            subject="host",
            is_local=True,
        ),
        why=tr("A replica of an older series might not load the data of a newer primary."),
    ),
    "proxy-unchecked": TroubleKind("only this computer fails to reach the proxy's host", proxy="works"),
    "proxy-outdated": TroubleKind(_NOT_YET, ("endpoint-outdated",), proxy="works"),
    "filter-broken": TroubleKind(_NOT_YET, explained_by=_OWN_RULE),
    "keep-timed-out": TroubleKind(_NOT_YET),
    "would-not-start": TroubleKind(_NOT_YET, ("not-supervised",), _OWN_RULE),
    "memory-low": TroubleKind(
        _MEMORY_FULL,
        ("memory-full",),
        # In percent of maxmemory. A policy volatile-* makes room only if at least this percent of the keys expire.
        limits={"begins": 90, "ends": 85, "expiring": 10},
        why=tr("When memory is full, all writes that need memory are refused (OOM command not allowed)."),
    ),
    "disk-low": TroubleKind(
        _DISK_FULL,
        ("disk-low",),
        # In percent of what is needed: room for a snapshot, or else a reserve.
        limits={"begins": 100, "ends": 120, "reserve_percent": 10, "max_reserve": 5 << 30},
        why=tr("On a full disk, nothing can be saved, and a server there refuses writes."),
        is_watched=True,
    ),
    "host-memory-low": TroubleKind(
        Alert(
            "host-memory-low",
            "c 50000000 200000000 mariadbd 600000000",
            no_room_to_save,
            lambda host: tr("The memory of {host} has room for a save again", host=host),
            subject="host",
            is_local=True,
        ),
        limits={"begins": 100, "ends": 120},  # in percent of what a save and its backup need
        why=tr("A save can make the host freeze, or make its kernel kill a program."),
    ),
    "connections-low": TroubleKind(
        Alert(
            "connections-low",
            "0 a:6379 9000 10000",
            lambda _, node, used, limit: tr(
                "the connections of {node} are nearly used up ({used} of {limit})",
                node=node,
                used=used,
                limit=limit,
            ),
            lambda shards: tr("There is room for connections to {shards} again", shards=shards),
            subject="shard",
            outage="MAXCLIENTS",
        ),
        ("too-many-connections",),
        limits={"begins": 80, "ends": 70},  # in percent of maxclients
        why=tr("At maxclients, a server refuses new connections."),
    ),
    "certificate-due": TroubleKind(_NOT_YET, ("certificate-expiring",), _OWN_RULE, is_watched=True),
    "port-blocked": TroubleKind(_ONLY_THE_FILE),
    "removed-host-runs": TroubleKind(_ONLY_THE_FILE, explained_by=_OWN_RULE),
    "restore-unfinished": TroubleKind(_OPERATOR_KNOWS, is_serious=True, code="NOPERM"),
    "work-given-up": TroubleKind(
        Alert(
            "work-given-up",
            "restore c",
            lambda job, host: tr(
                "the hosts have given up their work: {job} did not finish on {host}", job=job, host=host
            ),
            lambda jobs: tr("The notice that {jobs} did not finish has ended", jobs=jobs),
            subject="none",
            is_local=True,
            is_repeated=False,
            noticed_within_s=200,
        ),
        why=tr("The restore has not taken place, or not completely."),
    ),
    "host-behind": TroubleKind(_OPERATOR_KNOWS, follows=_DOWN),
    "old-access": TroubleKind(_OPERATOR_KNOWS, is_serious=True),
    "host-outdated": TroubleKind(_OPERATOR_KNOWS),
    "drift-unknown": TroubleKind(_ONLY_THE_FILE, explained_by=_OWN_RULE),
    "drift": TroubleKind(
        _ONLY_THE_FILE,
        (
            *("deployment-degraded", "config-drift", "replication-not-persisted", "primary-cannot-rejoin"),
            *(
                "quorum-too-low",
                "quorum-too-high",
                "announce-differs",
                "announce-shared",
                "announce-loopback",
            ),
            "shared-data-files",
        ),
        follows=("series-changed",),
    ),
    # Notices
    "failover": TroubleKind(FAILOVER, ("failover-happened",), is_notice=True),
    "missing-writes": TroubleKind(MISSING_WRITES, ("writes-may-be-missing",), is_notice=True),
    "cannot-send": TroubleKind(CANNOT_SEND, ("alerts-failing",), is_notice=True),
}

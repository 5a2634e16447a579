"""What the verification of scheduled backups downloads from the store. A cloud can bill that."""

from __future__ import annotations

import re

from redkeep.messages import tr
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.sizes import human
from redkeep.model.topology import Observed
from redkeep.planning.traffic import MONTH_S

#: The endpoints that only machines in the bucket's region reach. Their traffic is free.
_INTERNAL = re.compile(r"-internal\.aliyuncs\.com|cos-internal\.|\.tencentcos\.cn|\.ivolces\.com")
#: The memory of an empty server, which no snapshot has.
_EMPTY_BYTES = 4 << 20


def verification_downloads(spec: Spec, observed: Observed, memory_limit: int) -> str:
    """Empty if they are free. A compressed snapshot is smaller than its keys, so the figure is an upper limit."""
    backup = spec.backup
    if not (backup and backup.every) or backup.to.startswith("/") or _INTERNAL.search(backup.to):
        return ""
    count = MONTH_S // backup.every
    used = sum(
        max(0, view.memory - _EMPTY_BYTES) for view in observed.views.values() if view.role == "primary"
    )
    if used:
        return tr("up to {size} a month with today's keys", size=human(count * used))
    if memory_limit:
        return tr("up to {size} a month", size=human(count * memory_limit * spec.shards))
    return tr("up to {count} GB a month for each GB of keys", count=count)


def verification_note(downloads: str) -> str:
    return downloads and tr(
        "backup: verification downloads each snapshot: {amount}. From another cloud or region, that is billed: "
        "choose a store in the hosts' region, or a longer backup.every",
        amount=downloads,
    )

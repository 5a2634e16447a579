"""What commands and the window both do around a stop: read the host, and wait until its work is back."""

from __future__ import annotations

import time

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.upkeep import delete_note, note_gone, read_upkeep
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.restarts.upkeep import STEADY_S, Tenant, Upkeep
from redkeep.planning.hostfiles.layout import ROOT_BASE, Layout, ProxyLayout
from redkeep.run.waiting import Pending, wait_for

#: Seconds without progress. Docker waits up to a minute before it starts a failed container again.
_STALL_S = 120.0
#: Seconds for which a start that is still going on counts as progress, such as a database's recovery.
_START_S = 600.0


async def upkeep_of(host: Host, layout: Layout, flavor: str, *, tenants: bool) -> Upkeep:
    """``flavor`` is empty unless the server comes from a package. Raises ``HostError``."""
    proxies = ProxyLayout.of(layout.name, ROOT_BASE, systemd=True).folder.rpartition("/")[0]
    note = layout.before_reboot if tenants else ""
    return await read_upkeep(host, layout.name, flavor=flavor, note=note, proxies=proxies)


async def settled_upkeep(host: Host, layout: Layout) -> Upkeep:
    """With the tenants. What the owner has only just repaired gets the time to prove that it stays up."""
    looks: list[Upkeep] = []

    async def is_settled() -> bool:
        looks.append(await upkeep_of(host, layout, "", tenants=True))
        return not any(each.is_young for each in looks[-1].wanted_back)

    what = tr("the services and containers of {host}", host=host.name)
    await wait_for(what, is_settled, stalled_after=STEADY_S + 5, poll=2.0)
    return looks[-1]


async def wait_for_tenants(host: Host, layout: Layout) -> None:
    """Waits until all runs that ran before the reboot. Otherwise raises ``EngineError``, and the note stays."""
    began = time.monotonic()
    #: tenant -> its present run, and when that was first seen
    runs: dict[tuple[str, str], tuple[str, float]] = {}
    unsteady: set[tuple[str, str]] = set()
    late: list[Tenant] = []

    async def are_back() -> bool | Pending:
        nonlocal late
        upkeep, now = await upkeep_of(host, layout, "", tenants=True), time.monotonic()
        present = {each.key: each for each in upkeep.tenants}
        awaited, missing = [present.get(each.key, each) for each in upkeep.awaited], upkeep.missing
        for each in awaited:
            if each.key in runs and (each in missing or runs[each.key][0] != each.run):
                unsteady.add(each.key)
                del runs[each.key]
            if each not in missing:
                runs.setdefault(each.key, (each.run, now))
        young = [each for each in awaited if each.key in runs and now - runs[each.key][1] < STEADY_S]
        late = missing + [each for each in young if each.key in unsteady] or young
        is_starting = any(each.state == "starting" and each.kind != "proxy" for each in missing)
        progress = (-len(missing), min(now - began, _START_S) * is_starting)
        return not late or Pending(listed(each.title for each in late), progress)

    what = tr("the services and containers of {host}", host=host.name)
    if not await wait_for(what, are_back, stalled_after=_STALL_S, poll=3.0):
        await note_gone(host, layout.before_reboot, await upkeep_of(host, layout, "", tenants=True))
        raise EngineError(
            tr(
                "{names} did not return from the reboot, so no other host is rebooted",
                names=listed(each.title for each in late),
            ),
            where=host.name,
            next=listed((each.remedy for each in late), 3, between="; "),
        )
    await delete_note(host, layout.before_reboot)

"""What a deployment of format 0 has outside its numbered records (docs/compatibility.md).

The migrations of the records themselves are beside their parsers.
"""

from __future__ import annotations

import asyncio
import shlex
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.model.state.formats import Document, Format
from redkeep.planning.hostfiles.layout import SHARED_USER, Layout
from redkeep.state.localstate import LocalState

_REQUEST = Format(
    tr("the record of an interrupted command"), tr("delete the file, then run the interrupted command again")
)
#: Format 0 stores each interrupted command in the local state, as COMMAND.json. Command -> a function that turns the
#: file into the request that ``unfinished.json`` has.
_REQUESTS: Mapping[str, Callable[[Document], Any]] = {
    "switchover": lambda document: list(document["moves"]),
    "reshard": lambda document: {key: document[key] for key in ("at", "request", "slots")},
    "restart": dict,
}


def local_requests(local_state: LocalState) -> dict[str, Any]:
    """Returns command -> request, for the interrupted commands in the local state. Raises ``DamagedRecord``."""
    return {
        command: _REQUEST.read(text, str(local_state.folder / f"{command}.json"), parse)
        for command, parse in _REQUESTS.items()
        if (text := local_state.read(f"{command}.json")) is not None
    }


def delete_local_requests(local_state: LocalState) -> None:
    for command in _REQUESTS:
        (local_state.folder / f"{command}.json").unlink(missing_ok=True)


async def with_existing_user(layout: Layout, hosts: Mapping[str, Host]) -> Layout:
    """Returns the layout with ``SHARED_USER``, if that user owns the servers' data on most hosts that have data.

    Such a deployment keeps this user, also on new hosts: a running server could not save its data after a change of owner.
    """
    if not layout.user:
        return layout

    async def owners(host: Host) -> set[str]:
        with suppress(HostError):
            result = await host.run(
                f"stat -c %U {shlex.quote(layout.base)}/*[0-9]/data", check=False, brief=True
            )
            return set(result.stdout.split())
        return set()

    count = Counter(user for users in await asyncio.gather(*map(owners, hosts.values())) for user in users)
    return replace(layout, user=SHARED_USER) if count[SHARED_USER] > count[layout.user] else layout

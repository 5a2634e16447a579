"""A server with a ``timeout`` closes a connection that no step has used for that long."""

from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.calls import Calls
from tests.unit.migrate.test_cutover_guards import sides_of

from redkeep.errors import NodeUnreachable, RefusedError
from redkeep.migrate import observe
from redkeep.migrate.steps import copyswap


@pytest.mark.parametrize(("answering", "pings"), [({"a:6379"}, 1), (set(), 0)], ids=["answers", "silent"])
@pytest.mark.parametrize("failure", [None, NodeUnreachable("closed")], ids=["open", "closed"])
async def test_idle_time_does_not_add_up_over_steps(answering, pings, failure):
    node = Fake(name="a:6379", info={}, client=Mock(closed=False, call=AsyncMock(side_effect=failure)))
    sides = Fake(new_primaries=Fake(nodes=[node]), state=Fake(observed=Fake(views=answering)))
    await observe.use_new_connections(sides)
    assert node.client.call.await_count == pings


async def test_the_checks_before_the_last_copy_keep_the_connections_in_use(monkeypatch):
    calls = Calls(monkeypatch, {"remember_old_server": RefusedError("enough")})

    @asynccontextmanager
    async def kept_alive():
        calls.effects.append("pings")
        yield
        calls.effects.append("silence")

    calls.skip(copyswap, "require_named_members require_front check_no_open_slots check_databases")
    calls.skip(copyswap, "check_still_primary refuse_lost_keys require_storable lock_out")
    calls.stub(copyswap, "end_false_notices require_only_keys remember_old_server")
    sides = sides_of(calls, kept_alive=kept_alive, open_copy=nullcontext)
    await calls.check(
        copyswap.last_copy(sides),
        "pings; end_false_notices; silence; pings; require_only_keys; remember_old_server; RefusedError",
    )

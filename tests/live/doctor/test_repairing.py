"""How repairs run: preconditions, refused commands, commands without effect, and secrets in error replies."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from redkeep.doctor.check import examine, parse_targets
from redkeep.doctor.repairs import Repair, RepairInput, Secret, steps
from redkeep.doctor.repairs.conditions import AddressListed
from redkeep.doctor.rulehelpers.logins import ReplicaLogin
from redkeep.doctor.runrepairs import RepairContext, repair
from redkeep.errors import EngineError, RefusedError, WireError
from redkeep.model.events import Event
from redkeep.model.topology import Address
from redkeep.model.typed.targets import Access
from tests.live.servers import Server, available, running

pytestmark = pytest.mark.live

STRONG_PASSWORD = "a4f09c1be77d4c55b12f8e02d9c3a6e1"
SET_KEEPALIVE = (("CONFIG", "SET", "tcp-keepalive", "60"),)
OTHER_KEEPALIVE = "tcp-keepalive 77\n"
UNDO_KEEPALIVE = (("CONFIG", "SET", "tcp-keepalive", "1"),)


def run_repair(
    server: Server, commands: Any, after_check: Callable[[], object] = lambda: None, **options: Any
) -> list[Event]:
    """Checks the server, calls ``after_check``, and runs a repair that sends ``commands``."""

    async def check_and_repair() -> list[Event]:
        events: list[Event] = []
        checkup, visitor = await examine(parse_targets([f"127.0.0.1:{server.port}"]), Access())
        named = options.pop("named", visitor.named)
        repair_input = RepairInput(checkup, (), ReplicaLogin("", STRONG_PASSWORD), visitor.policy, named)
        wanted = Repair("keepalive-off", checkup.nodes[0].name, "test", commands, "test", **options)
        plan, by_id = steps(repair_input, [wanted])
        after_check()
        for step in plan:
            await repair(RepairContext(repair_input, visitor, by_id, events.append, timeout_s=0.5), step)
        return events

    return asyncio.run(check_and_repair())


def keepalive(server: Server) -> str:
    return str(server.client().config_get("tcp-keepalive")["tcp-keepalive"])


def test_repair_without_effect_is_undone(tmp_path: Path) -> None:
    with running(available()[0], tmp_path) as server:
        never_true = AddressListed(Address("203.0.113.1", 1), (f"127.0.0.1:{server.port}",))
        with pytest.raises(EngineError, match=r"no effect within 0 s .* the change was reverted"):
            run_repair(server, SET_KEEPALIVE, confirmation=never_true, undo=UNDO_KEEPALIVE)
        assert keepalive(server) == "1"


def test_no_repair_if_the_server_changed_since_the_check(tmp_path: Path) -> None:
    with running(available()[0], tmp_path) as server:
        before = keepalive(server)
        with pytest.raises(EngineError, match="another client is changing"):
            run_repair(server, SET_KEEPALIVE, preconditions=((("DBSIZE",), "7"),))
        assert keepalive(server) == before


def test_error_message_does_not_contain_the_password(tmp_path: Path) -> None:
    """The error for an unknown command includes all its arguments."""
    with running(available()[0], tmp_path) as server:
        with pytest.raises(EngineError) as caught:
            run_repair(server, (("KONFIG", "SET", "masterauth", Secret("given")),))
        assert "the server refuses KONFIG SET masterauth PASSWORD" in str(caught.value)
        assert STRONG_PASSWORD not in str(caught.value)


def test_password_is_not_sent_to_a_server_that_is_not_trusted(tmp_path: Path) -> None:
    with running(available()[0], tmp_path) as server:
        with pytest.raises(RefusedError, match="not trusted with a password"):
            run_repair(server, (("CONFIG", "SET", "masterauth", Secret("given")),), named=frozenset())
        assert server.client().config_get("masterauth")["masterauth"] == ""


def test_another_server_at_the_same_address_is_left_alone(tmp_path: Path) -> None:
    with ExitStack() as stack:
        server = stack.enter_context(running(available()[0], tmp_path / "a"))

        def replace_server() -> None:
            server.process.kill()
            server.process.wait(60)
            stack.enter_context(running(available()[0], tmp_path / "b", OTHER_KEEPALIVE, port=server.port))

        with pytest.raises(WireError, match="a different server answers there now"):
            run_repair(server, SET_KEEPALIVE, after_check=replace_server)
        assert keepalive(server) == "77"

"""The deployment and the client programs, shared by the tests of all faults.

Fixtures with package scope must be in conftest.py. If they are in another file, pytest keeps them until all tests
end.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from typing import cast

import pytest

from redkeep.drill.clientprograms import PROGRAMS, BuiltProgram
from redkeep.drill.clientwatch import RunningClient, run_client
from tests.clients.stage import Mode, Stage, staged, until


# With package scope, pytest tests all faults on one deployment before it creates the next deployment.
# test_readers.py takes the same libraries through more faults, with TLS and an account.
@pytest.fixture(scope="package", params=["cluster", "sentinel"])
def stage(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    with staged(cast(Mode, request.param), tmp_path_factory.mktemp(request.param)) as deployment:
        yield deployment


@pytest.fixture(scope="package")
def commands(stage: Stage, tmp_path_factory: pytest.TempPathFactory) -> dict[str, BuiltProgram]:
    folder = tmp_path_factory.mktemp("programs")
    usable = [p for p in PROGRAMS if not p.missing() and stage.suits(p.name)]
    return {p.name: p.build(stage.printed(p.name), folder / p.name) for p in usable}


@pytest.fixture(scope="package")
def programs(stage: Stage, commands: dict[str, BuiltProgram]) -> Iterator[list[RunningClient]]:
    """The programs keep running through all faults, because starting them takes longer than a failover."""
    with ExitStack() as stack:
        running = []
        # Start one at a time: Lettuce times out while other JVMs use the CPU.
        for name, command in commands.items():
            running.append(stack.enter_context(run_client(name, command, "settings", stage.environment())))
            until(lambda: bool(running[-1].ok) or running[-1].process.poll() is not None, f"start of {name}")
        yield running

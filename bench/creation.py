"""Measures the time from started servers to a ready Cluster, for Redkeep and for ``redis-cli --cluster create``.

Each tool gets new servers with the engine's defaults. Ready means: every node reports ok, all replication links are
up, all nodes agree, and a key of every shard can be written and read. The tools alternate, so that other load affects
both equally.

    python bench/creation.py                       3+3 and 6+6, both tools
    python bench/creation.py --nodes 100           a large Cluster, Redkeep only
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from redkeep.doctor.check import refuse_all
from redkeep.errors import RedkeepError
from redkeep.hosts.ports import free_block
from redkeep.model.deploymentfile.load import load
from redkeep.model.events import Event, StageStarted
from redkeep.model.plan import Plan
from redkeep.model.slots import SLOTS, even_shares, key_slot
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.cluster import cluster_steps
from redkeep.planning.desired import Desired
from redkeep.planning.edits.reconfigure import reconfigure_steps
from redkeep.planning.hostfiles.acl import ADMIN
from redkeep.run.converge import Round, converge
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.session import Session
from redkeep.run.steps import ACTIONS, Context
from redkeep.state.journal import Journal
from redkeep.wire.client import Client, direct
from redkeep.wire.replies import cluster_view

#: shards (with one replica each) -> how many times faster than redis-cli we want to be.
GOALS = {3: 14.0, 6: 30.0}
#: A server accepts no writes in its first two seconds, so timing starts after that for both tools.
WARM_UP = 2.2
#: Maximum seconds to wait for a ready Cluster after a tool has finished.
READY_TIMEOUT = 180.0

Create = Callable[[Session, Desired], Awaitable[None]]


@dataclass(frozen=True)
class Timing:
    """Seconds until the tool finished, and until the Cluster was ready."""

    finished: float
    ready: float


# Servers --------------------------------------------------------------------------------------------------------------


@contextlib.contextmanager
def running_servers(binary: str, folder: Path, desired: Desired, password: str) -> Iterator[None]:
    """Starts Cluster nodes with minimal settings and Redkeep's user. The kernel kills them if this process dies."""
    pdeathsig = ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []
    running = []
    try:
        for node in desired.servers:
            home = folder / str(node.port)
            home.mkdir(parents=True)
            (home / "server.conf").write_text(
                f"port {node.port}\nbind 127.0.0.1\ndir {home}\nlogfile {home}/log\n"
                f"cluster-enabled yes\nuser {ADMIN} on >{password} ~* &* +@all\n"
            )
            running.append(
                subprocess.Popen([*pdeathsig, binary, str(home / "server.conf")], stdin=subprocess.DEVNULL)
            )
        yield
    finally:
        for process in running:
            process.kill()
        for process in running:
            process.wait()


# The two tools --------------------------------------------------------------------------------------------------------


def with_redkeep(log: Callable[[Event], None]) -> Create:
    """Creates the Cluster from running servers, with the steps and the loop of ``apply``."""

    async def create(deployment: Session, desired: Desired) -> None:
        async def plan_round(after: str) -> Round[Context]:
            observed = Observed({}, await deployment.fleet.views(desired.nodes))
            steps = list(cluster_steps(desired, observed))
            known = {step.id for step in steps}
            steps += [
                s for s in reconfigure_steps(desired, observed) if s.id not in known and s.action == "set"
            ]
            context = Context(deployment.fleet, desired, observed, _approve_all, log)
            return Round(Plan.of(steps), context)

        journal = Journal(None, "bench")
        await converge(await plan_round(""), plan_round, emit=log, journal=journal, done=[], actions=ACTIONS)

    return create


async def _approve_all(question: object) -> bool:
    return True


def with_redis_cli(binary: str) -> Create:
    async def create(deployment: Session, desired: Desired) -> None:
        ordered = sorted(desired.servers, key=lambda n: n.initial_role)  # primaries first
        addresses = [f"127.0.0.1:{n.port}" for n in ordered]
        process = await asyncio.create_subprocess_exec(
            binary,
            "--cluster",
            "create",
            *addresses,
            "--cluster-replicas",
            str(desired.spec.replicas),
            "--cluster-yes",
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        output, _ = await process.communicate()
        if process.returncode:
            raise SystemExit(f"redis-cli failed:\n{output.decode(errors='replace')[-2000:]}")

    return create


# Readiness ------------------------------------------------------------------------------------------------------------


async def until_ready(deployment: Session, desired: Desired) -> None:
    deadline = time.monotonic() + READY_TIMEOUT
    while (reason := await _why_not_ready(deployment, desired)) is not None:
        if time.monotonic() > deadline:
            raise SystemExit(f"not ready after {READY_TIMEOUT:g} s: {reason}")
        await asyncio.sleep(0.02)


async def _why_not_ready(deployment: Session, desired: Desired) -> str | None:
    clients = await asyncio.gather(*(deployment.fleet.client(n) for n in desired.servers))
    queries = [("CLUSTER", "NODES"), ("CLUSTER", "INFO"), ("ROLE",)]
    answers = await asyncio.gather(*(c.pipeline(queries) for c in clients))
    views = [cluster_view(nodes, info) for nodes, info, _ in answers]
    if not all(view.state_ok for view in views):
        return f"{sum(not view.state_ok for view in views)} nodes do not report ok"
    linked = sum(role[0] == b"slave" and role[3] == b"connected" for *_, role in answers)
    if linked != desired.spec.shards * desired.spec.replicas:
        return "a replica has no replication link"
    if len({frozenset((n.id, n.primary_id, n.slots) for n in view.nodes) for view in views}) != 1:
        return "views differ"
    if any(n.flags & {"fail", "fail?", "handshake"} or not n.link_up for view in views for n in view.nodes):
        return "not all nodes are connected"
    primaries = [n for n in views[0].nodes if n.slots]
    if sum(n.slot_count for n in primaries) != SLOTS or len(primaries) != desired.spec.shards:
        return "slots are missing"
    written = await asyncio.gather(*(_is_writable(n.address.port, n.slots[0].first) for n in primaries))
    return None if all(written) else "a key could not be written and read"


async def _is_writable(port: int, slot: int) -> bool:
    key = f"bench:{slot_tag(slot)}"
    try:
        async with await Client.open(direct("127.0.0.1", port), where=str(port)) as client:
            await client.call("SET", key, "value")
            return bool(await client.call("GET", key) == b"value")
    except RedkeepError:
        return False


_tags: dict[int, str] = {}


def slot_tag(slot: int) -> str:
    """Returns a hash tag of this slot. Cached, so that the search is not timed."""
    number = 0
    while slot not in _tags:
        tag = f"{{{number}}}"
        _tags.setdefault(key_slot(tag.encode()), tag)
        number += 1
    return _tags[slot]


# A run ----------------------------------------------------------------------------------------------------------------


@contextlib.asynccontextmanager
async def local_deployment(
    source: str, shards: int, folder: Path, replicas: int = 1
) -> AsyncIterator[tuple[Session, Desired]]:
    """Yields a local deployment, opened as ``apply`` does, and its desired state."""
    flavor = "redis" if source == "package" else "valkey"
    file = folder / "redkeep.yaml"
    file.write_text(
        f"name: bench\nmode: cluster\nengine: {{flavor: {flavor}, source: {source}}}\nhosts: [local]\n"
        f"shards: {shards}\nreplicas: {replicas}\nport: {free_block(shards * (1 + replicas))}\nfailover: patient\n"
    )
    spec = load(file.read_text(), str(file))
    async with open_deployment(
        spec, file, save_state=True, approve=refuse_all, base=str(folder / "base")
    ) as deployment:
        state = await current_state(deployment)
        if not state.installed:
            raise SystemExit("no server of this source here: apt-get install redis-server redis-tools")
        # Only the engine's defaults, because Redkeep did not start these servers.
        default = {
            "cluster-node-timeout": "15000",
            "repl-diskless-sync-delay": "5",
            "repl-diskless-load": "disabled",
        }
        nodes = tuple(
            replace(n, settings=default, network=replace(n.network, announce="127.0.0.1"))
            for n in state.desired.nodes
        )
        yield deployment, replace(state.desired, nodes=nodes)


async def time_creation(source: str, shards: int, create: Create, replicas: int = 1) -> Timing:
    with tempfile.TemporaryDirectory(prefix="redkeep-bench-") as name:
        folder = Path(name)
        async with local_deployment(source, shards, folder, replicas) as (deployment, desired):
            engine = next(h.engine for h in desired.hosts.values())
            assert engine is not None
            binary = desired.servers[0].command[0]
            with running_servers(binary, folder / "servers", desired, deployment.secrets.admin):
                await _wait_for_servers(deployment, desired)
                for share in even_shares(shards):
                    slot_tag(share.first)
                await asyncio.sleep(WARM_UP)
                begun = time.monotonic()
                await create(deployment, desired)
                finished = time.monotonic() - begun
                await until_ready(deployment, desired)
                return Timing(finished, time.monotonic() - begun)


async def _wait_for_servers(deployment: Session, desired: Desired) -> None:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        views = await deployment.fleet.views(desired.nodes)
        if all(isinstance(v, NodeView) for v in views.values()):
            return
        await asyncio.sleep(0.1)
    raise SystemExit("the servers do not start")


async def compare(source: str, shards: int, rounds: int, cli: str) -> float | None:
    """Prints one line per tool. Returns how many times faster Redkeep is, or ``None`` without redis-cli."""
    redkeep_times: list[Timing] = []
    cli_times: list[Timing] = []
    for _ in range(rounds):
        if cli:
            cli_times.append(await time_creation(source, shards, with_redis_cli(cli)))
        redkeep_times.append(await time_creation(source, shards, with_redkeep(lambda _: None)))
    title = f"{shards}+{shards}"
    median = statistics.median
    if cli_times:
        print(
            f"{title:7} redis-cli  finished {median(t.finished for t in cli_times):6.2f} s   "
            f"ready {median(t.ready for t in cli_times):6.2f} s"
        )
    print(
        f"{title:7} redkeep    finished {median(t.finished for t in redkeep_times):6.2f} s   "
        f"ready {median(t.ready for t in redkeep_times):6.2f} s   best {min(t.ready for t in redkeep_times):.2f}, "
        f"worst {max(t.ready for t in redkeep_times):.2f}"
    )
    if not cli_times:
        return None
    # Other load affects the ratio of consecutive runs less than the ratio of two medians.
    ratio = median(theirs.ready / ours.ready for theirs, ours in zip(cli_times, redkeep_times, strict=True))
    print(f"{title:7} ratio {ratio:.1f}   (goal: at least {GOALS.get(shards, 0):g})", flush=True)
    return ratio


async def time_large_cluster(source: str, nodes: int, rounds: int) -> None:
    """Prints Redkeep's time per stage for a large Cluster with one replica per primary."""
    for _ in range(rounds):
        stages: list[tuple[str, float]] = []

        def log(event: Event, stages: list[tuple[str, float]] = stages) -> None:
            if isinstance(event, StageStarted):
                stages.append((event.name, time.monotonic()))

        timing = await time_creation(source, nodes // 2, with_redkeep(log))
        ends = [at for _, at in stages[1:]] + [stages[0][1] + timing.finished]
        parts = "  ".join(f"{name} {end - at:.2f}" for (name, at), end in zip(stages, ends, strict=True))
        print(
            f"{nodes} nodes  finished {timing.finished:.2f} s   ready {timing.ready:.2f} s   ({parts})",
            flush=True,
        )


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument(
        "--source", choices=("package", "bundled"), help="source of the servers (default: both)"
    )
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--nodes", type=int, default=0, help="number of bundled servers (Redkeep only)")
    arguments = parser.parse_args()
    load_before = os.getloadavg()[0]
    if arguments.nodes:
        asyncio.run(time_large_cluster(arguments.source or "bundled", arguments.nodes, arguments.rounds))
        return 0
    cli = shutil.which("redis-cli") or ""
    if not cli:
        print("no redis-cli here, so nothing to compare with: apt-get install redis-tools")
    sources = [arguments.source] if arguments.source else ["package", "bundled"]
    goals_met = True
    for source in sources:
        if source == "package" and not shutil.which("redis-server"):
            print("package: no redis-server here: apt-get install redis-server")
            continue
        print(f"{source}:")
        for shards, goal in GOALS.items():
            ratio = asyncio.run(compare(source, shards, arguments.rounds, cli))
            goals_met = goals_met and (ratio is None or ratio >= goal)
    print(
        f"load of the machine: {load_before:.1f} before, {os.getloadavg()[0]:.1f} after, {os.cpu_count()} cores"
    )
    return 0 if goals_met else 3  # make bench tells this from a failure


if __name__ == "__main__":
    sys.exit(main())

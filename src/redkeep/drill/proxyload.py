"""Test clients that write through the proxies of ``endpoint:``, as the applications on those hosts do."""

from __future__ import annotations

import time
from dataclasses import replace

from redkeep.messages import tr
from redkeep.meter.hostclient import HostClient, connect_from_host
from redkeep.meter.load import Load, WriteStream
from redkeep.model.drill import HOST_FAULTS, FaultTarget
from redkeep.planning.derive import State
from redkeep.planning.endpoint.proxies import reachable_proxies
from redkeep.run import measure
from redkeep.run.session import Session


def proxy_load(deployment: Session, state: State, target: FaultTarget, rate: int) -> Load:
    """Returns a load with one stream for each running proxy, except on hosts that the fault takes away."""
    broken = target.hosts if target.fault in HOST_FAULTS else ()
    ports = {
        proxy.host: view.port
        for proxy, view in reachable_proxies(state.desired, state.observed)
        if view.running and proxy.host not in broken and not deployment.old_server
    }

    async def connect(stream: WriteStream) -> HostClient:
        servers = (("127.0.0.1", ports[stream.shard]),)
        access = replace(measure.app_access(deployment, state), mode="standalone", servers=servers)
        host = deployment.fleet.proxies.hosts[stream.shard]
        return await connect_from_host(stream, access=access, from_host=host, tls=None)

    return Load(connect, {host: f"{time.time_ns()}-{host}" for host in ports}, interval=1 / rate)


async def wait_for_proxies(load: Load) -> None:
    """Waits until each stream has another acknowledged write."""
    since = time.monotonic()

    async def resumed() -> bool:
        return all(stream.times[-1] > since for stream in load.streams)

    await measure.wait_until(resumed, tr("writes through the endpoint did not come back"))

"""``redkeep size``: measures the data, and finds the number and type of hosts that the data needs."""

from __future__ import annotations

import ipaddress
import math
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from redkeep.errors import RefusedError
from redkeep.keys.tempserver import binary_at
from redkeep.messages import tr
from redkeep.model.deploymentfile.spec import Mode
from redkeep.model.engine.versions import Engine
from redkeep.model.events import Approve, Emit, Note
from redkeep.model.typed.sizes import human
from redkeep.model.typed.targets import Access
from redkeep.model.values import Value
from redkeep.run.targethosts import refuse_all
from redkeep.sizing.catalogue import catalogue, of_clouds
from redkeep.sizing.layouts import Demand, HostLayout, layouts
from redkeep.sizing.measuring import cluster_overhead, empty_server, measure_shapes
from redkeep.sizing.sampling import measure_deployment, measure_rdb
from redkeep.sizing.shapes import Shape
from redkeep.usecases.init import Answers, render

#: Resource -> its name in the JSON, if that differs.
_JSON_NAMES = {"CPU core": "server thread"}


class SizingResult(Value):
    engine: Engine
    #: whether the data was measured in the Valkey that Redkeep downloads, and not in the user's own server program
    bundled: bool
    demand: Demand
    #: the best layout comes first
    options: list[HostLayout]
    #: true if the user gave the size of the data, and the number of keys is derived from it
    assumed_keys: bool = False

    def as_json(self) -> dict[str, Any]:
        return {
            "engine": str(self.engine),
            "keys": self.demand.keys,
            "bytes_per_key": round(self.demand.data.per_key, 1),
            "sampled_keys": self.demand.data.sample,
            "memory_bytes_per_node": self.options[0].data,
            "options": [
                {
                    "provider": o.type.provider,
                    "type": o.type.name,
                    "count": o.hosts,
                    "mode": o.mode,
                    "fits": o.fits,
                    "limited_by": _JSON_NAMES.get(o.limits[0][0], o.limits[0][0]),
                    "price": o.price,
                    "currency": o.type.currency or None,
                    "why": explain_layout(o),
                    "maxmemory": o.maxmemory,
                    "disk_bytes_per_server": o.disk,
                    "settings": o.settings,
                    "data_bytes_per_node": o.data,
                    "memory_bytes_per_server": o.memory,
                    "restore_seconds": math.ceil(o.restore_seconds),
                    "grows": {
                        _JSON_NAMES.get(name, name): round(factor, 2)
                        for name, factor in o.limits
                        if factor < math.inf
                    },
                }
                for o in self.options
            ],
        }

    def deployment_file(self) -> str:
        """Returns a deployment file, with placeholder addresses, for the best layout."""
        best = self.options[0]
        if not best.fits:
            hint = tr(
                "redkeep size without --write shows what is missing; --import FILE adds larger server types"
            )
            raise RefusedError(
                tr("no server type is enough for mode {mode}, so no file was written", mode=best.mode),
                where="redkeep size",
                next=hint,
            )
        first = ipaddress.ip_address("192.0.2.11")  # in the range reserved for documentation
        hosts = tuple({"name": f"h{i + 1}", "ssh": f"root@{first + i}"} for i in range(best.hosts))
        flavor, source = ("valkey", "bundled") if self.bundled else (self.engine.flavor, "package")
        maxmemory = f"{best.maxmemory >> 20}MiB"
        text = render(Answers(best.mode, hosts, flavor=flavor, source=source, maxmemory=maxmemory))
        if best.mode == "cluster" and best.hosts != 3:
            text = text.replace("\nclients:", f"\nshards: {best.hosts}\nclients:", 1)
        if best.settings:
            text += "settings:\n" + "".join(f"  {key}: {value}\n" for key, value in best.settings.items())
        return f"# For {best.hosts} x {best.type.name}. Replace the example addresses 192.0.2.x.\n{text}"


def explain_layout(option: HostLayout) -> str:
    """Describes how much data each primary holds, and how much growth the two tightest limits allow."""
    (resource, factor), (next_resource, next_factor) = option.limits[:2]
    data = tr(
        "{data} of data in each primary, maxmemory {maxmemory}",
        data=human(option.data),
        maxmemory=human(option.maxmemory),
    )
    if not option.fits:
        return tr(
            "{data}; the {resource} limit allows only {factor:.0%} of what is needed",
            data=data,
            resource=resource,
            factor=factor,
        )
    text = tr(
        "{data}; the {resource} limit allows {factor:.1f} times as much",
        data=data,
        resource=resource,
        factor=factor,
    )
    return (
        tr(
            "{text}, the {next_resource} limit {next_factor:.1f} times",
            text=text,
            next_resource=next_resource,
            next_factor=next_factor,
        )
        if next_factor < math.inf
        else text
    )


async def size(
    shapes: Sequence[Shape],
    source: str | Path,
    *,
    access: Access,
    server: Path | None,
    reads: float,
    writes: float,
    connections: int,
    mode: Mode | None,
    types: Sequence[Path],
    emit: Emit,
    clouds: Sequence[str] = (),
    data_bytes: int = 0,
    approve: Approve = refuse_all,
) -> SizingResult:
    """Measures the data, and finds hosts for it.

    ``shapes`` describe groups of similar keys. Without them, the data is read from ``source``: a URL or an RDB file.
    ``server`` is the server program to measure with, and ``types`` are files with more host types.
    With ``data_bytes``, there are as many keys of the one shape as fill that much memory.
    """
    host_types, built_in = catalogue(types, emit), set(catalogue([]))
    # Without a choice, the clouds in the user's files come first.
    imported_first = sorted(host_types, key=lambda type_: type_ in built_in)
    host_types = of_clouds(host_types, clouds or [type_.provider for type_ in imported_first])
    binary = await binary_at(server, emit)
    emit(Note(tr("Measuring a sample in {engine} on this computer.", engine=binary.engine)))
    if shapes:
        keys = sum(s.keys for s in shapes)
        async with empty_server(binary, emit) as engine:
            data = await measure_shapes(engine, shapes)
    elif isinstance(source, Path):
        keys, data = await measure_rdb(source, binary, emit)
    else:
        keys, data = await measure_deployment(source, access, binary, emit, approve)
    value_size = sum(s.keys * s.size for s in shapes) / keys if shapes else data.per_key
    if data_bytes:
        keys = max(1, round(data_bytes / data.per_key))
    extra = await cluster_overhead(binary, emit, keys, shards=3)
    demand = Demand(keys, data, extra, reads, writes, value_size, connections)
    options = layouts(demand, host_types, mode)
    return SizingResult(binary.engine, server is None, demand, options, bool(data_bytes))

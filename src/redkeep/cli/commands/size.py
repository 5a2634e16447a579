"""``redkeep size``"""

from __future__ import annotations

import math
import re
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from redkeep.cli.options import FROM_OPTIONS, JsonOption, Mode, with_login_options
from redkeep.cli.output import out, show, table, wrapped
from redkeep.cli.running import ERRORS_FOUND, run
from redkeep.errors import UsageError
from redkeep.messages import joined, tr, tr_in
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.model.typed.targets import Access
    from redkeep.sizing.size import SizingResult

#: If a replica's first sync takes longer than this, the result says how long.
_SLOW_SYNC_SECONDS = 300
_ASSUMED_VALUE = "200B"


@with_login_options("trust_discovered")
def size(
    source: str = typer.Argument(
        "",
        metavar="[SOURCE]",
        help="Existing data to measure: an RDB file, a redis:// or docker:// URL, or HOST:PORT. Without SOURCE, "
        "describe the data with "
        "--data, or with --keys and --value.",
    ),
    unit: str = typer.Argument("", metavar="", hidden=True),  # the second word of "redkeep size 20 GB"
    data: str = typer.Option(
        "",
        metavar="SIZE",
        help="Memory that the data needs, such as 20GB. Add one --value if your values are not about 200 bytes.",
    ),
    keys: list[str] | None = typer.Option(
        None, metavar="N", help="Number of keys, such as 10M. Repeat --keys and --value for each kind of key."
    ),
    value: list[str] | None = typer.Option(
        None,
        metavar="SIZE",
        help="Size of each value. Write 200B for a string, or hash:10x50B for a hash with 10 elements of 50 bytes. "
        "The other types are set, zset, list and stream.",
    ),
    key_size: int = typer.Option(20, metavar="BYTES", help="Length of a key name.", min=1, max=1024),
    expire: bool = typer.Option(False, "--expire", help="Assume that the keys have an expiry time (TTL)."),
    reads: str = typer.Option("8k", metavar="N", help="Reads per second."),
    writes: str = typer.Option("2k", metavar="N", help="Writes per second."),
    connections: int = typer.Option(
        0, help="Number of client connections to each primary. Default: 0.", min=0
    ),
    mode: Mode | None = typer.Option(None, help="Deployment mode. Default: show both sentinel and cluster."),
    cloud: list[str] | None = typer.Option(
        None,
        metavar="NAME",
        help="Show only this cloud: tencent, alibaba, or one that you import. Repeatable.",
    ),
    types: list[Path] | None = typer.Option(
        None,
        "--import",
        "--types",
        metavar="FILE",
        help="Add a cloud's server types and prices to the built-in list. The file is CSV, or the JSON output of "
        "tccli or aliyun (see docs/size.md). Repeatable.",
    ),
    server: Path | None = typer.Option(
        None, help="The redis-server or valkey-server program to measure with. Default: the bundled Valkey."
    ),
    write: Path | None = typer.Option(
        None, metavar="FILE", help="Write a deployment file for the first row of the result."
    ),
    force: bool = typer.Option(False, "--force", help="With --write: overwrite an existing file."),
    access: Access = FROM_OPTIONS,
    json: JsonOption = False,
) -> int:
    """Find out which cloud servers you need for your data and traffic.

    Example: redkeep size --data 20GB

    Redkeep loads a sample of the data into a temporary server on this computer, and measures its memory. If SOURCE is
    a running deployment, nothing is written to it.

    The exit status is 3 if no type of cloud server is large enough.
    """
    from redkeep.sizing.shapes import parse, parse_count, parse_data
    from redkeep.sizing.size import size as use_case

    keys, value = keys or [], value or []
    usage = tr(
        "{size}, {size_keys}, or {command}",
        size=Run("size", "--data", "20GB"),
        size_keys=Run("size", "--keys", "10M", "--value", "200B"),
        command=Run("size", "redis://HOST:6379"),
    )
    written = f"{data}{source}{unit}"  # a size may come without --data, and with a space before its unit
    if re.fullmatch(r"(?i)[\d.,]+ ?[kmgt]i?b?", written) and not (source and Path(source).exists()):
        data, source, unit = written, "", ""
    if unit or [bool(data), bool(keys), bool(source)].count(True) != 1:
        raise UsageError(
            tr("give either --data, --keys and --value, or a SOURCE"), where="redkeep size", next=usage
        )
    data_bytes = parse_data(data) if data else 0
    if data:
        value = value or [_ASSUMED_VALUE]
        keys = [str(max(1, data_bytes // parse("1", value[0], name_bytes=key_size).approximate_bytes))]
    if len(keys) != len(value):
        what = tr("give only one --value with --data") if data else tr("give one --value for each --keys")
        raise UsageError(what, where="redkeep size", next=usage)
    try:
        read_rate, write_rate = (parse_count(text) for text in (reads, writes))
    except ValueError as error:
        raise UsageError(
            str(error), where=tr("--reads or --writes"), next=tr("write it like 20k or 1500")
        ) from None
    shapes = [parse(k, v, name_bytes=key_size, expires=expire) for k, v in zip(keys, value, strict=True)]
    is_file = source and (Path(source).exists() or source.endswith(".rdb"))
    result = run(
        lambda approve, emit: use_case(
            shapes,
            Path(source) if is_file else source,
            access=access,
            server=server,
            reads=read_rate,
            writes=write_rate,
            connections=connections,
            mode=mode,
            types=types or [],
            emit=emit,
            clouds=cloud or [],
            data_bytes=data_bytes,
            approve=approve,
        )
    )
    if write:
        from redkeep.usecases.init import write as write_file

        write_file(result.deployment_file(), write, force=force)
    show(result, json, _text)
    if write and not json:
        hint = tr(
            "Wrote {file}. Put the addresses of your servers into it, then run: {plan}",
            file=write,
            plan=Run("plan", file=write),
        )
        out("\n" + wrapped(hint))
    return 0 if result.options[0].fits else ERRORS_FOUND


def _factor_text(number: float) -> str:
    """Rounds down, so that 0.98 of the required capacity is not shown as 1.0."""
    return f"{math.floor(number * 10) / 10:.1f}x"


def _text(result: SizingResult) -> str:
    from redkeep.model.typed.sizes import duration, human
    from redkeep.sizing.layouts import SNAPSHOT_RATE, STORE_RATE
    from redkeep.sizing.size import explain_layout

    demand, best = result.demand, result.options[0]
    total = human(round(demand.data.fixed + demand.data.per_key * demand.keys))
    measured = tr("The key takes {total}: measured in {engine}.", total=total, engine=result.engine)
    if demand.keys > 1:
        each = tr("{per_key:,.0f} bytes each", per_key=demand.data.per_key)
        if demand.data.fixed * 10 > demand.data.per_key * demand.keys:
            each += tr(" and {fixed} besides", fixed=human(round(demand.data.fixed)))
        measured = tr("{keys:,} keys take {total}, {each}: ", keys=demand.keys, total=total, each=each)
        measured += tr(
            "measured in {engine} with {sample:,} keys.", engine=result.engine, sample=demand.data.sample
        )
    if result.assumed_keys:
        measured = tr(
            "{total} of data. With values of {value_bytes} (--value), ",
            total=total,
            value_bytes=human(round(demand.value_bytes)),
        )
        measured += tr("these are {keys:,} keys in {engine}.", keys=demand.keys, engine=result.engine)
    lines = [wrapped(measured)]
    if not best.fits:
        lines += [
            "",
            wrapped(
                tr(
                    "No server type is enough for mode {mode}. Best match: {layout}.",
                    mode=best.mode,
                    layout=explain_layout(best),
                )
            ),
        ]
        if any(option.fits for option in result.options):
            lines.append(tr("In another mode, a server type is enough:"))
    priced = any(option.price is not None for option in result.options)
    rows = [
        (
            tr("cloud"),
            tr_in("cloud", "servers"),
            tr("mode"),
            "vCPU/GiB",
            tr("price/month"),
            tr("room to grow"),
        )
    ]
    for option in result.options:
        type_ = option.type
        # the resource that runs out first, and how much its usage can grow
        bottleneck, factor = option.limits[0]
        price = tr("unknown") if option.price is None else f"{option.price:,.0f} {type_.currency}"
        hosts, cpu_and_memory = f"{option.hosts} x {type_.name}", f"{type_.vcpu}/{type_.memory / 2**30:g}"
        room = f"{_factor_text(factor)} (" + bottleneck + ")"
        rows.append((type_.provider, hosts, option.mode, cpu_and_memory, price, room))
    without_prices = [row[:4] + row[5:] for row in rows]
    lines += ["", table(rows if priced else without_prices)]
    used = human(sum(best.memory.values()))
    lines += [
        "",
        tr(
            "Memory of one {type}, {used} of {memory}:",
            type=best.type.name,
            used=used,
            memory=human(best.type.memory),
        ),
    ]
    lines += [f"  {human(part):>9}  " + name for name, part in best.memory.items() if part]
    if best.mode == "cluster":
        lines.append(
            tr(
                "Each host runs the primary of one of {hosts} shards, and a replica of another.",
                hosts=best.hosts,
            )
        )
    fill = tr(
        "Data may fill 90 % of maxmemory, {maxmemory} for each server.", maxmemory=human(best.maxmemory)
    )
    lines.append(
        wrapped(tr("{fill} Snapshots then need {disk} of free disk space.", fill=fill, disk=human(best.disk)))
    )
    load = tr(
        "{reads:,.0f} reads and {writes:,.0f} writes a second", reads=demand.reads, writes=demand.writes
    )
    headroom = joined(
        ", ", (name + f" {_factor_text(factor)}" for name, factor in best.limits if factor < math.inf)
    )
    lines += [
        "",
        wrapped(
            tr(
                "With {load} (--reads, --writes), usage can grow by these factors: {headroom}.",
                load=load,
                headroom=headroom,
            )
        ),
    ]
    lines += [
        tr("This load needs the setting {key}: {value}", key=key, value=value)
        for key, value in best.settings.items()
    ]
    if best.mode != "standalone" and (seconds := best.data / SNAPSHOT_RATE) > _SLOW_SYNC_SECONDS:
        slow_copy = tr(
            "A new replica needs about {duration} to copy its shard. More shards shorten that.",
            duration=duration(seconds),
        )
        lines.append(wrapped(slow_copy))
    restore = duration(max(10, math.ceil(best.restore_seconds)))
    restore = tr(
        "With the first layout, a restore takes about {restore}, if each host reads {rate:.0f} MB/s from the store. "
        "If the servers have keys, add the time of a backup.",
        restore=restore,
        rate=STORE_RATE / 1e6,
    )
    lines.append(wrapped(restore))
    if not priced:
        lines.append(tr("Prices are not known. Add yours with --import FILE (docs/size.md)."))
    return joined("\n", lines)

"""``redkeep bench``"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from redkeep.cli.options import FROM_OPTIONS, JsonOption, with_login_options
from redkeep.cli.output import out, show
from redkeep.cli.running import run
from redkeep.errors import RedkeepError, UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.model.events import Approve, Emit
    from redkeep.model.typed.targets import Access


@with_login_options("cert", "key", "trust_discovered")
def bench(
    target: Annotated[
        list[str],
        typer.Argument(
            metavar="[compare] TARGET...",
            help="What to measure: a host (user@address), 'local' for this computer, or a running server "
            "(redis://HOST:PORT or docker://HOST/NAME). To compare, write the word 'compare' and two targets.",
        ),
    ],
    source: list[str] | None = typer.Option(
        None,
        "--from",
        metavar="HOST",
        help="Host that generates the load. With 'compare', give one host for both targets, or one for each. "
        "Default: the measured host itself, or this computer if TARGET is a URL.",
    ),
    value: int = typer.Option(100, metavar="BYTES", help="Size of each value.", min=1, max=10_000),
    writes: int = typer.Option(
        20, metavar="PERCENT", help="Share of the operations that are writes.", min=0, max=100
    ),
    with_data: bool = typer.Option(
        False, "--with-data", help="Allow testing a server that has keys. This slows down its applications."
    ),
    into: Path = typer.Option(Path("redkeep-bench"), metavar="FOLDER", help="Folder for the results."),
    access: Access = FROM_OPTIONS,
    json: JsonOption = False,
) -> int:
    """Measure throughput and latency of a server, or compare two servers.

    Example: redkeep bench compare root@203.0.113.11 root@198.51.100.7

    If TARGET is a host, a temporary Valkey server runs there during the test.
    Latency includes the time that a request waits while the server is busy.
    """
    from redkeep.bench.compare import compare
    from redkeep.bench.measure import measure
    from redkeep.bench.target import BenchOptions, open_target
    from redkeep.cli import benchreport

    comparing = target[0] == "compare"
    names = target[1:] if comparing else target
    load_hosts = source or [""]
    if len(names) != (2 if comparing else 1) or len(load_hosts) > len(names):
        raise UsageError(
            tr("compare needs two servers") if comparing else tr("bench needs exactly one server"),
            where="redkeep bench",
            next=tr(
                "{bench}, or {command}",
                bench=Run("bench", "root@HOST"),
                command=Run("bench", "compare", "root@A", "root@B"),
            ),
        )
    options = BenchOptions(access, value, writes / 100, with_data)

    async def work(approve: Approve, emit: Emit) -> dict[str, Any]:
        async with AsyncExitStack() as stack:
            servers = []
            for number, name in enumerate(names):
                load_host = load_hosts[number % len(load_hosts)]
                server = open_target(name, load_host, options, approve, emit, index=number)
                servers.append(await stack.enter_async_context(server))
            if comparing:
                return (await compare(servers[0], servers[1], emit)).as_json()
            return await measure(servers[0], emit)

    document = run(work)
    to_html = benchreport.compared_page if comparing else benchreport.measured_page
    to_text = benchreport.compared_text if comparing else benchreport.measured_text
    if not json:
        out(to_text(document))  # print the result first, because saving it can fail
    html_path = _save(document, to_html, into)
    show(document | {"report": str(html_path)}, json, lambda _: f"\nWith plots: {html_path}")
    return 0


def _save(document: dict[str, Any], to_html: Callable[[dict[str, Any]], str], folder: Path) -> Path:
    """Saves the results as JSON and HTML. Returns the path of the HTML page."""
    from datetime import datetime
    from json import dumps

    now = datetime.now()
    document["began"] = f"{now:%Y-%m-%d %H:%M}"
    path = folder / f"{now:%Y%m%d-%H%M%S}.html"
    try:
        folder.mkdir(parents=True, exist_ok=True)
        path.with_suffix(".json").write_text(dumps(document, indent=1), encoding="utf-8")
        path.write_text(to_html(document), encoding="utf-8")
    except OSError as error:
        hint = tr("choose another folder with --into FOLDER")
        raise RedkeepError(
            tr("the results cannot be saved: {reason}", reason=error.strerror), where=str(path), next=hint
        ) from None
    return path

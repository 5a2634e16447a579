"""``redkeep init``: writes a deployment file, from the user's answers or from servers that are already running."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from redkeep.cli.options import (
    DEFAULT_FILE,
    FROM_OPTIONS,
    TARGET_HELP,
    FileOption,
    JsonOption,
    with_login_options,
)
from redkeep.cli.output import err, out, out_json, wrapped
from redkeep.cli.running import run
from redkeep.errors import UsageError

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.model.targets import Access

_MODES = {
    "standalone": "one server. If it fails, Redis is down until the server is back",
    "sentinel": "replicas with automatic failover; at least 3 hosts",
    "cluster": "for data too large for one server; at least 3 hosts, and\n"
    "              client libraries that support Redis Cluster",
}
_OPEN_TO_ALL_WARNING = (
    "Any computer that can reach the servers and has the password may connect. To allow only your "
    "applications, add their addresses to the file, as in allow_from: [203.0.113.7]"
)


@with_login_options()
def init(
    from_: list[str] | None = typer.Option(
        None,
        "--from",
        metavar="TARGET",
        help=f"{TARGET_HELP} The file then describes the deployment of that server. Repeatable.",
    ),
    host: list[str] | None = typer.Option(
        None,
        help="Host to deploy to: user@address, an SSH alias, or 'local' for this computer. Repeatable.\n"
        "Full format: [NAME=]HOST, then optionally ,public=IP ,private=IP ,zone=CLOUD/ZONE. Example: "
        "h1=root@10.0.0.5,public=203.0.113.11",
    ),
    mode: str | None = typer.Option(
        None,
        help="Deployment mode: standalone (no automatic failover), sentinel (replicas with automatic failover), or "
        "cluster (the data is split into shards).",
    ),
    name: str = typer.Option("main", help="Name of the deployment."),
    flavor: str | None = typer.Option(
        None,
        metavar="<redis|valkey>",
        help="Server software. Default: redis, or valkey if you use --source bundled.",
    ),
    source: str | None = typer.Option(
        None,
        help="Where the server program comes from:\n"
        "- package: the hosts' Linux distribution\n"
        "- bundled: a ready-made build that Redkeep downloads\n"
        "- tarball: it is built from the archive at --path\n"
        "- binary: it is already on the hosts, at --path\n"
        "Default: package. For Valkey on the host 'local', the default is bundled.",
    ),
    path: str | None = typer.Option(
        None, help="With --source tarball or binary: the path of the archive or program."
    ),
    clients: str = typer.Option(
        "private",
        metavar="<private|public>",
        help="Which addresses of the hosts your applications connect to.",
    ),
    maxmemory: str | None = typer.Option(
        None, metavar="SIZE", help="Memory limit of each server, such as 2GiB. Default: no limit."
    ),
    access: Access = FROM_OPTIONS,
    force: bool = typer.Option(False, "--force", help="Overwrite an existing file."),
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> None:
    """Write a deployment file.

    Example: redkeep init --mode standalone --host root@10.0.0.5

    The file describes the servers that 'redkeep apply' creates. If you leave out --host or --mode, Redkeep asks for
    them. With --from, the file describes servers that are already running.
    """
    from redkeep.usecases.init import Answers, parse_host, render, write

    if from_:
        if host or mode:
            what = "--from cannot be combined with --host or --mode"
            raise UsageError(what, where="redkeep init", next="remove --host and --mode")
        from redkeep.doctor.adopted.initfrom import generate_deployment_file
        from redkeep.doctor.check import parse_targets

        targets = parse_targets(from_)
        text = run(lambda approve, emit: generate_deployment_file(targets, access))
        _show_result(write(text, file, force=force), file, json=json, next="redkeep check, redkeep plan")
        return
    if not host or not mode:
        mode, host, clients = _ask_missing(mode, host, clients)
    hosts = tuple(parse_host(text, index) for index, text in enumerate(host, start=1))
    answers = Answers(mode, hosts, name, flavor, source, path, clients, maxmemory)
    _show_result(write(render(answers), file, force=force), file, json=json, next="redkeep plan")


def _show_result(spec: Spec, file: Path, *, json: bool, next: str) -> None:
    if json:
        hosts = [host.name for host in spec.hosts]
        out_json({"file": str(file), "name": spec.name, "mode": spec.mode, "hosts": hosts})
        return
    out(f"wrote {file}; review it, then run: {next}")
    if not (spec.adopted or spec.is_local or spec.allow_from):
        out(wrapped(_OPEN_TO_ALL_WARNING))


def _ask_missing(mode: str | None, host: list[str] | None, clients: str) -> tuple[str, list[str], str]:
    """Asks for a missing ``--mode`` or ``--host``, and where the applications run. Returns (mode, hosts, clients)."""
    if not sys.stdin.isatty():
        missing = " and ".join(o for o, given in (("--host", host), ("--mode", mode)) if not given)
        raise UsageError(
            f"missing: {missing}; this is not an interactive terminal",
            where="redkeep init",
            next="redkeep init --mode sentinel --host root@10.0.0.1 --host root@10.0.0.2 ...",
        )
    if not host:
        err("Which hosts? Enter their SSH logins, separated by spaces:")
        err("root@203.0.113.11 root@203.0.113.12 ...; or local for this computer.")
        host = re.sub(r",(?!\w+=)", " ", _ask("Hosts")).split()  # a comma also precedes public=ADDRESS
    if not mode:
        err("\nWhich mode?")
        for name, meaning in _MODES.items():
            err(f"  {name:<12}{meaning}")
        suggestion = "sentinel" if len(host) > 2 else "standalone"
        mode = _ask("Mode", default=suggestion, choices=tuple(_MODES))
    if host != ["local"] and clients == "private":
        err("\nWhere are the applications?")
        err("  private     in the private network of these hosts")
        err("  public      anywhere else: they connect to public addresses, with TLS")
        clients = _ask("Applications", default="private", choices=("private", "public"))
    if clients == "public":
        host = _with_public_addresses(host)
    return mode, host, clients


def _with_public_addresses(hosts: list[str]) -> list[str]:
    """Prompts for the public address of each host that has none yet."""
    from redkeep.usecases.init import parse_host, public_address

    missing = [h for h in hosts if not public_address(parse_host(h, 1))]
    while missing:
        err(f"\nEnter the public addresses of {' '.join(missing)}, in this order:")
        addresses = _ask("Addresses").replace(",", " ").split()
        if len(addresses) == len(missing):
            public = dict(zip(missing, addresses, strict=True))
            return [f"{h},public={public[h]}" if h in public else h for h in hosts]
        err(f"You entered {len(addresses)} addresses for {len(missing)} hosts.")
    return hosts


def _ask(question: str, *, default: str | None = None, choices: tuple[str, ...] = ()) -> str:
    """Prompts until the answer is valid. A unique prefix of a choice is accepted."""
    from redkeep.model.typedtext import plain

    while True:
        answer = plain(str(typer.prompt(question, default, err=True)))
        matches = [c for c in choices if c.startswith(answer.lower())] if choices else [answer]
        if answer and len(matches) == 1:
            return matches[0]
        expected = f"{', '.join(choices[:-1])} or {choices[-1]}" if choices else "an answer"
        err(f"Please type {expected}.")

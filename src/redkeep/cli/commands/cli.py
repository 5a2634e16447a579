"""``redkeep cli``"""

from __future__ import annotations

from typing import Literal

import typer

from redkeep.cli.options import DEFAULT_FILE, FileOption
from redkeep.cli.inputs import load_spec, run


def cli(
    words: list[str] | None = typer.Argument(
        None,
        metavar="[NODE|HOST] [COMMAND...]",
        help="Server to connect to (default: a primary), and command to run (default: an interactive session).",
    ),
    user: Literal["admin", "app"] = typer.Option("admin", help="User to log in as."),
    file: FileOption = DEFAULT_FILE,
) -> int:
    """Open redis-cli or valkey-cli, already connected.

    The client runs on this computer and connects through SSH. Redkeep sets the address, user, password and TLS.
    In a Cluster, a command goes to the shard of its key. Put -- before options that are meant for redis-cli.

    Example: redkeep cli sz-1 INFO replication
    """
    spec = load_spec(file)
    from redkeep.usecases.cli import cli as use_case

    return run(lambda approve, emit: use_case(spec, file, words or [], approve=approve, emit=emit, user=user))

"""Options shared by several commands."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any, Literal, TypeVar

import typer

from redkeep.cli.inputs import DEFAULT_FILE as DEFAULT_FILE
from redkeep.cli.inputs import read_password

T = TypeVar("T")

Mode = Literal["standalone", "sentinel", "cluster"]
FileOption = Annotated[Path, typer.Option("-f", "--file", help="Deployment file.", show_default=True)]
JsonOption = Annotated[bool, typer.Option("--json", help="Print one JSON document on standard output.")]
YesOption = Annotated[
    bool,
    typer.Option(
        "--yes",
        help="Skip routine confirmations. Redkeep still asks before it trusts a new SSH host key, before a risky "
        "step, and before a change that applications must adapt to.",
    ),
]
ReadyOption = Annotated[
    bool,
    typer.Option(
        "--applications-ready",
        help="With --yes: also accept changes that applications must adapt to. For example, after a switchover in "
        "standalone mode, they must write to another address.",
    ),
]
ProbeOption = Annotated[
    bool, typer.Option("--probe", help="Write test keys during the change, and measure the longest pause.")
]


def _access_from_options(
    user: str = typer.Option(
        "", "--user", help="Redis user to log in as. Default: the user named 'default'."
    ),
    password_file: Path | None = typer.Option(
        None,
        "--password-file",
        help="Read the password from the first line of this file. Use - for a prompt.",
    ),
    ca: Path | None = typer.Option(
        None, "--ca", help="Certificate file of the CA that signed the servers' certificates."
    ),
    cert: Path | None = typer.Option(
        None, "--cert", help="Client certificate, if the servers require one (tls-auth-clients yes)."
    ),
    key: Path | None = typer.Option(
        None, "--key", help="Private key of the client certificate, if it is in another file."
    ),
    trust_discovered: bool = typer.Option(
        False,
        "--trust-discovered",
        help="Also send the password to nodes that you did not list, but that other nodes report.",
    ),
    allow_clear_text: bool = typer.Option(
        False, "--allow-clear-text", help="Allow sending the password unencrypted to public addresses."
    ),
) -> Any:
    from redkeep.model.targets import Access

    password = read_password(password_file)
    return Access(user, password, ca, trust_discovered, allow_clear_text, cert=cert, key=key)


#: Placeholder default for the ``access`` parameter, which ``with_access`` fills in.
FROM_OPTIONS: Any = None


def with_access(*left_out: str) -> Callable[[Callable[..., T]], Callable[..., T]]:
    """Replaces a command's ``access`` parameter with credential options, for servers that Redkeep did not create.

    Typer reads the options from a function's signature, so this builds a new one. ``left_out``: options to omit.
    """
    options = inspect.signature(_access_from_options, eval_str=True).parameters

    def decorate(command: Callable[..., T]) -> Callable[..., T]:
        def run(**values: Any) -> T:
            given = {name: values.pop(name, param.default.default) for name, param in options.items()}
            return command(access=_access_from_options(**given), **values)

        shown = [param for name, param in options.items() if name not in left_out]
        signature = inspect.signature(command, locals={"Access": Any}, eval_str=True)
        parts = [shown if param.name == "access" else [param] for param in signature.parameters.values()]
        run.__doc__ = command.__doc__
        run.__signature__ = signature.replace(parameters=[param for part in parts for param in part])  # type: ignore[attr-defined]
        run.__annotations__ = {}
        return run

    return decorate


# Options of the rescue commands.
SourceArgument = Annotated[
    Path,
    typer.Argument(
        metavar="SOURCE",
        readable=False,  # an unreadable path gets our own error message, with the next step
        help="The old disk attached to another host (root@HOST:/dev/vdb), a folder where the disk is mounted, or a "
        "folder from redkeep rescue extract.",
    ),
]
PartitionOption = Annotated[
    str,
    typer.Option(
        "--partition",
        help="Partition or LVM volume with the root file system, such as 2 or group/volume. Default: detect it.",
    ),
]
MountOption = Annotated[
    bool,
    typer.Option(
        "--mount",
        help="Allow mounting a disk or image on this computer. Needs root. Use it only on a temporary "
        "computer that you delete afterwards.",
    ),
]

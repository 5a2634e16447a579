"""Options shared by several commands."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import typer

from redkeep.cli.inputs import DEFAULT_FILE as DEFAULT_FILE
from redkeep.cli.inputs import default_file, read_password
from redkeep.cli.output import CommandLineError
from redkeep.messages import tr
from redkeep.model.keys.typedpatterns import Patterns, from_argument, patterns_of


def or_yml(file: Path) -> Path:
    """The callback of an option whose default is redkeep.yaml."""
    return default_file() if file == DEFAULT_FILE else file


def chosen_keys(arguments: list[str], where: str) -> Patterns:
    """Returns the patterns of ``--keys``. An empty one, as from an unset variable, must not mean all keys."""
    if not all(arguments):
        raise CommandLineError(
            tr("the pattern of --keys is empty"), where=where, next=tr("give one, such as 'order:*'")
        )
    return patterns_of([from_argument(argument) for argument in arguments])


Mode = Literal["standalone", "sentinel", "cluster"]
FileOption = Annotated[
    Path, typer.Option("-f", "--file", metavar="FILE", help="Deployment file.", callback=or_yml)
]
#: For commands that must know whether the user gave ``--file``.
OptionalFileOption = Annotated[
    Path | None,
    typer.Option("-f", "--file", metavar="FILE", help=f"Deployment file. Default: {DEFAULT_FILE}."),
]
TARGET_HELP = (
    "Address of a running server: HOST:PORT, redis://HOST:PORT, rediss://HOST:PORT (with TLS), "
    "sentinel://HOST:PORT/NAME, or docker://USER@HOST/NAME for a container."
)
SOCKET_HELP = (
    "Address of a running server: HOST:PORT, redis://HOST:PORT, rediss://HOST:PORT (with TLS), "
    "sentinel://HOST:PORT/NAME, docker://USER@HOST/NAME for a container, or the path of a Unix socket."
)
SshOption = Annotated[
    list[str] | None,
    typer.Option(
        "--ssh",
        metavar="USER@HOST",
        help="Log in to this host over SSH, and find where its servers listen, also on 127.0.0.1 or a Unix socket. "
        "Repeatable.",
    ),
]
TargetArgument = Annotated[
    str,
    typer.Argument(metavar="[TARGET]", help=f"{TARGET_HELP} Default: the servers of the deployment file."),
]
LanguageOption = Annotated[
    str | None,
    typer.Option(
        "--lang",
        metavar="<en|zh>",
        help="Language: English or Chinese. Default: the language of your terminal.",
    ),
]
JsonOption = Annotated[bool, typer.Option("--json", help="Print the result as one JSON document.")]
AccountOption = Annotated[
    str,
    typer.Option(
        "--account",
        metavar="NAME",
        help="Log in with this account of the deployment file.",
        show_default=False,
    ),
]
YesOption = Annotated[
    bool,
    typer.Option(
        "--yes",
        help="Skip routine confirmations. Redkeep still asks before it trusts a new SSH host key, before a risky "
        "step, and before a change that applications must adapt to.",
    ),
]
ApplicationsReadyOption = Annotated[
    bool,
    typer.Option(
        "--applications-ready",
        help="With --yes: also accept changes that applications must adapt to. For example, after a switchover in "
        "standalone mode, they must write to another address.",
    ),
]
ProbeOption = Annotated[
    bool,
    typer.Option("--probe", help="Write test keys during the change, and measure how long writes pause."),
]

#: Like ``typer.Option``, but --help lists the option in a separate section.
_login_option = partial(
    typer.Option, rich_help_panel="Options for logging in to servers that Redkeep does not manage"
)


def _access_from_options(
    user: str = _login_option(
        "", "--user", metavar="NAME", help="Redis user to log in as. Default: the user named 'default'."
    ),
    password_file: Path | None = _login_option(
        None,
        "--password-file",
        metavar="FILE",
        help="Read the password from the first line of this file. Give '-' to type it. Default: the environment "
        "variable REDKEEP_PASSWORD or REDISCLI_AUTH.",
    ),
    ca: Path | None = _login_option(
        None,
        "--ca",
        metavar="FILE",
        help="Certificate of the authority (CA) that signed the servers' TLS certificates.",
    ),
    cert: Path | None = _login_option(
        None,
        "--cert",
        metavar="FILE",
        help="Client certificate, if the servers require one (tls-auth-clients yes).",
    ),
    key: Path | None = _login_option(
        None,
        "--key",
        metavar="FILE",
        help="Private key of the client certificate. Default: read it from the file given with --cert.",
    ),
    trust_discovered: bool = _login_option(
        False,
        "--trust-discovered",
        help="Also send the password to nodes that you did not list, but that other nodes report.",
    ),
    allow_clear_text: bool = _login_option(
        False, "--allow-clear-text", help="Allow sending the password unencrypted to public addresses."
    ),
) -> Any:
    from redkeep.model.typed.targets import Access

    password = read_password(password_file)
    return Access(user, password, ca, trust_discovered, allow_clear_text, cert=cert, key=key)


#: Placeholder default for the ``access`` parameter, which ``with_login_options`` fills in.
FROM_OPTIONS: Any = None


def with_login_options[T](*left_out: str) -> Callable[[Callable[..., T]], Callable[..., T]]:
    """Returns a decorator that gives a command the login options above, except those named in ``left_out``.

    The command receives their values as one ``Access``, in its parameter ``access``. Typer reads the options from a
    function's signature, so the decorator builds a new signature.
    """
    options = inspect.signature(_access_from_options, eval_str=True).parameters

    def decorate(command: Callable[..., T]) -> Callable[..., T]:
        def run(**values: Any) -> T:
            given = {name: values.pop(name, param.default.default) for name, param in options.items()}
            return command(access=_access_from_options(**given), **values)

        shown = [param for name, param in options.items() if name not in left_out]
        signature = inspect.signature(command, locals={"Access": Any}, eval_str=True)
        parameters = []
        for param in signature.parameters.values():
            parameters += shown if param.name == "access" else [param]
        run.__doc__ = command.__doc__
        run.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
        run.__annotations__ = {}
        return run

    return decorate


# Options of the rescue commands.
SourceArgument = Annotated[
    Path,
    typer.Argument(
        metavar="SOURCE",
        readable=False,  # an unreadable path gets our own error message, with the next step
        help="The old disk. Give one of these: a host and a device (root@HOST:/dev/vdb), the folder where "
        "the disk is mounted, or a folder that 'redkeep rescue extract' wrote.",
    ),
]
PartitionOption = Annotated[
    str,
    typer.Option(
        "--partition",
        metavar="NAME",
        help="Partition or LVM volume that has the root file system, such as 2 or group/volume. Default: Redkeep "
        "searches for it.",
    ),
]
MountOption = Annotated[
    bool,
    typer.Option(
        "--mount",
        help="Allow mounting a disk or image on this computer. This needs root. Use this option only on a temporary "
        "computer that you delete afterwards.",
    ),
]

# An option of restore and of the backup commands.
OwnerOption = Annotated[
    str,
    typer.Option(
        "--owner",
        metavar="OWNER",
        help="Use the backups of this owner (see 'redkeep backup list'). Default: those of these hosts, or of the "
        "hosts that they replace until those backups are restored.",
    ),
]

"""``redkeep client``"""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, AccountOption, FileOption, JsonOption
from redkeep.cli.output import err, show, table, wrapped
from redkeep.cli.running import run
from redkeep.messages import joined, tr
from redkeep.messages.translation import translated
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.usecases.client import ClientSettings


def client(
    name: str | None = typer.Argument(
        None,
        metavar="[NAME]",
        help="Client library or framework, such as spring-boot, django or ioredis; or compose.",
    ),
    account: AccountOption = "",
    reveal: bool = typer.Option(
        False,
        "--reveal",
        help="Write the password into the settings. Without it, the settings use the environment variable REDIS_PASSWORD.",
    ),
    direct: bool = typer.Option(
        False, "--direct", help="Connect to the servers themselves, although the file has an endpoint."
    ),
    stack: str = typer.Option("", "--stack", hidden=True, help="NAME --stack 2.1 is the same as NAME-2.1."),
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> None:
    """Print settings for an application's client library.

    Example: redkeep client spring-boot

    With these settings the application finds the new primary after a failover. Without NAME, the
    command lists the libraries.
    """
    from redkeep.clients.libraries import COMPOSE, LIBRARIES, find
    from redkeep.usecases.client import client as use_case
    from redkeep.usecases.client import libraries

    if name is None:
        if not json:
            ways = [
                [tr("An address or URL:"), Run("url", "--reveal")],
                [tr("For a container:"), Run("client", "compose")],
                [tr("For a library below:"), Run("client", "NAME")],
            ]
            err(table(ways) + "\n")
        lines = [f"{lib['name']:<17}" + tr(lib["title"]) + lib["limits"] for lib in libraries()]
        show({"libraries": libraries()}, json, lambda _: joined("\n", lines))
        return
    library = find(f"{name.strip()}-{stack.strip()}" if stack else name, (*LIBRARIES, COMPOSE))
    spec = load_spec(file)
    settings = run(
        lambda approve, emit: use_case(
            spec, file, library, approve=approve, reveal=reveal, account=account, direct=direct
        )
    )
    document = settings.as_json()
    if stack:  # the version is reported in the form in which it was requested
        document["library"] = library.name.removesuffix(f"-{library.stack}")
    if not json and library != COMPOSE:  # its few lines are such a summary
        err(_summary(settings) + "\n")
    show(document, json, lambda _: _text(settings))
    for note in () if json else settings.notes:
        err(note if note.endswith("]") else wrapped(note))  # a list for the deployment file stays on one line


def _summary(settings: ClientSettings) -> str:
    """What a cloud's console would show, and how a program uses the settings. It goes to standard error."""
    details = settings.details
    addresses = ", ".join(map(str, details.sentinels if details.mode == "sentinel" else details.servers))
    if details.mode == "sentinel":
        rows = [[tr("Sentinels:"), addresses], [tr("Master name:"), details.deployment]]
    elif details.mode == "cluster":
        rows = [[tr("Cluster nodes:"), addresses]]
    else:
        rows = [[tr("Address:"), str(details.servers[0])]]
    if details.needs_password:
        options = ["--account", details.account] if details.account else []
        rows += [
            [tr("User:"), details.account or "default"],
            [tr("Password:"), Run("url", *options, "--reveal")],
        ]
    if details.ca:
        rows.append([tr("TLS, CA file:"), details.ca])
    rows += [
        ["" if number else tr("In your code:"), line] for number, line in enumerate(settings.library.use)
    ]
    return table(rows) + "\n" + tr("Save the settings below in your project. They add timeouts and retries.")


def _text(settings: ClientSettings) -> str:
    """Returns the text of the files. If there are several, each starts with a comment that gives its name.

    The name of a single file goes to standard error, so that the user can redirect the output into that file.
    """
    if len(settings.files) == 1:
        err(f"{settings.files[0].name}:")
        return settings.files[0].text
    texts = []
    for file in settings.files:
        comment_sign = "#" if file.name.endswith((".yml", ".py")) else "//"
        texts.append(f"{comment_sign} ---- {file.name} ----\n{translated(file.text).rstrip()}")
    return "\n\n".join(texts)

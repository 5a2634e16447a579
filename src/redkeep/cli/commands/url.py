"""``redkeep url``"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Literal

import typer

from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, AccountOption, FileOption, JsonOption
from redkeep.cli.output import show
from redkeep.cli.running import run
from redkeep.messages import joined, tr
from redkeep.model.advice import Run, again

if TYPE_CHECKING:
    from redkeep.usecases.url import Urls


def url(
    user: Literal["app", "admin", "watch"] = typer.Option(
        "app",
        help="Redis user in the URLs: 'app' for applications, 'admin' for administration, or 'watch' for monitoring.",
    ),
    account: AccountOption = "",
    reveal: bool = typer.Option(
        False, "--reveal", help="Show the password. Default: the URLs show the word PASSWORD instead."
    ),
    direct: bool = typer.Option(
        False, "--direct", help="With an endpoint: also show the servers, the Sentinels and the CA file."
    ),
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> None:
    """Print connection URLs for applications.

    Example: redkeep url --reveal
    """
    spec = load_spec(file)
    from redkeep.usecases.url import url as use_case

    result = run(
        lambda approve, emit: use_case(spec, file, approve=approve, user=user, reveal=reveal, account=account)
    )
    show(result, json, lambda urls: _text(urls, direct=direct))


def _text(result: Urls, *, direct: bool = False) -> str:
    lines = []
    if not result.revealed and result.password is not None:
        lines += [tr("The password is shown as PASSWORD. To see it: {url}", url=again("--reveal")), ""]
    option = ("--account", result.user) if result.is_account else ()
    if result.proxy:
        lines += [tr("Endpoint, on {hosts}", hosts=", ".join(result.proxy_hosts)), f"  {result.proxy_url}"]
        lines.append(tr("  It follows the primary, and needs no TLS. Reconnect after an error."))
    if result.container_url:
        lines += [
            tr("For containers there"),
            f"  {result.container_url}",
            "  " + Run("client", "compose", *option),
        ]
    lines += [tr("Settings that let your application follow a failover"), "  " + Run("client", *option)]
    # Administration and monitoring need each server.
    if direct or not result.proxy or not (result.is_account or result.user == "default"):
        return joined("\n", [*lines, *_server_lines(result)])
    lines.append(tr("Try it on {host}, with redis-cli or valkey-cli", host=result.proxy_hosts[0]))
    lines.append(f"  {shlex.join(['redis-cli', '-u', result.proxy_url, 'PING'])}")
    return joined("\n", [*lines, tr("For applications on other machines"), "  " + again("--direct")])


def _server_lines(result: Urls) -> list[str]:
    from urllib.parse import quote

    lines: list[str] = []
    if result.sentinels:
        addresses = ",".join(map(str, result.sentinels))
        lines += [
            tr("Sentinels (ask them for the name {primary_name})", primary_name=result.primary_name),
            f"  {addresses}",
        ]
        if result.is_account:
            lines.append(tr("  Give them the same user name and password."))
        elif result.password is not None:
            lines.append(tr("  Give them the same password, unless the file has sentinel_auth: none."))
    for role, title in (
        ("primary", tr("Primary, until the next failover") if result.sentinels else tr("Primary")),
        ("replica", tr("Replicas")),
        ("pending", tr("No answer yet")),
        ("no answer", tr("Not answering")),
    ):
        if urls := result.urls(role):
            lines.append(tr("Primaries") if role == "primary" and len(urls) > 1 else title)
            lines += [f"  {url}" for url in urls]
    shown = {address.host for address in (*result.servers, *result.sentinels)}
    if any(name not in shown for names in result.dns.values() for name in names):
        lines += [
            tr("All names of the hosts"),
            *(f"  {h}: {', '.join(names)}" for h, names in result.dns.items()),
        ]
    primary = next(iter(result.urls("primary")), "")
    if result.tls:
        lines += [tr("CA file, which applications need"), f"  {result.ca}"]
    # With this URL, a client stays at one server. It follows neither the Sentinels nor a Cluster.
    if result.tls and primary and result.mode == "standalone":
        lines += [tr("URL with the CA file, for Python"), f"  {primary}?ssl_ca_certs={quote(result.ca)}"]
    if primary:
        client = ["redis-cli", *(["--cacert", result.ca] if result.tls else []), "-u", primary]
        lines += [tr("Try it"), f"  {shlex.join([*client, 'PING'])}"]
    return lines

"""Generates the settings files with which a client library connects to a deployment.

Each file is rendered from ``templates/`` with the values of ``ConnectionDetails``. ``tests/clients`` runs the files with
the real libraries (see ``tested_with`` in ``libraries.toml``).
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import field
from typing import Any
from urllib.parse import quote

from redkeep.clients.comments import with_translated_comments
from redkeep.clients.libraries import PASSWORD_VARIABLE, Library
from redkeep.errors import UsageError
from redkeep.messages import joined, tr, tr_in, with_translation
from redkeep.messages.language import ENGLISH, language
from redkeep.messages.translation import translated
from redkeep.model.topology import Address
from redkeep.model.values import Value
from redkeep.templating import templates

_FOLDER = "clients/templates"


class ConnectionDetails(Value):
    """The properties of a deployment that the templates need."""

    #: the name of the deployment
    deployment: str
    mode: str
    servers: tuple[Address, ...]
    sentinels: tuple[Address, ...]
    #: the path of the CA file; empty without TLS
    ca: str
    needs_password: bool
    #: ``None`` unless the user gave ``--reveal``
    password: str | None = field(repr=False)
    #: the result of ``client_timeouts`` in ``timeouts.py``
    timeouts: Mapping[str, float]
    #: empty for the user ``default``
    account: str = ""
    database: int = 0
    #: the start of all keys of the account, for libraries that choose the names of their keys
    prefix: str = ""
    #: whether the one address in ``servers`` is that of a proxy, which follows failovers
    is_endpoint: bool = False
    #: whether there is an endpoint, which these settings do not use
    direct: bool = False


class SettingsFile(Value):
    """One file for the application. With ``--reveal``, ``text`` contains the password."""

    name: str
    text: str = field(repr=False)


def settings(library: Library, details: ConnectionDetails) -> tuple[SettingsFile, ...]:
    """Returns the files with which this library connects to the deployment and follows its failovers.

    Raises ``UsageError`` if the library does not support the deployment's mode.
    """
    if details.mode in library.unsupported_modes:
        what = tr("{library} cannot use a Cluster", library=library.title.partition(" (")[0])
        hint = tr("create a separate deployment with mode: sentinel for this application")
        raise UsageError(what, where=f"redkeep client {library.name}", next=hint)
    if details.account and not library.sends_user_name:
        what = tr(
            "the settings for {library} cannot send a user name, so they cannot use an account",
            library=library.name,
        )
        hint = tr("use the user default, or update the library")
        raise UsageError(what, where=f"redkeep client {library.name}", next=hint)
    values = _values(library, details)
    return tuple(SettingsFile(name, _render(file, values)) for name, file in library.files.items())


def _render(file: str, values: dict[str, Any]) -> str:
    """Returns the English text. The terminal shows it with comments in its own language."""
    text = templates(_FOLDER).get_template(file).render(values)
    if language() == ENGLISH:
        return text
    values = {**values, **{name: translated(values[name]) for name in ("tested", "no_failover")}}
    template = templates(_FOLDER, edit=with_translated_comments).get_template(file)
    return with_translation(text, template.render(values).strip())


def quoted(password: str, library: Library) -> str:
    """Returns a string literal in the library's language. PHP and Ruby would expand $ and #{ in double quotes."""
    if library.language in ("php", "ruby"):
        return "'" + password.replace("\\", "\\\\").replace("'", "\\'") + "'"
    return json.dumps(password, ensure_ascii=False)


def _values(library: Library, details: ConnectionDetails) -> dict[str, Any]:
    """Returns the variables of the templates."""
    password = library.password_expression
    if details.password is not None:
        if "${" in details.password and library.language == "spring":
            raise UsageError(
                tr("Spring would read ${ in this password as a placeholder"),
                where="redkeep client --reveal",
                next=tr(
                    "leave out --reveal, and set the environment variable {variable}",
                    variable=PASSWORD_VARIABLE,
                ),
            )
        password = quoted(details.password, library)
    untested = tr("NOT TESTED: this library cannot run in Redkeep's test environment.")
    # "A with B and C", "A of npm"
    versions = re.split("( with | and | of )", library.tested_with)
    versions[1::2] = [tr_in("versions", word) for word in versions[1::2]]
    tested = tr("Tested with {versions}.", versions=joined("", versions)) if library.tested_with else untested
    password_in_variable = details.needs_password and details.password is None
    return {
        "deployment": details.deployment,
        "library": library.name
        + (f" --account {details.account}" if details.account else "")
        + (" --direct" if details.direct else ""),
        "tested": tested,
        "comment": {"python": "#", "ruby": "#", "spring": "#", "rust": "//!"}.get(library.language, "//"),
        "package": "com.example.demo",
        "rustls": ",tls-rustls" if details.ca else "",
        "scheme": "rediss" if details.ca else "redis",
        "mode": "endpoint" if details.is_endpoint else details.mode,
        "cluster": details.mode == "cluster",
        "sentinel": details.mode == "sentinel",
        "standalone": details.mode == "standalone",
        "no_failover": tr("The endpoint follows a failover")
        if details.is_endpoint
        else tr("No automatic failover"),
        "address_retries": details.timeouts["retries"] if details.is_endpoint else 3,
        "tls": bool(details.ca),
        "login": details.needs_password,
        "account": details.account,
        "account_option": f"--account {details.account} " if details.account else "",
        "user": details.account or "default",
        "user_in_url": quote(details.account or "default", safe=""),
        "database": details.database,
        "prefix": details.prefix,
        "db_argument": f"db={details.database}, " if details.database else "",
        "password_in_variable": password_in_variable,
        "password_argument": "password, " if details.needs_password else "",
        "password_parameter": "String password, " if details.needs_password else "",
        "password": password,
        "variable": PASSWORD_VARIABLE,
        "ca": json.dumps(details.ca, ensure_ascii=False),
        "ca_url": json.dumps(f"file:{details.ca}", ensure_ascii=False),
        "servers": [_address(a) for a in details.servers],
        "sentinels": [_address(a) for a in details.sentinels],
        **{f"first_{name}": value for name, value in _address(details.servers[0]).items()},
        **details.timeouts,
    }


def _address(address: Address) -> dict[str, Any]:
    """Returns the template variables of one address. ``host`` and ``address`` are in quotes, and ``plain`` is not."""
    return {
        "host": json.dumps(address.host),
        "port": address.port,
        "address": json.dumps(str(address)),
        "plain": str(address),
    }

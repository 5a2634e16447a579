"""Generates the settings files with which a client library connects to a deployment.

The files are in ``templates/``, and ``ClientFacts`` has their values. ``tests/clients`` runs them with the real
libraries (see ``tested_with`` in ``libraries.toml``).
"""

from __future__ import annotations

import difflib
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from importlib.resources import files
from typing import TYPE_CHECKING, Any

from redkeep.clients.libraries import LIBRARIES, PASSWORD_VARIABLE, Library
from redkeep.clients.template import render
from redkeep.errors import UsageError

if TYPE_CHECKING:
    from redkeep.model.topology import Address


@dataclass(frozen=True)
class ClientFacts:
    """The properties of a deployment that the templates need.

    ``ca`` is the CA file, empty without TLS. ``password`` is ``None`` unless the user asked to see it. ``login``:
    whether a password is required. ``timeouts``: the result of ``client_timeouts``.
    """

    deployment: str
    mode: str
    servers: tuple[Address, ...]
    sentinels: tuple[Address, ...]
    ca: str
    login: bool
    password: str | None = field(repr=False)
    timeouts: Mapping[str, float]


@dataclass(frozen=True)
class SettingsFile:
    """One file for the application. With ``--reveal``, ``text`` contains the password."""

    name: str
    text: str = field(repr=False)

    def as_json(self) -> dict[str, str]:
        return {"name": self.name, "text": self.text}


def find(name: str) -> Library:
    """Returns the library with this name or alias. Raises a ``UsageError`` that lists the known names."""
    normalized = name.strip().lower().replace("_", "-")
    for library in LIBRARIES:
        if normalized in (library.name, *library.aliases):
            return library
    names = [library.name for library in LIBRARIES]
    similar = difflib.get_close_matches(normalized, names, n=1, cutoff=0.6)
    hint = f"did you mean {similar[0]}? " if similar else ""
    raise UsageError(
        f"no settings for a client library {normalized!r}",
        where="redkeep client NAME",
        next=f"{hint}available: {', '.join(names)}",
    )


def settings(library: Library, facts: ClientFacts) -> tuple[SettingsFile, ...]:
    """Returns the files with which this library connects to the deployment and follows its failovers.

    Raises ``UsageError`` if the library does not support the deployment's mode.
    """
    if facts.mode in library.unsupported_modes:
        what = f"{library.title.partition(' (')[0]} cannot use a Cluster"
        hint = "create a separate deployment with mode: sentinel for this application"
        raise UsageError(what, where=f"redkeep client {library.name}", next=hint)
    values = _values(library, facts)
    folder = files("redkeep.clients").joinpath("templates")
    return tuple(
        SettingsFile(name, render(folder.joinpath(template).read_text(encoding="utf-8"), values))
        for name, template in library.files.items()
    )


def quoted(password: str, library: Library) -> str:
    """Returns a string literal in the library's language. PHP and Ruby would expand $ and #{ in double quotes."""
    if library.language in ("php", "ruby"):
        return "'" + password.replace("\\", "\\\\").replace("'", "\\'") + "'"
    return json.dumps(password, ensure_ascii=False)


def _values(library: Library, facts: ClientFacts) -> dict[str, Any]:
    """Returns the template variables: flags for ``if``, lists for ``each``, and text."""
    secret = library.password
    if facts.password is not None:
        if "${" in facts.password and secret.startswith("${"):
            raise UsageError(
                "Spring would read ${ in this password as a placeholder",
                where="redkeep client --reveal",
                next=f"leave out --reveal, and set the environment variable {PASSWORD_VARIABLE}",
            )
        secret = quoted(facts.password, library)
    return {
        "deployment": facts.deployment,
        "library": library.name,
        "tested": f"Tested with {library.tested_with}."
        if library.tested_with
        else "NOT TESTED: it cannot run where Redkeep is tested.",
        "package": "com.example.demo",
        "rustls": ",tls-rustls" if facts.ca else "",
        "scheme": "rediss" if facts.ca else "redis",
        "mode": facts.mode,
        "cluster": facts.mode == "cluster",
        "sentinel": facts.mode == "sentinel",
        "standalone": facts.mode == "standalone",
        "replicated": facts.mode == "standalone" and len(facts.servers) > 1,
        "tls": bool(facts.ca),
        "login": facts.login,
        "secret": facts.login and facts.password is None,
        "reads": bool(facts.ca) or (facts.login and facts.password is None),
        "password_argument": "password, " if facts.login else "",
        "password_parameter": "String password, " if facts.login else "",
        "password": secret,
        "variable": PASSWORD_VARIABLE,
        "ca": json.dumps(facts.ca, ensure_ascii=False),
        "ca_url": json.dumps(f"file:{facts.ca}", ensure_ascii=False),
        "servers": [_address(a) for a in facts.servers],
        "sentinels": [_address(a) for a in facts.sentinels],
        "first_host": json.dumps(facts.servers[0].host),
        "first_port": facts.servers[0].port,
        "first_plain": str(facts.servers[0]),
        "first_address": json.dumps(str(facts.servers[0])),
        **facts.timeouts,
    }


def _address(address: Address) -> dict[str, Any]:
    return {
        "host": json.dumps(address.host),
        "port": address.port,
        "address": json.dumps(str(address)),
        "plain": str(address),
    }


__all__ = [
    "LIBRARIES",
    "PASSWORD_VARIABLE",
    "ClientFacts",
    "Library",
    "SettingsFile",
    "find",
    "quoted",
    "settings",
]

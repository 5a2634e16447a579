"""Generates the settings of a client library for this deployment."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.clients.libraries import LIBRARIES, PASSWORD_VARIABLE, Library
from redkeep.clients.settings import ConnectionDetails, SettingsFile, settings
from redkeep.clients.timeouts import client_timeouts
from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve
from redkeep.model.values import Value
from redkeep.planning.hostfiles.acl import TESTER
from redkeep.usecases.accounts import chosen_account
from redkeep.usecases.url import url


class ClientSettings(Value):
    """The settings files of one library. They contain the password only if the user gave ``--reveal``."""

    library: Library
    mode: str
    files: tuple[SettingsFile, ...]

    def as_json(self) -> dict[str, Any]:
        return {
            "library": self.library.name,
            "stack": self.library.stack,
            "title": self.library.title,
            "proven": self.library.tested_with,
            "mode": self.mode,
            "password_variable": PASSWORD_VARIABLE,
            "files": [file.as_json() for file in self.files],
        }


def libraries() -> list[dict[str, str]]:
    """Returns the supported libraries, as ``redkeep client`` lists them."""
    return [
        {
            "name": lib.name,
            "title": lib.title,
            "proven": lib.tested_with,
            "limits": joined(
                "", (tr("; cannot use mode: {mode}", mode=mode) for mode in lib.unsupported_modes)
            )
            + ("" if lib.tested_with else tr("; NOT TESTED")),
        }
        for lib in LIBRARIES
    ]


async def client(
    spec: Spec,
    file: Path,
    library: Library,
    *,
    approve: Approve,
    reveal: bool = False,
    account: str = "",
    for_drill: bool = False,
    direct: bool = False,
) -> ClientSettings:
    """Returns the settings for the endpoint, or for the servers themselves if there is none or ``direct`` is true.

    Raises ``UsageError`` before the first ``apply``.
    """
    as_tester = for_drill and not spec.application.enabled  # the drill sets the password
    account = TESTER if as_tester else chosen_account(spec, account)
    urls = await url(
        spec,
        file,
        approve=approve,
        reveal=reveal,
        account="" if as_tester else account,
        user="watch" if as_tester else "app",
    )
    proxy = None if direct else urls.proxy
    if (
        not (account or proxy)
        and spec.mode == "sentinel"
        and (spec.auth, spec.sentinel_auth) == ("password", "none")
    ):
        raise RefusedError(
            tr(
                "the client settings would send the password to the Sentinels, which have none (sentinel_auth: none)"
            ),
            where=str(file),
            next=tr(
                "once all applications send the password, set sentinel_auth: password, then run redkeep apply"
            ),
        )
    details = ConnectionDetails(
        deployment=spec.name,
        mode=spec.mode,
        servers=urls.servers,
        sentinels=urls.sentinels,
        ca=urls.ca,
        needs_password=urls.password is not None,
        password=urls.password if reveal else None,
        timeouts=client_timeouts(spec.timing),
        account=account,
        database=urls.database,
    )
    if proxy:
        details = replace(details, mode="standalone", servers=(proxy,), sentinels=(), ca="", is_endpoint=True)
    return ClientSettings(library, details.mode, settings(library, details))

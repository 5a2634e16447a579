"""The lines that connect a service of a Compose file to a deployment: ``redkeep client compose``."""

from __future__ import annotations

import json
from collections.abc import Iterator
from urllib.parse import quote

from redkeep.clients.libraries import PASSWORD_VARIABLE
from redkeep.clients.settings import ConnectionDetails, SettingsFile
from redkeep.messages import tr
from redkeep.model.advice import again
from redkeep.model.containers.bridges import HOST_NAME

#: The copy of the CA's certificate beside the Compose file, and its place in the container.
CA_COPY, _CA_MOUNT = "redkeep-ca.crt", "/etc/redkeep/ca.crt"
#: Compose refuses to start the service if the variable is missing.
_FROM_VARIABLE = f"${{{PASSWORD_VARIABLE}:?}}"
#: A password with other characters than these is percent-encoded in a URL, and Compose cannot do that.
_ENCODED_VARIABLE = f"{PASSWORD_VARIABLE}_ENCODED"


def compose_file(details: ConnectionDetails, password: str | None) -> SettingsFile:
    """``password`` is shown only if ``details`` has it too."""
    lines = []
    if details.is_endpoint and details.servers[0].host == HOST_NAME:
        lines += ["extra_hosts:", f'  - "{details.servers[0].host}:host-gateway"']
    lines += [
        "environment:",
        *(
            f"  {name}: {json.dumps(value, ensure_ascii=False)}"
            for name, value in _variables(details, password)
        ),
    ]
    if details.ca:
        lines += ["volumes:", f"  - ./{CA_COPY}:{_CA_MOUNT}:ro"]
    return SettingsFile("compose.yaml", "\n".join(f"    {line}" for line in lines) + "\n")


def _variables(details: ConnectionDetails, password: str | None) -> Iterator[tuple[str, str]]:
    user = details.account or "default"
    if details.mode == "sentinel":
        yield "REDIS_SENTINELS", ",".join(map(str, details.sentinels))
        yield "REDIS_SENTINEL_MASTER", details.deployment
    elif details.mode == "cluster":
        yield "REDIS_CLUSTER_NODES", ",".join(map(str, details.servers))
    else:
        address, login = details.servers[0], ""
        if password is not None:
            encoded = quote(password, safe="")
            variable = _FROM_VARIABLE if encoded == password else f"${{{_ENCODED_VARIABLE}:?}}"
            login = f"{quote(user, safe='')}:{encoded if details.password else variable}@"
        yield "REDIS_URL", f"{'rediss' if details.ca else 'redis'}://{login}{address}/{details.database}"
        yield "REDIS_HOST", address.host
        yield "REDIS_PORT", str(address.port)
    if details.account:
        yield "REDIS_USERNAME", user
    if password is not None:
        yield PASSWORD_VARIABLE, password.replace("$", "$$") if details.password else _FROM_VARIABLE
    if details.database:
        yield "REDIS_DB", str(details.database)
    if details.ca:
        yield "REDIS_CA_FILE", _CA_MOUNT


def encoding_note(file: SettingsFile) -> str:
    if _ENCODED_VARIABLE not in file.text:
        return ""
    return tr(
        "This password has special characters. A URL shows it encoded: write that form as {variable}, and the plain one "
        "as {plain}. Or print these lines with both already in them: {reveal}",
        variable=_ENCODED_VARIABLE,
        plain=PASSWORD_VARIABLE,
        reveal=again("compose", "--reveal"),
    )

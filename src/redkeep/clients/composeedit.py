"""The one edit of a Compose file that leads its services from their Redis container to the endpoint.

A line under ``extra_hosts`` outranks Docker's name for the service. So applications keep the host name that they have,
also in files that Redkeep cannot see, and only a new port or password needs a variable.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from urllib.parse import quote

from redkeep.clients.libraries import PASSWORD_VARIABLE
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.translation import translated
from redkeep.model.containers.container import Container

HOST_GATEWAY, _USUAL_PORT = "host-gateway", "6379"
_HOST_VARIABLE = re.compile(r"(\w*?)(HOST|HOSTNAME|SERVER|ADDR|ADDRESS)", re.IGNORECASE)
#: Image -> its variables for the port and the password, where the name of the host's variable does not suggest them.
_OF_IMAGES = {"nextcloud": ("REDIS_HOST_PORT", "REDIS_HOST_PASSWORD")}


def users_of(server: Container, containers: Sequence[Container], clients: Collection[str]) -> list[Container]:
    """The containers that name the server, depend on it, or are connected from one of the addresses ``clients``."""

    def uses(other: Container) -> bool:
        depends = re.findall(r"(?:^|,)([^:,]+)", other.labels.get("com.docker.compose.depends_on", ""))
        depends_on_it = other.project == server.project and server.service in depends
        return depends_on_it or bool(names_in(other, server) or {*other.addresses.values()} & {*clients})

    near = [c for c in containers if not c.pid and c.addresses.keys() & server.addresses.keys()]
    return list({(c.project, c.service or c.name): c for c in near if uses(c)}.values())


def names_in(user: Container, server: Container) -> list[str]:
    def is_named(name: str) -> bool:
        as_host = re.compile(
            rf"(//|@){re.escape(name)}(?![\w.@-]|:[^/@]*@)|(?<![\w./-]){re.escape(name)}:{server.port}\b"
        )
        values = (*user.environment.values(), *user.command)
        is_value = any(_host_variable(key, value, [name]) for key, value in user.environment.items())
        return is_value or any(map(as_host.search, values))

    return [
        name
        for name in dict.fromkeys((server.service, server.name, *server.aliases))
        if name and is_named(name)
    ]


def _host_variable(key: str, value: str, names: Collection[str]) -> re.Match[str] | None:
    return _HOST_VARIABLE.fullmatch(key) if value.partition(":")[0] in names else None


def edit_lines(
    server: Container,
    users: Sequence[Container],
    port: int,
    password: str,
    *,
    is_new: bool,
    reveal: bool,
    gateway: str = HOST_GATEWAY,
    files: Mapping[str, Sequence[str]] | None = None,
) -> str:
    """``port`` is the endpoint's, and ``is_new`` whether applications need the ``password``.

    ``files`` has, by a container's name, the files that it mounts and that name the server.
    """
    lines = ["services:"]
    services: Sequence[Container | None] = users or (None,)
    for user in services:
        names = (user and names_in(user, server)) or [server.service or server.name]
        elsewhere = f"  # {user.compose_file}" if user and user.compose_file != server.compose_file else ""
        lines += [
            f"  {(user.service or user.name) if user else 'YOUR-APPLICATION'}:{elsewhere}",
            "    extra_hosts:",
        ]
        lines += [f'      - "{name}:{gateway}"' for name in names]
        if is_new or port != server.port:
            edit = _Edit(names, port if port != server.port else 0, password, is_new, reveal)
            lines += ["    environment:", *(f"      {line}" for line in edit.variables(user))]
            if own := user and (files or {}).get(user.name):
                note = tr("Also change the address in {files}, to {url}", files=listed(own), url=edit.url)
                lines.append(f"    # {translated(note)}")
            elif not (user and names_in(user, server)):
                note = tr("If it has the address in a file of its own, change that to {url}", url=edit.url)
                lines.append(f"    # {translated(note)}")
    return "\n".join(lines)


class _Edit:
    def __init__(self, names: Sequence[str], port: int, password: str, is_new: bool, reveal: bool) -> None:
        self.names, self.port, self.is_new, self.reveal = names, port, is_new, reveal
        self.password = password.replace("$", "$$") if reveal else f"${{{PASSWORD_VARIABLE}:?}}"
        self.in_url = quote(password, safe="") if reveal else self.password
        login = f":{self.in_url if reveal else 'PASSWORD'}@" if password else ""
        self.url = f"redis://{login}{names[0]}{f':{port}' if port else ''}"

    def variables(self, user: Container | None) -> Iterator[str]:
        environment = dict(user.environment) if user else {}
        hosts = "|".join(map(re.escape, self.names))
        url = re.compile(rf"(\w+://)(?:([^/@:]*)(:[^/]*)?@)?({hosts})(:\d+)?(?![\w.-])")
        values: dict[str, str] = {}
        prefixes = []
        for key, value in environment.items():
            if url.search(value):
                values[key] = url.sub(self._url, value.replace("$", "$$"))
            elif match := _host_variable(key, value, self.names):
                prefixes.append((match[1], ":" in value))
                if ":" in value and self.port:
                    values[key] = f"{value.partition(':')[0]}:{self.port}"
        if not (values or prefixes):
            prefixes.append(("REDIS_", False))
        guessed = set()
        for prefix, has_port in prefixes:
            own = next((pair for image, pair in _OF_IMAGES.items() if user and image in user.image), None)
            wanted = [("PORT", str(self.port))] * bool(self.port and not has_port)
            for word, value in [*wanted, *[("PASSWORD", self.password)] * self.is_new]:
                pattern = re.compile(rf"{prefix}(HOST_)?{word[:4]}(WORD)?", re.IGNORECASE)
                known = next(filter(pattern.fullmatch, environment), own and own[word == "PASSWORD"])
                name = known or prefix + (word.lower() if prefix[-2:].islower() else word)
                values[name] = value
                guessed |= set() if known else {name}
                # The variable of a second server can default to this one, as those of NetBox's cache do.
                others = {match[1] for key in environment if (match := _HOST_VARIABLE.fullmatch(key))}
                for other in sorted(others - dict(prefixes).keys()):
                    if prefix and other.startswith(prefix) and other + word not in environment:
                        values[other + word] = environment.get(name, _USUAL_PORT) if word == "PORT" else ""
        for name, value in values.items():
            comment = f"  # {translated(tr('if the image has this variable'))}" if name in guessed else ""
            yield f"{name}: {json.dumps(value, ensure_ascii=False)}{comment}"

    def _url(self, match: re.Match[str]) -> str:
        scheme, user, password, host, port = match.groups("")
        if self.is_new or (password and not self.reveal):
            password = f":{self.in_url}"
        login = f"{user}{password}@" if user or password else ""
        return f"{scheme}{login}{host}{f':{self.port}' if self.port else port}"

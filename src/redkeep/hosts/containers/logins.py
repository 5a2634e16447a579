"""Finds the password of a container's server in its command, its environment and its files."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from redkeep.hosts.base import Host
from redkeep.hosts.containers.scriptwords import is_operator, script_words
from redkeep.hosts.facts.configfiles import unquoted
from redkeep.hostscripts import invocation
from redkeep.model.containers.container import Container

#: Variables in which the images of Redis Stack, Valkey and Bitnami take further options.
_OPTIONS = re.compile(r"(REDIS|VALKEY)_(ARGS|EXTRA_FLAGS)")
_PASSWORD = re.compile(r"(REDIS|VALKEY)\w*_(PASSWORD|PASS|AUTH)|REDISCLI_AUTH")
#: These images name their file in a script, and not in the container's command.
_USUAL_FILES = {"bitnami": ("/opt/bitnami/{0}/etc/{0}.conf",), "redis-stack": ("/redis-stack.conf",)}
_MAX_FILES = 8


class Login(NamedTuple):
    user: str
    password: str


async def container_logins(host: Host, container: Container) -> list[Login]:
    """Returns the likeliest login first. Only a try shows which is right. Raises ``HostError``."""
    environment = container.environment
    secrets = [
        path
        for name, path in environment.items()
        if _PASSWORD.fullmatch(name.removesuffix("_FILE")) and name.endswith("_FILE")
    ]
    secrets += re.findall(
        r"(?:\$\(|`)\s*(?:cat\s+|<\s*)[\"']?([^\s\"')`]+)", " ".join(command_words(container))
    )
    options = server_options(container)
    lines = [f"{name} {value if name == 'user' else shlex.quote(value)}" for name, value in options]
    paths = [*config_files(container), *(value for name, value in options if name in ("aclfile", "include"))]
    files = await read_files(host, container, paths, follow="include|aclfile")
    # An option overrides the file, and a later line an earlier one.
    logins = logins_in([*(line for each in files.values() for line in each), *lines])
    passwords = [(await read_file(host, container, path)).strip("\r\n") for path in secrets[:_MAX_FILES]]
    passwords += [value for name, value in environment.items() if _PASSWORD.fullmatch(name)]
    logins += [Login("default", password) for password in passwords]
    script = " ".join(container.command)
    computed = r"\$\(|`" + "".join(rf"|\$\{{?{name}\}}?$" for name in re.findall(r"(\w+)=", script))
    usable = (login for login in logins if login.password and not re.match(computed, login.password))
    return sorted(dict.fromkeys(usable), key=lambda login: login.user != "default")


def logins_in(lines: Sequence[str]) -> list[Login]:
    """For lines of a configuration file or an ACL file. Returns the likeliest login first."""
    logins = [login for line in reversed(lines) for login in _logins_in(line) if login.password]
    # An application's user may log in too, but does not see the settings and the other users.
    limited = {login for line in lines if re.search(r"\s-@?\w", line) for login in _logins_in(line)}
    return sorted(dict.fromkeys(logins), key=lambda login: (login.user != "default", login in limited))


def server_options(container: Container) -> list[tuple[str, str]]:
    """The name and the value of each option of the server, in their order."""
    words = command_words(container)
    programs = (i for i, word in enumerate(words) if re.search(r"(^|/)(redis|valkey)-(stack-)?se\w+$", word))
    options: list[tuple[str, list[str]]] = []
    for word in words[max(programs, default=0) :]:
        if is_operator(word):
            break
        if re.fullmatch(r"--[A-Za-z][\w.-]*", word):
            options.append((word[2:].lower().replace("slave", "replica"), []))
        elif options:
            options[-1][1].append(word)
    return [(re.sub("^primary(auth|user)$", r"master\1", name), " ".join(value)) for name, value in options]


def command_words(container: Container) -> list[str]:
    """The server's command. A shell's script is split into words, with the container's variables filled in."""
    environment, words = container.environment, []
    for before, word in pairwise(("", *container.command)):
        if re.fullmatch(r"-[a-z]*c", before):
            words += script_words(word, environment)
        else:
            words += _split(word) if re.match(r"--[\w-]+ ", word) else [word]
    # The official image of Valkey reads its variable too. That of Redis reads none.
    names = {container.options_variable, "VALKEY_EXTRA_FLAGS" if container.flavor == "valkey" else ""}
    if not container.shows_its_options:
        names |= set(filter(_OPTIONS.fullmatch, environment))  # an image that is built on one of these
    return [*words, *(word for name in sorted(names) for word in _split(environment.get(name, "")))]


def config_files(container: Container) -> list[str]:
    """The paths in the container."""
    usual = [
        path.format(container.flavor)
        for image, paths in _USUAL_FILES.items()
        if image in container.image
        for path in paths
    ]
    return [word for word in command_words(container) if word.endswith(".conf") and " " not in word] or usual


async def read_file(host: Host, container: Container, path: str) -> str:
    """Empty if the container has no such file. A link in the container cannot lead to a file of the host."""
    path = posixpath.join(container.folder, path)
    command = invocation("facts/containerfile", TOOL=container.tool, CONTAINER=container.id, FILE=path)
    return (await host.run(command, check=False)).stdout


async def read_files(
    host: Host, container: Container, paths: Sequence[str], *, follow: str
) -> dict[str, list[str]]:
    """Returns the lines of these files, and of those that they name in the directives of the pattern ``follow``."""
    files: dict[str, list[str]] = {}
    pending = list(paths)
    while pending and len(files) < _MAX_FILES:
        if (path := pending.pop(0)) not in files:
            files[path] = (await read_file(host, container, path)).splitlines()
            found = (re.match(rf"\s*(?:{follow})\s+(.*\S)", line, re.IGNORECASE) for line in files[path])
            pending += [unquoted(match[1]) for match in found if match]
    return files


def _logins_in(line: str) -> list[Login]:
    name, *rest = line.split(None, 1) or [""]
    if name.lower() == "requirepass" and rest:
        return [Login("default", unquoted(rest[0].strip()))]
    rules = _split(rest[0]) if name.lower() == "user" and rest else []
    if "on" in rules and (rules[0] == "default" or {"+@all", "allcommands"} & {*rules}):
        return [Login(rules[0], rule[1:]) for rule in rules if rule.startswith(">")]
    return []


def _split(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:
        return text.split()

"""Finds out what the user's SSH configuration says about a destination.

OpenSSH itself reads the files (``ssh -G``), so that they mean the same as for ``ssh``. If it is not installed, or
rejects them, asyncssh's parser reads them.
"""

from __future__ import annotations

import asyncio
import getpass
import hashlib
import os
import pwd
import re
import shlex
import socket
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

from redkeep.hosts.ssh.library import SSHClientConfig, asyncssh
from redkeep.messages import tr
from redkeep.model.values import Value

#: Keyword in lower case -> its values.
_Keywords = dict[str, list[str]]

_DESTINATION = re.compile(
    r"(?:ssh://)?(?:(?P<user>.+)@)?(?:\[(?P<ipv6>[^]]+)]|(?P<host>[^:@\[\]]+))(?::(?P<port>\d+))?"
)
#: A line up to its comment: a word that begins with ``#``, outside quotes.
_BEFORE_COMMENT = re.compile(r"""((?:"[^"]*"|'[^']*'|[^"'])*?)(?:^|\s)#.*""")
#: ``Match exec`` runs the user's commands, which can be slow.
_TIMEOUT_SECONDS = 30
_FAMILIES = {"inet": socket.AF_INET, "inet6": socket.AF_INET6}


class Destination(Value):
    """``[user@]host[:port]`` as the user wrote it. ``host`` may be an alias."""

    host: str
    user: str = ""
    port: str = ""
    #: the jump hosts before this one, if this destination is a later entry of a ProxyJump list
    jump: str = ""

    @classmethod
    def parse(cls, login: str, jump: str = "") -> Destination | None:
        match = _DESTINATION.fullmatch(login)
        return match and cls(match["ipv6"] or match["host"], match["user"] or "", match["port"] or "", jump)

    @property
    def words(self) -> str:
        """The arguments with which ``ssh`` and ``ssh-copy-id`` reach this destination, quoted for a shell."""
        port = ["-p", self.port] if self.port else []
        jump = ["-o", f"ProxyJump={self.jump}"] if self.jump else []
        return shlex.join([*port, *jump, f"{self.user}@{self.host}".removeprefix("@")])


class SshSettings(Value):
    """The settings for one destination, with all tokens and variables replaced."""

    destination: Destination
    host: str
    port: int
    user: str
    #: the host's name in ``known_hosts``
    label: str
    #: the ProxyJump list
    jump: str
    identity_files: tuple[Path, ...]
    certificate_files: tuple[Path, ...]
    identities_only: bool
    #: the path of the agent's socket; empty for no agent
    agent: str
    #: the authentication methods that the configuration allows
    methods: tuple[str, ...]
    #: ``BatchMode``: never ask
    batch: bool
    #: further arguments for ``asyncssh.connect``
    options: Mapping[str, Any]

    @property
    def account(self) -> str:
        return f"{self.user}@{self.label}"


async def resolve(destination: Destination, files: Sequence[Path] | None) -> SshSettings:
    """``files`` replaces the usual configuration files. Raises ``ValueError`` or ``OSError`` for an invalid one."""
    own = Path.home() / ".ssh/config"
    usual = files is None and _home_is_usual()
    if files is None:
        files = [own] if os.access(own, os.R_OK) else []
    keywords = None
    if usual or len(files) == 1:
        keywords = await asyncio.to_thread(_from_openssh, destination, [] if usual else ["-F", str(files[0])])
    if keywords is None:
        return _settings(destination, _from_library(destination, files), expanded=True)
    return _settings(destination, keywords, expanded=False)


def own_config_options() -> list[str]:
    """Returns the options with which ``ssh`` reads the same configuration as ``resolve``."""
    own = Path.home() / ".ssh/config"
    return ["-F", str(own)] if not _home_is_usual() and os.access(own, os.R_OK) else []


def _home_is_usual() -> bool:
    """Whether ``ssh`` would find ``~/.ssh/config``: it ignores HOME, and asks the user database."""
    try:
        return Path(pwd.getpwuid(os.getuid()).pw_dir) == Path.home()
    except KeyError:
        return False


def _from_openssh(destination: Destination, options: list[str]) -> _Keywords | None:
    command = ["ssh", "-G", *options]
    command += ["-l", destination.user] if destination.user else []
    command += ["-p", destination.port] if destination.port else []
    try:
        printed = subprocess.run(
            [*command, "--", destination.host],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=True,
            timeout=_TIMEOUT_SECONDS,
        )
    except OSError, subprocess.SubprocessError:
        return None
    keywords: _Keywords = {}
    for line in os.fsdecode(printed.stdout).splitlines():
        keyword, _, value = line.partition(" ")
        keywords.setdefault(keyword.lower(), []).append(value)
    return keywords


class _TolerantConfig(SSHClientConfig):
    """Also accepts comments at the end of a line, and text in any encoding."""

    def parse(self, path: Path) -> None:
        lines = path.read_text(errors="replace").splitlines()
        with tempfile.TemporaryDirectory() as folder:
            copy = Path(folder, path.name)
            cleaned = (match[1] if (match := _BEFORE_COMMENT.fullmatch(line)) else line for line in lines)
            copy.write_text("\n".join(cleaned), errors="replace")
            try:
                super().parse(copy)
            except ValueError as error:
                raise ValueError(str(error).replace(str(copy), str(path))) from None


def _from_library(destination: Destination, files: Sequence[Path]) -> _Keywords:
    """asyncssh documents no way to read the settings, so pyproject.toml allows only the versions that were tested."""
    user, port = destination.user or (), int(destination.port) if destination.port else ()
    version = tuple(map(int, asyncssh.__version__.split(".")[:2]))
    # From 2.26 on, the parser also takes a host key alias and a tunnel. () means "as configured".
    about = (_local_user(), user, destination.host, port, *(((), ()) if version >= (2, 26) else ()))
    config = _TolerantConfig.load(None, files, False, False, False, *about)
    if config.has_match_final():
        # 2.26 replaces the tokens of the second pass only with reload. With it, 2.24 forgets the first pass.
        reload = version >= (2, 26)
        config = _TolerantConfig.load(config, files, reload, False, True, *about)
    keywords: _Keywords = {}
    for keyword, value in config.get_options(False).items():
        if isinstance(value, bool):
            keywords[keyword.lower()] = ["yes" if value else "no"]
        elif isinstance(value, socket.AddressFamily):
            keywords[keyword.lower()] = [name for name, family in _FAMILIES.items() if family == value]
        else:
            keywords[keyword.lower()] = value if isinstance(value, list) else [str(value or "none")]
    return keywords


def _local_user() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:
        raise ValueError(tr("this user has no name: set the variable USER")) from None


@cache
def _is_supported(option: str, algorithm: str) -> bool:
    """Whether asyncssh has this algorithm. It rejects a whole list for one name that it lacks."""
    without_files = dict.fromkeys(("config", "client_keys", "known_hosts", "x509_trusted_certs"))
    try:
        asyncssh.SSHClientConnectionOptions(**without_files, **{option: [algorithm]})
    except ValueError:
        return False
    return True


def _settings(destination: Destination, keywords: _Keywords, *, expanded: bool) -> SshSettings:
    """``expanded`` is true if tokens such as ``%h`` are already replaced."""

    def first(keyword: str, default: str = "") -> str:
        value = (keywords.get(keyword) or [default])[0]
        return "" if value == "none" else value

    def enabled(keyword: str, default: str) -> bool:
        return first(keyword, default) not in ("no", "false")

    host, port = first("hostname", destination.host), int(first("port", "22"))
    user, alias = first("user") or _local_user(), first("hostkeyalias")
    local = socket.gethostname()
    tokens = {
        "%": "%", "d": str(Path.home()), "h": host, "i": str(os.getuid()), "j": first("proxyjump"),
        "k": alias or destination.host, "L": local.partition(".")[0], "l": local, "n": destination.host,
        "p": str(port), "r": user, "u": _local_user(),
        "C": hashlib.sha1(os.fsencode(f"{local}{host}{port}{user}"), usedforsecurity=False).hexdigest(),
    }  # fmt: skip

    def with_tokens(text: str) -> str:
        return text if expanded else re.sub("%(.)", lambda token: tokens.get(token[1], token[0]), text)

    def path(text: str) -> Path:
        text = re.sub(r"\$\{(\w+)}", lambda name: os.environ.get(name[1], ""), with_tokens(text))
        with suppress(RuntimeError):  # ~NAME of an unknown user
            return Path(text).expanduser()
        return Path(text)

    agent = first("identityagent", "SSH_AUTH_SOCK")
    if variable := re.fullmatch(r"(SSH_AUTH_SOCK)|\$(\w+)", agent):
        agent = os.environ.get(variable[1] or variable[2], "")
    elif agent:
        agent = str(path(agent))

    options: dict[str, Any] = {"family": _FAMILIES.get(first("addressfamily"), socket.AF_UNSPEC)}
    if command := first("proxycommand").removeprefix("=").strip():
        options["proxy_command"] = ["/bin/sh", "-c", f"exec {with_tokens(command)}"]
    if address := first("bindaddress"):
        options["local_addr"] = (address, 0)
    if provider := first("pkcs11provider"):
        options["pkcs11_provider"] = provider
    options["env"], options["send_env"] = keywords.get("setenv"), keywords.get("sendenv")
    if enabled("compression", "no"):
        options["compression_algs"] = ["zlib@openssh.com", "zlib", "none"]
    for option, keyword in (
        ("kex_algs", "kexalgorithms"),
        ("encryption_algs", "ciphers"),
        ("mac_algs", "macs"),
    ):
        if first(keyword).startswith(("+", "-", "^")):  # changes the default list
            options[option] = first(keyword)
        elif names := [name for name in first(keyword).split(",") if name and _is_supported(option, name)]:
            options[option] = names

    methods = {
        "password": "passwordauthentication",
        "keyboard-interactive": "kbdinteractiveauthentication",
        "publickey": "pubkeyauthentication",
    }
    return SshSettings(
        destination=destination,
        host=host,
        port=port,
        user=user,
        label=(alias or host) if port == 22 else f"[{alias or host}]:{port}",
        jump=destination.jump or first("proxyjump"),
        identity_files=tuple(path(file) for file in keywords.get("identityfile", ()) if file != "none"),
        certificate_files=tuple(map(path, keywords.get("certificatefile", ()))),
        identities_only=enabled("identitiesonly", "no"),
        agent=agent,
        methods=tuple(method for method, keyword in methods.items() if enabled(keyword, "yes")),
        batch=enabled("batchmode", "no"),
        options=options,
    )

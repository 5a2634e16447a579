"""The supported client libraries and their limits, loaded from ``libraries.toml``."""

from __future__ import annotations

import difflib
import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from importlib.resources import files
from typing import Final

from redkeep.errors import UsageError
from redkeep.messages import tr

#: The environment variable from which the generated client code reads the password.
PASSWORD_VARIABLE: Final = "REDIS_PASSWORD"
#: Programming language -> the expression that reads this variable.
_GETENV = {
    "dotnet": f'Environment.GetEnvironmentVariable("{PASSWORD_VARIABLE}")',
    "go": f'os.Getenv("{PASSWORD_VARIABLE}")',
    "java": f'System.getenv("{PASSWORD_VARIABLE}")',
    "node": f"process.env.{PASSWORD_VARIABLE}",
    "php": f"getenv('{PASSWORD_VARIABLE}')",
    "python": f'os.environ["{PASSWORD_VARIABLE}"]',
    "ruby": f'ENV.fetch("{PASSWORD_VARIABLE}")',
    "rust": f'std::env::var("{PASSWORD_VARIABLE}").expect("{PASSWORD_VARIABLE}")',
    "spring": f"${{{PASSWORD_VARIABLE}}}",
}


@dataclass(frozen=True)
class Library:
    """One client library, or one major version of it. ``libraries.toml`` explains the fields."""

    name: str
    title: str
    language: str
    files: Mapping[str, str] = field(hash=False)
    tested_with: str = ""
    stack: str = ""
    aliases: tuple[str, ...] = ()
    unsupported_modes: tuple[str, ...] = ()
    sends_user_name: bool = True
    keys: tuple[str, ...] = ()
    channels: tuple[str, ...] = ()
    subscribes_to: tuple[str, ...] = ()
    needed_by: str = ""
    use: tuple[str, ...] = ()

    @property
    def password_expression(self) -> str:
        return _GETENV[self.language]


_TOML = files("redkeep.clients").joinpath("libraries.toml").read_text(encoding="utf-8")
LIBRARIES: Final = tuple(Library(name, **values) for name, values in tomllib.loads(_TOML).items())
#: No library, so no template and no drill has it (``compose.py``).
COMPOSE: Final = Library(
    "compose",
    tr("A service of Docker Compose"),
    "",
    {},
    "Docker Compose 1.29",
    aliases=("docker-compose", "docker"),
)


def find(name: str, among: Sequence[Library] = LIBRARIES) -> Library:
    """Returns the library with this name or alias. If there is none, raises ``UsageError``."""
    normalized = name.strip().lower().replace("_", "-")
    for library in among:
        if normalized in (library.name, *library.aliases):
            return library
    names = [library.name for library in among]
    similar = difflib.get_close_matches(normalized, names, n=1, cutoff=0.6)
    hint = tr("did you mean {similar}? ", similar=similar[0]) if similar else ""
    raise UsageError(
        tr("no settings for a client library {name!r}", name=normalized),
        where="redkeep client NAME",
        next=tr("{hint}available: {names}", hint=hint, names=", ".join(names)),
    )

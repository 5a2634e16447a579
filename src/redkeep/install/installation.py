"""What all installers share: the installation folder, and how to identify and check a server program."""

from __future__ import annotations

import os
import shlex
from collections.abc import Awaitable, Callable

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.messages import joined, tr
from redkeep.model.engine.process import Package
from redkeep.model.engine.repository import Repository
from redkeep.model.engine.versions import Engine, EngineRequest, Installed
from redkeep.model.topology import HostFacts
from redkeep.model.updates.packageversions import version_matches
from redkeep.model.values import Value

#: A function that shows the operator a one-line message.
Notify = Callable[[str], None]
#: A function that asks the operator for a confirmation.
Ask = Callable[[str], Awaitable[bool]]

#: The exit status of the installers' scripts if the server is not installed.
ABSENT = 66
SYSTEM_FOLDER = "/opt/redkeep/engines"


class Installation(Value):
    """What to install on which host, and how to report progress and ask for approval."""

    host: Host
    facts: HostFacts
    request: EngineRequest
    note: Notify
    ask: Ask | None
    #: the deployment's reachable hosts, which can share a build
    peers: tuple[tuple[Host, HostFacts], ...] = ()
    #: whether the caller is the window, which has refreshed the host's package lists
    is_unattended: bool = False

    @property
    def system(self) -> str:
        return f"{self.facts.system} {self.facts.system_version}".strip()

    @property
    def where(self) -> str:
        return tr("host {host} ({system})", host=self.host.name, system=self.system)

    def failure(self, what: str, hint: str = "") -> EngineError:
        """Returns an error that suggests ``hint``, and then the other values of ``engine.source``."""
        return EngineError(what, where=self.where, next=hint + other_sources_hint(self.request))


class Forecast(Value):
    """What an installation would put on a host."""

    engine: Engine
    #: what it would do besides copying a program
    notes: tuple[str, ...] = ()
    #: whether it would ask to install a compiler
    asks: bool = False
    #: the package that it would install; its changelog is not known yet
    package: Package | None = None
    #: the makers' repository, as the host has found it
    repository: Repository | None = None


def install_folder(host: Host, facts: HostFacts) -> str:
    """Returns the installation folder: system-wide, or in the home folder for a local user without root."""
    if facts.root or not host.is_local:
        return SYSTEM_FOLDER
    return os.path.expanduser("~/.local/share/redkeep/engines")  # noqa: PTH111 - scripts need a str


async def identify_server(
    host: Host, path: str, *, glob: str = "", guard: str = "", packaged: bool = False, preferred: str = ""
) -> Installed | None:
    """Returns the version and TLS support of the server program at ``preferred`` if there is one, or else at ``path``.

    If ``glob`` is given, this shell pattern is appended to the path, and the first matching file is used.
    The script ``guard`` runs first. Returns ``None`` if ``guard`` exits with ``ABSENT`` or the file is missing. Raises
    ``EngineError`` if the file cannot be run or is not a server.
    """
    pattern = shlex.quote(path) + glob
    result = await host.run(
        guard
        + invocation("install/identify", SERVER=path, GLOB=glob, PACKAGED=packaged, PREFERRED=preferred),
        check=False,
        brief=True,
    )
    if result.status == ABSENT:
        return None
    lines = result.stdout.splitlines()
    if not result.ok or not lines:
        reason = (result.stderr.strip().splitlines() or [tr("it prints nothing")])[-1]
        raise EngineError(
            tr("{path} cannot be run: {reason}", path=pattern, reason=reason),
            where=tr("host {host}", host=host.name),
            next=tr("install that library on the host, or use a server that was built for this system")
            if "cannot open shared object file" in reason
            else tr("use a server that was built for this host's processor and C library"),
        )
    try:
        banner = Engine.from_banner(lines[0])
    except EngineError as error:
        advice = tr("give the path of redis-server or valkey-server itself")
        raise EngineError(
            error.what, where=tr("{path} on host {host}", path=pattern, host=host.name), next=advice
        ) from None
    engine = Engine(banner.flavor, banner.version, tls="tls=yes" in lines)
    server = next(line.removeprefix("server=") for line in lines if line.startswith("server="))
    clis = [line.removeprefix("cli=") for line in lines if line.startswith("cli=")]
    same_flavor = [cli for cli in clis if cli.endswith(f"/{engine.cli}")]
    package = next((line.removeprefix("package=") for line in lines if line.startswith("package=")), "")
    return Installed(server, next(iter(same_flavor + clis), None), engine, package)


async def find_usable(
    host: Host, request: EngineRequest, path: str, *, guard: str = "", preferred: str = ""
) -> Installed | None:
    """Like ``identify_server``, but returns ``None`` unless the server is the requested one and is not too old."""
    installed = await identify_server(
        host, path, guard=guard, packaged=request.is_packaged, preferred=preferred
    )
    if (
        installed
        and not (
            request.has_revision
            and installed.package
            and not version_matches(request.version or "", installed.package)
        )
        and is_requested(request, installed.engine)
        and not installed.engine.refusal(from_source=False)
    ):
        return installed
    return None


def check_engine(host: Host, request: EngineRequest, engine: Engine, note: Notify | None = None) -> None:
    """Raises ``EngineError`` if the server has the wrong flavor or is too old. Passes warnings to ``note``."""
    where = tr("host {host}", host=host.name)
    if engine.flavor != request.flavor:
        raise EngineError(
            tr("{flavor} was requested, but this is {engine}", flavor=request.flavor, engine=engine),
            where=where,
            next=tr(
                "write `flavor: {flavor}` under the key `engine`, or choose another source",
                flavor=engine.flavor,
            ),
        )
    if reason := engine.refusal(from_source=request.source == "tarball"):
        raise EngineError(reason, where=where, next=other_sources_hint(request))
    if note and (warning := engine.warning()):
        note(warning)


def is_requested(request: EngineRequest, engine: Engine) -> bool:
    """Whether the server has the requested flavor and version. Ignores a requested version that is not a number."""
    if engine.flavor != request.flavor:
        return False
    requested = request.version
    return requested is None or not requested[:1].isdigit() or version_matches(requested, str(engine.version))


def other_sources_hint(request: EngineRequest) -> str:
    """Returns a hint that lists the other values of ``engine.source``."""
    if request.source == "tarball":
        return tr("use the source archive of a newer release")
    hints = {
        "package": "`source: package`",
        "repository": "`source: repository`",
        "bundled": "`source: bundled`",
        "tarball": tr("`source: tarball` with a `version` or the `path` of a source archive"),
        "binary": tr("`source: binary` with the `path` of a server program"),
    }
    del hints[request.source]
    return tr("alternatives under the key `engine`: ") + joined(tr(", or "), hints.values())

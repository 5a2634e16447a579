"""One running container of the owner, and the name ``docker://HOST/NAME``. ``bridges.py`` has the bridges."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import field

from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address
from redkeep.model.values import Value

SCHEME = "docker"
_COMPOSE = "com.docker.compose."


class ContainerName(Value):
    """What the user has typed. ``host`` is an SSH login, or a host's name in the deployment file."""

    host: str
    name: str

    def __str__(self) -> str:
        return f"{SCHEME}://{self.host}/{self.name}"


class ContainerAddress(Address):
    """A container's address, as its own host reaches it. It equals only the addresses of the same name."""

    name: ContainerName

    @classmethod
    def of(cls, name: ContainerName, ip: str, port: int) -> ContainerAddress:
        address = cls(ip, port)
        address.name = name
        return address

    def __str__(self) -> str:
        return str(self.name)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ContainerAddress) and self.name == other.name

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(self.name)


class Mount(Value):
    #: "volume", "bind" or "tmpfs"
    kind: str
    #: the path on the host, and in the container
    source: str
    target: str
    #: the volume's name
    name: str = ""
    writable: bool = True

    @property
    def is_anonymous(self) -> bool:
        return self.kind == "volume" and bool(re.fullmatch(r"[0-9a-f]{64}", self.name))


class Container(Value):
    #: "docker" or "podman"
    tool: str
    id: str
    name: str
    image: str
    #: the program and its arguments, as the container was started
    command: Sequence[str] = field(repr=False)
    environment: Mapping[str, str] = field(repr=False)
    labels: Mapping[str, str] = field(repr=False)
    #: network -> its address there. With ``network_mode: host``, that is 127.0.0.1.
    addresses: Mapping[str, str]
    #: the names under which other containers of its networks reach it
    aliases: Sequence[str] = ()
    #: its own port -> the host's addresses that lead there
    published: Mapping[int, Sequence[Address]] = field(default_factory=dict)
    mounts: Sequence[Mount] = ()
    extra_hosts: Sequence[str] = ()
    network_mode: str = ""
    folder: str = ""
    restart: str = ""
    #: the host's ID of the Redis or Valkey process in it; 0 if there is none
    pid: int = 0
    #: the TCP port of that process; 0 if it has only a Unix socket
    port: int = 0
    #: the first address of its ``bind``, or its Unix socket if it has no port
    bound: str = ""
    socket: str = ""
    #: the container's memory limit in bytes; 0 without one
    memory: int = 0

    @property
    def flavor(self) -> str:
        return "valkey" if "valkey" in self.image else "redis"

    @property
    def options_variable(self) -> str:
        """The variable for further options, if the image's own script starts the server."""
        if self._names_server:
            return ""
        if "bitnami" in self.image:
            return f"{self.flavor.upper()}_EXTRA_FLAGS"
        return "REDIS_ARGS" if "redis-stack" in self.image else ""

    @property
    def shows_its_options(self) -> bool:
        """False if a script of the owner starts the server."""
        program, *arguments = self.command or ("",)
        is_official = "entrypoint" in program and any(
            re.match(r"-|.*\.conf$", word) for word in arguments[:1]
        )
        return bool(self.options_variable) or is_official or self._names_server

    @property
    def has_password_on_later_line(self) -> bool:
        """A line break ends a command of ``sh -c``, so the server does not get the options of later lines."""
        scripts = (word.replace("\\\n", " ") for word in self.command)
        return any(re.search(r"-server\b(?s:.*)\n[ \t]*(--.*)?--requirepass\b", script) for script in scripts)

    @property
    def unused_password_variable(self) -> str:
        """The name of a variable with a password that only Bitnami's images read."""
        if "bitnami" in self.image or any("requirepass" in word for word in self.command):
            return ""
        return next(
            (name for name in ("REDIS_PASSWORD", "VALKEY_PASSWORD") if self.environment.get(name)), ""
        )

    @property
    def _names_server(self) -> bool:
        return any(re.search(r"\b(redis|valkey)-server\b", word) for word in self.command)

    @property
    def project(self) -> str:
        return self.labels.get(f"{_COMPOSE}project") or self.labels.get("com.docker.stack.namespace", "")

    @property
    def service(self) -> str:
        of_swarm = self.labels.get("com.docker.swarm.service.name", "").removeprefix(f"{self.project}_")
        return self.labels.get(f"{_COMPOSE}service") or of_swarm

    @property
    def compose_file(self) -> str:
        """The path on the host. Empty if Compose did not start the container."""
        file = self.labels.get(f"{_COMPOSE}project.config_files", "").partition(",")[0]
        folder = self.labels.get(f"{_COMPOSE}project.working_dir", "")
        return f"{folder}/{file}" if file and folder and not file.startswith("/") else file

    @property
    def lasting_name(self) -> str:
        """The name that it has after ``down`` and ``up`` too. ``migrate/container/program.py`` has the same rule."""
        return self.labels.get("com.docker.swarm.service.name") or self.name

    @property
    def address(self) -> Address:
        """Where its own host reaches its server. The host is empty for a container without a network."""
        return Address(next(iter(self.addresses.values()), ""), self.port)

    def mount_of(self, path: str) -> Mount | None:
        covering = (m for m in self.mounts if f"{path}/".startswith(f"{m.target.rstrip('/')}/"))
        return max(covering, key=lambda mount: len(mount.target), default=None)

    def is_kept(self, path: str) -> bool:
        """Whether a new container has this file too."""
        mount = self.mount_of(path) if path else None
        return bool(mount and mount.kind != "tmpfs" and not mount.is_anonymous)

    def host_path(self, path: str) -> str:
        """Returns where the host has a path of the container. Empty if that is on no volume."""
        mount = self.mount_of(path) if path else None
        return mount.source + path.removeprefix(mount.target.rstrip("/")) if mount and mount.source else ""


def behind(containers: Sequence[Container], address: Address) -> Container | None:
    """Returns the container whose server answers at this IP address and port of its host."""

    def answers(container: Container) -> bool:
        if container.network_mode == "host":
            return address.port == container.port
        if address.host in container.addresses.values():
            return address.port == container.port
        return any(
            port == address.port and (ip in ("0.0.0.0", "::") or is_loopback(ip) == is_loopback(address.host))
            for ip, port in container.published.get(container.port, ())
        )

    return next((c for c in containers if c.pid and c.port and answers(c)), None)


def named(containers: Sequence[Container], name: str) -> list[Container]:
    """A container's own name comes before that of a service, which several projects can have."""
    exact = [c for c in containers if name in (c.name, c.lasting_name)]
    return exact or [
        c for c in containers if name == c.service or (len(name) >= 12 and c.id.startswith(name))
    ]

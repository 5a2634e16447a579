"""The relay: a port of a host that leads to the server in one container. It needs root, and Python 3.6 or later.

It connects from inside the container's network namespace. So the container needs no published port, its address does
not matter, and no other container is ever reached. ``relay.py`` installs it with a JSON file:

    port, allowed               where it listens, and the only addresses that may connect
    tool, name, project, to     the container, and its server's port
    password                    SHA-256 of the password that it demands if the server has none; empty for none
    token                       for the requests that begin with a zero byte: see ``control``
"""

import asyncio
import ctypes
import hashlib
import hmac
import json
import os
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

CLONE_NEWNET = 0x40000000
#: The server's own limits for a client that has not logged in.
MAX_ARGUMENTS, MAX_BYTES = 10, 16384
#: A relay that no migration has kept removes itself after this time without a connection.
UNUSED_SECONDS = 600


def started(pid: int) -> str:
    """When the process started. With its ID, that tells it from all others."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]
    except OSError:
        return ""


def docker_runs() -> bool:
    """A question to its socket would start a Docker that its owner has stopped."""
    return not subprocess.call("grep -qsx dockerd /proc/[0-9]*/comm", shell=True)  # noqa: S602


def inspect(config: "dict[str, Any]") -> "tuple[int, list[str]]":
    """Returns the first process of the container and its addresses. ``model/containers/container.py`` has the same names."""

    def ask(*words: str) -> str:
        return subprocess.check_output(
            [config["tool"], *words], timeout=20, stderr=subprocess.DEVNULL
        ).decode()

    if config["tool"] == "docker" and not docker_runs():
        raise OSError("Docker does not run")
    tasks = ask("ps", "-q", "--filter", "label=com.docker.swarm.service.name=" + config["name"]).split()
    (info,) = json.loads(ask("inspect", "--type", "container", *(tasks or [config["name"]])))
    labels = info["Config"].get("Labels") or {}
    project = labels.get("com.docker.compose.project") or labels.get("com.docker.stack.namespace", "")
    if project != config["project"] or not info["State"]["Pid"]:
        raise OSError("the container does not run")
    networks = (info["NetworkSettings"].get("Networks") or {}).values()
    return info["State"]["Pid"], [each["IPAddress"] for each in networks if each.get("IPAddress")]


class Server:
    def __init__(self, config: "dict[str, Any]") -> None:
        self.config, self.lock, self.libc = config, asyncio.Lock(), ctypes.CDLL(None, use_errno=True)
        self.own_network = os.open("/proc/self/ns/net", os.O_RDONLY)
        self.pid, self.started, self.looked = 0, "", 0.0
        self.addresses: list[str] = []
        #: whether this process serves clients without a password; ``None`` until it has said so
        self.is_open: bool | None = None

    async def connect(self) -> "tuple[asyncio.StreamReader, asyncio.StreamWriter]":
        async with self.lock:
            if not self.started or started(self.pid) != self.started:
                await self.find()
            if self.is_open is None:
                reader, writer = await self.open()
                writer.write(b"PING\r\n")
                try:
                    reply = await asyncio.wait_for(reader.readline(), 10)
                except ConnectionError:  # it has TLS
                    reply = b""
                finally:
                    writer.close()
                if reply.startswith(b"-ERR max"):
                    raise OSError("the server has too many clients")
                self.is_open = reply[:1] in (b"+", b"-") and not reply.startswith(b"-NOAUTH")
        return await self.open()

    async def find(self) -> None:
        if time.monotonic() - self.looked < 0.5:
            raise OSError("the container does not run")
        try:
            pid, self.addresses = await asyncio.get_event_loop().run_in_executor(None, inspect, self.config)
        except (ValueError, LookupError, subprocess.SubprocessError) as error:
            raise OSError(error) from None
        finally:
            self.looked = time.monotonic()
        self.pid, self.started, self.is_open = pid, started(pid), None

    def new_socket(self) -> socket.socket:
        """A socket stays in the network namespace in which it was created."""
        with Path(f"/proc/{self.pid}/ns/net").open("rb") as network:
            if started(self.pid) != self.started or self.libc.setns(network.fileno(), CLONE_NEWNET):
                raise OSError("cannot enter the container's network")
        try:
            return socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        finally:
            if self.libc.setns(self.own_network, CLONE_NEWNET):
                os._exit(1)

    async def open(self) -> "tuple[asyncio.StreamReader, asyncio.StreamWriter]":
        for address in ["127.0.0.1", *self.addresses]:
            connection = self.new_socket()
            connection.setblocking(False)
            try:
                await asyncio.get_event_loop().sock_connect(connection, (address, self.config["to"]))
            except OSError:
                connection.close()
            else:
                return await asyncio.open_connection(sock=connection)
        raise OSError("the server does not listen")


async def read_command(reader: asyncio.StreamReader, first: bytes) -> "list[bytes]":
    line = first + await reader.readuntil()
    if not line.startswith(b"*"):
        return line.split()
    words: list[bytes] = []
    for _ in range(int(line[1:])):
        size = int((await reader.readuntil())[1:])
        if len(words) >= MAX_ARGUMENTS or not 0 <= size <= MAX_BYTES:
            raise ValueError(size)
        words.append((await reader.readexactly(size + 2))[:-2])
    return words


def login_in(words: "list[bytes]") -> "list[bytes]":
    """Returns the user and the password of AUTH or HELLO, or an empty list."""
    names = [word.upper() for word in words]
    if names[0] == b"AUTH" and len(words) in (2, 3):
        return [b"default", *words[1:]][-2:]
    if names[0] == b"HELLO" and b"AUTH" in names[2:-2]:
        return words[names.index(b"AUTH", 2) + 1 :][:2]
    return []


async def demand_password(
    digest: str,
    first: bytes,
    client: "tuple[asyncio.StreamReader, asyncio.StreamWriter]",
    server: "tuple[asyncio.StreamReader, asyncio.StreamWriter]",
) -> None:
    """Answers as a server with this password would, until the client has logged in.

    A server without a password refuses AUTH. So applications could not have the deployment's password before the cutover.
    """
    while True:
        words, first = await read_command(client[0], first), b""
        if not words:
            continue
        login = login_in(words)
        if not login:
            reply = b"-NOAUTH Authentication required.\r\n"
        elif login[0] == b"default" and not hmac.compare_digest(hashlib.sha256(login[1]).hexdigest(), digest):
            reply = b"-WRONGPASS invalid username-password pair or user is disabled.\r\n"
        elif login[0] == b"default" and words[0].upper() == b"AUTH":
            reply = b"+OK\r\n"
        else:
            server[1].write(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words))
            reply = await server[0].readuntil()
        client[1].write(reply)
        await client[1].drain()
        if words[0].upper() == b"QUIT":
            raise EOFError
        if not reply.startswith(b"-"):
            return


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        while True:
            data = await reader.read(1 << 17)
            if not data:
                writer.write_eof()
                return
            writer.write(data)
            await writer.drain()
    except OSError:
        writer.close()


class Relay:
    def __init__(self, folder: Path) -> None:
        self.folder, self.config = folder, json.loads((folder / "config").read_text())
        self.server, self.connections, self.used = Server(self.config), 0, time.monotonic()

    async def connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        peer = writer.get_extra_info("peername")[0].replace("::ffff:", "")
        if peer not in self.config["allowed"]:
            writer.close()
            return
        self.connections += 1
        try:
            writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            first = await reader.readexactly(1)
            if first == b"\0":
                writer.write(
                    (await self.control((await reader.readline()).decode().split())).encode() + b"\n"
                )
            else:
                await self.forward(first, reader, writer)
        except (OSError, EOFError, ValueError, asyncio.TimeoutError, asyncio.LimitOverrunError):
            pass  # the client sees a closed connection, as from a server that has stopped
        finally:
            self.connections, self.used = self.connections - 1, time.monotonic()
            writer.close()

    async def forward(self, first: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server = await self.server.connect()
        try:
            if self.server.is_open and self.config["password"]:
                await demand_password(self.config["password"], first, (reader, writer), server)
            else:
                server[1].write(first)
            requests = asyncio.ensure_future(copy(reader, server[1]))
            await copy(server[0], writer)
            requests.cancel()
        finally:
            server[1].close()

    async def control(self, words: "list[str]") -> str:
        """``state`` says which relay this is, and what its server does. ``remove TOKEN`` needs no login to this host."""
        token = self.config["token"]
        if words == ["remove", token]:
            self.remove()
            return "removed"
        try:
            (await self.server.connect())[1].close()
            state = "open" if self.server.is_open else "closed"
        except OSError:
            state = "down"
        return f"{hashlib.sha256(token.encode()).hexdigest()} {state}"

    def remove(self) -> None:
        outside = ["systemd-run", "--quiet"] if Path("/run/systemd/system").is_dir() else ["setsid"]
        subprocess.Popen([*outside, "/usr/bin/env", "sh", str(self.folder / "remove")])

    async def run(self) -> None:
        await asyncio.start_server(self.connected, None, self.config["port"], backlog=511)
        while (self.folder / "config").exists():
            await asyncio.sleep(1)
            is_unused = not self.connections and time.monotonic() - self.used > UNUSED_SECONDS
            if is_unused and not (self.folder / "kept").exists():
                self.used = time.monotonic()
                self.remove()


async def main() -> None:
    await Relay(Path(sys.argv[1])).run()


if __name__ == "__main__":
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    loop.run_until_complete(main())

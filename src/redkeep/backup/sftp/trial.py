"""Tries the login to an SFTP store from a host, with ``hostscripts/sftpstore/trial.sh``."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import PurePosixPath

from redkeep.backup.hosts import server_hosts
from redkeep.backup.sftp.hostkey import Route, key_folder
from redkeep.errors import HostError, NotForwarded
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.grouping import by_key
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.run.session import Session
from redkeep.run.waiting import Pending, wait_for

#: After refused logins, sshd drops an address for some time (PerSourcePenalties). Each refusal adds 5 seconds.
_PENALTY_S = 120.0
_POLL_S = _CONNECT_S = 5.0
#: The causes that a new key or folder can remove. hostscripts/lib/sshcause.sh has the same words.
_NEEDS_KEY = ("no-key", "unknown-host-key", "changed-host-key", "refused", "folder")


class Trial(Value):
    #: whether the host has a key of ``apply``; if not, root's own keys were tried
    has_key: bool
    #: why it has failed, or "none"
    cause: str
    #: the last message of ssh
    words: str = ""
    #: bytes; ``None`` if the store does not say
    free: int | None = None
    #: the fingerprints of the host key that the store has offered, and of the host's own
    offered: str = ""
    own: tuple[str, ...] = ()

    @property
    def works(self) -> bool:
        return self.cause == "none"

    @property
    def needs_key(self) -> bool:
        return self.cause in _NEEDS_KEY

    @property
    def is_elsewhere(self) -> bool:
        """Whether another address might lead to the store."""
        return self.cause in ("unreachable", "changed-host-key")


async def try_login(
    deployment: Session,
    name: str,
    address: SftpAddress,
    *,
    writes: bool,
    prepared: bool = False,
    route: Route = ("", 0),
) -> Trial:
    """``writes`` also creates and deletes a folder, and waits while sshd drops the host.

    ``prepared`` ignores the installed key, and ``route`` replaces that key's route.
    """
    folder = PurePosixPath(address.folder(deployment.spec.name))
    # A command with - may fail. The free space is that of the nearest folder that exists.
    commands = [*(f"-cd {_quoted(path)}" for path in (*reversed(folder.parents), folder)), "-df"]
    config = f"{key_folder(deployment.layout, address)}/config"
    script = invocation(
        "sftpstore/trial",
        CONFIG="" if prepared else config,
        ROUTE=["-o", f"HostName={route[0]}", "-P", str(route[1])] if route[0] else [],
        ACCOUNT=address.account if address.user else "",
        PORT=address.port or 22,
    )
    test = f".redkeep-{os.urandom(4).hex()}"
    with_key = [f"cd {_quoted(folder)}", *([f"mkdir {test}", f"rmdir {test}"] if writes else [])]
    trials = []

    async def is_not_dropped() -> bool | Pending:
        batch = "".join(f"{line}\n" for line in (*commands, *with_key)).encode()
        result = await deployment.fleet.hosts[name].run(script, stdin=batch, timeout=40.0)
        trials.append(_read(result.stdout))
        return not writes or trials[-1].cause != "dropped" or Pending(trials[-1].words)

    what = tr("the backup store to let {host} in again", host=name)
    await wait_for(what, is_not_dropped, stalled_after=_PENALTY_S, poll=_POLL_S)
    return trials[-1]


async def require_store_host(deployment: Session, state: State) -> None:
    """Raises ``HostError`` if a silent host of the file keeps the backups. rclone would try for minutes."""
    host, section = deployment.spec.store_host, deployment.spec.backup
    if not (host and section and (address := SftpAddress.parse(section.to))) or host in state.observed.facts:
        return
    trial = await try_login(deployment, server_hosts(state)[0], address, writes=False)
    if trial.cause == "unreachable":
        raise HostError(
            tr("the backup store is on {host}, which does not answer", host=host),
            where="backup.to",
            next=tr("start that host, or write another place in backup.to"),
        )


async def unreachable_from(host: Host, routes: Sequence[Route]) -> str:
    """Returns why the host can connect to none of these ports. Empty if it can, or if that is unknown."""
    reason = ""
    for address, port in routes:
        try:
            _, writer = await host.connect(address, port, timeout=_CONNECT_S)
        except NotForwarded:
            return ""
        except OSError as error:
            reason = reason or f"{address}:{port}: {str(error) or tr('it does not answer')}"
        else:
            writer.close()
            return ""
    return reason


def values_of(output: str) -> dict[str, list[str]]:
    """Reads the lines of a script in ``hostscripts/sftpstore/``: word -> its values."""
    return by_key((word, value) for word, _, value in (line.partition(" ") for line in output.splitlines()))


def free_bytes(values: dict[str, list[str]]) -> int | None:
    return next((int(kib) << 10 for kib in values.get("free", ()) if kib.isdecimal()), None)


def _read(output: str) -> Trial:
    values = values_of(output)
    way, cause, words, offered = (values.get(word, [""])[0] for word in ("way", "cause", "words", "offered"))
    if way == "prepared" and cause in (
        "gone",
        "folder",
        "full",
    ):  # the login works, and rclone creates the folder
        cause = "none"
    words = "".join(filter(str.isprintable, words))
    return Trial(way == "own", cause, words, free_bytes(values), offered, tuple(values.get("own", ())))


def _quoted(path: PurePosixPath) -> str:
    return '"' + re.sub(r'["\\]', r"\\\g<0>", str(path)) + '"'

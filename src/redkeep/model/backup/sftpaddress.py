"""Reads a value of ``backup.to`` that begins with ``sftp:``. ``backup/sftp/`` gives the hosts their way there."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence

from redkeep.model.deploymentfile.hosts import LOCAL, HostSpec
from redkeep.model.values import Value

SFTP_LOCATION = re.compile(r"sftp:(?:(\w[\w.-]*)@)?(\w[\w.-]*)(?::(\d{1,5}))?:(/\S*)", re.ASCII)
#: As scp, rsync and browsers write it: nas:/backups, root@nas:2222:/backups, sftp://root@nas:2222/backups.
_TYPED = re.compile(
    r"(?:(?:sftp|ssh|scp)://|sftp:|(?=[^/]*:/(?!/)))(?!s3:)((?:\w[\w.-]*@)?\w[\w.-]*(?::\d{1,5})?):?(/(?!/)\S*)",
    re.ASCII,
)


def sftp_location(text: str) -> str:
    """Returns the value of ``backup.to`` that a person means with this text, or an empty string."""
    match = _TYPED.fullmatch(text)
    return f"sftp:{match[1]}:{match[2]}" if match else ""


class SftpAddress(Value):
    """The owner's login, and a path on that machine. ``host`` can be an SSH alias, or a host of the deployment file."""

    user: str
    host: str
    port: str
    path: str

    @classmethod
    def parse(cls, location: str) -> SftpAddress | None:
        """The validator has removed the last slash, also that of the path ``/``."""
        match = SFTP_LOCATION.fullmatch(f"{location}/" if location.endswith(":") else location)
        return cls(*match.groups("")) if match else None

    @property
    def account(self) -> str:
        return f"{self.user}@{self.host}" if self.user else self.host

    @property
    def login(self) -> str:
        """In the form of a host's key ``ssh``."""
        return f"{self.account}:{self.port}" if self.port else self.account

    @property
    def key_folder(self) -> str:
        """The folder in a host's backup/ with its key for this store. A key works only for the store that got it."""
        return "ssh-" + hashlib.sha256(f"{self.login}:{self.path}".encode()).hexdigest()[:12]

    def folder(self, deployment: str) -> str:
        return f"{self.path.rstrip('/')}/{deployment}"

    def among(self, hosts: Sequence[HostSpec]) -> HostSpec | None:
        """Returns the host of the file that this names, if any. Another port of its address can be another machine."""
        remote = [host for host in hosts if host.ssh != LOCAL]
        if named := [host for host in remote if host.name == self.host and not self.port]:
            return named[0]
        for host in remote:
            name, _, port = host.ssh.rpartition("@")[2].partition(":")
            if (self.port or "22") == (port or "22") and self.host in (name, host.private, host.public):
                return host
        return None

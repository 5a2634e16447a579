"""The local state: the folder ``.redkeep/`` beside the deployment file. It holds secrets and records of past commands.

    .redkeep/                 0700, ignored by git through its own .gitignore
        <name>/               one deployment (several deployment files may share a folder)
            secrets.json      deployment ID and passwords, 0600
            pki/...           see pki.py

Every file is replaced in one rename, so an interrupted write leaves the old file or the new one. Writers lock the folder
with ``flock``, so that two simultaneous first runs cannot generate two sets of passwords.

Every host also stores the deployment ID, the passwords and the CA with its key (``hostsecrets.py``). So a deployment
can be operated from any computer, and deleting this folder loses no secret.
"""

from __future__ import annotations

import fcntl
import os
import re
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from redkeep.errors import RefusedError, UsageError
from redkeep.messages import tr
from redkeep.planning.hostfiles.acl import ROLES
from redkeep.state.secrets.rotation import for_hosts
from redkeep.state.secrets.secretsfile import SecretsFile, make_password

FOLDER = ".redkeep"
#: The files of the CA. The hosts store them too, so all computers that operate the deployment use the same CA.
CA_FILES = ("pki/ca.key", "pki/ca.crt")

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")


class LocalState:
    """One deployment's folder in the local state."""

    def __init__(self, deployment_file: Path, name: str) -> None:
        if not _NAME.fullmatch(name):  # checked again here, because the name becomes part of a path
            raise UsageError(
                tr("not a valid deployment name: {name!r}", name=name),
                next=tr("use only letters, digits, dots and dashes"),
            )
        self.root = deployment_file.absolute().parent / FOLDER
        self.folder = self.root / name
        self.name = name
        #: messages for the user about unsafe permissions that were corrected
        self.notes: list[str] = []
        self._holds_lock = False
        #: File name -> contents from the hosts, not yet saved here. Empty contents mean that the file does not exist.
        self._from_hosts: dict[str, bytes] = {}

    @property
    def path(self) -> Path:
        return self.folder / "secrets.json"

    @property
    def ca_file(self) -> Path:
        """The CA certificate that applications need."""
        return self.folder / "pki/ca.crt"

    def use_host_files(self, files: Mapping[str, bytes]) -> None:
        """Makes ``read`` return these files instead of the local ones. The next call of ``locked`` saves them."""
        self._from_hosts = dict(files)

    def load_secrets(self) -> SecretsFile | None:
        """Returns the secrets, or ``None`` before the first apply. Changes nothing except unsafe permissions."""
        text = self.read("secrets.json")
        return None if text is None else self._require_same_name(SecretsFile.from_json(text, str(self.path)))

    def ensure(self) -> SecretsFile:
        """Returns the secrets, after generating and saving any that are missing."""
        with self.locked():
            old = self.load_secrets()
            if old is not None and old.generation and all(role in old.passwords for role in ROLES):
                return old
            new = old or SecretsFile.fresh(self.name)
            passwords = {role: new.passwords.get(role) or make_password() for role in ROLES}
            return self._save_next_generation(replace(new, passwords={**new.passwords, **passwords}))

    def save(self, contents: SecretsFile) -> None:
        """Saves the secrets. If the hosts must get the change too, increases the generation (see ``write``)."""
        with self.locked():
            old = self.load_secrets()
            if old is not None and old.deployment_id != contents.deployment_id:
                raise RefusedError(
                    tr("the hosts and this folder belong to different deployments"),
                    where=f"{self.path}: {old.deployment_id}; hosts: {contents.deployment_id}",
                    next=tr(
                        "use the .redkeep folder that belongs to these hosts, or choose another deployment name"
                    ),
                )
            if old is not None and for_hosts(old) == for_hosts(contents):
                self._write("secrets.json", replace(contents, generation=old.generation).to_json())
            else:
                self._save_next_generation(self._require_same_name(contents))

    def _save_next_generation(self, contents: SecretsFile) -> SecretsFile:
        old = self.load_secrets()
        new = replace(contents, generation=max(contents.generation, old.generation if old else 0) + 1)
        self._write("secrets.json", new.to_json())
        return new

    def read(self, name: str) -> bytes | None:
        """Reads a file in this deployment's folder. Restricts its permissions if other users can access it."""
        if name in self._from_hosts:
            return self._from_hosts[name] or None
        self._restrict_permissions(self.root, 0o700)
        self._restrict_permissions(self.folder, 0o700)
        path = self._path_of(name)
        self._restrict_permissions(path, 0o600)
        try:
            return path.read_bytes()
        except FileNotFoundError:
            return None

    def write(self, name: str, content: bytes, *, new_generation: bool = True) -> None:
        """Atomically replaces a file in this deployment's folder, with mode 0600.

        Writing a CA file increases the generation (the counter of changes in ``secrets.json``).
        Pass ``new_generation=False`` if ``save`` has already increased it: a change that never reached a host
        must not look newer than another computer's later change.
        """
        with self.locked():
            self._write(name, content)
            if new_generation and name in CA_FILES and (contents := self.load_secrets()):
                self._save_next_generation(contents)

    def _require_same_name(self, contents: SecretsFile) -> SecretsFile:
        if contents.name != self.name:
            raise RefusedError(
                tr(
                    "these are the secrets of the deployment {other!r}, not of {name!r}",
                    other=contents.name,
                    name=self.name,
                ),
                where=str(self.path),
                next=tr("a deployment cannot be renamed: put the old name back, or start a new one"),
            )
        return contents

    def _write(self, name: str, content: bytes) -> None:
        path = self._path_of(name)
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        _replace_file(path, content)

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Creates and locks the folder, and saves the files from ``use_host_files``. Calls may be nested."""
        if self._holds_lock:
            yield
            return
        self.root.mkdir(mode=0o700, exist_ok=True)
        self._restrict_permissions(self.root, 0o700)
        folder = os.open(self.root, os.O_RDONLY)
        try:
            fcntl.flock(folder, fcntl.LOCK_EX)
            self._holds_lock = True
            if not (self.root / ".gitignore").exists():
                _replace_file(self.root / ".gitignore", b"# Passwords and keys: never commit them.\n*\n")
            self.folder.mkdir(mode=0o700, exist_ok=True)
            # secrets.json is written last, because its generation says that the other files are up to date.
            for name, content in self._from_hosts.items():
                if content:
                    self._write(name, content)
                else:
                    self._path_of(name).unlink(missing_ok=True)
            self._from_hosts = {}
            yield
        finally:
            self._holds_lock = False
            os.close(folder)

    def _path_of(self, name: str) -> Path:
        """Returns the file's path. Refuses a path outside the folder, because ``name`` can contain a host name."""
        if ".." in Path(name).parts or Path(name).is_absolute():
            raise UsageError(
                tr("not a valid file name: {name!r}", name=name),
                next=tr("use only letters, digits, dots and dashes"),
            )
        return self.folder / name

    def _restrict_permissions(self, path: Path, mode: int) -> None:
        """Removes group and other permissions. Raises ``RefusedError`` if that fails or another user owns the path."""
        try:
            status = path.stat()
        except FileNotFoundError:
            return
        # The path must belong to the current user, because any user can create a folder in a place such as /tmp.
        # If Redkeep runs as root, the path may also belong to the owner of the parent folder.
        allowed_uid = path.parent.stat().st_uid if os.geteuid() == 0 else os.geteuid()
        if status.st_uid not in (os.geteuid(), allowed_uid):
            what = tr("the folder with the passwords belongs to another user")
            raise RefusedError(
                what, where=str(path), next=tr("run Redkeep as the folder's owner, or move the folder away")
            )
        old_mode = stat.S_IMODE(status.st_mode)
        if not old_mode & 0o077:
            return
        path.chmod(mode)
        if stat.S_IMODE(path.stat().st_mode) & 0o077:
            raise RefusedError(
                tr("other users can read the passwords, because this file system ignores permissions"),
                where=str(path),
                next=tr(
                    "move the deployment file to a file system with permissions (on WSL: below your home folder)"
                ),
            )
        self.notes.append(
            tr(
                "{path} was readable by other users: changed its mode from {old_mode:o} to {mode:o}",
                path=path,
                old_mode=old_mode,
                mode=mode,
            )
        )


def _replace_file(path: Path, content: bytes) -> None:
    """Replaces a file atomically. The new file is never readable by other users."""
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)  # left by an interrupted write
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(descriptor)
    except OSError as error:
        error.filename = str(path)  # the error for a full disk does not include the file name
        raise
    temporary.replace(path)

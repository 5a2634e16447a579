"""The operator's SSH keys: finds them, unlocks those with a passphrase, and creates one."""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from pathlib import Path
from typing import Any

from redkeep.hosts.ssh.config import SshSettings
from redkeep.hosts.ssh.library import asyncssh

_DEFAULT_NAMES = ("id_ed25519_sk", "id_ecdsa_sk", "id_ed448", "id_ed25519", "id_ecdsa", "id_rsa", "id_dsa")
#: file -> its key, after the passphrase was given
_unlocked: dict[Path, asyncssh.SSHKey] = {}


def new_key_file() -> Path:
    return Path("~/.ssh/id_ed25519").expanduser()


class _LockedKey(asyncssh.SSHKeyPair):
    """Offers the public half of a key with a passphrase, to find out whether the host would accept that key."""

    def __init__(self, file: Path, key: asyncssh.SSHKey, wanted: list[Path]) -> None:
        super().__init__(
            key.algorithm, key.algorithm, key.sig_algorithms, key.sig_algorithms, key.public_data, None
        )
        self._file, self._wanted = file, wanted

    def sign(self, data: bytes) -> bytes:
        self._wanted.append(self._file)
        raise ValueError("the key is locked")  # asyncssh then tries the next key


class UserKeys:
    """The keys for one attempt to log in. Like ``ssh``, this skips files that are missing or damaged."""

    def __init__(self, settings: SshSettings) -> None:
        self._settings = settings
        self._pairs: list[asyncssh.SSHKeyPair] = []
        self._public: list[bytes] = []
        #: the files with a private key
        self.files: list[Path] = []
        #: the locked keys that the host would accept, or whose public half is not known
        self.wanted: list[Path] = []
        #: why files could not be used
        self.problems: list[str] = []
        defaults = [new_key_file().with_name(name) for name in _DEFAULT_NAMES]
        configured = [
            file for file in settings.identity_files if _exists(file) or _exists(Path(f"{file}.pub"))
        ]
        for file in dict.fromkeys(configured or defaults):
            self._load(file)
        if configured and not self.files and new_key_file() not in configured:
            self._load(new_key_file())  # the key that Redkeep offers to create if there is none

    def _load(self, file: Path) -> None:
        certificates: list[asyncssh.SSHCertificate] = []
        for path in (*self._settings.certificate_files, Path(f"{file}-cert.pub")):
            with suppress(OSError, ValueError):
                certificates += asyncssh.read_certificate_list(path)
        if public := public_key(file):
            certificates = [c for c in certificates if c.key.public_data == public.public_data]
            self._public += [public.public_data, *(c.public_data for c in certificates)]
        try:
            key = _unlocked.get(file) or asyncssh.read_private_key(file)
        except FileNotFoundError:
            return
        except (OSError, ValueError) as error:
            if not str(error).startswith("Passphrase"):
                if not public:  # a public key alone selects a key of the agent
                    self.problems.append(f"{file}: {getattr(error, 'strerror', error)}")
                return
            if public:
                for certificate in (*certificates, None):
                    self._pairs.append(_LockedKey(file, public, self.wanted))
                    if certificate:
                        self._pairs[-1].set_certificate(certificate)
            else:
                self.wanted.append(file)
        else:
            certified = [(key, c) for c in certificates if c.key.public_data == key.public_data]
            self._pairs += asyncssh.load_keypairs(certified or [key])
        self.files.append(file)

    @property
    def options(self) -> dict[str, Any]:
        """The arguments for ``asyncssh.connect``."""
        only = self._settings.identities_only
        return {
            # An empty list means the default files, which asyncssh might fail to load. An empty iterator does not.
            "client_keys": self._pairs or iter(()),
            "agent_path": self._settings.agent if self._public or not only else None,
            "agent_identities": self._public if only else None,
        }


def _exists(file: Path) -> bool:
    return os.access(file, os.F_OK)


def public_key(file: Path) -> asyncssh.SSHKey | None:
    """Returns the public half of the key. In OpenSSH's format, that half can be read without the passphrase."""
    for path in (file, f"{file}.pub"):
        with suppress(OSError, ValueError):
            return asyncssh.read_public_key(path)
    return None


def is_unlocked(file: Path) -> bool:
    return file in _unlocked


def unlock(file: Path, passphrase: str) -> bool:
    """Returns false if the passphrase is wrong."""
    import bcrypt  # noqa: F401  without it, asyncssh would report every passphrase as wrong

    try:
        _unlocked[file] = asyncssh.read_private_key(file, passphrase)
    except OSError, ValueError:
        return False
    return True


def create(file: Path) -> None:
    """Creates a key without a passphrase, and its ``.pub`` file. Raises ``OSError``, also if either file exists."""
    key = asyncssh.generate_private_key("ssh-ed25519", comment=f"redkeep@{socket.gethostname()}")
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with Path(f"{file}.pub").open("xb") as stream:
        stream.write(key.export_public_key())
    with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as stream:
        stream.write(key.export_private_key())
        stream.flush()
        os.fsync(stream.fileno())

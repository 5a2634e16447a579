"""``secrets.json``: a deployment's ID and passwords. The operator's computer and every host have a copy."""

from __future__ import annotations

import json
import secrets
import string
import uuid
from collections.abc import Mapping
from dataclasses import field

from redkeep.messages import tr
from redkeep.model.state.formats import Document, Format
from redkeep.model.values import Value
from redkeep.planning.hostfiles.acl import ROLES

#: The phases of a rotation (the replacement of a password or of the CA), which ``rotation.py`` explains.
ACCEPT, WAIT, USE, END, DONE = "accept", "wait", "use", "end", "done"
#: The key in ``phases`` for the rotation of the certificate authority. The CA's private keys are in separate files.
CA = "ca"


def _from_format_0(document: Document) -> Document:
    """Format 0 has no generation. It also gives the application's password the phase ``use``.

    In that phase the old password must stay valid until ``redkeep rotate --finish``, which no phase means here.
    """
    phases = {
        role: phase for role, phase in document.get("rotation", {}).items() if (role, phase) != ("app", USE)
    }
    return {"given": [], **document, "rotation": phases, "generation": 0}


SECRETS = Format(
    tr("the secrets file"),
    tr("rename this file; the next command restores it from the hosts"),
    migrations={0: _from_format_0},
    is_format_0=lambda document: "generation" not in document,
)


class SecretsFile(Value):
    """The deployment's random ID and its passwords. A role is the purpose of a password, such as ``app`` or ``admin``."""

    name: str
    deployment_id: str
    #: role -> its current password
    passwords: Mapping[str, str] = field(repr=False)
    #: Role -> a second password that servers accept during a rotation. In the phase ``accept`` this is the new
    #: password, and later it is the old one.
    previous: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: role -> the phase of its rotation (see ``rotation.py``)
    phases: Mapping[str, str] = field(default_factory=dict)
    #: the roles whose password comes from an environment variable or a command
    external_roles: frozenset[str] = frozenset()
    #: Increases with each change of the passwords or the CA. ``hostsecrets.py`` uses it to find the newest copy.
    generation: int = field(default=0, compare=False)

    @classmethod
    def fresh(cls, name: str) -> SecretsFile:
        return cls(name, str(uuid.uuid4()), {role: make_password() for role in ROLES})

    def to_json(self) -> bytes:
        document = {
            "name": self.name,
            "deployment_id": self.deployment_id,
            "generation": self.generation,
            "passwords": dict(self.passwords),
            "previous": dict(self.previous),
            **({"rotation": dict(self.phases)} if self.phases else {}),
            "given": sorted(self.external_roles),
        }
        return (json.dumps(SECRETS.numbered(document), indent=2) + "\n").encode()

    @classmethod
    def from_json(cls, text: bytes, where: str) -> SecretsFile:
        """Raises ``DamagedRecord`` or ``NewerRecord``."""
        return SECRETS.read(text, where, cls.from_document)

    @classmethod
    def from_document(cls, document: Document) -> SecretsFile:
        name, deployment_id = document["name"], document["deployment_id"]
        passwords, previous = document["passwords"], document["previous"]
        phases, external = document.get("rotation", {}), document["given"]
        values = [name, deployment_id, *passwords.values(), *previous.values(), *external, *phases.values()]
        if not all(isinstance(value, str) and value for value in values):
            raise ValueError
        if any(phase in (ACCEPT, USE) and role not in (*previous, CA) for role, phase in phases.items()):
            raise ValueError
        generation = int(document["generation"])
        return cls(name, deployment_id, passwords, previous, phases, frozenset(external), generation)


def make_password() -> str:
    """Returns 190 random bits as letters and digits, which need no quoting in shells, URLs or configuration files."""
    return "".join(secrets.choice(string.ascii_letters + string.digits) for _ in range(32))

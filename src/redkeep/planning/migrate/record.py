"""What the hosts store about a migration, among the requests of ``unfinished.json``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, field, replace
from typing import Any, Literal
from urllib.parse import quote

from redkeep.model.migrate.relay import Relay
from redkeep.model.values import Value

MIGRATE = "migrate"
#: The fields of ``Access`` that hold paths of TLS files.
CERTIFICATES = ("ca", "cert", "key")
#: These fields of ``Migration`` are stored as requests of their own. Earlier releases ignore an unknown request, but
#: cannot read a migration with an unknown field.
_ADDED = {
    "migrate guards": ("seen", "keys", "reverts", "old_replicas", "mark", "late_writes"),
    "migrate users": ("named_users",),
    "migrate end": ("ending", "moved_at"),
    "migrate notices": ("earlier_copies",),
    "migrate modules": ("left_behind",),
    "migrate files": ("kept_files", "unloaded_files"),
    "migrate container": ("relay",),
}
REQUESTS = (MIGRATE, *_ADDED)


class Migration(Value):
    """The state of a migration. It is stored on the hosts, so that another computer can resume the migration."""

    #: the old server's URL, without a password
    source: str
    #: the name of the new server, which replicates from the old one
    node: str
    user: str = ""
    password: str = field(default="", repr=False)
    #: whether the user allowed sending the old server's password without encryption
    clear_text: bool = False
    sentinel_password: str = field(default="", repr=False)
    #: "following": the old server is the primary. "moved": the new server is the primary.
    #: "cut-over" and "back": the two servers are swapping roles, for --cut-over or for --back.
    phase: str = "following"
    #: the old server's settings from before the migration changed them
    settings: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: address of each old Sentinel -> its original ``down-after-milliseconds`` and quorum
    sentinels: Mapping[str, str] = field(default_factory=dict)
    #: the contents of the TLS files for the old server
    certificates: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: the old server's own URL; set while the old Sentinels might report the new server instead (``sentinels.py``)
    primary: str = ""
    #: whether keys are copied instead of replicated (``bycopy.py``)
    copied: bool = False
    #: what applications must change (``compatibility.py``)
    warnings: Sequence[str] = ()
    #: old primary -> its ``Sighting``, and the number of keys, when the copy was last updated (``lostkeys.py``)
    seen: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    keys: int = 0
    #: old server -> the commands that lift its fence, apart from ``settings``; and the fenced replicas (``fence.py``)
    reverts: Mapping[str, Sequence[Sequence[str]]] = field(default_factory=dict)
    old_replicas: Sequence[str] = ()
    #: the old server at the cutover, and what a command has found out about later writes (``latewrites.py``)
    mark: dict[str, Any] = field(default_factory=dict)
    late_writes: str = ""
    #: the users of the old server that ``warnings`` names as locked out; ``None`` in the record of an earlier release
    named_users: Sequence[str] | None = None
    #: Stored before the first effect of an end. "finish", "cancel" and "abandon" are the options. "keep" is --finish
    #: without a cutover, and "leave" is --cancel for a deployment whose keys are not a copy.
    ending: Literal["", "finish", "keep", "cancel", "leave", "abandon", "abandoned"] = ""
    #: the Unix time of the cutover, or 0 if it is not known
    moved_at: float = 0
    #: the IDs of the kept copies from before the migration; ``None`` if later ones might hold the only copy of a write
    earlier_copies: Sequence[str] | None = None
    #: the data of modules that a copy may leave behind, because of --accept-loss (``migrate/checks/modules.py``)
    left_behind: Sequence[str] = ()
    #: ``HOST:FOLDER`` of the old server's kept files, and the names of those that it had not loaded (``oldfiles.py``)
    kept_files: Sequence[str] = ()
    unloaded_files: Sequence[str] = ()
    #: leads to the old server, if that runs in a container
    relay: Relay | None = None

    @classmethod
    def read(cls, requests: Mapping[str, Any]) -> Migration | None:
        if not requests.get(MIGRATE):
            return None
        fields = {key: value for name in REQUESTS for key, value in requests.get(name, {}).items()}
        fields["relay"] = Relay(**fields["relay"]) if fields.get("relay") else None
        return cls(**fields)

    def as_requests(self) -> dict[str, Any]:
        record = asdict(self)
        added = {name: {key: record.pop(key) for key in keys} for name, keys in _ADDED.items()}
        return {MIGRATE: record, **added}

    def changed(self, fields: Mapping[str, Any], *, accepts_loss: bool) -> Migration:
        """From a cutover on, or once a loss is accepted, a kept copy might hold the only copy of a write."""
        new = replace(self, **fields)
        return replace(new, earlier_copies=None) if accepts_loss or new.phase != "following" else new

    def after(self, cached: Migration | None) -> Migration:
        """Adds an --abandon that this computer has run while the hosts were away."""
        if self.ending or not cached or cached.ending not in ("abandon", "abandoned"):
            return self
        # That command can have named another address of the old server.
        same_server = bool(self.moved_at) or (cached.source, cached.seen) == (self.source, self.seen)
        if cached.moved_at != self.moved_at or not same_server:
            return self
        named = replace(self, source=cached.source, seen=cached.seen, relay=cached.relay)
        return replace(named, phase="moved", ending="abandon")

    @property
    def takes_keys(self) -> bool:
        """Whether the deployment's keys may be replaced by those of the old server."""
        return self.phase != "moved" and not self.ending

    @property
    def locks_out(self) -> bool:
        """Whether applications must not write to the deployment's primaries (``migrate/steps/lockout.py``)."""
        return self.copied and self.phase != "moved"

    @property
    def proxy_rule(self) -> str:
        """``OldServer.rule``. Empty if the proxies do not need the old server."""
        if self.phase == "following" or self.ending in ("cancel", "abandon", "abandoned"):
            return "old"
        if self.copied:
            return "" if self.phase == "moved" else "old"
        return "back" if self.phase == "back" else "cut-over"

    def has_named(self, user: str, warning: str) -> bool:
        return warning in self.warnings if self.named_users is None else user in self.named_users

    @property
    def has_sentinels(self) -> bool:
        return self.source.startswith("sentinel")

    @property
    def url(self) -> str:
        """Where the hosts reach the old server. Includes ``sentinel_password`` if that is set."""
        if self.relay:
            return self.relay.url
        login = f"://:{quote(self.sentinel_password, safe='')}@" if self.sentinel_password else "://"
        return self.source.replace("://", login, 1)

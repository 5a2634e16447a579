"""A repair of one node or host, and the input for planning repairs."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import field
from functools import cached_property
from typing import Literal

from redkeep.doctor.repairs.conditions import Condition
from redkeep.doctor.rulehelpers.addresses import parse_ip
from redkeep.doctor.rulehelpers.commands import why_no_rewrite
from redkeep.doctor.rulehelpers.containerfixes import lasting_change
from redkeep.doctor.rulehelpers.logins import ReplicaLogin, replication_login, sentinel_setting
from redkeep.doctor.rulehelpers.settingdifferences import is_on_command_line
from redkeep.messages import joined, tr
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.finding import Finding
from redkeep.model.plan import Step
from redkeep.model.topology import Address
from redkeep.model.values import Value
from redkeep.observe.advertised import advertised_addresses
from redkeep.observe.passwordpolicy import PasswordPolicy, Peer


class Secret(Value):
    """A reference to a password. It is resolved when the command is sent, and never shown.

    ``source`` says where the password is:
    - "setting": in the setting masterauth of the server ``node``;
    - "file": in the configuration file of the Sentinel ``node``, as auth-pass of the primary ``name``;
    - "given": the user passed it to ``redkeep check``.
    """

    source: Literal["setting", "file", "given"]
    node: str = ""
    name: str = ""

    def __str__(self) -> str:
        return "PASSWORD"


Word = str | Secret
ServerCommand = tuple[Word, ...]


class Repair(Value):
    """Commands that ``check --fix`` sends to one node."""

    rule: str
    node: str
    why: str
    commands: tuple[ServerCommand, ...]
    #: tells the user whether and where the change is saved for the next start
    how_saved: str
    #: the stage of the plan in which the repair runs (model/plan.py)
    stage: str = "settings"
    #: commands to send first, each with the reply that it must return
    preconditions: tuple[tuple[ServerCommand, str], ...] = ()
    #: must become true after the repair; otherwise the commands in ``undo`` are sent
    confirmation: Condition | None = None
    undo: tuple[ServerCommand, ...] = ()
    #: the time to wait for ``confirmation``, if it must be shorter than the default
    timeout_s: float | None = None
    #: the node's ID, if its address on the Cluster bus changes; it must then answer a ping of another node there
    bus_id: str = ""
    #: what to do if the repair has no effect
    hint: str = ""

    @property
    def commands_text(self) -> str:
        """The commands, with passwords hidden."""
        return "; ".join(" ".join(str(word) or '""' for word in command) for command in self.commands)

    @property
    def contains_password(self) -> bool:
        return any(isinstance(word, Secret) for command in (*self.commands, *self.undo) for word in command)

    def step(self, inputs: RepairInput) -> Step:
        host, args = (
            inputs.checkup.by_name[self.node].host,
            {"rule": self.rule, "commands": self.commands_text},
        )
        return Step(self.stage, "repair", host, self.node, why=f"{self.rule}: {self.why}", args=args)


class RepairInput(Value):
    """What repairs are planned from: the observations of all nodes (``checkup``), and the findings that are not
    suppressed in the deployment file. ``given`` is the login that the user gave for all nodes.

    Three fields decide which nodes may receive a password: ``policy``, ``named`` (the addresses that the user gave),
    and ``own_ca`` (whether the user gave a CA certificate).
    """

    checkup: Checkup
    findings: tuple[Finding, ...] = ()
    given: ReplicaLogin | None = None
    policy: PasswordPolicy = field(default_factory=PasswordPolicy)
    named: frozenset[Address] = frozenset()
    own_ca: bool = False
    #: the deployment file has only local hosts, so repairs may change the operator's computer
    is_local: bool = False

    def trusts(self, node: Node) -> bool:
        """Whether this node may receive a password: it accepted the user's password before, or the policy allows it."""
        visit = self.checkup.visit(node)
        if visit is None or node.live_view is None:
            return False
        if visit.login == "ok":
            return True
        if not (address := parse_ip(node.address.host)):
            return False
        certificate_trusted = bool(visit.certificate and visit.certificate.trusted)
        peer = Peer(
            address,
            named=node.address in self.named,
            from_trusted=node.address in self._listed_by_given_nodes,
            encrypted=certificate_trusted,
            own_ca=self.own_ca,
        )
        return not self.policy.withheld(peer)

    @cached_property
    def _listed_by_given_nodes(self) -> frozenset[Address]:
        addresses = set()
        for advertised in advertised_addresses(self.checkup):
            if any(node.address in self.named for node in advertised.advertisers):
                owner = self.checkup.by_id(advertised.identity)
                addresses |= {advertised.address, owner.address if owner else advertised.address}
        return frozenset(addresses)

    def given_password_accepted_by(self, server: Node) -> bool:
        """Whether the server accepted the given password for the user ``default``, which Sentinels use by default."""
        visit = self.checkup.visit(server)
        return bool(
            self.given and not self.given.user and visit and visit.login == "ok" and not visit.own_login
        )

    def resolve(self, secret: Secret) -> str:
        """Returns the password; empty if it is no longer known."""
        node = self.checkup.by_name.get(secret.node)
        if secret.source == "given":
            return self.given.password if self.given else ""
        if node is None:
            return ""
        if secret.source == "file":
            return sentinel_setting(node, "auth-pass", secret.name) or ""
        login = replication_login(node)
        return login.password if login else ""


SAVED_BY_SENTINEL = tr("the Sentinel saves the change in its configuration file")
SAVED_IN_NODES_CONF = tr("the node saves the change in its nodes.conf")


def config_set(node: Node, *pairs: tuple[str, Word]) -> tuple[tuple[ServerCommand, ...], str]:
    """Returns the commands that change these settings, and the text for ``Repair.how_saved``.

    The commands end with CONFIG REWRITE if the server has a configuration file, and could start with the result.
    """
    commands: tuple[ServerCommand, ...] = tuple(("CONFIG", "SET", name, value) for name, value in pairs)
    if node.container:
        lines = (f"{name} {'NEW' if isinstance(value, Secret) else value}" for name, value in pairs)
        advice = joined("; ", (lasting_change(node, line) for line in lines))
        return commands, tr("until the next restart only: {advice}", advice=advice)
    if option := next((name for name, _ in pairs if is_on_command_line(node, name)), ""):
        return commands, tr(
            "until the next restart only: change --{name} on its command line yourself", name=option
        )
    if (file := node.info.get("config_file")) and (hazard := why_no_rewrite(node)):
        return commands, tr(
            "until the next restart only: write the setting into {file} yourself. The file is not rewritten: {hazard}",
            file=file,
            hazard=hazard,
        )
    if file:
        return (*commands, ("CONFIG", "REWRITE")), tr(
            "CONFIG REWRITE writes the change into {file}. An option on the command line overrides it",
            file=file,
        )
    how_saved = tr(
        "until the next restart only: the server has no configuration file, so add the setting to its start command"
    )
    return commands, how_saved


Repairs = Iterator[Repair]


class HostRepair(Value):
    """Shell commands that ``check --fix`` runs as root on a host. ``node`` holds the host's name, to match ``Repair``."""

    rule: str
    node: str
    why: str
    commands_text: str
    #: the SSH login that the user gave; empty for the operator's computer
    login: str = ""
    how_saved: str = tr("a file in /etc applies the change again at every boot")

    @property
    def script(self) -> str:
        return f"set -e; {self.commands_text}"

    def step(self, inputs: RepairInput) -> Step:
        args = {"rule": self.rule, "commands": self.commands_text}
        return Step("host", "repair-machine", self.node, why=f"{self.rule}: {self.why}", args=args)

"""What a host has to do in its turn, and what it leaves to the owner. The signs are those of ``redkeep update``."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import field

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.engine.process import Package
from redkeep.model.engine.versions import against_package
from redkeep.model.restarts.upkeep import Refusal
from redkeep.model.updates.fixes import DueRestart
from redkeep.model.updates.packageversions import newest_fix, version_matches
from redkeep.model.values import Value
from redkeep.planning.engine.upgrade import program_is_replaced
from redkeep.planning.hostfiles.layout import NodePaths
from redkeep.planning.restarts.stopping.guard import Evidence, Stop, foreseen

_REBOOT = ("restart", "--reboot")


class Policy(Value):
    """What the deployment allows on one host."""

    may_reboot: bool = False
    #: why no server may be restarted; why this host may not be rebooted
    no_restart: str = ""
    no_reboot: str = ""
    #: the key ``engine.version``
    pinned: str = ""
    #: whether primaries without failover may stop (``failover.py``). The two reasons above are then empty.
    outage: bool = False


class Signs(Value):
    """What one host shows."""

    host: str = ""
    nodes: Mapping[str, NodePaths] = field(default_factory=dict)
    #: for the guards: its own nodes, its upkeep, and what is missing on the other hosts
    evidence: Evidence = Evidence({})
    #: the package that owns the server's program, if the deployment has ``source: package``
    package: Package | None = None
    #: its versions in the package lists, the preferred one first
    offered: Sequence[str] = ()
    rpm: bool = False
    #: why the package manager has refused the fix in this window
    refused: str = ""
    #: node -> the program and libraries that were replaced while it runs; the same for the proxy
    replaced: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    replaced_in_proxy: tuple[str, ...] = ()
    wants_reboot: bool = False
    #: the file that asks for a reboot, if it was still there after the window's last reboot
    lasting_sign: str = ""
    #: why a fix that is needed, or one that the makers publish later, might not be offered
    unoffered: Refusal | None = None

    @property
    def renewed(self) -> frozenset[str]:
        return frozenset(name for name, files in self.replaced.items() if program_is_replaced(files))


class Due(Value):
    #: the version of the package to install
    version: str = ""
    restarts: tuple[str, ...] = ()
    reboot: bool = False
    #: all of that in words, and what is left to the owner, with any cure in a second line
    work: tuple[str, ...] = ()
    left: tuple[str, ...] = ()


def due_on(signs: Signs, policy: Policy, rejected: Collection[str]) -> Due:
    """``rejected`` has the versions that did not start in an earlier turn."""
    work: list[str] = []
    left: list[str] = []

    def is_allowed(what: str, refusal: Refusal | None, by_hand: tuple[str, ...] = ("update",)) -> bool:
        if refusal := Refusal(policy.no_restart, Run(*by_hand)) if policy.no_restart else refusal:
            reason, *cure = refusal.sentences
            left.append(
                joined(
                    "\n", [what + "; " + tr("that is left to you, because {reason}", reason=reason), *cure]
                )
            )
        else:
            work.append(what)
        return not refusal

    package, version = signs.package, ""
    fix = newest_fix(package.version, signs.offered, rpm=signs.rpm) if package else ""
    if package and fix and fix not in rejected:
        against = against_fix(signs, policy)
        if policy.pinned and not version_matches(policy.pinned, fix):
            against = pinned_refusal()
        if unreadable := against_package(package.name, package.version, fix):
            against = Refusal(unreadable, Run("update"))
        what = tr("{package} {version} is available", package=package.name, version=fix)
        version = fix if is_allowed(what, against) else ""
    elif signs.unoffered and not fix:
        # After "What to do:", the sender could not translate a cure that has a line of the deployment file.
        cure = signs.unoffered.cure
        lines = signs.unoffered.sentences[1:] if isinstance(cure, Run) else filter(None, [cure])
        left.append(joined("\n", [joined(": ", [tr("no fix is offered"), signs.unoffered.reason]), *lines]))
    files = tuple(sorted({file for files in signs.replaced.values() for file in files}))
    restarts = bool(files) and is_allowed(
        DueRestart(files, tuple(signs.replaced)).text, against_restart(signs)
    )
    if signs.replaced_in_proxy:
        what = tr("the proxy runs replaced code ({files})", files=listed(signs.replaced_in_proxy, 3))
        is_allowed(what, Refusal(tr("its restart would disconnect the applications"), Run("update")))
    reboot = signs.wants_reboot and is_allowed(tr("a reboot is due"), against_reboot(signs, policy), _REBOOT)
    return Due(version, tuple(signs.replaced) if restarts else (), reboot, tuple(work), tuple(left))


def against_restart(signs: Signs, *, reboots: bool = False) -> Refusal | None:
    return foreseen(Stop(signs.host, signs.nodes, reboots), signs.evidence)


def pinned_refusal() -> Refusal:
    cure = tr("to get fixes again, remove engine.version, then run {apply}", apply=Run("apply").conditional)
    return Refusal(tr("the deployment file pins the server"), cure)


def against_fix(signs: Signs, policy: Policy) -> Refusal | None:
    upkeep = signs.evidence.upkeep
    if refusal := against_restart(signs):
        return refusal
    if "-" in policy.pinned:  # a revision of the package, which no fix has
        return pinned_refusal()
    if upkeep.is_on_hold:
        return Refusal(tr("the package is on hold (apt-mark showhold)"))
    if upkeep.own_server:
        return Refusal(
            tr("the installation would restart the host's own {unit}", unit=upkeep.own_server),
            tr("update that package yourself, or disable and stop that service"),
        )
    return Refusal(signs.refused) if signs.refused else None


def against_reboot(signs: Signs, policy: Policy) -> Refusal | None:
    if not policy.may_reboot:
        return Refusal(tr("the deployment file does not allow it (updates.reboot)"), Run(*_REBOOT))
    if signs.lasting_sign:
        return Refusal(tr("the file {file} still asks for it after the last reboot", file=signs.lasting_sign))
    return Refusal(policy.no_reboot) if policy.no_reboot else against_restart(signs, reboots=True)

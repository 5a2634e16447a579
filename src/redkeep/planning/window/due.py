"""What a host has to do in its turn, and what it leaves to the owner. The signs are those of ``redkeep update``."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import field

from redkeep.messages import tr
from redkeep.model.finding import listed
from redkeep.model.packageversions import newest_fix, version_matches
from redkeep.model.process import Package
from redkeep.model.updates import DueRestart
from redkeep.model.values import Value


class Policy(Value):
    """What the deployment allows on one host."""

    may_reboot: bool = False
    #: why no server may be restarted; why this host may not be rebooted
    no_restart: str = ""
    no_reboot: str = ""
    #: the key ``engine.version``
    pinned: str = ""


class Signs(Value):
    """What one host shows."""

    #: the package that owns the server's program, if the deployment has ``source: package``
    package: Package | None = None
    #: its versions in the package lists, the preferred one first
    offered: Sequence[str] = ()
    rpm: bool = False
    #: whether ``apt-mark hold`` keeps it
    is_on_hold: bool = False
    #: node -> the program and libraries that were replaced while it runs; the same for the proxy
    replaced: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    replaced_in_proxy: tuple[str, ...] = ()
    wants_reboot: bool = False
    #: the file that asks for a reboot, if it was still there after the window's last reboot
    lasting_sign: str = ""
    #: whether a program blocks shutdowns
    is_inhibited: bool = False
    #: the other deployments with servers on this host
    neighbours: Sequence[str] = ()


class Due(Value):
    #: the version of the package to install
    version: str = ""
    restarts: tuple[str, ...] = ()
    reboot: bool = False
    #: all of that in words, and what is left to the owner
    work: tuple[str, ...] = ()
    left: tuple[str, ...] = ()


def due_on(signs: Signs, policy: Policy, rejected: Collection[str]) -> Due:
    """``rejected`` has the versions that did not start in an earlier turn."""
    work: list[str] = []
    left: list[str] = []

    def is_allowed(what: str, reason: str) -> bool:
        if reason := policy.no_restart or reason:
            left.append(what + "; " + tr("that is left to you, because {reason}", reason=reason))
        else:
            work.append(what)
        return not reason

    package, version = signs.package, ""
    fix = newest_fix(package.version, signs.offered, rpm=signs.rpm) if package else ""
    if package and fix and fix not in rejected:
        against = tr("the package is on hold (apt-mark showhold)") if signs.is_on_hold else ""
        if policy.pinned and not version_matches(policy.pinned, fix):
            against = tr("the deployment file pins the server")
        what = tr("{package} {version} is available", package=package.name, version=fix)
        version = fix if is_allowed(what, against) else ""
    files = tuple(sorted({file for files in signs.replaced.values() for file in files}))
    restarts = bool(files) and is_allowed(DueRestart(files, tuple(signs.replaced)).text, "")
    if signs.replaced_in_proxy:
        what = tr("the proxy runs replaced code ({files})", files=listed(signs.replaced_in_proxy, 3))
        is_allowed(what, tr("its restart would disconnect the applications"))
    reboot = signs.wants_reboot and is_allowed(tr("a reboot is due"), _against_reboot(signs, policy))
    return Due(version, tuple(signs.replaced) if restarts else (), reboot, tuple(work), tuple(left))


def _against_reboot(signs: Signs, policy: Policy) -> str:
    if not policy.may_reboot:
        return tr("the deployment file does not allow it (updates.reboot)")
    if signs.lasting_sign:
        return tr("the file {file} still asks for it after the last reboot", file=signs.lasting_sign)
    if signs.is_inhibited:
        return tr("a program blocks shutdowns (systemd-inhibit --list)")
    if signs.neighbours:
        return tr("the host also has servers of {names}", names=listed(signs.neighbours))
    return policy.no_reboot

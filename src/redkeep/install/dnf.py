"""Installs packages on Red Hat and its derivatives. Based on dnf's documentation; not yet tested on a real host."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence

from redkeep.hostscripts import invocation
from redkeep.model.values import Value


class Dnf(Value):
    """See ``Apt`` for the documentation of these methods."""

    #: ``dnf``, or ``yum`` on hosts without dnf
    tool: str

    def packages(self, flavor: str) -> tuple[str, ...]:
        return (flavor,)

    def units(self, flavor: str) -> tuple[str, ...]:
        return f"{flavor}.service", f"{flavor}-sentinel.service"

    def versions_script(self, package: str, *, refresh: bool) -> str:
        option = "--refresh " if refresh else ""
        return f"LC_ALL=C {self.tool} -q {option}list --showduplicates {shlex.quote(package)}"

    def parse_versions(self, output: str) -> tuple[str, ...]:
        """Returns the available versions, newest first (dnf lists the newest last)."""
        return tuple(dict.fromkeys(re.findall(r"^\S+\.\S+ +(\d\S*) +\S+", output, re.MULTILINE)[::-1]))

    def install_script(self, packages: Sequence[str], version: str | None, units: Sequence[str]) -> str:
        without_epoch = version.rpartition(":")[2] if version else None
        wanted = [f"{package}-{without_epoch}" if without_epoch else package for package in packages]
        return invocation("install/dnf", *wanted, UNITS=units, TOOL=self.tool)

    def packages_for_tools(self, names: Sequence[str]) -> tuple[str, ...]:
        package_by_tool = {
            "cc": "gcc",
            "c++": "gcc-c++",
            "make": "make",
            "openssl": "openssl-devel",
            "tclsh": "tcl",
        }
        return tuple(dict.fromkeys(package_by_tool[name] for name in names))

    def install_command(self, packages: Sequence[str]) -> str:
        return f"{self.tool} install -y {' '.join(packages)}"

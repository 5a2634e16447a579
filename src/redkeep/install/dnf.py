"""Installs packages on Red Hat and its derivatives, with dnf and its module streams, or with yum 3 (CentOS 7)."""

from __future__ import annotations

import re
from collections.abc import Sequence

from redkeep.hostscripts import invocation
from redkeep.model.updates.packageversions import newest_first
from redkeep.model.values import Value


class Dnf(Value):
    """See ``Apt`` for the documentation of these methods."""

    #: ``dnf``, or ``yum`` on hosts without dnf
    tool: str

    def packages(self, flavor: str) -> tuple[str, ...]:
        return (flavor,)

    def units(self, flavor: str) -> tuple[str, ...]:
        return f"{flavor}.service", f"{flavor}-sentinel.service"

    def versions_script(self, package: str, *, refresh: bool, read_only: bool = False) -> str:
        """Without -q, which would hide that a repository was skipped."""
        return self._query("list", "--showduplicates", package, refresh=refresh, read_only=read_only)

    def _query(self, *arguments: str, refresh: bool, read_only: bool) -> str:
        return invocation(
            "install/dnfquery", *arguments, TOOL=self.tool, REFRESH=refresh, READ_ONLY=read_only
        )

    def parse_versions(self, output: str) -> tuple[str, ...]:
        """Returns the available versions, newest first. yum breaks long rows into two lines."""
        return newest_first(
            re.findall(r"^[\w+-]+\.(?!src\b)\w+\s+((?:\d+:)?\d\S*-\S+)\s", output, re.MULTILINE), rpm=True
        )

    def parse_offered(self, output: str) -> tuple[str, ...]:
        return self.parse_versions(re.sub(r"(?is)^.*?(Available Packages|\Z)", "", output, count=1))

    def streams_script(self, package: str, *, read_only: bool = False) -> str:
        """Returns a script that describes the package's module streams. ``list`` shows only the active stream."""
        return self._query("-q", "module", "info", package, refresh=read_only, read_only=read_only)

    def parse_streams(self, output: str, package: str) -> dict[str, str]:
        """Returns package version -> its stream, newest first. Skips other vendors' streams, such as remi-7.2."""
        streams = {}
        for block in re.split(r"^Name +:", output, flags=re.MULTILINE):
            if stream := re.search(r"^Stream +: (\d\S*)", block, re.MULTILINE):
                for version in re.findall(
                    rf": {re.escape(package)}-\d+:(\S+)\.(?!src\b)\w+$", block, re.MULTILINE
                ):
                    streams[version] = f"{package}:{stream[1]}"
        return {version: streams[version] for version in newest_first(streams, rpm=True)}

    def install_script(
        self,
        packages: Sequence[str],
        version: str | None,
        units: Sequence[str],
        stream: str = "",
        *,
        only: str = "",
    ) -> str:
        without_epoch = version.rpartition(":")[2] if version else None
        wanted = [f"{package}-{without_epoch}" if without_epoch else package for package in packages]
        return invocation("install/dnf", *wanted, UNITS=units, TOOL=self.tool, STREAM=stream, ONLY=only)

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

"""Parses what ``hostscripts/facts/software.sh`` prints."""

from __future__ import annotations

from collections.abc import Callable

from redkeep.hosts.base import Host
from redkeep.hosts.facts.processes import parse_packages
from redkeep.hosts.shell import sections, split_at_marks
from redkeep.hostscripts import invocation, script
from redkeep.model.updates.fixes import HostSoftware, Offer


async def read_software(
    host: Host, deployment: str, parse_versions: Callable[[str], tuple[str, ...]], *, thorough: bool
) -> HostSoftware:
    """Without ``thorough``, package lists that are slow to read are left out. Raises ``HostError``."""
    units = " ".join(
        f"/etc/systemd/system/redkeep-{deployment}-{end}.service"
        for end in ("[0-9]*", "sentinel-[0-9]*", "endpoint")
    )
    result = await host.run(invocation("facts/software", UNITS=units, THOROUGH=thorough), check=False)
    parts = sections(result.stdout, script("facts/software"))
    listed = max((float(line) for line in parts["listed"] if line.isdecimal()), default=0.0)
    return HostSoftware(
        {path.rpartition("/")[2]: package for path, package in parse_packages(parts["packages"]).items()},
        {
            path.rpartition("/")[2]: Offer("package", parse_versions("\n".join(lines)), listed)
            for path, lines in split_at_marks("\n".join(parts["policy"]), "@program ")
            if any("Candidate:" in line for line in lines)  # else apt-cache might have failed
        },
        "".join(parts["reboot"][:1]),
    )

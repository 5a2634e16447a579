"""What a host says about the series of its server packages. ``hostscripts/facts/series.sh`` prints the lines."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import field

from redkeep.model.values import Value


class HostSeries(Value):
    #: flavor -> the series that the last ``apply`` has recorded, such as 7.0
    recorded: Mapping[str, str] = field(default_factory=dict)
    #: flavor -> the version of the program in /usr/bin, whatever the deployment file asks for
    installed: Mapping[str, str] = field(default_factory=dict)
    #: with apt: the flavors whose own unit of the distribution is enabled or runs
    shared: frozenset[str] = frozenset()
    #: the host names in apt's sources, without those that Redkeep has added
    sites: frozenset[str] = frozenset()


def parse_host_series(lines: Iterable[str]) -> HostSeries:
    text = "\n".join(lines)
    return HostSeries(
        dict(re.findall(r"(?am)^recorded (\w+) (\d{1,4}\.\d{1,4})$", text)),
        dict(re.findall(r"(?am)^installed (\w+) .* v=(\d{1,4}\.\d{1,4}\.\d+)", text)),
        frozenset(re.findall(r"(?m)^shared (\w+)$", text)),
        frozenset(re.findall(r"(?m)^site (\S+)$", text.lower())),
    )

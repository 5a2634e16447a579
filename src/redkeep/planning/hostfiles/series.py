"""The files that keep a host's package in its series: the record that the alerts read, and a pin for apt."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.model.hostfiles import RemoteFile
from redkeep.model.topology import HostFacts
from redkeep.planning.hostfiles.layout import Layout


def series_files(layout: Layout, facts: HostFacts, flavor: str, series: str) -> Iterator[RemoteFile]:
    yield RemoteFile(layout.series_record, f"{flavor} {series}\n".encode(), 0o644)
    if facts.family == "apt" and flavor not in facts.series.shared:
        yield RemoteFile(layout.series_hold, _hold(layout.name, flavor, series).encode(), 0o644)


def _hold(name: str, flavor: str, series: str) -> str:
    """By apt_preferences(5), a negative priority prevents an installation, unless the command names that version.

    A higher priority for the series itself would override the owner's own priorities, such as that of backports.
    """
    # A pattern would also match client libraries, such as python3-redis.
    packages = (
        f"{vendor}{flavor}{part}"
        for vendor in ("", "percona-")
        for part in ("", "-server", "-tools", "-sentinel")
    )
    return f"""\
# Written by Redkeep. The servers of {name} get fixes of {series}, and no other series.
# To change the series, set engine.version in the deployment file.
Package: {" ".join(packages)}
Pin: version /{outside_series(series)}/
Pin-Priority: -1
"""


def outside_series(series: str) -> str:
    """Returns a POSIX regular expression for the package versions of all other series. POSIX has no negation.

    Such a version, after its epoch, differs in one character of the series, or goes on with a digit.
    """
    starts = [f"{series[:place]}[^{character}:]" for place, character in enumerate(series)] + [
        f"{series}[0-9]"
    ]
    starts = [start.replace(".", "[.]").replace("[^[.]", "[^.") for start in starts]
    return f"^([0-9]+:)?({'|'.join(starts)})[^:]*$"

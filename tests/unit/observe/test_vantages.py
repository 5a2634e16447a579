"""Vantage points from the command line: their names, and invalid logins. No SSH session is opened."""

from __future__ import annotations

import pytest

from redkeep.errors import HostUnreachable, UsageError
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ssh.hostkeys import refuse
from redkeep.observe.vantages import HostSelection, VantagePoints, vantage_points


async def open_points(selection: HostSelection, **ready: LocalHost) -> VantagePoints:
    failed = {"down": HostUnreachable("down did not answer in time", next="look there")}
    async with vantage_points(selection, refuse, {**ready, "down": LocalHost("down")}, failed) as points:
        return points


@pytest.mark.parametrize(
    "login", ["", "not a login", "-oProxyCommand=x", "a@-x", "@x", "a@b@c", "x:y:", "a;b"]
)
async def test_invalid_ssh_logins_are_refused(login: str) -> None:
    with pytest.raises(UsageError, match="not an SSH login"):
        await open_points(HostSelection((login,)))


async def test_this_machine_is_a_vantage_point() -> None:
    points = await open_points(HostSelection(("here", "app")), app=LocalHost("app"))
    assert points.names == ("here", "app")
    assert list(points.vantages) == ["app"]


async def test_no_connection_without_vantage_points() -> None:
    points = await open_points(HostSelection())
    assert (points.names, points.vantages, points.to_examine, points.errors) == ((), {}, {}, {})


async def test_failed_vantage_point_is_reported() -> None:
    points = await open_points(HostSelection(("down", "app"), ("down",)), app=LocalHost("app"))
    assert points.names == ("app",)
    assert list(points.errors) == ["down"]
    assert [(o.name, o.purpose) for o in points.skipped_hosts] == [("down", "vantage"), ("down", "host")]


async def test_unreachable_host_of_the_file_is_no_error() -> None:
    points = await open_points(HostSelection(from_file=("down",)))
    assert points.errors == {}
    assert [o.purpose for o in points.skipped_hosts] == ["host"]

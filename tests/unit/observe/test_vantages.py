"""Hosts that are named on the command line: what they are called, and what is no login at all. Nobody is connected to."""

from __future__ import annotations

import pytest

from redkeep.errors import HostUnreachable, UsageError
from redkeep.hosts.hostkeys import refuse
from redkeep.hosts.local import LocalHost
from redkeep.observe.vantages import VantagePoints, Wanted, vantage_points


async def found(wanted: Wanted, **ready: LocalHost) -> VantagePoints:
    failed = {"down": HostUnreachable("down did not answer in time", next="look there")}
    async with vantage_points(wanted, refuse, {**ready, "down": LocalHost("down")}, failed) as points:
        return points


@pytest.mark.parametrize(
    "login", ["", "not a login", "-oProxyCommand=x", "a@-x", "@x", "a@b@c", "x:y:", "a;b"]
)
async def test_invalid_ssh_logins(login: str) -> None:
    with pytest.raises(UsageError, match="not an SSH login"):
        await found(Wanted((login,)))


async def test_this_machine_is_a_place_to_look_from() -> None:
    points = await found(Wanted(("here", "app")), app=LocalHost("app"))
    assert points.names == ("here", "app")
    assert list(points.vantages) == ["app"]


async def test_nothing_is_opened_where_nothing_is_wanted() -> None:
    points = await found(Wanted())
    assert (points.names, points.vantages, points.machines, points.errors) == ((), {}, {}, {})


async def test_failed_vantage_point_is_reported() -> None:
    points = await found(Wanted(("down", "app"), ("down",)), app=LocalHost("app"))
    assert points.names == ("app",)
    assert list(points.errors) == ["down"]
    assert [(o.name, o.need) for o in points.left_out] == [("down", "vantage"), ("down", "host")]


async def test_unreachable_host_of_the_file_is_no_error() -> None:
    points = await found(Wanted(described=("down",)))
    assert points.errors == {}
    assert [o.need for o in points.left_out] == ["host"]

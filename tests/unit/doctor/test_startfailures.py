"""Start failures that cannot occur on Debian. tests/lab/test_start_failed.py covers the others."""

from __future__ import annotations

from redkeep.doctor.rulehelpers.startfailures import start_failure
from redkeep.model.deploymentfile.load import load
from redkeep.model.nodedetails import ServerLog
from redkeep.observe.hostfacts import units_by_port


def test_port_refused_by_selinux_gets_the_semanage_command() -> None:
    line = "9:M 24 Dec 2026 02:14:00.000 # Could not create server TCP listening socket *:7000: bind: Permission denied"
    failure = start_failure(ServerLog(file="", lines=(line,), unit="redis.service"))
    assert "SELinux" in failure.advice
    assert failure.commands[0] == "semanage port -a -t redis_port_t -p tcp 7000"


def test_units_of_the_distribution_are_ignored_in_a_deployment() -> None:
    """The distribution's unit for the same port is disabled on purpose. Starting it would take the port."""
    debian_unit = ServerLog(file="", unit="redis-server.service", settings={"port": "6379"})
    redkeep_unit = ServerLog(file="", unit="redkeep-shop-6379.service")
    spec = load("name: shop\nmode: standalone\nhosts: [local]\n")
    assert units_by_port([redkeep_unit, debian_unit], spec) == {"6379": redkeep_unit}
    assert units_by_port([debian_unit], spec) == {}
    assert units_by_port([debian_unit], None) == {"6379": debian_unit}

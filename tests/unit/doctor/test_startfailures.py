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


def test_in_a_deployment_only_its_own_units_count() -> None:
    """The distribution's unit for the same port is disabled on purpose. Starting it would take the port."""
    debian = ServerLog(file="", unit="redis-server.service", settings={"port": "6379"})
    own = ServerLog(file="", unit="redkeep-shop-6379.service")
    spec = load("name: shop\nmode: standalone\nhosts: [local]\n")
    assert units_by_port([own, debian], spec) == {"6379": own}
    assert units_by_port([debian], spec) == {}
    assert units_by_port([debian], None) == {"6379": debian}

"""Which lines of a replica's log show that a full sync has failed."""

from types import SimpleNamespace as Stub

from tests.unit.gate.gateworld import table

from redkeep.doctor.rules import resync


@table(("line", "has_failed"), [
    ("a network cut", "# MASTER timeout: no data nor PING received...", False),
    ("the same with Valkey", "# PRIMARY timeout: no data nor PING received...", False),
    ("a slow snapshot", "# Timeout receiving bulk data from MASTER... If the problem persists", True),
])  # fmt: skip
def test_the_timeout_of_a_link_is_no_failed_sync(line, has_failed):
    log = Stub(lines=["* MASTER <-> REPLICA sync: Finished with success", line])
    assert bool(resync._last_sync_error(Stub(log=log))) == has_failed

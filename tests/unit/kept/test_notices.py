"""Who gets a notice of lost writes, and what it says about the backups."""

from dataclasses import replace

from tests.unit.gate.gateworld import table

from redkeep.model.copies.kept import KeptCopy
from redkeep.model.copies.lossnotices import loss_notices, noticed_losses
from redkeep.model.deploymentfile.spec import Spec

COPY = KeptCopy("a", 1, "/kept/1", "rollback", since=100, until=130)


@table(("stored_until", "text"), [
    ("no backups", None, "This server has no file"),
    ("they end earlier", 99, "The backups end before"),
    ("they go on", 101, "redkeep backup list shows whether"),
])  # fmt: skip
def test_a_power_cut_promises_no_backup_and_says_how_the_notice_ends(stored_until, text):
    (notice,) = loss_notices([COPY, replace(COPY, host="b")], stored_until=stored_until)
    assert notice.files.startswith(text)
    assert notice.command == "redkeep kept dismiss a:1/1 b:1/1"


@table(("persistence", "eviction", "notices"), [
    ("a database", "rdb+aof", "noeviction", 1), ("only expiring keys are evicted", "rdb", "volatile-lru", 1),
    ("any key is evicted", "rdb+aof", "allkeys-lru", 0), ("nothing is stored", "none", "noeviction", 0),
])  # fmt: skip
def test_a_cache_gets_no_notice(persistence, eviction, notices):
    spec = Spec.model_construct(persistence=persistence, eviction=eviction)
    assert len(noticed_losses([COPY], spec)) == notices

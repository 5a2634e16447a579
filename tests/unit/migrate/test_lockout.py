"""When a migration takes the right to write from applications, and what ``status`` and ``apply`` make of that."""

import subprocess
from dataclasses import replace
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock, Mock

from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.migrate.test_migrate_guards import MIGRATION

from redkeep.errors import NodeUnreachable, RefusedError
from redkeep.hostscripts import invocation
from redkeep.migrate.steps import lockout
from redkeep.model.engine.versions import Engine, Version
from redkeep.planning.hostfiles import acl, aclchanges
from redkeep.planning.migrate.facts import Facts
from redkeep.planning.migrate.texts import status_of

KEYS, OFF = RefusedError("keys"), NodeUnreachable("off")
CLOSE, OPEN = "close_files closed=True; close_server may_read=True", "close_files closed=False; open_server"


def sides_with(calls, role="primary", loading=0):
    calls.stub(lockout, "close_files close_server open_server check_empty")
    client = AsyncMock(**{"call.return_value": b"loading:%d" % loading})
    sides = Mock(new_primaries=AsyncMock(), warn=calls.function("warn"))
    sides.deployment.fleet = Fake(hosts={"a": None}, client=calls.coroutine("client", client, noted=False))
    sides.state.observed = Fake(facts={"a": None}, views={"a:1": Fake(role=role)} if role else {})
    sides.state.desired.servers = [Fake(name="a:1", host="a"), Fake(name="off:1", host="off")]
    return sides


@table(("empty", "expected"), [
    ("it stays empty", None, f"check_empty; {CLOSE}; check_empty"),
    ("applications use it", KEYS, "check_empty; RefusedError"),
    ("a write arrives before the lock-out", InTurn(None, KEYS), f"check_empty; {CLOSE}; check_empty; {OPEN}; RefusedError"),
])  # fmt: skip
async def test_the_deployment_is_empty_after_the_lock_out(empty, expected, monkeypatch):
    calls = Calls(monkeypatch, {"check_empty": empty})
    await calls.check(lockout.lock_out_if_empty(sides_with(calls)), expected)


@table(("role", "loading", "answers", "expected"), [
    ("it loads its file", "replica", 1, {}, "close_files"),
    ("a primary fails", "primary", 0, {"client": OFF}, "close_files; NodeUnreachable"),
    ("a replica fails", "replica", 0, {"client": OFF}, "close_files; warn"),
    ("it does not run", "", 0, {"client": OFF}, "close_files"),
    ("it has started meanwhile", "", 0, {}, CLOSE),
])  # fmt: skip
async def test_no_primary_stays_open(role, loading, answers, expected, monkeypatch):
    calls = Calls(monkeypatch, answers)
    await calls.check(lockout.lock_out(sides_with(calls, role, loading)), expected)


@table(("phase", "locked_out", "healthy", "text"), [
    ("closed", "following", (True, True), True, "refuses their writes until"),
    ("one user is open", "following", (True, False), False, "accepts writes, which"),
    ("open after the cutover", "moved", (False, False), True, "is the primary"),
    ("still closed", "moved", (True, False), False, "still refuses"),
])  # fmt: skip
def test_status_says_whether_a_copy_accepts_writes(phase, locked_out, healthy, text):
    facts = Facts(replace(MIGRATION, copied=True, phase=phase), locked_out=locked_out)
    status = status_of(facts, running=False)
    assert (status.healthy, text in status.text) == (healthy, True), status.text


USERS = (
    "user default reset on nopass ~* +@all",
    f"user shop reset on #00 {acl.ACCOUNT_MARK}00 ~shop:* +@all",
    f"user former reset off #00 {acl.ACCOUNT_MARK}00 ~* +@all",
    "user redkeep reset on #00 ~* +@all",
    "user replication/2 reset on #00 ~* +@all",
    "user watch reset on #00 ~redkeep:probe* +setrange",
    "user exporter on #00 resetchannels -@all +info",
    "user worker on #00 ~a:* resetchannels +@all",
    "user mixed on nopass resetchannels -@all (%W~a:* resetchannels -@all +set)",
)


def test_apply_writes_the_same_closed_file_as_the_script(tmp_path):
    (file := tmp_path / "6379/conf/users.acl").parent.mkdir(parents=True)
    file.write_text(acl.aclfile(USERS))
    for closed in (True, False):
        marks = {"MARK": acl.CLOSED_MARK, "ACCOUNT": acl.ACCOUNT_MARK, "OWN": acl.OWN_WITH_KEYS}
        script = invocation("nodes/closeusers", BASE=str(tmp_path), CLOSED=closed, **marks)
        subprocess.run(["sh", "-c", script], check=True)
        assert file.read_text() == acl.aclfile(USERS, closed=closed)
        assert file.read_text().count(acl.CLOSED_MARK) == 4 * closed


WORKER, MIXED = USERS[-2:]


def stored(rules):
    return acl.CLOSED + rules.encode().hex()


@table(("listed", "expected"), [
    ("closed while it runs", f"user worker on #00 {stored('~a:* +@all')} %R~a:* resetchannels +@all -@write", WORKER),
    ("started from the closed file", f"user worker off #00 {acl.CLOSED_MARK} ~a:* resetchannels +@all", WORKER),
    ("both", f"user mixed off {acl.CLOSED_MARK} {stored(MIXED[MIXED.index('-@all') :])} resetchannels -@all", MIXED),
    ("in the file", f"{MIXED} off {acl.CLOSED_MARK}", MIXED),
])  # fmt: skip
def test_apply_gives_a_hand_made_user_its_rights_back(listed, expected):
    engine = Engine("valkey", Version(9, 1))
    (wanted,) = aclchanges.unmanaged_users([listed])
    assert not aclchanges.acl_changes([wanted], [expected], engine)
    (change,) = aclchanges.acl_changes([wanted], [listed], engine)
    assert change.split()[1:3] == ["reset", "on"]


def test_the_end_of_a_lock_out_takes_no_right_away():
    listed = f"user default on nopass {stored('~* +@all')} %R~* +@all -@write"
    assert not aclchanges.revoked_rights("default", USERS, [listed], Engine("valkey", Version(9, 1)))


@table(("locked_out", "listed", "expected"), [
    ("it stays closed", True, f"user default on nopass {acl.CLOSED}00 +@all -@write", []),
    ("it was opened by hand", True, USERS[0], [f"default reset on nopass ~* +@all off {acl.CLOSED_MARK}"]),
    ("after the migration", False, f"user default on nopass {acl.CLOSED}00", ["default reset on nopass ~* +@all"]),
])  # fmt: skip
def test_apply_keeps_the_users_of_a_copy_closed(locked_out, listed, expected):
    node = Fake(acl=USERS[:1], locked_out=locked_out)
    assert list(aclchanges.user_changes(node, [listed], Engine("valkey", Version(9, 1)))) == expected

"""What Redkeep adds to an SFTP store and takes back, and when a store counts as empty."""

from contextlib import asynccontextmanager
from types import SimpleNamespace as Stub

from tests.bash import call
from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table

from redkeep.backup.sftp import installing, leaving
from redkeep.errors import CommandFailed, HostError
from redkeep.model.deploymentfile.load import load

STORE = "sftp:me@nas:/srv/backups"
OWN, LOGIN, STRANGER = (Stub(user=name) for name in ("redkeep-shop", "me", "someone"))


@table(("to", "key", "is_last", "answer", "expected", "stays"), [
    ("the last hosts", STORE, OWN, True, None, "withdraw redkeep-shop", "backups owner"),
    ("other hosts need the key", STORE, OWN, False, None, "", "backups owner line"),
    ("only the second host has it", STORE, InTurn(None, OWN), True, None, "withdraw redkeep-shop", "backups owner"),
    ("the owner's own user", STORE, LOGIN, True, None, "withdraw me", "backups"),
    ("a user that the login cannot change", STORE, STRANGER, True, None, "withdraw someone", "backups line"),
    ("the store is off", STORE, OWN, True, HostError("off"), "withdraw redkeep-shop", "backups owner line"),
    ("no key was installed", STORE, None, True, None, "", "backups"),
    ("another kind of store", "/srv/backups", OWN, True, None, "", ""),
])  # fmt: skip
async def test_only_the_last_hosts_withdraw_the_key(monkeypatch, to, key, is_last, answer, expected, stays):
    calls = Calls(monkeypatch)

    @asynccontextmanager
    async def owner_login(*_):
        yield Stub(withdraw=calls.coroutine("withdraw", answer), own_user=OWN.user, login=LOGIN.user)

    monkeypatch.setattr(leaving, "owner_login", owner_login)
    calls.skip(leaving, read_key=key, own_user=OWN.user, key_comment="shop", keys_file="authorized_keys")
    spec = load(
        f"name: shop\nmode: standalone\nhosts: [{{name: h1, ssh: root@10.0.0.1}}]\nbackup: {{to: '{to}'}}\n"
    )
    deployment = Stub(spec=spec, layout=None, fleet=Stub(hosts={"h1": None, "h2": None}))
    left = await calls.check(leaving.leave_store(deployment, ["h1", "h2"], is_last), expected)
    said = " ".join(left.get("nas", ()))
    assert [word for word in ("backups", "owner", "line") if f" {word}" in said] == stays.split()


@table(("folder", "key", "has_config", "status", "is_empty"), [
    ("its disk is not mounted", "", "nas", True, 3, False),
    ("a folder below the top", "chains", "nas", True, 3, True),
    ("before apply has made the top folder", "", "nas", False, 3, True),
    ("on the operator's computer", "", "", True, 3, True),
    ("another failure", "chains", "nas", True, 1, False),
])  # fmt: skip
def test_a_missing_folder_is_no_empty_store_once_apply_has_made_it(
    tmp_path, folder, key, has_config, status, is_empty
):
    (tmp_path / "backup" / key).mkdir(parents=True)
    if has_config:
        (tmp_path / "backup" / key / "config").touch()
    code = f'store() {{ return {status}; }}; store_failed() {{ exit 9; }}; list_objects "$1"'
    assert call("backup", code, folder, folder=tmp_path, BASE=tmp_path, SFTP_KEY=key) == (
        0 if is_empty else 9,
        "",
    )


@table(("cause", "expected"), [
    ("all work", "", ""),
    ("one host finds the folder gone", InTurn("", "gone"), "RefusedError the folder of the backups is gone"),
])  # fmt: skip
async def test_apply_makes_no_new_folder_in_place_of_an_unmounted_one(monkeypatch, cause, expected):
    calls = Calls(monkeypatch)
    trials = InTurn(*(Stub(cause=each) for each in cause or [""]))
    calls.skip(installing, server_hosts=["h1", "h2"], try_login=trials)
    address = Stub(host="nas", folder=lambda name: f"/srv/{name}")
    await calls.check(installing.try_all(Stub(spec=Stub(name="shop")), None, address, writes=True), expected)


def failed(status):
    return CommandFailed("failed", status=status, output="useradd: failure")


@table(("agrees", "authorized", "expected"), [
    ("a user of its own", True, [], "ask; authorize redkeep-shop"),
    ("declined", False, [], "ask; Declined"),
    ("a full disk gives the key no more rights", True, failed(1), "ask; authorize redkeep-shop; CommandFailed"),
    ("the owner's user needs a second yes", InTurn(True, False), failed(73), "ask; authorize redkeep-shop; ask; Declined"),
])  # fmt: skip
async def test_the_key_gets_the_owners_user_only_if_there_can_be_no_other(
    monkeypatch, agrees, authorized, expected
):
    calls = Calls(monkeypatch)
    calls.skip(installing, data_host_warning="", what_is_added="a key", keys_file="authorized_keys")
    calls.skip(installing.Installation, "_give_new _report")
    machine = Stub(
        look=calls.coroutine("look", Stub(obstacle=""), noted=False),
        prepare_for_login=calls.coroutine("prepare", noted=False),
        authorize=calls.coroutine("authorize", authorized),
        new_key=lambda: (b"key", "line"), own_user=OWN.user, login=LOGIN.user, fingerprint="",
    )  # fmt: skip
    work = installing.Installation(None, None, Stub(host="nas"), calls.coroutine("ask", agrees), calls.emit)
    await calls.check(work._install(machine), expected)

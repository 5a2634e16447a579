"""The lines of the ACL file, and their comparison with ACL LIST. tests/live/accounts/test_acl_live.py uses real servers."""

from __future__ import annotations

import hashlib
from dataclasses import replace

import pytest

from redkeep.model.deploymentfile.spec import Mode
from redkeep.model.engine.versions import Engine, Version
from redkeep.planning.hostfiles.acl import Secrets, aclfile, sentinel_users, server_users
from redkeep.planning.hostfiles.aclchanges import acl_changes, unmanaged_users

SECRETS = Secrets("app-pw", "admin-pw", "replication-pw", "sentinel-pw", "gate-pw", "watch-pw")
REDIS_60, REDIS_62 = Engine("redis", Version(6, 0, 20)), Engine("redis", Version(6, 2, 14))
REDIS_70, REDIS_80 = Engine("redis", Version(7, 0, 15)), Engine("redis", Version(8, 0, 2))
VALKEY_81, VALKEY_91 = Engine("valkey", Version(8, 1, 1)), Engine("valkey", Version(9, 1, 2))
ENGINES = (REDIS_60, REDIS_62, REDIS_70, REDIS_80, VALKEY_81, VALKEY_91)


def users(engine: Engine, *, mode: Mode = "standalone", secrets: Secrets = SECRETS) -> dict[str, list[str]]:
    lines = server_users(engine, secrets, mode=mode, gate_rules="+ping +info")
    return {line.split()[1]: line.split() for line in lines}


def digest(password: str) -> str:
    return "#" + hashlib.sha256(password.encode()).hexdigest()


@pytest.mark.parametrize("engine", ENGINES, ids=str)
def test_every_line_resets_its_user_and_has_no_clear_text_password(engine: Engine) -> None:
    for lines in (
        server_users(engine, SECRETS, mode="cluster", gate_rules="+ping"),
        sentinel_users(engine, SECRETS, gate_rules="+ping"),
    ):
        for line in lines:
            assert line.split()[0] == "user"
            assert line.split()[2:4] == ["reset", "on"]
        assert "-pw" not in aclfile(lines)


def test_old_and_new_password_hashes_are_listed_during_a_rotation() -> None:
    rotating = replace(SECRETS, previous={"app": "old-pw", "admin": "admin-pw"})
    by_name = users(REDIS_70, secrets=rotating)
    assert by_name["default"][4:6] == [digest("app-pw"), digest("old-pw")]
    assert by_name["redkeep"].count(digest("admin-pw")) == 1


def test_without_authentication_only_the_application_needs_no_password() -> None:
    by_name = users(VALKEY_91, secrets=replace(SECRETS, app=None))
    assert [name for name, words in by_name.items() if "nopass" in words] == ["default"]


def test_channel_rules_are_written_only_if_the_engine_supports_them() -> None:
    assert not any(word in ("&*", "resetchannels") for words in users(REDIS_60).values() for word in words)
    assert "&*" in users(REDIS_62)["default"]
    assert "resetchannels" in users(REDIS_62)["replication"]


def test_slot_migration_of_valkey_9_needs_all_rights() -> None:
    assert users(VALKEY_91, mode="cluster")["replication"][-3:] == ["~*", "&*", "+@all"]
    other_cases: tuple[tuple[Engine, Mode], ...] = (
        (VALKEY_91, "standalone"),
        (VALKEY_81, "cluster"),
        (REDIS_80, "cluster"),
    )
    for engine, mode in other_cases:
        assert users(engine, mode=mode)["replication"][-4:] == ["+psync", "+sync", "+replconf", "+ping"]


def test_a_sentinel_of_redis_6_0_has_no_users() -> None:
    assert sentinel_users(REDIS_60, SECRETS, gate_rules="+ping") == ()


def test_only_valkey_sentinels_allow_get_primary_addr_by_name() -> None:
    assert "get-primary-addr-by-name" not in aclfile(sentinel_users(REDIS_80, SECRETS, gate_rules="+ping"))
    assert "get-primary-addr-by-name" in aclfile(sentinel_users(VALKEY_81, SECRETS, gate_rules="+ping"))


def test_repr_of_secrets_has_no_passwords() -> None:
    assert "pw" not in repr(replace(SECRETS, previous={"app": "old-pw"}))


HASH = digest("x")


@pytest.mark.parametrize(
    ("wanted", "listed"),
    [
        (f"user a reset on {HASH} ~* &* +@all", f"user a on sanitize-payload {HASH} ~* &* +@all"),
        (f"user a reset on {HASH} ~* &* +@all", f"user a on sanitize-payload {HASH} ~* &* alldbs +@all"),
        (
            f"user a reset on {HASH} resetchannels +ping +get",
            f"user a on {HASH} resetchannels -@all +get +ping",
        ),
        (f"user a reset on {HASH} ~* +@all -@admin -keys", f"user a on {HASH} ~* +@all -@admin -keys"),
        (f"user a reset on {HASH} allkeys +@all", f"user a on {HASH} ~* +@all"),
        # in the next two pairs, the listed line is real output of Sentinels of Redis 6.2.14 and 7.0.15
        (
            f"user a on {HASH} &* +ping +hello +auth +publish +client|setname +sentinel|is-master-down-by-addr",
            f"user a on {HASH} &* -@all +@fast -role +sentinel|is-master-down-by-addr +client|setname",
        ),
        (
            f"user a on {HASH} &* +role +ping +hello +auth +command +client|id +subscribe +unsubscribe +psubscribe "
            "+punsubscribe +sentinel|master",
            f"user a on {HASH} &* -@all +@read +@pubsub +@connection -publish +sentinel|master -client +client|id",
        ),
    ],
)
def test_equivalent_rules_do_not_differ(wanted: str, listed: str) -> None:
    assert not acl_changes([wanted], [listed], REDIS_70)


@pytest.mark.parametrize(
    "listed",
    [
        f"user a off {HASH} ~k &* +@all -@admin",
        f"user a on {digest('y')} ~k &* +@all -@admin",
        f"user a on {HASH} {digest('y')} ~k &* +@all -@admin",
        f"user a on nopass {HASH} ~k &* +@all -@admin",
        f"user a on {HASH} ~* &* +@all -@admin",
        f"user a on {HASH} ~k resetchannels +@all -@admin",
        f"user a on {HASH} ~k &* +@all",
        f"user a on {HASH} ~k &* +@all -@admin +config",
        f"user a on {HASH} ~k &* -@admin +@all",
        f"user a on {HASH} ~k &* +@all -@admin (~* +@all)",
    ],
)
def test_different_rights_are_a_change(listed: str) -> None:
    assert acl_changes([f"user a reset on {HASH} ~k &* +@all -@admin"], [listed], REDIS_70)


def test_changes_list_only_missing_or_differing_users() -> None:
    wanted = (f"user a reset on {HASH} +get", f"user b reset on {HASH} +get", f"user c reset on {HASH} +get")
    listed = (f"user a on {HASH} -@all +get", f"user b on {HASH} -@all +set", "user z on nopass +@all")
    assert acl_changes(wanted, listed, REDIS_70) == (f"b reset on {HASH} +get", f"c reset on {HASH} +get")
    assert not acl_changes(wanted, wanted, REDIS_70)


def test_unmanaged_users_keep_their_saved_line_if_it_is_equivalent() -> None:
    """Up to Redis 7.0 a server prints single commands in another order after each start."""
    listed = ("user default on nopass +@all", "user exporter on #1 -@all +info +ping", "user b on #2 +get")
    saved = ("user exporter on #1 -@all +ping +info", "user b on #2 +set")
    assert unmanaged_users(listed, saved) == (listed[2], saved[0])

"""Accounts stay confined on the versions that check the rights of some commands wrongly."""

from __future__ import annotations

from contextlib import closing, contextmanager

import pytest

from redkeep.model.deploymentfile.load import load
from redkeep.planning.hostfiles import acl
from redkeep.planning.hostfiles.accountacl import account_users
from tests.histories.resp import Connection, Login
from tests.live.accounts.test_account_confinement import SECRET, Stage, attempts, in_script, replies_to
from tests.live.everykind.engines import VALKEY, Build
from tests.live.servers import running
from tests.live.site import Site
from tests.releases.released import WITH_UPDATE, Released

ACROSS_DATABASES = """COPY own:string other:string REPLACE DB 0|COPY own:string new DB 1 DB 0|COPY other:string new DB 1
COPY other:string new|MOVE other:string 1|MOVE own:string 0|SWAPDB 0 1|SWAPDB 1 0|FLUSHALL|FLUSHDB|GET other:string
MIGRATE 127.0.0.1 PORT own:string 0 100|SORT other:names BY nosort GET other:*"""
BODY = "redis.pcall('SELECT', 0) return redis.pcall(unpack(ARGV))"


@contextmanager
def serving(build, folder, account):
    """A server with the account ``shop``, and a function that runs its arguments after SELECT 0."""
    engine, spec = (
        build.binary.engine,
        load(f"mode: standalone\nhosts: [local]\naccounts: {{shop: {account}}}"),
    )
    secrets = acl.Secrets(*["admin"] * len(acl.ROLES), accounts={"shop": "pw"})
    users = acl.server_users(engine, secrets, mode="standalone", gate_rules="+ping")
    (folder / "acl").write_text(acl.aclfile([*users, *account_users(spec, engine, secrets, sentinel=False)]))
    with (
        running(build.binary, folder, f"aclfile {folder}/acl\nrdbcompression no\n") as server,
        closing(Connection(("127.0.0.1", server.port), Login("admin", "redkeep"), 60)) as admin,
    ):
        library = f"#!lua name=shared\nredis.register_function('run', function(KEYS, ARGV) {BODY} end)"
        admin.call("FUNCTION", "LOAD", library)
        yield Stage(server.port, admin, engine)


def as_shop(port, commands, password="pw"):
    """A new connection is in database 0, whatever its user may use."""
    with closing(Connection(("127.0.0.1", port), Login(password, "shop"), 60)) as connection:
        return replies_to(connection, commands)


def reaches_other_keys(stage, commands, database):
    stage.admin.call("FLUSHALL")
    stage.fill("own", "1", database)
    stage.fill("other", SECRET)
    before = stage.dump("*")
    replies = as_shop(stage.port, commands)
    return SECRET in repr([replies, stage.dump("*", 1)]) or stage.dump("*") != before


@pytest.mark.safety
@pytest.mark.parametrize("account", ["{database: 1}", "{database: 1, allow: [copy, move]}"])
def test_no_command_reaches_another_database(tmp_path, account):
    with serving(VALKEY, tmp_path, account) as stage:
        tried = {name: list(attempts(name, ["string", "hash"])) for name in stage.commands()}
        for line in ACROSS_DATABASES.replace("PORT", str(stage.port)).replace("\n", "|").split("|"):
            words = line.split()
            ways = {
                "plain": [words],
                "transaction": [["MULTI"], ["SELECT", 0], words, ["EXEC"]],
                "discarded": [["MULTI"], ["SELECT", 1], ["DISCARD"], words],
                "script": [["EVAL", BODY, 0, *words]],
                "after a script": [["MULTI"], in_script(["SELECT", "1"]), words, ["EXEC"]],
                "function": [["FCALL", "run", 0, *words]],
            }
            for way, commands in ways.items():
                tried[f"{line}, {way}"] = commands
                tried[f"SELECT 1, {line}, {way}"] = [["SELECT", 1], *commands]
        assert not [title for title, commands in tried.items() if reaches_other_keys(stage, commands, 1)]
        assert as_shop(stage.port, [["SELECT", 1], ["GET", "own:string"]])[1] == "1"


@pytest.mark.parametrize(
    ("build", "account", "command"),
    [
        (VALKEY, '{keys: ["own:*", "b*"]}', "SORT own:list STORE by STORE other:list"),
        (VALKEY, '{keys: ["own:*"]}', "SORT own:list STORE own:a STORE by STORE other:list"),
        (VALKEY, '{keys: ["stream*"]}', "XREADGROUP NOACK GROUP g streams streams other:stream >"),
        (VALKEY, '{keys: ["own:*"]}', "XREADGROUP NOACK GROUP g streams streams other:stream >"),
        (VALKEY, '{keys: ["own:*"], read_only: true}', "HGETEX own:hash EXAT 1 FIELDS 1 f"),
        (Build("redis-7.0"), '{keys: ["own:*"]}', "SORT_RO other:list ALPHA"),
    ],
    ids=["sort", "sort-prefix", "xreadgroup", "xreadgroup-prefix", "hgetex", "sort_ro"],
)
def test_wrongly_checked_keys_are_out_of_reach(tmp_path, build, account, command):
    with serving(build, tmp_path, account) as stage:
        assert not reaches_other_keys(stage, [command.split()], 0)


@pytest.mark.safety
def test_apply_confines_an_account_that_0_3_0_made(tmp_path):
    site = Site(tmp_path, "standalone", 1, engine=VALKEY.binary)
    site.write(
        "replicas: 0\naccounts: {shop: {database: 1, password: {command: echo a-password-of-the-shop}}}\n"
    )

    def copies(key):
        commands = [["SELECT", 1], ["SET", "mine", 1], ["COPY", "mine", key, "REPLACE", "DB", 0]]
        as_shop(site.port, commands, "a-password-of-the-shop")
        return site.admin(site.port).exists(key)

    try:
        Released.like(site.run, WITH_UPDATE)("apply", "--yes").ok()
        assert copies("before")
        said = site.run("apply", "--yes", "--applications-ready").ok().transcript
        assert not copies("after")
        assert "loses these commands: COPY" in " ".join(said.split())
        (refused,) = [
            f for f in site.run("check", "--json").ok().json["findings"] if f["rule"] == "refused-command"
        ]
        assert "redkeep update" in refused["fix"]
    finally:
        site.destroy()

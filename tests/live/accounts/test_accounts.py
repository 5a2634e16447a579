"""Accounts through the command line, on real servers."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis

from redkeep.hosts.local import LocalHost
from redkeep.planning.hostfiles.acl import ACCOUNT_MARK
from redkeep.run.edits.checks import refused_account
from tests.cli import Redkeep
from tests.live.everykind.engines import BUILDS, DEBIAN, REDIS_6_2, VALKEY
from tests.live.servers import running, until
from tests.live.site import CLIENTS, NO_RETRY, Site

pytestmark = pytest.mark.live

ACCOUNTS = """\
accounts:
  shop:
    keys: ["shop:*", "商品：*", 'a"b(c)*']
  reports: {read_only: true, password: {env: REPORTS}}
"""
OFF = "application: {enabled: false}\n"
READY = ("--yes", "--applications-ready")


def site_with(folder: Path, mode: str, count: int, text: str, build=VALKEY) -> Iterator[Site]:
    site = Site(folder, mode, count, engine=build.binary)
    site.run.environment = {**site.run.environment, "REPORTS": 'r3ports "pw"'}
    site.write(text)
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


def password_of(site: Site, name: str) -> str:
    return site.run("url", "--account", name, "--reveal", "--json").ok().json["password"]


def login(port: int, name: str | None, password: str) -> redis.Redis:
    options = {
        "retry": NO_RETRY,
        "socket_timeout": 30,
        "single_connection_client": True,
        "decode_responses": True,
    }
    return redis.Redis(port=port, username=name, password=password, **options)


def run_settings(site: Site, account: str, code: str) -> str:
    """Runs the output of ``redkeep client redis-py`` as an application would."""
    text = site.run("client", "redis-py", "--account", account, "--reveal").ok().stdout
    program = f"{text}\nclient = connect()\n{code}"
    return subprocess.run(
        [sys.executable, "-c", program], check=True, stdout=subprocess.PIPE, text=True
    ).stdout


@pytest.fixture(scope="module", params=[VALKEY, REDIS_6_2], ids=str)
def site(request, tmp_path_factory) -> Iterator[Site]:
    yield from site_with(
        tmp_path_factory.mktemp("accounts"), "sentinel", 2, "replicas: 1\n" + ACCOUNTS, request.param
    )


@pytest.mark.quick("valkey-9.1")
def test_life_of_an_account(site: Site, tmp_path: Path) -> None:
    links, old = site.links(), password_of(site, "shop")
    plan = site.run("plan").ok().text
    assert "nothing to do" in plan
    assert "still sees the names of other keys, not their values: KEYS, SCAN" in plan
    assert run_settings(site, "shop", "client.set('商品：1', 'x'); print(client.get('商品：1'))") == "b'x'\n"
    assert site.run("cli", "--account", "reports", "GET", "商品：1").ok().stdout == "x\n"
    shop, reports = login(site.port, "shop", old), login(site.port, "reports", 'r3ports "pw"')
    assert shop.set('a"b(c)', 1)
    assert shop.publish("shop:news", "x") == 0
    for client, command in itertools.chain(
        itertools.product(
            [shop], ["GET other", "FLUSHALL", "PUBLISH __sentinel__:hello x", "PSUBSCRIBE shop:a*"]
        ),
        itertools.product([reports], ["SET shop:1 x", "PUBLISH news x"]),
    ):
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.execute_command(*command.split())
    findings = " ".join(f["evidence"] + f["fix"] for f in site.run("check", "--json").json["findings"])
    assert "PSUBSCRIBE needs its exact pattern" in findings
    assert "the account shop was denied FLUSHALL" in findings
    assert "the account shop was denied keys outside its patterns: other" in findings
    assert "shop" in [row["name"] for row in site.run("top", "--once", "--json").ok().json["accounts"]]

    # A second computer, which lacks the variable REPORTS, rotates the password.
    shutil.copy(site.run.file, tmp_path)
    second = Redkeep(tmp_path, environment={"HOME": str(site.run.folder)})
    assert "redkeep url --account shop --reveal" in second("rotate", "--account", "shop", "--yes").ok().text
    new = password_of(site, "shop")
    nodes = [*site.servers, *site.sentinels]
    assert new != old
    assert not any(site.refuses(each, user="shop", port=port) for port in nodes for each in (old, new))
    site.rotate("--finish")
    assert all(site.refuses(old, user="shop", port=port) for port in nodes)
    with pytest.raises(redis.ConnectionError):
        shop.ping()
    assert reports.ping()
    shop = login(site.port, "shop", new)
    assert shop.ping()
    site.run("rotate", "--account", "reports", "--yes").error(4, "comes from a source")

    # One account loses keys, the other is removed, and default is switched off.
    default = login(site.port, None, site.password())
    site.write("replicas: 1\n" + OFF + 'accounts: {shop: {keys: ["shop:*"], deny: [keys, "client|list"]}}\n')
    notices = " ".join(site.run("plan", "--json").ok().json["applications"])
    for words in ("reports is removed", "default is switched off", "shop loses the keys 商品：*", "KEYS"):
        assert words in notices
    assert site.run("apply", "--yes").status == 4
    site.run("apply", *READY).ok()
    assert shop.set("shop:1", "x")
    for closed in (default, reports):
        with pytest.raises(redis.ConnectionError):
            closed.ping()
    assert all(site.refuses(site.password(), port=port) for port in nodes)
    assert not any("reports" in site.admin(port).acl_users() for port in nodes)
    assert site.run("url", "--json").ok().json["user"] == "shop"
    assert site.run("status", "--json").ok().json["state"] == "ok"
    assert site.links() == links

    # A change by hand is undone.
    site.admin(site.port).execute_command("ACL", "SETUSER", "shop", "+flushall")
    assert "shop loses these commands: FLUSHALL" in site.run("apply", *READY).ok().stderr
    with pytest.raises(redis.exceptions.NoPermissionError):
        shop.flushall()


@pytest.mark.parametrize("site", [VALKEY], indirect=True, ids=str)
def test_redkeep_works_without_the_user_default(site: Site) -> None:
    site.write("replicas: 1\ndrills: allowed\n" + OFF + ACCOUNTS)
    site.run("apply", *READY).ok()
    old = password_of(site, "shop")
    site.rotate("all")
    site.rotate("--finish")
    assert site.refuses(old, user="shop")
    site.run("restart", "--yes").ok()
    site.run("drill", "primary-kill", "--client", "redis-py", "--yes").ok()
    site.run("switchover", "--restore", "--probe", "--yes").ok()
    site.run("watch", "--once").ok()
    assert [f for f in site.run("check", "--json").json["findings"] if f["severity"] == "error"] == []
    assert run_settings(site, "shop", "print(client.set('shop:1', 'x'))") == "True\n"
    site.write("replicas: 1\n")
    site.run("apply", *READY).ok()
    assert site.client().set("any", 1)
    assert not {"shop", "redkeep-test"} & set(site.admin(site.port).acl_users())


@pytest.mark.parametrize("build", [VALKEY, REDIS_6_2], ids=str)
def test_cluster_clients_keep_their_commands(build, tmp_path: Path) -> None:
    text = "replicas: 0\n" + OFF + 'accounts: {shop: {keys: "shop:*", deny: "@all", allow: [get, set]}}\n'
    for site in site_with(tmp_path, "cluster", 3, text, build):
        write = "print(all(client.set(f'shop:{i}', i) for i in range(50)))"
        assert run_settings(site, "shop", write) == "True\n"
        site.run(
            "reshard",
            "--from",
            f"local:{site.port}",
            "--to",
            f"local:{site.port + 1}",
            "--slots",
            "200",
            "--yes",
        ).ok()
        client = CLIENTS.RedisCluster(
            "127.0.0.1", site.port, username="shop", password=password_of(site, "shop")
        )
        assert [client.get(f"shop:{i}") for i in range(50)] == [b"%d" % i for i in range(50)]


def test_an_account_with_a_database(tmp_path: Path) -> None:
    for site in site_with(tmp_path, "sentinel", 2, "replicas: 1\naccounts: {cache: {database: 3}}\n"):
        assert run_settings(site, "cache", "client.flushdb(); print(client.set('k', 'x'))") == "True\n"
        url = site.run("url", "--account", "cache", "--reveal", "--json").json["primaries"][0]
        assert redis.from_url(url).get("k") == b"x"
        assert site.run("cli", "--account", "cache", "GET", "k").stdout == "x\n"
        assert list(site.admin(site.port).info("keyspace")) == ["db3"]
        assert site.apply() == []


OLD_USERS = """\
user shop on >shop-pw ~shop:* &shop:* +@all
user svc:reader on >reader-pw ~* +@read +ping
user mixed on >mixed-pw ~a:* %R~b:* +get +set (~c:* +del)
user first on >first-pw ~* -@all +select|0 +get +set
user scripts on >scripts-pw ~a:* +@read +eval
user setter on >setter-pw ~a:* +@all -@write +set
user open on nopass ~public:* +get
user replicator on >repl-pw +psync +replconf +ping
"""


def test_migrate_keeps_the_passwords_of_old_users(tmp_path: Path) -> None:
    with running(DEBIAN.binary, tmp_path / "old", OLD_USERS) as old:
        old.client().mset({"shop:1": "x", "a:1": "y", "b:1": "z"})
        source = f"redis://127.0.0.1:{old.port}"
        for site in site_with(tmp_path, "standalone", 1, ""):
            output = " ".join(site.run("migrate", source, "--write-settings").ok().stderr.split())
            for words in (
                "FLUSHALL",
                "lacks the rules %R~b:*",
                "selectors",
                "has no password",
                "for replication",
            ):
                assert words in output
            assert hashlib.sha256(b"shop-pw").hexdigest() in site.run.file.read_text()
            site.run("migrate", source, "--yes").error(4, "accounts", "redkeep apply")
            site.run("apply", *READY).ok()
            site.run("migrate", source, "--yes").ok()
            shop = login(site.port, "shop", "shop-pw")
            with pytest.raises(redis.ResponseError):
                shop.set("shop:2", "too early")
            site.run("migrate", "--cut-over", *READY).ok()
            until(lambda: login(site.port, "shop", "shop-pw").set("shop:2", "x"))  # noqa: B023
            reader, mixed = login(site.port, "svc:reader", "reader-pw"), login(site.port, "mixed", "mixed-pw")
            assert (reader.get("shop:2"), mixed.get("a:1")) == ("x", "y")
            first, scripts, setter = (login(site.port, n, f"{n}-pw") for n in ("first", "scripts", "setter"))
            assert scripts.eval("return redis.call('GET', KEYS[1])", 1, "a:1") == "y"
            assert setter.set("a:2", "x")
            for client, command in (
                *((reader, "SET a:1 x"), (mixed, "SET b:1 x"), (mixed, "DEL a:1"), (mixed, "SELECT 1")),
                *((first, "SELECT 1"), (scripts, "DEL a:1"), (setter, "HEXPIRE a:1 0 FIELDS 1 f")),
            ):
                with pytest.raises(redis.exceptions.NoPermissionError):
                    client.execute_command(*command.split())
            site.run("migrate", "--finish", *READY).ok()


@pytest.mark.parametrize("way", [[], ["--copy"]], ids=["replicated", "copied"])
def test_cut_over_names_users_that_were_added_after_the_first_step(tmp_path: Path, way: list[str]) -> None:
    with running(DEBIAN.binary, tmp_path / "old", "repl-diskless-sync-delay 0\n") as old:
        source = f"redis://127.0.0.1:{old.port}"
        for site in site_with(tmp_path, "standalone", 1, ""):
            site.run("migrate", source, *way, "--yes").ok()
            old.client().execute_command("ACL SETUSER late on >late-pw ~late:* +@all")
            late = login(old.port, "late", "late-pw")
            assert late.set("late:1", "x")
            site.run("migrate", "--cut-over", *READY).error(4, "late", f"redkeep migrate {source}")
            assert late.set("late:2", "x")

            assert "user late" in site.run("migrate", source, "--yes").ok().stderr
            old.client().execute_command("ACL SETUSER idle on >idle-pw ~idle:* +@all")
            assert "warning: user idle" in site.run("migrate", "--cut-over", *READY).ok().stderr
            site.run("migrate", "--finish", *READY).ok()


@pytest.mark.parametrize("build", BUILDS, ids=str)
def test_the_installed_server_reads_the_accounts_first(build) -> None:
    """No valid file has a command that these builds lack, so the test makes the lines."""
    host = LocalHost(sudo=False)
    good, bad = (f"user {name} reset on {ACCOUNT_MARK}{'0' * 32} +{name}" for name in ("get", "absent"))
    node = SimpleNamespace(
        files=(), acl=[good], command=[build.binary.path], host="local", engine=build.binary.engine
    )
    assert asyncio.run(refused_account(host, "", node)) is None
    node.acl.append(bad)
    problem = asyncio.run(refused_account(host, "", node))
    assert "Unknown command" in problem.what
    assert problem.path == ("accounts", "absent")


def test_init_from_writes_accounts(tmp_path: Path) -> None:
    with running(DEBIAN.binary, tmp_path / "old", OLD_USERS) as old:
        run = Redkeep(tmp_path)
        run("init", "--from", f"redis://127.0.0.1:{old.port}").ok()
    text = run.file.read_text()
    assert '  shop: {keys: ["shop:*"], channels: ["shop:*"], password_sha256: ["' in text
    assert '  "svc:reader": {read_only: true, keys: ["*"]' in text
    assert "# The user replicator cannot become an account, and stays as it is" in text


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('accounts: {a: {keys: ["x +@all"]}}', "not a valid pattern"),
        ('accounts: {a: {channels: ["x\\nuser b on nopass"]}}', "not a valid pattern"),
        ('accounts: {a: {keys: ["x\\u3000y"]}}', "not a valid pattern"),
        ('accounts: {"a on": {}}', "not a valid name"),
        ("accounts: {redkeep: {}}", "for itself"),
        ("accounts: {default: {}}", "application: {enabled: false}"),
        ("accounts: {a: {key: [x]}}", "did you mean keys?"),
        ("accounts: {a: {keys: [x], allow: [flushall]}}", "other applications' keys"),
        ("accounts: {a: {keys: [x], allow: [slowlog]}}", "other applications' keys"),
        ("accounts: {a: {read_only: true, allow: [del]}}", "read-only"),
        ("accounts: {a: {allow: [config]}}", "take over"),
        ("accounts: {a: {password: hunter2}}", "must not be written"),
        ("accounts: {a: {database: 16}}", "no database 16"),
        ('accounts: {a: {keys: ["*:*"]}}', "__sentinel__:hello"),
        (OFF, "no application can log in"),
    ],
)
@pytest.mark.quick
def test_bad_accounts_are_refused(text: str, words: str, tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    run.write(f"mode: sentinel\nhosts: [local]\n{text}\n")
    assert "hunter2" not in " ".join(run("plan").error(2, words))

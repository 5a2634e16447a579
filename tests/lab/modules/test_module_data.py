"""Data of modules in moves of hash slots, and in damaged files."""

import shlex
from functools import partial

import pytest
from redis.crc import key_slot

from tests.lab.site import eventually, unit
from tests.live.servers import until
from tests.modules import JSON, SEARCH, built

from .test_module_migration import SINGLE, deployed
from .test_modules_lab import COMMON, NODE, PACKAGE, first_problem, restart_with, send

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(600)]

CLUSTER = "mode: cluster\nreplicas: 0\n"
ENGINES = {"package": "source: package", "valkey": "flavor: valkey, source: bundled"}


@pytest.mark.parametrize("engine", ENGINES.values(), ids=ENGINES)
def test_a_fourth_shard_gets_keys_of_modules_under_writes(fresh_lab, tmp_path, engine):
    text = COMMON + CLUSTER + f"engine: {{{engine}}}\nmodules: [json]\n"
    site = deployed(lab := fresh_lab(["a11"]), tmp_path, text, {JSON: None})
    send(site, "NOTE.LABEL first", "a11:6379")
    values = {f"note:{number}": "0" for number in range(300)} | {"{a}large": "x" * 20_000_000}
    with lab.inside("cli"), site.client() as client:
        for key, value in values.items():
            client.execute_command("NOTE.SET", key, value)
        site.write(text + "shards: 4")
        assert "stays on its shard" in site.run("plan").ok().text
        with lab.popen(site.run.argv("apply", "--yes"), cwd=tmp_path, env=site.run.variables()) as apply:

            def write():
                for key in (f"note:{len(values) % 300}", f"new:{len(values)}"):
                    # redis-py fails at an ASK that names a node without hash slots.
                    eventually(partial(client.execute_command, "NOTE.SET", key, value := str(len(values))))
                    values[key] = value
                return apply.poll() is not None

            until(write, seconds=280)
        assert apply.returncode == 0
        assert send(site, "EXISTS {a}large", "a11:6382")

        # A move that was interrupted with the key on both sides.
        source, target, slot = site.admin("a11:6382"), site.admin("a11:6379"), key_slot(b"a")
        target.execute_command(
            "CLUSTER", "SETSLOT", slot, "IMPORTING", source.execute_command("CLUSTER", "MYID")
        )
        source.execute_command(
            "CLUSTER", "SETSLOT", slot, "MIGRATING", target.execute_command("CLUSTER", "MYID")
        )
        target.execute_command("ASKING")
        target.execute_command("NOTE.SET", "{a}large", "stale")
        assert site.run("reshard", "--yes", "--json").ok().json["both_sides"]["keys"] == 1
        assert [
            key for key, value in values.items() if client.execute_command("NOTE.GET", key) != value
        ] == []
    assert send(site, "NOTE.LABELED", "a11:6379") == "first"
    site.write(text)
    site.run("apply", "--yes").error(4, "cannot be removed", "shards: 4")
    assert site.status()["state"] == "ok"


def test_a_server_becomes_a_cluster_that_grows_and_shrinks(fresh_lab, tmp_path):
    site = deployed(fresh_lab(["a11"]), tmp_path, SINGLE + "modules: [json]", {JSON: built("json")})
    send(site, "JSON.SET a 1")
    for shards in (1, 4, 3):
        site.write(PACKAGE + CLUSTER + f"modules: [json]\nshards: {shards}")
        site.apply("--applications-ready")
    site.trust_keys()
    assert send(site, "JSON.GET a") == "1"


def test_modules_that_were_loaded_by_hand_stop_moves(fresh_lab, tmp_path):
    site = deployed(fresh_lab(["a11"]), tmp_path, PACKAGE + CLUSTER, {SEARCH: None})
    move = ("reshard", "--empty", "a11:6379", "--yes", "--json")
    for port in (6379, 6380, 6381):
        edit = f"echo loadmodule {SEARCH} >>{NODE}/../{port}/data/node.conf"
        site.lab.exec("a11", f"systemctl stop {unit(port)} && {edit} && systemctl start {unit(port)}")
        if port == 6379:
            site.run(*move).error(4, "lacks the module ft")
    site.wait_ok(60)
    send(site, "FT.CREATE {b} SCHEMA title TEXT", "a11:6379")
    site.run(*move).error(4, "idx:{b}")
    site.write(PACKAGE + CLUSTER + "shards: 4")
    site.run("apply", "--yes").error(4, "a11:6382 lacks the module ft")


def test_salvage_keeps_the_data_of_modules_and_kept_names_it(fresh_lab, tmp_path):
    text = SINGLE + "persistence: aof\nmodules: [json]"
    site, node = deployed(fresh_lab(["a11"]), tmp_path, text, {JSON: None}), "a11:6379"
    for command in ("NOTE.SET base 1", "NOTE.LABEL first", "BGREWRITEAOF"):
        send(site, command, node)
    until(lambda: not send(site, "INFO")["aof_rewrite_in_progress"])
    file = "data/appendonlydir/*.incr.aof"
    for damage in ("s/^note.set/NOTE.SXT/", "s/^note.set/too long a name/"):
        send(site, "NOTE.SET before 1")
        with site.lab.inside("cli"), site.client() as client:
            client.pipeline().set("plain", 1).execute_command("note.set", "after", 1).execute()
        restart_with(site, "a11", f"sed -i '{damage}' {file}")
        assert "salvage" in first_problem(site, "load-failed")
        assert "module is missing" not in site.run("check").text
        assert site.run("salvage", node, "--yes", "--json").ok().json["keys"] == 2
        assert (send(site, "NOTE.GET before"), send(site, "NOTE.LABELED")) == ("1", "first")

    restore = ("kept", "restore", "--all", "--all-keys", "--yes")
    (refused := site.run(*restore)).error(4, "NOTE.SET")
    assert send(site, "GET plain") is None
    result = site.run(*shlex.split(refused.stderr.rpartition("redkeep ")[2]), "--yes")
    assert (result.status, send(site, "GET plain")) == (1, "1"), result.transcript
    assert all(part in result.text for part in ("note----- (1)", "NOTE.SET", "outside keys", "base, before"))
    assert "dismiss" not in result.text
    send(site, "NOTE.SET plain 2")
    copy = site.run("kept", "--json").json["copies"][0]["id"]
    site.run("kept", "restore", copy, "--keys=*", "--all-keys", "--replace", "--yes").error(
        4, "value of a module"
    )

    behind_hole = r"\0\0\0\0*3\r\n$8\r\nNOTE.SET\r\n$4\r\nlate\r\n$1\r\n1\r\n"
    restart_with(site, "a11", f"printf '{behind_hole}' | tee -a {file}")
    assert eventually(lambda: send(site, "NOTE.GET late"), 40) == "1"

    restart_with(site, "a11", f"sed -i s/^NOTE.SET/NOTE.SXT/ {file}")
    first_problem(site, "load-failed")
    site.run("salvage", node, "--yes").error(4, "several times")
    restart_with(site, "a11", ": >conf/modules.conf && sed -i 's/ -note.tune//' conf/users.acl")
    first_problem(site, "module-missing")
    site.run("salvage", node, "--yes").error(4, "module is missing")

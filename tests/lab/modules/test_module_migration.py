"""``migrate`` from servers with modules."""

import pytest
from redis import Redis

from tests.lab.site import Site, eventually
from tests.modules import BLOOM, JSON, SEARCH, built, install

from .test_modules_lab import HOSTS, PACKAGE, SENTINEL, send

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(600)]

SINGLE = PACKAGE + "mode: standalone\nreplicas: 0\n"
URL = "redis://:old@10.77.0.11:7000"


def start_old(lab, *modules, program="redis-server"):
    """Returns a function that sends a command to a hand-made server."""
    lines = ["port 7000", "requirepass old", "daemonize yes", "enable-module-command yes", "logfile old.log"]
    text = "\n".join([*lines, "repl-diskless-sync-delay 0", *(f"loadmodule {path}" for path in modules)])
    lab.exec("a11", f"cd /tmp && echo '{text}' >old.conf && {program} /tmp/old.conf", user="ops")

    def old(command):
        with (
            lab.inside("cli"),
            Redis(lab["a11"].public, 7000, password="old", decode_responses=True) as client,
        ):
            return client.execute_command(*command.split())

    eventually(lambda: old("PING"), 20)
    return old


def deployed(lab, folder, text, files):
    for path, content in files.items():
        install(lab, path, content)
    site = Site.at(lab, folder)
    site.write(text)
    site.apply()
    return site


def migrate(site, *words):
    return site.run("migrate", *words, "--yes", "--applications-ready", "--json")


def test_replication_carries_keys_and_indexes_in_both_directions(fresh_lab, tmp_path):
    site = deployed(
        fresh_lab(HOSTS), tmp_path, SENTINEL + "modules: [json, search]", {JSON: None, SEARCH: None}
    )
    old = start_old(site.lab, JSON, SEARCH)
    for command in (
        "NOTE.SET a 1",
        "NOTE.LABEL first",
        "FT.CREATE books SCHEMA title TEXT year NUMERIC kind TAG",
    ):
        old(command)
    for number in range(50):
        old(f"FT.ADD books book:{number} 1 FIELDS title hello year {number % 7} kind k{number}")
    started = migrate(site, URL).ok().json
    assert (started["copied"], started["different"]) == (False, 0)
    assert "lacks commands" not in str(started["warnings"])
    migrate(site, URL, "--copy").error(4, "idx:books")
    assert migrate(site, "--cut-over").ok().json["way_back"]
    assert send(site, "NOTE.LABELED", "a11:6379") == "first"
    for command in ("NOTE.SET a 2", "NOTE.LABEL second", "FT.ADD books late 1 FIELDS title hello"):
        send(site, command, "a11:6379")
    migrate(site, "--back").ok()
    assert (old("NOTE.GET a"), old("NOTE.LABELED")) == ("2", "second")
    for option in ("--cut-over", "--finish"):
        migrate(site, option).ok()
    site.wait_ok(60)
    for node in (None, "a13:6379"):
        assert (send(site, "FT.SEARCH books hello", node)[0], send(site, "NOTE.LABELED", node)) == (
            51,
            "second",
        )


def test_no_server_replicates_from_one_with_more_modules(fresh_lab, tmp_path):
    files = {JSON: None, BLOOM: built("more"), SEARCH: None, "/opt/newer.so": built(version=2)}
    site = deployed(fresh_lab(["a11"]), tmp_path, SINGLE, files)
    old = start_old(site.lab, JSON)
    old("NOTE.LABEL first")
    migrate(site, URL).error(4, "outside keys", "modules: [json]")
    site.write(SINGLE + "modules: [json, bloom]")
    site.apply()
    assert not migrate(site, URL).ok().json["copied"]
    assert not migrate(site, "--cut-over").ok().json["way_back"]
    send(site, "MORE.SET b 1")
    migrate(site, "--back").error(4, "lacks these modules")
    assert old("INFO")["unexpected_error_replies"] == 0
    migrate(site, "--finish").ok()
    assert send(site, "NOTE.LABELED") == "first"

    send(site, "FLUSHALL")
    site.lab.exec("a11", "redis-cli -p 7000 -a old SHUTDOWN NOSAVE")
    old = start_old(site.lab)
    migrate(site, URL).ok()
    old("MODULE LOAD /opt/newer.so")
    migrate(site, "--cut-over").error(4, "older version", "note 2")
    migrate(site, "--cancel").ok()
    migrate(site, URL).error(4, "older version")


def test_a_copy_leaves_behind_only_what_was_accepted(fresh_lab, tmp_path):
    files = {JSON: built("json"), BLOOM: None, SEARCH: None}
    site = deployed(fresh_lab(["a11"]), tmp_path, SINGLE + "modules: [json]", files)
    old = start_old(site.lab, JSON, SEARCH)
    old("JSON.SET a 1")
    assert migrate(site, URL).ok().json["copied"]
    old("FT.CREATE books SCHEMA title TEXT")
    migrate(site, "--cut-over").error(4, "idx:books", "modules: [json, search]")
    for command in ("FT.DROP books", "JSON.SET a 2", f"MODULE LOAD {BLOOM}"):
        old(command)
    migrate(site, "--cut-over", "--accept-loss").error(4, "the module note")
    migrate(site, URL, "--copy", "--accept-loss").ok()
    assert "does not carry" in migrate(site, "--cut-over").ok().transcript
    assert send(site, "JSON.GET a") == "2"

"""Backups and restores carry the keys of modules and their data outside keys, or refuse before any change."""

import time
from contextlib import contextmanager

import pytest

from redkeep.keys.datafiles.content import local_file
from redkeep.keys.datafiles.rdb import read_rdb
from redkeep.model.typed.sizes import iso_time
from tests.lab.site import NAME, Site, eventually
from tests.modules import JSON, SEARCH, built, install

from .test_modules_lab import HOSTS, PACKAGE, SENTINEL, send

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(900)]

BASE, SHARED = f"/var/lib/redkeep/{NAME}", "/mnt/backups"
MANUAL, HOURLY = f"backup: {{to: {SHARED}}}\n", f"backup: {{to: {SHARED}, every: 1h}}\n"
SINGLE = PACKAGE + "mode: standalone\n"
NOTES, BOTH = "modules: [json]\n", "modules: [json, search]\n"


def deployed(lab, folder, text, hosts):
    site = Site.at(lab, folder)
    site.write(text, only=hosts)
    site.apply()
    return site


def write(site, text):
    eventually(lambda: send(site, f"NOTE.SET note {text}"), 30)
    send(site, f"NOTE.LABEL {text}")


def read(site, node=None):
    return {eventually(lambda: send(site, "NOTE.GET note", node), 30), send(site, "NOTE.LABELED", node)}


def back_up(site):
    return site.run("backup", "now", "--json").ok().json


def restore(site, *words):
    return site.run("restore", *map(str, words), "--yes", "--json").ok().json


def refusal(site, *words):
    result = site.run(*map(str, words))
    result.error(4)
    return " ".join(result.stderr.split())


def stored_second(site, hosts):
    """Returns the present second, when the store has its writes."""
    second = int(time.time()) + 1
    time.sleep(5)
    for host in hosts:
        eventually(lambda host=host: site.lab.exec(host, f"{BASE}/bin/backup writes"), 30)
    return iso_time(second)


@contextmanager
def little_memory(lab, host, mib=129):
    """The default is enough for a snapshot, and too little for a temporary server."""
    kib = mib << 10
    lab.exec(host, f"sed 's/^MemAvailable:.*/MemAvailable: {kib} kB/' /proc/meminfo >/opt/meminfo")
    lab.exec(host, "mount --bind /opt/meminfo /proc/meminfo")
    yield
    lab.exec(host, "umount /proc/meminfo")


@pytest.mark.safety
def test_a_restore_and_its_undo_carry_the_data_outside_keys(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"], shared=SHARED)
    install(lab, JSON)
    site = deployed(lab, tmp_path, SINGLE + MANUAL + NOTES, ["a11"])
    write(site, "old")
    backup = back_up(site)
    assert (backup["verified_by"], backup["modules"]) == ("load", [{"name": "note", "version": 1}])
    write(site, "new")
    kept = restore(site, backup["id"])["kept"]
    assert read(site) == {"old"}
    restore(site, kept)
    assert read(site) == {"new"}


def test_other_uses_of_a_backup_carry_the_modules_or_name_them(fresh_lab, tmp_path):
    lab = fresh_lab(["a11", "a21"], shared=SHARED)
    install(lab, JSON, built(version=2), ["a11"])
    site = deployed(lab, tmp_path / "first", SINGLE + MANUAL + NOTES, ["a11"])
    write(site, "old")
    send(site, "NOTE.SET second x")
    id_ = back_up(site)["id"]
    assert "note 2" in site.run("backup", "list").ok().text
    assert "modules: note" in refusal(site, "backup", "rehearse")
    assert "modules: note" in refusal(site, "restore", "--here", "--yes")
    assert restore(site, id_, "--out", "out.rdb")["keys"] == 2
    site.run("keys", "out.rdb").error(1, "note-----")
    site.run("keys").ok()
    site.run("keys", "--backup", id_).ok()
    url = f"redis://:{site.access()['common']['password']}@{lab['a11'].public}:6379"
    assert "keys of modules" in site.run("size", url, "--allow-clear-text").ok().stderr

    write(site, "new")
    assert "--prefix" in refusal(site, "restore", "--keys", "note", "--yes")
    restore(site, "--keys", "note", "--prefix", "was:")
    assert (send(site, "NOTE.GET was:note"), read(site)) == ("old", {"new"})

    with little_memory(lab, "a11"):
        assert not site.run("backup", "now", "--json").json["verified"]
        site.run("backup", "verify").error(1, "no free memory")
        kept = restore(site, id_)["kept"]
        assert read(site) == {"old"}
        restore(site, kept)
        assert read(site) == {"new"}

    other = deployed(lab, tmp_path / "other", SINGLE, ["a21"])
    into = ("restore", id_, "--into", other.run.file, "--yes")
    assert "lacks: note" in refusal(site, *into)
    install(lab, JSON, built(), ["a21"])
    other.write(SINGLE + NOTES, only=["a21"])
    other.apply()
    assert "needs version 2" in refusal(site, *into)
    install(lab, JSON, built(version=3), ["a21"])
    other.run("restart", "--yes").ok()
    restore(site, *into[1:])
    assert read(other) == {"old"}
    lab.exec("a21", f"test ! -e {BASE}/relayed")
    assert "--no-safety-copy" in refusal(site, *into)


def test_stored_writes_of_added_modules_survive_the_loss_of_all_hosts(fresh_lab, tmp_path):
    lab = fresh_lab([*HOSTS, "a21"], shared=SHARED)
    install(lab, JSON)
    install(lab, SEARCH)
    site = deployed(lab, tmp_path / "first", SENTINEL + HOURLY, HOSTS)
    send(site, "SET plain 1")
    stored_second(site, HOSTS)  # a chain begins with the first run
    before = stored_second(site, HOSTS)
    site.write(SENTINEL + HOURLY + BOTH, only=HOSTS)
    site.apply()
    write(site, "old")
    send(site, "FT.CREATE index SCHEMA title TEXT")
    send(site, "FT.ADD index doc 1 FIELDS title hello")
    second = stored_second(site, HOSTS)
    write(site, "new")

    restore(site, "--at", before)
    assert (read(site), send(site, "DBSIZE")) == ({None, ""}, 1)
    restore(site, "--at", second)
    for host in HOSTS:
        assert read(site, f"{host}:6379") == {"old"}
    assert send(site, "FT.SEARCH index hello NOCONTENT") == [1, "doc"]
    stored_second(site, HOSTS)

    new = Site.at(lab, tmp_path / "new")
    key = site.run("backup", "key").ok().stdout.strip()
    new.run.environment = {**new.run.environment, "REDKEEP_BACKUP_KEY": key}
    for host in HOSTS:
        lab.power_cut(host)
    new.write(SINGLE + HOURLY, only=["a21"])
    assert "lacks: ft, note" in " ".join(new.run("apply", "--yes").ok().stderr.split())
    assert "lacks: ft, note" in refusal(new, "restore", "--yes")
    new.write(SINGLE + HOURLY + BOTH, only=["a21"])
    new.apply()
    restore(new)
    assert (read(new), send(new, "FT.SEARCH index hello NOCONTENT")) == ({"old"}, [1, "doc"])


def test_a_chain_is_verified_with_its_modules(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"], shared=SHARED)
    install(lab, JSON)
    install(lab, SEARCH)
    site = deployed(lab, tmp_path, SINGLE + HOURLY + BOTH, ["a11"])
    write(site, "old")
    send(site, "FT.CREATE index SCHEMA title TEXT")
    send(site, "FT.ADD index doc 1 FIELDS title hello")
    stored_second(site, ["a11"])
    send(site, "BGREWRITEAOF", "a11:6379")
    stored_second(site, ["a11"])
    lab.exec("a11", f"{BASE}/bin/backup prove_chain 6379")
    records = lab.exec("a11", f"{BASE}/bin/backup chains").stdout
    assert '"proved"' in records
    assert 'note=1", "version": 2}' in records


def test_another_shape_gets_a_clusters_keys_only_without_data_outside_them(fresh_lab, tmp_path):
    lab = fresh_lab([*HOSTS, "a14", "a21"], shared=SHARED)
    install(lab, JSON)
    cluster = PACKAGE + "mode: cluster\nreplicas: 0\n" + MANUAL + NOTES
    site = deployed(lab, tmp_path / "first", cluster, HOSTS)
    other = deployed(lab, tmp_path / "other", SINGLE + NOTES, ["a21"])
    for key in "abc":
        send(site, f"NOTE.SET {key} {key}")
    back_up(site)
    restore(site, "--into", other.run.file)
    assert [send(other, f"NOTE.GET {key}") for key in "abc"] == list("abc")
    restore(site, "--out", "all.rdb")
    with local_file(site.run.folder / "all.rdb") as content:
        joined = read_rdb(content)
    assert (joined.total, joined.reached_end) == (3, True)

    for host in HOSTS:
        send(site, f"NOTE.LABEL {host}", f"{host}:6379")
    back_up(site)
    assert "same hash slots" in refusal(
        site, "restore", "--into", other.run.file, "--no-safety-copy", "--yes"
    )
    assert send(other, "DBSIZE") == 3
    assert "shards differ" in refusal(site, "restore", "--out", "other.rdb")
    send(site, "NOTE.LABEL mistake", "a12:6379")
    assert restore(site)["keys"] == 3
    assert [send(site, "NOTE.LABELED", f"{host}:6379") for host in HOSTS] == HOSTS

    lab.power_cut("a13")
    site.write(cluster, only=["a11", "a12", "a14"])
    site.apply("--lost", "a13")
    assert (send(site, "NOTE.LABELED", "a14:6379"), send(site, "DBSIZE", "a14:6379")) == ("a13", 1)

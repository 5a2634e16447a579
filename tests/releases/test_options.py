"""The effects of the commands and options that scripts for the first release use."""

from __future__ import annotations

import hashlib
import json
import shutil
import sys
from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.live.servers import available
from tests.live.site import TlsSite
from tests.rescue import databases, disks, olddisk, webserver


@pytest.fixture
def run(tmp_path: Path) -> Redkeep:
    return Redkeep(tmp_path, timeout=500)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    return olddisk.clean(tmp_path / "root")


@pytest.mark.live
def test_recover_and_client_stack(tmp_path: Path) -> None:
    site = TlsSite(tmp_path, "standalone", 1, next(b for b in available() if b.engine.tls))
    site.write("tls: true\n")
    site.run("recover").error(1, "no host has the passwords")
    assert not (tmp_path / ".redkeep" / site.name / "secrets.json").exists()
    try:
        site.apply()
        before, ca = site.secrets, (site.pki / "ca.crt").read_text()
        shutil.rmtree(tmp_path / ".redkeep")
        result = site.run("recover", "--json").ok().json
        assert result == {
            "host": "local",
            "deployment_id": before["deployment_id"],
            "folder": result["folder"],
            "new_authority": False,
        }
        assert (tmp_path / result["folder"]).samefile(site.pki.parent)
        assert (site.secrets["passwords"], (site.pki / "ca.crt").read_text()) == (before["passwords"], ca)
        assert site.application().ping()

        old = site.run("client", "spring-boot", "--stack", "2.1", "--json").ok().json
        assert (old["library"], old["stack"]) == ("spring-boot", "2.1")
        assert old["files"] == site.run("client", "spring-boot-2.1", "--json").ok().json["files"]
        site.run("client", "jedis", "--stack", "2.1").error(2, "jedis-2.1")
    finally:
        site.destroy()


def test_inspect_reveals_passwords_only_on_request(run: Redkeep, root: Path) -> None:
    olddisk.put(root, "/etc/cron.d/dump", "0 3 * * * root mysqldump -pcronsecret shop\n")
    secrets = ("longer-secret", "topsecret", "hunter2", "cronsecret", f"{olddisk.REDIS_SECRET}-that-is-long")
    for options in ((), ("--json",)):
        hidden = run("rescue", "inspect", "root", "--html", "hidden.html", *options).ok().stdout
        shown = run("rescue", "inspect", "root", "--html", "shown.html", "--reveal", *options).ok().stdout
        for secret in secrets:
            assert secret not in hidden + (run.folder / "hidden.html").read_text()
            assert secret in shown
            assert secret in (run.folder / "shown.html").read_text()


def test_html_report_is_private_escaped_and_outside_the_disk(run: Redkeep, root: Path) -> None:
    olddisk.put(olddisk.infected(root), "/etc/cron.d/<script>{{x}}", f"{olddisk.CRON}\n")
    report = olddisk.put(run.folder, "report.html", "earlier", 0o644)
    assert run("rescue", "inspect", "root", "--html", "report.html").status == 3
    assert "SIGNS OF A BREAK-IN" in report.read_text()
    assert "&lt;script&gt;{{x}}" in report.read_text()
    assert "<script" not in report.read_text()
    assert report.stat().st_mode & 0o777 == 0o600
    run("rescue", "inspect", "root", "--html", "root/report.html").error(4, "on the disk")
    run("rescue", "inspect", "root", "--html", "nowhere/report.html").error(1, "does not exist")


def test_yara_rules_find_a_file(run: Redkeep, root: Path) -> None:
    pytest.importorskip("yara")
    olddisk.put(root, "/srv/php/a.php", "<?php marker_of_the_test();")
    rule = (
        'rule marked : web { meta: description = "Mine." strings: $a = "marker_of_the_test" condition: $a }'
    )
    olddisk.put(run.folder, "rules.yar", rule)
    result = run("rescue", "inspect", "root", "--yara", "rules.yar", "--json")
    assert result.status == 3, result.transcript
    (sign,) = [sign for sign in result.json["intrusion"] if sign["rule"] == "intrusion-yara"]
    assert (sign["subject"], sign["evidence"], sign["why"]) == (
        "/srv/php/a.php",
        "matches marked (web)",
        "Mine.",
    )
    olddisk.put(run.folder, "broken.yar", "rule {")
    for file in ("broken.yar", "missing.yar", "root"):
        run("rescue", "inspect", "root", "--yara", file).error(2, file)


def test_a_miner_alone_is_a_sign_of_a_break_in(run: Redkeep, root: Path) -> None:
    olddisk.put(root, "/opt/tools/xmrig", "nothing\n", 0o755)
    result = run("rescue", "inspect", "root", "--json")
    errors = [
        (sign["rule"], sign["subject"]) for sign in result.json["intrusion"] if sign["severity"] == "error"
    ]
    assert (result.status, errors) == (3, [("intrusion-known-name", "/opt/tools/xmrig")])
    (certificate,) = result.json["certificates"]
    assert (certificate["names"], certificate["expired"]) == (["shop.example"], True)
    assert [(upload["path"], upload["files"]) for upload in result.json["sites"][0]["uploads"]] == [
        ("/data/upload/", 3)
    ]


def test_extract_takes_kinds_of_files(run: Redkeep, root: Path) -> None:
    def files(bundle: str) -> set[str]:
        folder = run.folder / bundle / "files"
        return {str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file()}

    result = run(
        "rescue", "extract", "root", "a", "--only", "uploads,redis", "--only", "/etc/hostname", "--json"
    ).ok()
    redis = {"etc/redis.conf", "var/lib/redis/dump.rdb", "var/lib/redis/appendonly.aof"}
    assert files("a") == {"etc/hostname", *redis, *(f"data/upload/2024/{i}.jpg" for i in range(3))}
    assert (result.json["verified_files"], result.json["copied_bytes"]) == (7, result.json["bytes"])
    run("rescue", "extract", "root", "b", "--only", "sites").ok()
    assert {"etc/nginx/ssl/shop.key", "usr/share/nginx/html/index.html"} <= files("b")
    assert not files("a") & files("b")
    run("rescue", "extract", "root", "c", "--only", "site").error(2, "sites")


def test_nginx_serves_the_sites_from_the_web_root(run: Redkeep, root: Path) -> None:
    olddisk.put(root, "/srv/blog/releases/1/index.html", "blog")
    (root / "srv/blog/current").symlink_to("/srv/blog/releases/1")
    blog = 'server { listen 81; root "/srv/blog/current"; location /php { fastcgi_param A /srv/blog/current/a; } }'
    olddisk.put(root, "/etc/nginx/conf.d/blog.conf", f"{blog}\nserver {{ listen 82; root html; }}\n")
    run("rescue", "extract", "root", "bundle").ok()
    run("rescue", "plan", "bundle", "--web-root", "/srv/a b").error(2, "--web-root")
    document = run("rescue", "plan", "bundle", "--web-root", "/srv/rescued/", "--json").ok().json
    assert document["web_root"] == "/srv/rescued"
    assert [note["directive"] for note in document["look_at"] if "/srv/rescued" in note["why"]] == [
        "fastcgi_param"
    ]
    assert json.loads((run.folder / "rebuild/plan.json").read_text())["sites"] == document["sites"]
    text = (run.folder / "rebuild/REBUILD.md").read_text()
    files, nginx = (webserver.commands(text, title) for title in ("The sites' files", "nginx"))
    output = webserver.new_host(
        run.folder,
        f"""cd rebuild
        PATH={Path(sys.executable).parent}:$PATH NEW=root@new
        ssh() {{ shift; (cd /root && eval "$*"); }}
        {files}
        {nginx.partition("ssh -t ")[0]}
        test ! -e /srv/blog
        for url in http://127.0.0.1:81/ http://127.0.0.1:82/ https://127.0.0.1/upload/2024/1.jpg; do
          curl -fsSk --max-time 20 "$url" | tail -c 9; echo
        done""",
    )
    assert output.split()[-4:] == ["blog", "hop</h1>", "picture", "1"]


def test_runbook_describes_the_disk_and_passes_the_partition_on(run: Redkeep, root: Path) -> None:
    disks.need("partx", "blkid")
    image = disks.partitioned(run.folder / "disk.img", ("83", disks.ext4(root / "etc", run.folder / "part")))
    command = ("rescue", "runbook", "--cloud", "tencent")
    disk = run(*command, "disk.img", "--json").ok().json["disk"]
    assert (disk["size_bytes"], disk["copy_gib"], disk["work_gib"]) == (image.stat().st_size, 20, 20)
    assert disk["partitions"] == ["1: ext4, 64.0 MiB"]
    text = run(*command, "disk.img", "--partition", "1").ok().stdout
    assert "- 1: ext4" in text
    assert 'redkeep rescue extract "$OLD" bundle --partition 1\n' in text
    assert "partition}" not in run(*command, "--lang", "zh").ok().stdout
    run(*command, "disk.img", "--partition", "2").error(2, "no partition 2")

    part = {"name": "2", "kind": "lvm", "begin_bytes": 1 << 30, "size_bytes": 99 << 30}
    olddisk.put(run.folder, "inspect.json", json.dumps({"partitions": [part], "system": {"bytes": 30 << 30}}))
    disk = run(*command, "inspect.json", "--json").ok().json["disk"]
    assert (disk["copy_gib"], disk["work_gib"], disk["traits"]) == (100, 70, ["lvm"])
    for wrong in ("[]", "{", '{"partitions": [1]}'):
        olddisk.put(run.folder, "wrong.json", wrong)
        run(*command, "wrong.json").error(2, "not the JSON of an inspection")
    run(*command, "missing.img").error(2, "cannot be read")


def test_mysql_starts_the_named_program_at_the_named_level(run: Redkeep) -> None:
    disks.need("bwrap", "mariadbd", "mariadb-dump")
    databases.mysql55_data("clean", run.folder / "mysql")
    # This program fails below level 2, which shows that Redkeep starts it and not the installed server.
    script = f'#!/bin/sh\ncase "$*" in *recovery=2*|--version) exec {disks.program("mariadbd")} "$@";; esac\nexit 1\n'
    olddisk.put(run.folder, "server/my-mysqld", script, 0o755)
    command = ("rescue", "mysql", "mysql", "--out", "dump", "--mysqld")
    run(*command, "nowhere/mysqld").error(1, "nowhere/mysqld")
    document = run(*command, "server/my-mysqld", "--force-recovery", "1", "--json").json
    assert ([attempt["level"] for attempt in document["refused"]], document["innodb_force_recovery"]) == (
        [1],
        2,
    )
    (shop,) = document["schemas"]
    assert {table["name"]: table["checksum_table"] for table in shop["tables"]} == databases.CHECKSUMS
    assert shop["code"] == {"views": 1, "triggers": 1, "routines": 1}
    dump = (run.folder / "dump" / shop["dump"]).read_bytes()
    assert document["files"][shop["dump"]] == hashlib.sha256(dump).hexdigest()


@pytest.mark.live
def test_redis_digest_depends_on_the_values_and_not_on_their_order(run: Redkeep) -> None:
    contents = []
    for number, values in enumerate(
        ({b"a": b"1", b"b": b"2"}, {b"b": b"2", b"a": b"1"}, {b"a": b"2", b"b": b"1"})
    ):
        olddisk.put(run.folder, f"{number}.rdb", olddisk.rdb(values))
        contents.append(run("rescue", "redis", f"{number}.rdb", "--json").ok().json["contents"])
    assert contents[0]["digest"] == contents[1]["digest"] != contents[2]["digest"]
    assert contents[0]["databases"]["0"]["kinds"] == {"string": 2}

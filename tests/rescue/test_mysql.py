"""``rescue mysql`` turns real data directories, clean or crashed, into dumps that another server can load."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import stat
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

from tests.cli import CliResult, Redkeep
from tests.rescue import databases, disks, olddisk
from tests.rescue.databases import CHECKSUMS, assert_dump_loads, mariadb

#: Use the time format of MySQL 5.5, because CHECKSUM TABLE depends on the stored bytes.
OLD_TIME_FORMAT = "--mysql56-temporal-format=0"


@pytest.fixture
def run(tmp_path: Path) -> Redkeep:
    disks.need("bwrap", "mariadbd", "mariadb-dump")
    return Redkeep(tmp_path, timeout=500)


@pytest.fixture(scope="module")
def clean(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return databases.mysql55_data("clean", tmp_path_factory.mktemp("clean") / "mysql")


@pytest.fixture(scope="module")
def crashed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return databases.mysql55_data("crashed", tmp_path_factory.mktemp("crashed") / "mysql")


def tables(result: CliResult) -> dict[str, dict[str, Any]]:
    return {t["name"]: t for schema in result.json["schemas"] for t in schema["tables"]}


def checksums(server: databases.MariaDB, schema: str = "shop") -> dict[str, int]:
    """Returns the server's own table checksums."""
    names = server.sql(
        f"SELECT table_name FROM information_schema.tables WHERE table_schema = '{schema}' AND engine <> ''"
    )
    rows = [server.sql(f"CHECKSUM TABLE {schema}.`{name}`").split() for name in names.split()]
    return {name.partition(".")[2]: int(value) for name, value in rows}


def sizes_and_mtimes(top: Path) -> dict[str, tuple[int, int]]:
    return {str(p): (p.lstat().st_size, p.lstat().st_mtime_ns) for p in top.rglob("*")}


def test_clean_directory_is_dumped_exactly(run: Redkeep, clean: Path, tmp_path: Path) -> None:
    before = sizes_and_mtimes(clean)
    result = run("rescue", "mysql", str(clean), "--out", "dump", "--json").ok()
    assert sizes_and_mtimes(clean) == before
    assert result.json["complete"]
    assert result.json["way"] == ""
    assert {n: t["rows"] for n, t in tables(result).items()} == {"t": 32768, "g": 1, "m": 2, "c": 512}
    dump = tmp_path / "dump"
    assert not (dump / "work").exists()
    assert {stat.S_IMODE(p.stat().st_mode) for p in dump.rglob("*") if p.is_file()} == {0o600}

    data_sql = (dump / "data/shop.sql").read_text()
    for word in ("DEFINER", "TRIGGER", "PROCEDURE", "CREATE VIEW", "DROP TABLE"):
        assert word not in data_sql
    code_sql = (dump / "code/shop.sql").read_text()
    for word in ("trigger tr", "PROCEDURE `p`()", "VIEW `v`"):
        assert word in code_sql
    password_hash = "*D821809F681A40A6E379B50D0463EFAE20BDD122"
    assert (
        password_hash
        not in (dump / "accounts.sql").read_text()
        + result.transcript
        + (dump / "rescue.json").read_text()
        + data_sql
    )

    with mariadb(tmp_path / "fresh", OLD_TIME_FORMAT) as server:
        assert_dump_loads(server, dump)
        assert checksums(server) == CHECKSUMS
        assert server.sql("SELECT x FROM shop.g") == "中文订单\n"
        server.sql("UPDATE shop.c SET t_id = NULL WHERE id = 1")
        verification = server.sql((dump / "verify.sql").read_bytes())
        assert verification != (dump / "verify.expected").read_text(), (
            "verify.sql must notice one changed value"
        )

    again = run("rescue", "mysql", str(clean), "--out", "dump", "--json").ok()
    assert again.json["again"]
    assert again.json["schemas"] == result.json["schemas"]
    other = run("rescue", "mysql", str(clean), "--out", "dump", "--server", "/usr", "--json").ok()
    assert not other.json["again"], "another --server must read the files again"
    same = run("rescue", "mysql", str(clean), "--out", "dump", "--server", "/usr", "--json").ok()
    assert same.json["again"]


def test_crashed_directory_gives_a_partial_dump(run: Redkeep, crashed: Path, tmp_path: Path) -> None:
    result = run("rescue", "mysql", str(crashed), "--out", "dump", "--json")
    assert result.status == 1, result.transcript
    document = result.json
    assert not document["complete"]
    assert document["way"] == "--innodb-force-recovery=6"
    assert "Upgrade after a crash" in document["refused"][0]["why"]
    by_name = tables(result)
    assert {n: t["state"] for n, t in by_name.items()} == {
        "g": "uncertain",
        "c": "uncertain",
        "m": "uncertain",
        "t": "incomplete",
    }
    assert "without a full crash recovery" in by_name["c"]["why"]
    assert "corrupt" in by_name["t"]["why"]
    dump = tmp_path / "dump"
    assert not (dump / "data").exists()
    with mariadb(tmp_path / "fresh") as server:
        server.sql((dump / "uncertain/shop.sql").read_bytes())
        assert int(server.sql("SELECT COUNT(*) FROM shop.t")) > 40_000
        assert checksums(server)["g"] == CHECKSUMS["g"]
        assert server.sql("SELECT COUNT(*) FROM shop.c") == "512\n"
    text_result = run("rescue", "mysql", str(crashed), "--out", "dump")
    assert text_result.status == 1
    assert "written by MySQL 5.5.62, crashed" in text_result.stdout
    assert f"{crashed} --out dump --server mysql-5.5.62-*" in text_result.stdout
    assert "PARTIAL: 4 tables: 3 uncertain, 1 incomplete" in text_result.stdout


ODD_NAMES = ["a'b\"c`d", "new\nline", "per%cent %s", "-dash", "表", "sp ace", "A\\b"]


def unusual_datadir(folder: Path, *, killed: bool) -> Path:
    """A data directory of the local MariaDB, with unusual names and values."""
    with mariadb(folder) as server:
        server.stop()  # a server that is killed right after its creation cannot restart
        server.start()
        server.sql("CREATE DATABASE `o-dd.``%s` DEFAULT CHARACTER SET latin1")
        for number, name in enumerate(ODD_NAMES):
            quoted = "`o-dd.``%s`.`" + name.replace("`", "``") + "`"
            server.sql(
                f"CREATE TABLE {quoted} (i INT, f FLOAT, d DOUBLE, n DECIMAL(20,5), b BIT(11), y YEAR, x VARBINARY(300),"
                "g TEXT CHARACTER SET gbk, e ENUM('a','b'), s SET('a','b'), w TIMESTAMP(6) NULL, l LONGBLOB, p POINT,"
                "v INT AS (i + 1) VIRTUAL) "
                f"ENGINE={'MyISAM' if number % 2 else 'InnoDB'};"
                f"INSERT INTO {quoted} (i,f,d,n,b,y,x,g,e,s,w,l,p) VALUES "
                "(1,1.1,1e300,12345.6789,b'10101010101',2024,X'00FF0A0D1A275C','中文',1,'a,b','2024-03-31 02:30:00.123456',"
                "REPEAT(X'00',3000000),POINT(1,2)),(NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);"
            )
        server.sql(
            "CREATE DATABASE empty; CREATE TABLE empty.searched (x TEXT, FULLTEXT (x)) ENGINE=InnoDB;"
            "CREATE TABLE `o-dd.``%s`.parts (i INT PRIMARY KEY) PARTITION BY HASH(i) PARTITIONS 3;"
            "USE `o-dd.``%s`; INSERT INTO parts SELECT seq FROM seq_1_to_1000"
        )
        server.kill() if killed else server.stop()
    return folder / "data"


@pytest.mark.parametrize("killed", [False, True])
def test_odd_names_and_every_kind_of_value_are_dumped(run: Redkeep, tmp_path: Path, killed: bool) -> None:
    """After kill -9, the server's crash recovery runs on a copy and restores all InnoDB tables."""
    data = unusual_datadir(tmp_path / "old", killed=killed)
    result = run("rescue", "mysql", str(data), "--out", "dump", "--json")
    by_name = tables(result)
    assert set(by_name) == {*ODD_NAMES, "parts", "searched"}, result.transcript
    assert "FTS_" not in str(result.json["left_out"]), "files of a full-text index are not tables"
    assert result.json["way"] == ""
    exact = {n for n, t in by_name.items() if t["state"] == "exact"}
    assert exact >= {"parts", *ODD_NAMES[::2]}, result.transcript
    assert killed or exact == set(by_name), result.transcript
    with mariadb(tmp_path / "fresh") as server:
        assert_dump_loads(server, tmp_path / "dump")
        assert server.sql("SELECT COUNT(*), SUM(i) FROM `o-dd.``%s`.parts") == "1000\t500500\n"


def test_dropped_database_is_recovered_from_binary_logs(run: Redkeep, tmp_path: Path) -> None:
    """The logs contain all rows. They are at Debian's default location, which ``extract`` otherwise skips."""
    root = tmp_path / "root"
    logs = root / "var/log/mysql"
    logs.mkdir(parents=True)
    with mariadb(root / "var/lib", f"--log-bin={logs}/mysql-bin", "--binlog-format=ROW") as server:
        server.sql("CREATE DATABASE shop; CREATE TABLE shop.t (i INT); INSERT INTO shop.t VALUES (1), (2);")
        time.sleep(2)  # log timestamps have a resolution of one second
        server.sql("DROP DATABASE shop")
        server.stop()
    (root / "var/lib/data").rename(root / "var/lib/mysql")
    olddisk.put(root, "/etc/mysql/my.cnf", "[mysqld]\nlog_bin = /var/log/mysql/mysql-bin.log\n")
    command = "mariadb-binlog --verbose bundle/files/var/log/mysql/mysql-bin.[0-9]* | less"
    assert command in run("rescue", "inspect", str(root)).stdout
    run("rescue", "extract", str(root), "bundle").ok()
    assert command in run("rescue", "mysql", "bundle", "--out", "dump").stdout
    run("rescue", "plan", "bundle", "--out", "plan")
    listed = disks.run("bash", "-c", f"cd {tmp_path}; {command.removesuffix('| less')}")
    day, at = re.findall(
        r"^#(\d{6}) +(\S+) server.*Query", listed.partition("DROP DATABASE")[0], re.MULTILINE
    )[-1]
    plan = (tmp_path / "plan/REBUILD.md").read_text()
    (replay,) = re.findall(r"^    (mariadb-binlog --stop.*)\| mariadb$", plan, re.MULTILINE)
    changes = disks.run("bash", "-c", replay.replace("DATE TIME", f"20{day[:2]}-{day[2:4]}-{day[4:]} {at}"))
    with mariadb(tmp_path / "fresh") as server:
        server.sql(changes)
        assert server.sql("SELECT i FROM shop.t") == "1\n2\n"


def test_missing_system_tablespace_loses_only_innodb_tables(
    run: Redkeep, clean: Path, tmp_path: Path
) -> None:
    """Tables of other engines are read, and the result says how to import the InnoDB tables."""
    shutil.copytree(clean, tmp_path / "mysql", ignore=lambda *_: ["ibdata1"])
    result = run("rescue", "mysql", "mysql", "--out", "dump", "--json")
    assert (result.status, tables(result)["m"]["state"], tables(result)["t"]["state"]) == (1, "exact", "lost")
    (why,) = [entry["why"] for entry in result.json["left_out"] if "ibdata1 is missing" in entry["why"]]
    assert "IMPORT TABLESPACE" in why


def test_required_settings_are_read_from_the_disk(run: Redkeep, tmp_path: Path) -> None:
    """The page size, which a server needs to read the files, is in an included file. Secrets are not printed."""
    root = tmp_path / "root"
    var_lib = root / "var/lib"
    with mariadb(var_lib, "--innodb-page-size=8k") as server:
        server.sql(
            "CREATE DATABASE shop; CREATE TABLE shop.t (i INT) ENGINE=InnoDB; INSERT INTO shop.t VALUES (1), (2);"
        )
        server.stop()
    (var_lib / "data").rename(var_lib / "mysql")
    settings = root / "etc/mysql/mariadb.conf.d"
    settings.mkdir(parents=True)
    (settings / "50-server.cnf").write_text(
        "[mysqld]\ninnodb_page_size = 8k\nwsrep_sst_auth = sst:hidden-word\n"
    )
    result = run("rescue", "mysql", str(root), "--out", "dump", "--json")
    assert (tables(result)["t"]["state"], tables(result)["t"]["rows"]) == ("exact", 2), result.transcript
    assert "hidden-word" not in run("rescue", "inspect", str(root), "--json").stdout


def test_an_old_server_recovers_what_a_new_one_refuses(run: Redkeep, crashed: Path, tmp_path: Path) -> None:
    old = str(databases.download_mysql56(tmp_path / "old"))
    result = run("rescue", "mysql", str(crashed), "--out", "dump", "--server", old, "--json")
    by_name = tables(result)
    assert result.json["server"].startswith("MySQL 5.6."), result.transcript
    assert {n: t["state"] for n, t in by_name.items()} == {
        "c": "exact",
        "g": "exact",
        "m": "uncertain",
        "t": "exact",
    }
    with mariadb(tmp_path / "fresh", OLD_TIME_FORMAT) as server:
        assert_dump_loads(server, tmp_path / "dump")
        assert checksums(server)["t"] == CHECKSUMS["t"]


def test_links_out_of_the_old_disk_are_not_followed(run: Redkeep, clean: Path, tmp_path: Path) -> None:
    """The disk has symlinks and InnoDB link files to this host's data, settings that run programs, and a huge file."""
    host = tmp_path / "host/private"
    shutil.copytree(clean / "shop", host)
    disk = tmp_path / "disk"
    shutil.copytree(clean, disk / "var/lib/mysql")
    data = disk / "var/lib/mysql"
    (data / "away").symlink_to(host)
    (data / "shop/g.ibd").unlink()
    (data / "shop/g.ibd").symlink_to(host / "g.ibd")
    (data / "shop/x.isl").write_text(f"{host}/t.ibd\n")
    (data / "more.sym").write_text(f"{host}/\n")
    os.mkfifo(data / "shop/pipe.ibd")
    with (data / "shop/huge.ibd").open("wb") as file:
        file.truncate(1 << 43)
    for name in ("my.cnf", ".my.cnf", "../../../etc/my.cnf"):
        (data / name).parent.mkdir(exist_ok=True)
        (data / name).write_text(
            "[mysqld]\nplugin-load-add=evil.so\ninit-file=/no/such/file\ntmpdir=/no/such\n"
        )
    (disk / "srv/moved").mkdir(parents=True)
    (data / "shop/t.ibd").rename(disk / "srv/moved/t.ibd")
    (data / "shop/t.ibd").symlink_to("/srv/moved/t.ibd")  # a legitimate link inside the disk
    (data / "ib_strange\xff.frm").touch()
    (data / os.fsdecode(b"shop/o\xffdd.frm")).write_bytes(b"\xfe\x01" + bytes(100))
    result = run("rescue", "mysql", str(disk), "--out", "dump", "--json")
    assert result.status == 1, result.transcript
    by_name = tables(result)
    assert (by_name["t"]["state"], by_name["t"]["rows"]) == ("exact", 32768)
    assert by_name["g"]["state"] == "lost"
    left_out = {entry["what"]: entry["why"] for entry in result.json["left_out"]}
    assert "target is not on this disk" in left_out["/var/lib/mysql/away"]
    assert "target is not on this disk" in left_out["/var/lib/mysql/shop/g.ibd"]
    assert "points to another directory" in left_out["/var/lib/mysql/shop/x.isl"]
    assert "not a file" in left_out["/var/lib/mysql/shop/pipe.ibd"]
    assert "only 0 are data" in left_out["/var/lib/mysql/shop/huge.ibd"]
    assert "away" not in {s["name"] for s in result.json["schemas"]}


def test_table_paths_that_point_to_this_host_are_not_read(run: Redkeep, tmp_path: Path) -> None:
    """InnoDB stores an absolute path for a table, and this host has a file at that path."""
    host = tmp_path / "host"
    host.mkdir()
    with mariadb(tmp_path / "old", "--symbolic-links") as server:
        server.sql(
            f"CREATE DATABASE shop; USE shop; CREATE TABLE here (x TEXT); INSERT INTO here VALUES ('ours');"
            f"CREATE TABLE there (x TEXT) DATA DIRECTORY='{host}'; INSERT INTO there VALUES ('of-the-host');"
            f"CREATE TABLE isam (x TEXT) ENGINE=MyISAM DATA DIRECTORY='{host}'; INSERT INTO isam VALUES ('of-the-host');"
        )
        server.stop()
    assert (host / "shop/there.ibd").exists()
    assert (host / "isam.MYD").exists()
    for path in (tmp_path, *tmp_path.rglob("*")):
        path.chmod(0o777)  # permissions must not be what protects the file
    result = run("rescue", "mysql", str(tmp_path / "old/data"), "--out", "dump", "--json")
    assert result.status == 1, result.transcript
    states = {n: t["state"] for n, t in tables(result).items()}
    assert states == {"here": "exact", "there": "lost", "isam": "lost"}
    for file in (tmp_path / "dump").rglob("*"):
        assert file.is_dir() or b"of-the-host" not in file.read_bytes()


@pytest.mark.parametrize(
    ("program", "word"),
    [("exec sleep 1000", "did nothing for 1 s"), ("while :; do echo x; sleep 0.1; done", "far too long")],
)
def test_server_that_never_answers_is_reported(
    run: Redkeep, clean: Path, tmp_path: Path, program: str, word: str
) -> None:
    """One fake server is idle. The other prints output forever."""
    for name in ("mysqld", "mysqldump"):
        fake = tmp_path / "old/bin" / name
        fake.parent.mkdir(parents=True, exist_ok=True)
        fake.write_text(f"#!/bin/sh\n{program}\n")
        fake.chmod(0o755)
    result = run("rescue", "mysql", str(clean), "--out", "dump", "--server", "old", "--patience", "1")
    result.error(1, word, "does not start")
    run("rescue", "mysql", str(clean), "--out", "dump", "--server", "nothing").error(
        1, "no server", "--server"
    )


def test_damaged_page_affects_only_one_table(run: Redkeep, clean: Path, tmp_path: Path) -> None:
    """Rows before the damage are kept, separate from verified data. Other tables are exact."""
    datadir = tmp_path / "mysql"
    shutil.copytree(clean, datadir)
    with (datadir / "shop/t.ibd").open("r+b") as file:
        file.seek(30 * 16384)
        file.write(os.urandom(8 * 16384))
    result = run("rescue", "mysql", str(datadir), "--out", "dump", "--json")
    assert result.status == 1, result.transcript
    by_name = tables(result)
    assert {n: t["state"] for n, t in by_name.items()} == {
        "c": "exact",
        "g": "exact",
        "m": "exact",
        "t": "incomplete",
    }
    with mariadb(tmp_path / "fresh") as server:
        assert_dump_loads(server, tmp_path / "dump")
        server.sql((tmp_path / "dump/uncertain/shop.sql").read_bytes())
        assert 0 < int(server.sql("SELECT COUNT(*) FROM shop.t")) < 32768


def test_too_small_disk_is_refused_before_copying(run: Redkeep, clean: Path, tmp_path: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("needs root, for a small disk")
    small = tmp_path / "small"
    small.mkdir()
    disks.run("mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", small)
    try:
        result = run("rescue", "mysql", str(clean), "--out", str(small / "dump"))
        result.error(4, "MiB are free", "larger disk")
    finally:
        disks.run("umount", small)


@pytest.mark.parametrize(("how", "word"), [(signal.SIGSTOP, "did nothing for 3 s"), (signal.SIGKILL, "died")])
def test_dump_continues_after_the_server_hangs_or_dies(
    run: Redkeep, clean: Path, tmp_path: Path, how: signal.Signals, word: str
) -> None:
    """The interrupted table is reported, and a new server dumps the remaining tables."""
    arguments = ("rescue", "mysql", str(clean), "--out", "dump", "--patience", "3", "--json")
    process = subprocess.Popen(
        list(run.argv(*arguments)),
        cwd=tmp_path,
        env=run.variables(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    with process:
        deadline = time.monotonic() + 120
        while not (tmp_path / "dump/data/shop.sql").exists():
            assert process.poll() is None
            assert time.monotonic() < deadline
            time.sleep(0.005)
        for server in (server_pids := databases.descendant_server_pids(process.pid)):
            os.kill(server, how)
        stdout, stderr = process.communicate(timeout=200)
    result = CliResult(arguments, process.returncode, stdout, stderr)
    assert result.status == 1, result.transcript
    by_name = tables(result)
    assert "exact" in {t["state"] for t in by_name.values()}, result.transcript
    assert any(word in t["why"] for t in by_name.values()), result.transcript
    assert server_pids
    assert databases.are_gone(server_pids)


def test_invalid_paths_are_refused(run: Redkeep, clean: Path, tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    run("rescue", "mysql", "empty", "--out", "dump").error(2, "no data directory", "--datadir")
    run("rescue", "mysql", str(clean), "--out", "dump", "--datadir", "/shop").error(2, "no data directory")
    run("rescue", "mysql", str(clean), "--out", str(clean / "dump")).error(
        4, "on the disk that is being rescued"
    )
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine/letter").touch()
    run("rescue", "mysql", str(clean), "--out", "mine").error(4, "not empty")
    run("rescue", "mysql", "nothing", "--out", "dump").error(2, "nothing")
    (tmp_path / "two/a").mkdir(parents=True)
    for name in ("a", "b"):
        (tmp_path / "two" / name / "mysql").mkdir(parents=True)
        (tmp_path / "two" / name / "ibdata1").write_bytes(bytes(100))
    run("rescue", "mysql", "two", "--out", "dump").error(2, "2 data directories", "/a (unknown)", "--datadir")


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGINT])
def test_no_server_is_left_behind(run: Redkeep, clean: Path, tmp_path: Path, how: signal.Signals) -> None:
    process = subprocess.Popen(
        list(run.argv("rescue", "mysql", str(clean), "--out", "dump")),
        cwd=tmp_path,
        env=run.variables(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    with process:
        deadline = time.monotonic() + 120
        while not (server_pids := databases.descendant_server_pids(process.pid)):
            assert process.poll() is None
            assert time.monotonic() < deadline
            time.sleep(0.02)
        process.send_signal(how)
    deadline = time.monotonic() + 30
    while not databases.are_gone(server_pids):
        assert time.monotonic() < deadline, "a server outlives the command"
        time.sleep(0.1)
    assert not (tmp_path / "dump/rescue.json").exists()
    if how == signal.SIGKILL:
        run("rescue", "mysql", str(clean), "--out", "dump", "--json").ok()
        assert json.loads((tmp_path / "dump/rescue.json").read_text())["complete"]

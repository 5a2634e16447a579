"""MySQL servers, killed while they write: the dump of ``rescue mysql`` has every row that MySQL itself recovers."""

from __future__ import annotations

import shutil
import subprocess
import time
from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.rescue import disks
from tests.rescue.databases import MariaDB, assert_dump_loads, install_from_conda, mariadb

SCHEMA = """
CREATE DATABASE shop DEFAULT CHARACTER SET utf8mb4; USE shop;
CREATE TABLE orders (id BIGINT AUTO_INCREMENT PRIMARY KEY, who VARCHAR(60), price DECIMAL(12,2), note TEXT, pic BLOB,
  at TIMESTAMP(6) DEFAULT CURRENT_TIMESTAMP(6), KEY (who), FULLTEXT (note)) ENGINE=InnoDB;
CREATE TABLE stock (id INT PRIMARY KEY, n INT, j JSON) ENGINE=InnoDB;
CREATE TABLE parts (id INT PRIMARY KEY, x DOUBLE) ENGINE=InnoDB PARTITION BY HASH(id) PARTITIONS 4;
CREATE VIEW v AS SELECT id, who FROM orders;
DELIMITER //
CREATE TRIGGER tr BEFORE INSERT ON parts FOR EACH ROW SET NEW.x = NEW.x + 0.1//
CREATE FUNCTION f(x INT) RETURNS VARCHAR(30) DETERMINISTIC RETURN CONCAT(x, '中;;')//
CREATE EVENT ev ON SCHEDULE EVERY 1 DAY STARTS '2030-01-01 00:00:00' DO DELETE FROM stock//
"""
TABLES = ("orders", "stock", "parts")


def kill_while_writing(server: MariaDB, count: int) -> None:
    """Kills the server as soon as ``count`` orders are committed."""
    lines = [
        f"BEGIN; INSERT INTO orders (who, price, note, pic) VALUES ('用户{i % 97}', {i}.5, REPEAT('word ', {i % 300}), "
        f"REPEAT(X'00ff', {i % 900})); INSERT INTO stock VALUES ({i}, {i}, '{{\"a\": [{i}, 1.5]}}'); "
        f"UPDATE stock SET n = n + 1 WHERE id = {i // 2}; INSERT INTO parts VALUES ({i}, {i}); "
        f"{'ROLLBACK' if i % 10 == 0 else 'COMMIT'};\n"
        for i in range(100_000)
    ]
    with (server.folder / "load.sql").open("w+") as file:
        file.writelines(["USE shop;\n", *lines])
        file.seek(0)
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        writer = subprocess.Popen(server.client, stdin=file, **quiet)  # type: ignore[call-overload]
    try:
        deadline = time.monotonic() + 120
        while int(server.sql("SELECT COUNT(*) FROM shop.orders")) < count:
            assert time.monotonic() < deadline
    finally:
        server.kill()
        writer.wait()


def all_rows(server: MariaDB) -> list[bytes]:
    queries = [f"SET time_zone = '+00:00'; SELECT * FROM shop.{table} ORDER BY id" for table in TABLES]
    return [
        subprocess.run([*server.client, "-e", q], capture_output=True, check=True).stdout for q in queries
    ]


@pytest.mark.parametrize(
    ("version", "options"),
    [
        ("5.7.20", []),
        ("8.0.33", ["--lower-case-table-names=1"]),
        ("8.4.2", ["--gtid-mode=ON", "--enforce-gtid-consistency=ON"]),
        ("9.6.0", ["--innodb-page-size=8k"]),
    ],
)
def test_dump_has_every_row_that_mysql_recovers(tmp_path: Path, version: str, options: list[str]) -> None:
    """The binary log determines whether the last transactions are committed."""
    disks.need("bwrap")
    installation = install_from_conda("mysql", version)
    options = ["--log-bin=mysql-bin", "--server-id=1", *options]
    with mariadb(tmp_path / "old", *options, unpacked=installation) as server:
        server.sql(SCHEMA)
        kill_while_writing(server, 200)
    (tmp_path / "same").mkdir()
    shutil.copytree(tmp_path / "old/data", tmp_path / "same/data")
    with mariadb(tmp_path / "same", *options, unpacked=installation) as server:
        expected_rows = all_rows(server)
        assert expected_rows[0].count(b"\n") >= 200

    run = Redkeep(tmp_path, timeout=500)
    report = (
        run("rescue", "mysql", "old/data", "--out", "dump", "--server", str(installation), "--json").ok().json
    )
    assert (report["was"]["state"], report["refused"], report["left_out"]) == ("crashed", [], [])
    assert report["look_at"][0]["why"] == "1 views, 1 triggers, 1 routines, 1 events"
    with mariadb(tmp_path / "fresh", unpacked=installation) as server:
        assert_dump_loads(server, tmp_path / "dump")
        assert all_rows(server) == expected_rows
        server.sql((tmp_path / "dump/code/shop.sql").read_bytes())
        assert server.sql("SELECT shop.f(1)") == "1中;;\n"


def test_directory_copied_while_mysql_wrote_is_reported(tmp_path: Path) -> None:
    """The redo log is copied before the tables. Some tables lack the writes in between, and no server detects it."""
    disks.need("bwrap")
    installation, copy = install_from_conda("mysql", "8.4.2"), tmp_path / "copy"
    with mariadb(tmp_path / "old", unpacked=installation) as server:
        server.sql(SCHEMA)
        shutil.copytree(server.data / "#innodb_redo", copy / "#innodb_redo")
        server.sql(
            "USE shop; INSERT INTO stock VALUES (1, 1, NULL); FLUSH TABLES stock FOR EXPORT; UNLOCK TABLES"
        )
        shutil.copytree(
            server.data, copy, dirs_exist_ok=True, ignore=shutil.ignore_patterns("#innodb_*", "s")
        )
    result = Redkeep(tmp_path, timeout=500)(
        "rescue", "mysql", "copy", "--out", "dump", "--server", str(installation)
    )
    assert result.status == 1, result.transcript
    assert "copied while the server wrote" in result.text, result.transcript

"""``rescue mysql`` dumps views, routines, events and accounts to separate files. Loading the files restores them."""

from __future__ import annotations

from pathlib import Path

from tests.cli import Redkeep
from tests.rescue import disks
from tests.rescue.databases import assert_dump_loads, mariadb

SETUP_SQL = """
CREATE DATABASE e; USE e; CREATE TABLE t (i INT); INSERT INTO t VALUES (1);
CREATE VIEW a AS SELECT i, '100%' p FROM t; CREATE VIEW z AS SELECT i+1 j FROM t; CREATE VIEW b AS SELECT * FROM z;
DELIMITER //
CREATE FUNCTION f(x INT, y VARCHAR(10) CHARACTER SET utf8mb4) RETURNS VARCHAR(20) CHARSET utf8mb4
DETERMINISTIC COMMENT 'it''s' BEGIN DECLARE q INT; SET q = x; RETURN CONCAT(y, '中;;', q); END//
CREATE PROCEDURE pr(IN a INT, OUT b INT) SET b = a//
DELIMITER ;
CREATE EVENT ev ON SCHEDULE EVERY 1 DAY STARTS '2030-01-01 00:00:00' COMMENT 'daily' DO INSERT INTO e.t VALUES (2);
CREATE USER 'u''x'@'%' IDENTIFIED BY 'pw'; GRANT SELECT ON e.t TO 'u''x'@'%'; GRANT INSERT ON e.* TO 'u''x'@'%';
CREATE ROLE reader; GRANT SELECT ON e.* TO reader; GRANT reader TO 'u''x'@'%'; SET DEFAULT ROLE reader FOR 'u''x'@'%';
CREATE SEQUENCE number START WITH 100; SELECT NEXTVAL(number); CREATE TABLE a_bill (i INT DEFAULT NEXTVAL(number));
CREATE TABLE price (i INT PRIMARY KEY, x INT) WITH SYSTEM VERSIONING;
INSERT INTO price VALUES (1, 10), (2, 20); UPDATE price SET x = 11 WHERE i = 1; DELETE FROM price WHERE i = 2;
"""


def test_code_and_accounts_are_dumped_and_load_unchanged(tmp_path: Path) -> None:
    disks.need("mariadb-install-db")
    old_server_folder = tmp_path / "old"
    disks.run(
        "mariadb-install-db",
        "--no-defaults",
        "--user=root",
        f"--datadir={old_server_folder}/data",
        "--auth-root-authentication-method=normal",
    )
    with mariadb(old_server_folder, "--skip-grant-tables=0") as server:
        server.sql(SETUP_SQL)
        server.stop()
    run = Redkeep(tmp_path, timeout=300)
    report = run("rescue", "mysql", str(old_server_folder / "data"), "--out", "dump", "--json").ok().json
    assert {"what": "code/e.sql", "why": "3 views, 2 routines, 1 events"} in report["look_at"]
    dump = tmp_path / "dump"
    accounts = (dump / "accounts.sql").read_text()
    assert "CREATE USER IF NOT EXISTS `u'x`@`%` ACCOUNT LOCK" in accounts
    assert "GRANT SELECT ON `e`.`t` TO `u'x`@`%`" in accounts
    assert "GRANT INSERT ON `e`.* TO `u'x`@`%`" in accounts

    with mariadb(old_server_folder, "--skip-grant-tables=0") as server:
        history_sql = "SELECT i, x, row_start, row_end FROM e.price FOR SYSTEM_TIME ALL ORDER BY row_start, i"
        prices = server.sql(history_sql)
        server.sql("DROP DATABASE e; DROP ROLE reader")
        assert_dump_loads(server, dump)
        server.sql("DROP USER `u'x`@`%`")
        server.sql(accounts)
        assert "GRANT SELECT ON `e`.`t` TO" in server.sql("SHOW GRANTS FOR `u'x`@`%`")
        assert "GRANT `reader` TO `u'x`" in server.sql("SHOW GRANTS FOR `u'x`@`%`")
        assert "GRANT SELECT ON `e`.* TO `reader`" in server.sql("SHOW GRANTS FOR reader")
        assert server.sql(history_sql) == prices
        assert prices.count("\n") == 3
        assert int(server.sql("SELECT NEXTVAL(e.number)")) > 100
        server.sql((dump / "code/e.sql").read_bytes())
        assert server.sql("SELECT e.f(7, 'x')") == "x中;;7\n"
        assert server.sql("CALL e.pr(3, @b); SELECT @b") == "3\n"
        assert server.sql("SELECT j, p FROM e.b, e.a") == "2\t100%\n"
        events_query = "SELECT status, interval_value, interval_field, starts, event_comment FROM information_schema.events"
        assert server.sql(events_query) == "ENABLED\t1\tDAY\t2030-01-01 00:00:00\tdaily\n"

"""``rescue postgres`` turns a crashed or partly damaged data directory into dumps that load elsewhere."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from redkeep.rescue.databases.postgres import CONTENTS, STABLE_OUTPUT
from tests.cli import Redkeep
from tests.rescue import disks
from tests.rescue.databases import install_from_conda

PROGRAMS = next(iter(sorted(Path("/usr/lib/postgresql").glob("*/bin"))), Path("/nonexistent"))
NOBODY_ID = 65534
SETUP = """\
CREATE ROLE app LOGIN PASSWORD 'x'; CREATE ROLE helper SUPERUSER;
CREATE DATABASE shop OWNER app;
\\connect shop
CREATE TABLE orders (id serial PRIMARY KEY, name text, at timestamptz DEFAULT now(), price float8, picture bytea);
INSERT INTO orders (name, price, picture) SELECT '订单' || i, i / 3.0, '\\x00ff' FROM generate_series(1, 5000) i;
CREATE TABLE "odd ""na;me" (x int);
INSERT INTO "odd ""na;me" VALUES (1), (2);
CREATE TABLE far TABLESPACE elsewhere AS SELECT 7 AS x;
CREATE FUNCTION run(what text) RETURNS void LANGUAGE plpgsql AS
  $$ BEGIN EXECUTE format('COPY t FROM PROGRAM %L', what); END $$;
CHECKPOINT;
INSERT INTO orders (name) VALUES ('only in the log');
"""


class Postgres:
    """A server that listens only on its socket, with a locale that this machine lacks."""

    def __init__(self, folder: Path, user: str, programs: Path) -> None:
        disks.need("bwrap")
        if os.geteuid() != 0 or not programs.exists():
            pytest.skip("needs root, and Debian's postgresql")
        self.programs = programs
        self.folder, self.data = folder, folder / "data"
        locale = folder / "locale/en_US.utf8"
        shutil.copytree("/usr/lib/locale/C.utf8", locale)
        for path in (folder, *folder.rglob("*")):
            os.chown(path, NOBODY_ID, NOBODY_ID)
        self.environment = {
            "LOCPATH": str(locale.parent),
            "PGHOST": str(folder),
            "PGUSER": user,
            "PATH": "/usr/bin:/bin",
        }
        self.run("initdb", "-D", str(self.data), "-U", user, "--locale=en_US.utf8", "-A", "trust", "-k", "-N")
        self.start()

    def start(self) -> None:
        self._process = subprocess.Popen(
            [
                self.programs / "postgres",
                "-D",
                self.data,
                "-k",
                self.folder,
                "-c",
                "listen_addresses=",
                "-c",
                "fsync=off",
            ],
            env=self.environment,
            user=NOBODY_ID,
            group=NOBODY_ID,
            stderr=subprocess.DEVNULL,
        )
        deadline = time.monotonic() + 120
        while self.psql("SELECT 1", check=False) != "1\n":
            assert self._process.poll() is None
            assert time.monotonic() < deadline
            time.sleep(0.1)

    def run(self, name: str, *arguments: str, text: str = "", check: bool = True) -> str:
        result = subprocess.run(
            [self.programs / name, *arguments],
            input=text,
            capture_output=True,
            text=True,
            check=False,
            env=self.environment,
            user=NOBODY_ID,
            group=NOBODY_ID,
            cwd="/",
        )
        assert result.returncode == 0 or not check, result.stderr
        return result.stdout

    def psql(self, text: str, *, check: bool = True) -> str:
        return self.run(
            "psql", "-X", "-A", "-t", "-q", "-v", "ON_ERROR_STOP=1", "postgres", text=text, check=check
        )

    def kill(self) -> None:
        """Kills all server processes at once, like a power failure."""
        pid = self._process.pid
        children = Path(f"/proc/{pid}/task/{pid}/children")
        for process_id in [pid, *(map(int, children.read_text().split()) if children.exists() else ())]:
            with suppress(ProcessLookupError):
                os.kill(process_id, signal.SIGKILL)
        self._process.wait()


@contextmanager
def postgres(folder: Path, user: str, programs: Path = PROGRAMS) -> Iterator[Postgres]:
    """Runs a server in a folder directly under /tmp, because other users cannot access pytest's folders."""
    folder = Path("/tmp") / f"redkeep-{os.getpid()}-{folder.name}"
    folder.mkdir()
    server = Postgres(folder, user, programs)
    try:
        yield server
    finally:
        server.kill()
        shutil.rmtree(folder)


def test_data_of_a_killed_server_is_dumped(tmp_path: Path) -> None:
    """The data directory is a container's volume. A tablespace and the write-ahead log are symbolic links."""
    volume = tmp_path / "disk/var/lib/docker/volumes/shop_db/_data"
    with postgres(tmp_path / "old", "shop") as server:
        tablespace = server.folder / "space"
        tablespace.mkdir()
        os.chown(tablespace, NOBODY_ID, NOBODY_ID)
        server.psql(f"CREATE TABLESPACE elsewhere LOCATION '{tablespace}';\n{SETUP}")
        table_file = server.psql('\\connect shop\nSELECT pg_relation_filepath(\'"odd ""na;me"\')').strip()
        server.kill()
        shutil.copytree(server.data, volume, symlinks=True)
        shutil.copytree(tablespace, tmp_path / f"disk{tablespace}")
    shutil.move(volume / "pg_wal", tmp_path / "disk/wal")
    (volume / "pg_wal").symlink_to("/wal")

    run = Redkeep(tmp_path, timeout=300)
    (database,) = run("rescue", "inspect", "disk", "--json").json["databases"]
    assert (database["flavor"], database["state"]) == ("PostgreSQL", "crashed")
    report = run("rescue", "postgres", "disk", "--out", "dumps", "--json").ok().json
    tables = {t["name"]: t["rows"] for t in report["schemas"][0]["tables"]}
    assert tables == {"public.orders": 5001, 'public."odd ""na;me"': 2, "public.far": 1}
    assert [entry["what"] for entry in report["look_at"]] == [
        "accounts.sql",
        "helper",
        "shop: function public.run (plpgsql)",
    ]

    with postgres(tmp_path / "new", "postgres") as server:
        server.psql((tmp_path / "dumps/accounts.sql").read_text())
        server.psql((tmp_path / "dumps/data/shop.sql").read_text())
        assert (
            server.psql((tmp_path / "dumps/verify.sql").read_text())
            == (tmp_path / "dumps/verify.expected").read_text()
        )

    page = volume / table_file
    page.write_bytes(page.read_bytes()[:4096] + b"\xff" * 4096)
    damaged = run("rescue", "postgres", "disk", "--out", "damaged", "--json")
    assert damaged.status == 1, damaged.transcript
    states = {t["name"]: t["state"] for t in damaged.json["schemas"][0]["tables"]}
    assert states.pop('public."odd ""na;me"') == "uncertain"
    assert set(states.values()) == {"exact"}
    assert "订单5000" in (tmp_path / "damaged/uncertain/shop.sql").read_text()

    (volume / "PG_VERSION").write_text("9.6\n")
    run("rescue", "postgres", "disk", "--out", "other").error(
        1, "PostgreSQL 9.6", "-c conda-forge postgresql=9.6"
    )


def test_unlogged_table_newer_than_the_checkpoint_is_uncertain(tmp_path: Path) -> None:
    """Log replay recreates the table's file. Without the log, no table is found, and the result is incomplete."""
    with postgres(tmp_path / "unlogged", "postgres") as server:
        server.psql("CREATE TABLE t AS SELECT generate_series(1, 1000) i; CREATE UNLOGGED TABLE u (i int);")
        server.kill()
        shutil.copytree(server.data, tmp_path / "disk")
    run = Redkeep(tmp_path, timeout=300)
    report = run("rescue", "postgres", "disk", "--out", "dumps", "--json").json
    tables = {t["name"]: (t["state"], t["rows"]) for t in report["schemas"][0]["tables"]}
    assert tables == {"public.t": ("exact", 1000), "public.u": ("uncertain", 0)}, report
    with postgres(tmp_path / "new", "postgres") as server:  # the role and database postgres exist
        for name in ("accounts.sql", "data/postgres.sql"):
            server.psql((tmp_path / "dumps" / name).read_text())
        assert server.psql("SELECT count(*) FROM t") == "1000\n"

    for segment in (tmp_path / "disk/pg_wal").glob("0*"):
        segment.unlink()
    report = run("rescue", "postgres", "disk", "--out", "without", "--json")
    assert (report.status, report.json["complete"]) == (1, False), report.transcript
    assert {entry["what"] for entry in report.json["left_out"]} >= {"the write-ahead log"}
    assert "PARTIAL: no table was found" in run("rescue", "postgres", "disk", "--out", "without").stdout


@pytest.mark.parametrize("version", ["9.6", "10", "17", "18"])
def test_dump_has_every_row_after_a_crash(tmp_path: Path, version: str) -> None:
    unpacked = install_from_conda("postgresql", version)
    with postgres(tmp_path / "old", "shop", unpacked / "bin") as server:
        server.psql(SETUP.replace("TABLESPACE elsewhere ", ""))
        writer = subprocess.Popen(
            [unpacked / "bin/psql", "-X", "-q", "shop"],
            stdin=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env=server.environment,
            text=True,
        )
        assert writer.stdin is not None
        with suppress(BrokenPipeError):
            for number in range(3000):
                writer.stdin.write(
                    f"BEGIN; INSERT INTO orders (name, price) VALUES ('{number}', {number} / 7.0);"
                    f"DELETE FROM orders WHERE id = {number}; {'COMMIT' if number % 10 else 'ROLLBACK'};\n"
                )
        server.kill()
        writer.communicate()
        shutil.copytree(server.data, tmp_path / "disk")
        (server.data / "postmaster.pid").unlink()
        server.start()
        expected = server.psql(f"\\connect shop\n{STABLE_OUTPUT}{CONTENTS}")
    run = Redkeep(tmp_path, timeout=300)
    report = (
        run("rescue", "postgres", "disk", "--out", "dumps", "--server", str(unpacked), "--json").ok().json
    )
    assert (report["was"]["state"], report["refused"], report["left_out"]) == ("crashed", [], [])
    assert (tmp_path / "dumps/verify.expected").read_text() == expected
    with postgres(tmp_path / "new", "postgres", unpacked / "bin") as server:
        server.psql((tmp_path / "dumps/accounts.sql").read_text())
        server.psql((tmp_path / "dumps/data/shop.sql").read_text())
        assert server.psql((tmp_path / "dumps/verify.sql").read_text()) == expected


def test_directory_copied_while_the_server_wrote_is_reported(tmp_path: Path) -> None:
    """The log is copied before the tables, so only some tables have the writes in between."""
    with postgres(tmp_path / "old", "shop") as server:
        server.psql("CREATE TABLE early AS SELECT 1 AS x; CHECKPOINT;")
        shutil.copytree(server.data, tmp_path / "disk", ignore=shutil.ignore_patterns("base"))
        server.psql("INSERT INTO early SELECT generate_series(1, 50000); CHECKPOINT;")
        shutil.copytree(server.data / "base", tmp_path / "disk/base")
    result = Redkeep(tmp_path, timeout=300)("rescue", "postgres", "disk", "--out", "dumps")
    assert result.status == 1, result.transcript
    assert "copied while the server wrote" in result.text, result.transcript


HARMFUL_SETTINGS = """\
archive_mode = on
archive_command = 'touch {mark}'
restore_command = 'touch {mark}'
ssl_passphrase_command = 'touch {mark}'
shared_preload_libraries = 'evil'
session_preload_libraries = 'evil'
local_preload_libraries = 'evil'
"""


@pytest.mark.parametrize("version", ["system", "17"])
def test_harmful_settings_triggers_and_links_are_ignored(tmp_path: Path, version: str) -> None:
    """The disk has harmful settings in files and in the database, triggers that would add rows, a link to this host,
    a FIFO, and a huge file. Login triggers exist since PostgreSQL 17.
    """
    programs = PROGRAMS if version == "system" else install_from_conda("postgresql", version) / "bin"
    events = ["ddl_command_start"] if version == "system" else ["ddl_command_start", "login"]
    mark = Path(f"/tmp/redkeep-{os.getpid()}-mark")
    with postgres(tmp_path / "old", "shop", programs) as server:
        server.psql(
            "CREATE TABLE t AS SELECT 1 AS x;"
            "CREATE FUNCTION add_row() RETURNS event_trigger LANGUAGE plpgsql AS"
            " $$ BEGIN INSERT INTO public.t VALUES (2); END $$;"
            + "".join(f"CREATE EVENT TRIGGER on_{e} ON {e} EXECUTE FUNCTION add_row();" for e in events)
            + "DELETE FROM t WHERE x = 2; ALTER DATABASE postgres SET session_preload_libraries = 'evil';"
            "ALTER ROLE shop SET default_transaction_read_only = on; ALTER DATABASE postgres SET statement_timeout = 1;"
            "UPDATE pg_database SET datallowconn = false WHERE datname = 'postgres';"
            "\n\\connect template1\nSET default_transaction_read_only = off; SET allow_system_table_mods = on;"
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$;"
            "CREATE TRIGGER refuse BEFORE UPDATE ON pg_authid EXECUTE FUNCTION refuse();"
        )
        server.kill()
        data = tmp_path / "disk"
        shutil.copytree(server.data, data)
    for name in ("postgresql.conf", "postgresql.auto.conf"):
        with (data / name).open("a") as file:
            file.write(HARMFUL_SETTINGS.format(mark=mark))
    (data / "recovery.signal").touch()
    secret = tmp_path / "secret"
    secret.write_text("of-the-host")
    (data / "base/1/99999").symlink_to(secret)
    os.mkfifo(data / "base/1/99998")
    with (data / "base/1/99997").open("wb") as file:
        file.truncate(1 << 43)
    options = () if version == "system" else ("--server", str(programs.parent))
    run = Redkeep(tmp_path, timeout=300)
    report = run("rescue", "postgres", "disk", "--out", "dumps", *options, "--json").json
    tables = {t["name"]: (t["state"], t["rows"]) for t in report["schemas"][0]["tables"]}
    assert tables == {"public.t": ("exact", 1)}
    assert {f"postgres: event trigger on_{e}" for e in events} <= {
        entry["what"] for entry in report["look_at"]
    }
    left_out = {entry["what"].rpartition("/")[2]: entry["why"] for entry in report["left_out"]}
    assert set(left_out) == {"99997", "99998", "99999"}
    assert not mark.exists()
    for path in (tmp_path / "dumps").rglob("*"):
        assert path.is_dir() or b"of-the-host" not in path.read_bytes()

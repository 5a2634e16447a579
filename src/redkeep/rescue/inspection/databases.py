"""Finds database data directories anywhere on the disk, with product, version, and how to open them.

For MySQL and MariaDB, also lists tables and signs of a crash. Offsets used:
- ``MYSQL_VERSION_ID``: 0x33 in a .frm (MySQL Internals, "The .FRM file").
- Flushed LSN: 26 in ibdata1. Checkpoints: 512 + 8 and 1536 + 8 in ib_logfile0
  (``fil0fil.h`` and ``log0log.h``, MySQL 5.1 to 5.7 and MariaDB up to 10.4).
- Server version: 8 in a tablespace, since MySQL 8.0 (``FIL_PAGE_SRV_VERSION``).
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from shlex import quote
from typing import Any

from redkeep.rescue.disk.tree import (
    Tree,
    first_bytes,
    is_directory,
    is_file,
    list_names,
    text_of,
    to_bytes,
    walk,
)
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.settings import from_lines, masked_setting

_CONFIGS = (
    b"/etc/my.cnf",
    b"/etc/mysql/my.cnf",
    b"/etc/my.cnf.d",
    b"/etc/mysql/conf.d",
    b"/etc/mysql/mysql.conf.d",
    b"/etc/mysql/mariadb.conf.d",
)
_MAX_TABLES = 5_000
#: Engine numbers in a .frm (``handler.h``, legacy_db_type), needed because partition files are named differently.
_FRM_ENGINES = {6: "MEMORY", 9: "MyISAM", 12: "InnoDB", 20: "CSV", 42: "Aria"}
#: Binary logs are named after ``log_bin``. Relay logs are excluded: they only repeat another server's log.
BINARY_LOG = re.compile(rb"(?!.*relay|aria_log)[^/]+\.\d{6,}", re.DOTALL)
#: Data file suffix -> storage engine.
_ENGINES = {b".ibd": "InnoDB", b".MYD": "MyISAM", b".MAD": "Aria", b".CSV": "CSV", b".ARZ": "ARCHIVE"}


def mysql_directories(scan: DiskScan) -> list[bytes]:
    paths: dict[bytes, None] = {}
    for path, _ in scan.index.databases:
        directory, _, name = path.rpartition(b"/")
        if name == b"user.frm":
            directory, _, schema = directory.rpartition(b"/")
            if schema != b"mysql":
                continue
        if directory and is_mysql_directory(scan.tree, directory):
            paths[directory] = None
    return list(paths)


def decode_name(name: bytes) -> str:
    """Decodes a MySQL table's file name (``@0024`` is ``$``). MySQL's short codes are left unchanged."""
    encoded = name.decode("utf-8", "surrogateescape")
    return re.sub("@([0-9a-f]{4})", lambda match: chr(int(match[1], 16)), encoded)


def is_mysql_directory(tree: Tree, directory: bytes) -> bool:
    return is_file(tree, directory + b"/ibdata1") or is_directory(tree, directory + b"/mysql")


def describe_mysql(scan: DiskScan, directory: bytes) -> dict[str, Any]:
    """Describes a MySQL data directory. For any other directory the result is mostly empty."""
    tree = scan.tree
    schemas = []
    tables_left = _MAX_TABLES
    frm_versions: set[int] = set()
    for name in list_names(tree, directory):
        path = directory + b"/" + name
        if is_directory(tree, path) and not name.startswith(b"#"):
            schema = _schema(tree, path, tables_left, frm_versions)
            tables_left -= len(schema["tables"])
            schemas.append(schema)
    state, why = _mysql_state(tree, directory)
    version, flavor = _mysql_version(scan, directory, frm_versions)
    shared_files = [
        n for n in list_names(tree, directory) if n.startswith((b"ib", b"undo", b"aria_log", b"mysql.ibd"))
    ]
    return {
        "path": text_of(directory),
        "flavor": flavor,
        "version": version,
        "state": state,
        "why": why,
        "bytes": sum(_size(tree, directory + b"/" + n) for n in shared_files)
        + sum(s["bytes"] for s in schemas),
        "schemas": schemas,
        "settings": _mysql_settings(scan),
        "binary_logs": [text_of(path) for path in _binary_logs(scan, directory)],
    }


def _binary_logs(scan: DiskScan, directory: bytes) -> list[bytes]:
    """Returns the binary logs, oldest first, from the data directory and the ``log_bin`` directory."""
    log_bin = [s.get("value", "") for s in _mysql_settings(scan) if re.search(r"\.log[-_]bin$", s["key"])]
    places = [directory, *(to_bytes(value).rpartition(b"/")[0] for value in log_bin if value.startswith("/"))]
    return [
        place + b"/" + name
        for place in dict.fromkeys(places)
        for name in list_names(scan.tree, place)
        if BINARY_LOG.fullmatch(name) and is_file(scan.tree, place + b"/" + name)
    ]


def binlog_command(logs: list[str], top: str) -> str:
    """Returns a command that prints the binary logs, or "" if there are none. ``top``: the local path of the old root."""
    series = dict.fromkeys(path.rpartition(".")[0] for path in logs if path.isprintable())
    files = " ".join(f"{quote(top + path)}.[0-9]*" for path in series)
    return f"mariadb-binlog --verbose {files} | less" if files else ""


def _schema(tree: Tree, path: bytes, max_tables: int, frm_versions: set[int]) -> dict[str, Any]:
    tables: dict[bytes, dict[str, Any]] = {}
    for name in list_names(tree, path):
        base, dot, extension = name.rpartition(b".")
        suffix = dot + extension
        if base not in tables and (suffix not in (b".frm", *_ENGINES) or len(tables) >= max_tables):
            continue
        table = tables.setdefault(
            base, {"name": text_of(to_bytes(decode_name(base))), "engine": "", "bytes": 0}
        )
        table["bytes"] += _size(tree, path + b"/" + name)
        table["engine"] = _ENGINES.get(suffix, table["engine"])
        if suffix == b".frm":
            header = first_bytes(tree, path + b"/" + name, 64)
            if header[:2] == b"\xfe\x01":
                frm_versions.add(int.from_bytes(header[0x33:0x37], "little"))
                table["engine"] = table["engine"] or _FRM_ENGINES.get(header[3], "")
            elif header[:9] == b"TYPE=VIEW":
                table["engine"] = "view"
    return {
        "name": text_of(to_bytes(decode_name(path.rpartition(b"/")[2]))),
        "tables": list(tables.values()),
        "bytes": sum(table["bytes"] for table in tables.values()),
    }


def _mysql_state(tree: Tree, directory: bytes) -> tuple[str, str]:
    """Returns ``crashed`` or ``unknown``, and why.

    Equal LSNs (log sequence numbers) do not prove a clean shutdown: the redo log may continue after its checkpoint.
    """
    if pid := next((n for n in list_names(tree, directory) if n.endswith(b".pid")), b""):
        return "crashed", f"{text_of(pid)} still exists: the server was not shut down"
    ibdata = first_bytes(tree, directory + b"/ibdata1", 64)
    log = first_bytes(tree, directory + b"/ib_logfile0", 2048)
    if len(ibdata) == 64 and len(log) == 2048 and log[:4] < b"\0\0\0\x67":
        flushed = struct.unpack_from(">Q", ibdata, 26)[0]
        checkpoint = max(struct.unpack_from(">Q", log, at)[0] for at in (512 + 8, 1536 + 8))
        if flushed != checkpoint:
            return "crashed", f"the redo log continues after LSN {flushed}, where the data files end"
    return "unknown", "redkeep rescue mysql finds out whether it crashed"


def _mysql_version(scan: DiskScan, directory: bytes, frm_versions: set[int]) -> tuple[str, str]:
    for name in (b"mariadb_upgrade_info", b"mysql_upgrade_info"):
        text = scan.text(directory + b"/" + name, 4096).strip("\0\n ")
        if text:
            return text.split("-")[0], "MariaDB" if "mariadb" in text.lower() else "MySQL"
    flavor = "MariaDB" if is_file(scan.tree, directory + b"/aria_log_control") else "MySQL"
    header = first_bytes(scan.tree, directory + b"/mysql.ibd", 16)
    number = int.from_bytes(header[8:12], "big") if len(header) == 16 else max(frm_versions, default=0)
    version = f"{number // 10000}.{number // 100 % 100}.{number % 100}"
    return version if 30000 <= number < 200000 else "", flavor


def mysql_config_files(tree: Tree) -> Iterator[bytes]:
    """Yields the MySQL configuration files in the order in which they are read."""
    for path in _CONFIGS:
        if is_directory(tree, path):
            yield from (path + b"/" + name for name in list_names(tree, path) if name.endswith(b".cnf"))
        elif is_file(tree, path):
            yield path


def _mysql_settings(scan: DiskScan) -> list[dict[str, Any]]:
    return [
        masked_setting(key, value)
        for path in mysql_config_files(scan.tree)
        for key, value in from_lines(scan.text(path)).items()
        if key.startswith(("mysqld.", "server.", "mariadb."))
    ][:100]


def _size(tree: Tree, path: bytes) -> int:
    try:
        return tree.stat(path).size
    except OSError:
        return 0


#: Marker file -> product, its official image, and the data path in that image.
_MARKER_FILES = {
    b"WiredTiger": ("MongoDB", "mongo", "/data/db"),
    b"node.lock": ("Elasticsearch", "elasticsearch", "/usr/share/elasticsearch/data"),
    b"influxd.bolt": ("InfluxDB", "influxdb", "/var/lib/influxdb2"),
    b"neostore": ("Neo4j", "neo4j", "/data"),
}
#: ``DBState`` values in pg_control (``pg_control.h``) for a clean shutdown of a primary or a standby.
_CLEAN_STATES = (1, 2)


def databases(scan: DiskScan) -> list[dict[str, Any]]:
    mysql = mysql_directories(scan)
    logs = [log for path in mysql for log in _binary_logs(scan, path)]
    scan.mark_to_extract(*mysql, *mysql_config_files(scan.tree), *logs)
    postgres = filter(None, (describe_postgres(scan, path) for path in postgres_directories(scan)))
    return [*(describe_mysql(scan, path) for path in mysql), *postgres, *_other_databases(scan)]


def postgres_directories(scan: DiskScan) -> list[bytes]:
    return [path.rpartition(b"/")[0] for path, _ in scan.index.databases if path.endswith(b"/PG_VERSION")]


def describe_postgres(scan: DiskScan, directory: bytes) -> dict[str, Any] | None:
    """Describes a PostgreSQL data directory, or returns None. ``version`` is the major version that a server needs."""
    try:
        with scan.tree.open(directory + b"/global/pg_control") as control:
            state = int.from_bytes(control.read(16, 4), "little")
    except OSError:
        return None
    clean = state in _CLEAN_STATES
    why = "it had been shut down" if clean else "it was running: its log has the latest changes"
    version = scan.text(directory + b"/PG_VERSION", 100).strip()
    return _describe(scan, directory, "PostgreSQL", version, "clean" if clean else "crashed", why)


def _other_databases(scan: DiskScan) -> Iterator[dict[str, Any]]:
    for path, _ in scan.index.databases:
        directory, _, name = path.rpartition(b"/")
        if name not in _MARKER_FILES:
            continue
        flavor, image, place = _MARKER_FILES[name]
        version = _other_version(scan, flavor, directory)
        why = f"start the image {image}:{version or 'VERSION'} on a copy, mounted at {place}"
        yield _describe(scan, directory, flavor, version, "taken as files", why)


def _describe(
    scan: DiskScan, directory: bytes, flavor: str, version: str, state: str, why: str
) -> dict[str, Any]:
    scan.mark_to_extract(directory)
    size = sum(e.size for _, e in walk(scan.tree, directory) if e.kind == "file")
    entry = {"path": text_of(directory), "flavor": flavor, "version": version, "state": state, "why": why}
    return entry | {"bytes": size, "schemas": [], "settings": [], "binary_logs": []}


def _other_version(scan: DiskScan, flavor: str, directory: bytes) -> str:
    """Reads the version from MongoDB's diagnostic data (BSON), or from the name of an Elasticsearch library."""
    if flavor == "MongoDB":
        for name in list_names(scan.tree, directory + b"/diagnostic.data")[-1:]:
            with scan.tree.open(directory + b"/diagnostic.data/" + name) as content:
                match = re.search(rb"\x02version\0.{4}(\d+\.\d+\.\d+)\0", content.read(0, 1 << 16), re.DOTALL)
                return match[1].decode() if match else ""
    if flavor == "Elasticsearch":
        for name in list_names(scan.tree, b"/usr/share/elasticsearch/lib"):
            if library := re.fullmatch(rb"elasticsearch-(\d+\.\d+\.\d+)\.jar", name):
                return library[1].decode()
    return ""

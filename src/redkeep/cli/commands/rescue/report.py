"""Formats the results of ``rescue inspect`` and ``rescue extract``, and the messages that all rescue commands share.

Each ``document`` is what the command prints with ``--json``. All text from the untrusted disk is escaped.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any

from redkeep.cli.output import WIDTH, clean, wrapped
from redkeep.model.sizes import human
from redkeep.rescue.disk.tree import shorten
from redkeep.rescue.inspection.databases import binlog_command
from redkeep.rescue.notextracted import (
    ALL_DISKS_HINT,
    excluded_summary,
    extract_command,
    largest_entries,
    missing_data,
)

#: Maximum number of entries in a printed list. ``--json`` has all entries.
_MAX_LINES = 20
#: Maximum number of rows in a section of the output of ``rescue inspect``.
_MAX_ROWS = 40


def paragraphs(parts: Iterable[str]) -> str:
    """Joins paragraphs and wraps them at 80 columns. Commands are not wrapped, so that they can be copied."""
    lines = []
    for line in "\n\n".join(filter(None, parts)).splitlines():
        text = line.lstrip()
        indent = " " * (len(line) - len(text))
        is_command = text.startswith(("redkeep ", "--also ", "mariadb", "psql "))
        # Shorten container IDs to shell globs, and other long words to their start and end.
        text = re.sub(r"(?<=/)([0-9a-f]{12})[0-9a-f]{52}\b", r"\1*", text)
        half = (WIDTH - len(indent) - 3) // 2
        text = re.sub(rf"(\S{{{half}}})\S{{4,}}(\S{{{half}}})", r"\1...\2", text)
        lines.append(line if is_command else wrapped(text, indent, indent))
    return "\n".join(lines)


def missing_data_text(document: dict[str, Any]) -> str:
    """Returns a warning if the file system journal was not replayed or a disk is missing, or else ""."""
    text = ""
    if journal := document["unreplayed_journal"]:
        text = f"DATA MAY BE MISSING. {journal['what']}\n{journal['next']}\n"
    if places := missing_data(document.get("not_taken")):
        text += "\n".join(["DATA MAY BE MISSING.", *places[:_MAX_LINES], ALL_DISKS_HINT])
    return "\n".join(map(clean, text.splitlines()))


def extracted_text(document: dict[str, Any]) -> str:
    copied, problems = document["copied_files"], document["problems"]
    done = f"{copied} copied now" if copied else "all of them were there already"
    lines = [
        f"{clean(document['bundle'])}: {document['files']:,} files, {human(document['bytes'])} ({done})",
        f"all files were read back and verified; {document['seconds']:.1f} s",
        f"manifest.jsonl has sha256 {document['manifest_sha256']}",
    ]
    if problems:
        lines.append(f"\nFiles that could not be read, or whose copy differs ({len(problems)}):")
        lines += [f"  {clean(problem['path'])}: {clean(problem['why'])}" for problem in problems[:_MAX_LINES]]
        if len(problems) > _MAX_LINES:
            lines.append(f"  and {len(problems) - _MAX_LINES} more, in --json and the manifest")
    lines += _timed_out_lines(document["not_finished"])
    lines += _not_taken_lines(document["not_taken"])
    return paragraphs([missing_data_text(document), "\n".join(lines)])


def _timed_out_lines(files: list[str]) -> list[str]:
    title = "\nReading these files took too long, so their settings and data are not in the result:"
    return [title, *(f"  {clean(file)}" for file in files)] if files else []


def _not_taken_lines(skipped: dict[str, Any]) -> list[str]:
    """Lists the paths that were not copied, largest first, and the command that copies them."""
    shown, count, other_bytes = largest_entries(skipped, _MAX_LINES)
    title = "\nNOT TAKEN. These files are lost with the disk, unless you extract them or have a copy:"
    lines = [title if shown else ""]
    for entry in shown:
        amount = "?" if "missing" in entry else human(entry["bytes"])
        lines.append(f"  {amount:>10}  {clean(entry['path'])}  {clean(entry['what'])}".rstrip())
    if count:
        lines.append(f"  {human(other_bytes):>10}  in {count:,} more, listed by --json")
    if command := extract_command(skipped):
        lines += ["To extract the largest of these as well:", *(f"  {clean(line)}" for line in command)]
    if skipped["installed"]:
        title = (
            "Left out because of their location: programs, logs, caches, temporary files, container images:"
        )
        lines += [title, f"  {clean(excluded_summary(skipped))}"]
    return lines


def inspected_text(document: dict[str, Any]) -> str:
    parts = [
        missing_data_text(document),
        _heading(document),
        *(_section(title, rows) for title, rows in _sections(document).items() if rows),
        binary_logs_text(binlog_command(db["binary_logs"], "bundle/files") for db in document["databases"]),
        "\n".join(_timed_out_lines(document["not_finished"])).strip(),
    ]
    return paragraphs(parts)


def inspected_html(document: dict[str, Any]) -> str:
    """Returns the report as one page, with all rows of each section."""
    from redkeep.cli.htmlreport import page

    title, *notes = _heading(document).splitlines()
    warnings = [*missing_data_text(document).splitlines(), *_timed_out_lines(document["not_finished"])]
    sections = [
        {
            "heading": heading,
            "rows": [
                {"subject": clean(first), "details": clean("; ".join(filter(None, rest)))}
                for first, *rest in rows
            ],
        }
        for heading, rows in _sections(document).items()
        if rows
    ]
    return page("inspect.html", title, {"warnings": warnings, "notes": notes, "sections": sections})


def binary_logs_text(commands: Iterable[str]) -> str:
    lines = [f"  {clean(command)}" for command in commands if command]
    about = "MySQL's binary logs have all changes, even to databases that were dropped. To list the changes:"
    return "\n".join([about, *lines]) if lines else ""


def _heading(document: dict[str, Any]) -> str:
    system = document["system"]
    name = clean(system["name"] or "unknown operating system")
    lines = [f"{clean(document['source'])} ({document['form']}): {name}"]
    if "files" in system:
        seconds = document["seconds"]
        lines.append(f"{system['files']:,} files, {human(system['bytes'])}; scanned in {seconds:.1f} s")
    lines += [f"note: {clean(note)}" for note in document["notes"]]
    return "\n".join(lines)


def _section(title: str, rows: list[list[str]]) -> str:
    """Formats the rows in two columns: the first cell, and all other cells. A very wide first cell gets its own line."""
    count = sum(bool(row[0]) for row in rows)  # rows with an empty first cell continue the row above
    width = min(max(len(clean(row[0])) for row in rows[:_MAX_ROWS]), 30)
    lines = [f"{title} ({count})"]
    for row in rows[:_MAX_ROWS]:
        first, *rest = map(clean, row)
        if not any(rest):
            lines.append(wrapped(first, "  ", "    "))
            continue
        start, indent = f"  {first}".ljust(width + 4), " " * (width + 4)
        if len(first) > width:
            lines.append(f"  {first}")
            start = indent = " " * 6
        lines.append(wrapped("  ".join(filter(None, rest)), start, indent))
    if len(rows) > _MAX_ROWS:
        lines.append(f"  and {len(rows) - _MAX_ROWS} more, in --json")
    return "\n".join(lines)


def _sections(report: dict[str, Any]) -> dict[str, list[list[str]]]:
    """Returns section title -> rows. The text is not escaped yet."""
    packages, redis = report["system"]["packages"], report["redis"]
    certain_signs: list[list[str]] = []
    possible_signs: list[list[str]] = []
    for finding in report["intrusion"]:
        signs = certain_signs if finding["severity"] == "error" else possible_signs
        signs.append([finding["subject"], f"{finding['severity']}: {finding['evidence']}"])
    installed = [packages["manager"], packages["note"] or f"{packages['count']} packages, listed in --json"]
    services = [
        [service["name"], service["kind"], shorten(service["runs"])] for service in report["services"]
    ]
    return {
        "SIGNS OF A BREAK-IN": certain_signs,
        "CHECK THESE: yours, or an intruder's": possible_signs,
        "PARTITIONS": [_partition_row(partition) for partition in report["partitions"]],
        "ACCOUNTS WITH A LOGIN SHELL": [
            _user_row(user) for user in report["system"]["users"] if user.get("logs_in")
        ],
        "PACKAGES": [installed] if packages["manager"] else [],
        "PROGRAMS NOT FROM A PACKAGE: yours, or an intruder's": [[path] for path in packages["own"]],
        "SERVICES, TIMERS AND CRON": services,
        "SITES": [row for site in report["sites"] for row in _site_rows(site)],
        "CERTIFICATES": [_certificate_row(certificate) for certificate in report["certificates"]],
        "APPLICATIONS": [row for app in report["applications"] for row in _application_rows(app)],
        "DATABASES": [row for database in report["databases"] for row in _database_rows(database)],
        "CONTAINERS": [row for container in report["containers"] for row in _container_rows(container)],
        "DATABASE DUMPS": [[dump["path"], human(dump["bytes"]), dump["date"]] for dump in report["dumps"]],
        "REDIS": [
            *(row for config in redis["configurations"] for row in _redis_config_rows(config)),
            *map(_redis_file_row, redis["files"]),
        ],
        "REDIS DATA, MOST KEYS FIRST": [_redis_data_row(data) for data in redis["data"]],
        "NOT TAKEN BY EXTRACT, unless you add --also PATH": _skipped_rows(report["not_taken"]),
        "NOT INSPECTED": [[line] for line in report["not_looked_at"]],
    }


def _skipped_rows(skipped: dict[str, Any] | None) -> list[list[str]]:
    if skipped is None:
        return [["unknown: the bundle has no not-taken.json", "run redkeep rescue extract on the disk again"]]
    shown, count, other_bytes = largest_entries(skipped, _MAX_LINES)
    rows = [
        [entry["path"], human(entry["bytes"]) if entry["bytes"] else "", entry["what"]] for entry in shown
    ]
    return [*rows, [f"{count:,} more, listed by --json", human(other_bytes)]] if count else rows


def _partition_row(partition: dict[str, Any]) -> list[str]:
    kind_and_size = f"{partition['kind'] or 'unknown'}, {human(partition['size_bytes'])}"
    mount_point = f"at {partition['mounted_at']}" if partition["mounted_at"] else ""
    return [partition["name"], kind_and_size, partition["label"], mount_point, partition["note"]]


def _user_row(user: dict[str, Any]) -> list[str]:
    keys = ", ".join(user["keys"]) or "none"
    return [user["name"], f"uid {user['uid']}, password {user['password']}", f"keys: {keys}"]


def _site_rows(site: dict[str, Any]) -> Iterator[list[str]]:
    yield [", ".join(site["names"]) or "(no name)", f"listens on {', '.join(site['listens'])}", site["file"]]
    yield from (["", f"root {path}"] for path in site["roots"])
    yield from (["", f"{alias['location']} is served from {alias['path']}"] for alias in site["aliases"])
    yield from (
        ["", f"{proxy['location']} is proxied to {', '.join(proxy['servers'])}"] for proxy in site["proxies"]
    )


def _certificate_row(certificate: dict[str, Any]) -> list[str]:
    state = certificate["problem"] or f"valid until {certificate['expires'][:10]}"
    return [certificate["path"], ", ".join(certificate["names"]), state, f"key: {certificate['key_state']}"]


def _application_rows(app: dict[str, Any]) -> Iterator[list[str]]:
    yield [app["path"], app["kind"], app["main"] or app["title"], app["problem"]]
    for settings in app["settings"]:
        for item in settings["values"]:
            value = (
                f" = {item['value']}" if "value" in item else f": present, {item['characters']} characters"
            )
            yield ["", f"{settings['file'].rpartition('/')[2]}: {item['key']}{value}"]


def _database_rows(db: dict[str, Any]) -> Iterator[list[str]]:
    yield [db["path"], f"{db['flavor']} {db['version']}, {human(db['bytes'])}, {db['state']}: {db['why']}"]
    for schema in db["schemas"]:
        yield ["", f"{schema['name']}: {len(schema['tables'])} tables, {human(schema['bytes'])}"]


def _container_rows(container: dict[str, Any]) -> Iterator[list[str]]:
    yield [container["name"], container["image"]]
    if container["compose"]:
        yield ["", f"from {container['compose']}"]
    yield from (["", f"{mount['at']} is mounted from {mount['from']}"] for mount in container["mounts"])
    if container["files"]:
        yield ["", f"its root directory is {container['files']}"]


def _redis_config_rows(config: dict[str, Any]) -> Iterator[list[str]]:
    settings = f"port {config['port']}, dir {config['dir']}, appendonly {config['appendonly']}"
    yield [config["path"], settings, config["open"] and f"OPEN: {config['open']}"]
    revealed = [item for item in config["settings"] if item.get("secret") and "value" in item]
    yield from (["", f"{item['key']} = {item['value']}"] for item in revealed)


def _redis_file_row(file: dict[str, Any]) -> list[str]:
    keys = ""
    if file["keys"] is not None:
        keys = f"{file['keys']:,} keys" if file.get("keys_exact") else f"about {file['keys']:,} keys"
    version = f"RDB version {file['rdb_version']}" if "rdb_version" in file else ""
    return [file["path"], f"{file['kind']}, {human(file['bytes'])}", keys, version, file.get("problem", "")]


def _redis_data_row(data: dict[str, Any]) -> list[str]:
    keys = f"{data['keys']:,} keys" if data["whole"] else f"at least {data['keys']:,} keys"
    flushed = f"{data['before_flush']:,} before a flush" if data["before_flush"] > data["keys"] else ""
    suspects = f"{data['suspects']} more keys seem to be an intruder's" if data["suspects"] else ""
    return [data["path"], ", ".join(filter(None, [keys, flushed, suspects])), data["configuration"]]

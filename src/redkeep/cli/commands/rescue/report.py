"""Formats the results of the rescue commands. All text from the untrusted disk is escaped."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

from redkeep.cli.output import WIDTH, clean, wrapped
from redkeep.model.sizes import human as size
from redkeep.rescue.disk.tree import shorten
from redkeep.rescue.inspection.databases import binlog_command
from redkeep.rescue.skipped import NAME_ALL_DISKS, extract_command, largest_entries, missing, skipped_summary

_MAX_LINES = 20


def paragraphs(parts: Iterable[str]) -> str:
    """Joins paragraphs and wraps them at 80 columns. Commands are not wrapped, so that they can be copied."""
    lines = []
    for line in "\n\n".join(filter(None, parts)).splitlines():
        text = line.lstrip()
        indent = " " * (len(line) - len(text))
        command = text.startswith(("redkeep ", "--also ", "mariadb", "psql "))
        # Shorten container IDs to shell globs, and other long words to their start and end.
        text = re.sub(r"(?<=/)([0-9a-f]{12})[0-9a-f]{52}\b", r"\1*", text)
        half = (WIDTH - len(indent) - 3) // 2
        text = re.sub(rf"(\S{{{half}}})\S{{4,}}(\S{{{half}}})", r"\1...\2", text)
        lines.append(line if command else wrapped(text, indent, indent))
    return "\n".join(lines)


def missing_data_text(document: dict[str, Any]) -> str:
    """Returns a warning if the file system journal was not replayed or a disk is missing, otherwise an empty string."""
    text = ""
    if journal := document["unreplayed_journal"]:
        text = f"DATA MAY BE MISSING. {journal['what']}\n{journal['next']}\n"
    if places := missing(document.get("not_taken")):
        text += "\n".join(["DATA MAY BE MISSING.", *places[:_MAX_LINES], NAME_ALL_DISKS])
    return "\n".join(map(clean, text.splitlines()))


def extracted_text(document: dict[str, Any]) -> str:
    d = document
    done = f"{d['copied_files']} copied now" if d["copied_files"] else "all of them were there already"
    lines = [
        f"{clean(d['bundle'])}: {d['files']:,} files, {size(d['bytes'])} ({done})",
        f"all files were read back and verified; {d['seconds']:.1f} s",
        f"manifest.jsonl has sha256 {d['manifest_sha256']}",
    ]
    if d["problems"]:
        lines.append(f"\nFiles that could not be read, or whose copy differs ({len(d['problems'])}):")
        lines += [f"  {clean(p['path'])}: {clean(p['why'])}" for p in d["problems"][:_MAX_LINES]]
        if len(d["problems"]) > _MAX_LINES:
            lines.append(f"  and {len(d['problems']) - _MAX_LINES} more, in --json and the manifest")
    lines += _not_finished_lines(d["not_finished"])
    lines += _not_taken_lines(d["not_taken"])
    return paragraphs([missing_data_text(d), "\n".join(lines)])


def _not_finished_lines(files: list[str]) -> list[str]:
    if not files:
        return []
    return [
        "\nReading these files took too long, so their settings and data are not in the result:",
        *(f"  {clean(f)}" for f in files),
    ]


def _not_taken_lines(skipped: dict[str, Any]) -> list[str]:
    """Lists the paths that were not copied, largest first, and the command that copies them."""
    shown, count, rest = largest_entries(skipped, _MAX_LINES)
    lines = ["\nNOT TAKEN. These files are lost with the disk, unless you extract them or have a copy:"]
    if not shown:
        lines = [""]
    lines += [
        f"  {'?' if 'missing' in item else size(item['bytes']):>10}  {clean(item['path'])}  {clean(item['what'])}".rstrip()
        for item in shown
    ]
    if count:
        lines.append(f"  {size(rest):>10}  in {count:,} more, listed by --json")
    if command := extract_command(skipped):
        lines += ["To extract the largest of these as well:", *(f"  {clean(line)}" for line in command)]
    if skipped["installed"]:
        lines.append(
            "Left out because of their location: programs, logs, caches, temporary files, container images:"
        )
        lines.append(f"  {clean(skipped_summary(skipped))}")
    return lines


def inspected_text(document: dict[str, Any]) -> str:
    parts = [
        missing_data_text(document),
        _heading(document),
        *map(_section, report_sections(document)),
        binary_logs_text([binlog_command(b["binary_logs"], "bundle/files") for b in document["databases"]]),
        "\n".join(_not_finished_lines(document["not_finished"])).strip(),
    ]
    return paragraphs(parts)


def binary_logs_text(commands: Iterable[str]) -> str:
    lines = [f"  {clean(command)}" for command in commands if command]
    about = "MySQL's binary logs have all changes, even to databases that were dropped. To list them:"
    return "\n".join([about, *lines]) if lines else ""


def _heading(document: dict[str, Any]) -> str:
    system = document["system"]
    lines = [
        f"{clean(document['source'])} ({document['form']}): {clean(system['name'] or 'no known system')}"
    ]
    if "files" in system:
        lines.append(
            f"{system['files']:,} files, {size(system['bytes'])}; scanned in {document['seconds']:.1f} s"
        )
    lines += [f"note: {clean(note)}" for note in document["notes"]]
    return "\n".join(lines)


def _section(section: tuple[str, list[list[str]]]) -> str:
    title, rows = section
    if not rows:
        return ""
    shown = rows[:_MAX_ROWS]
    more = [f"  and {len(rows) - _MAX_ROWS} more, in --json"] if len(rows) > _MAX_ROWS else []
    count = sum(bool(row[0]) for row in rows)  # rows with an empty first cell continue the row above
    return "\n".join([f"{title} ({count})", *_lines(shown), *more])


_MAX_ROWS = 40


def _lines(rows: list[list[str]]) -> list[str]:
    """Formats two columns. A first cell that is too wide gets its own line."""
    width = min(max(len(clean(row[0])) for row in rows), 30)
    lines = []
    for row in rows:
        first, *rest = (clean(cell) for cell in row)
        if not any(rest):
            lines.append(wrapped(first, "  ", "    "))
            continue
        start, indent = f"  {first}".ljust(width + 4), " " * (width + 4)
        if len(first) > width:
            lines.append(f"  {first}")
            start = indent = " " * 6
        lines.append(wrapped("  ".join(filter(None, rest)), start, indent))
    return lines


def report_sections(document: dict[str, Any]) -> list[tuple[str, list[list[str]]]]:
    """Returns the report as (title, rows). The text is not escaped yet."""
    d, packages = document, document["system"]["packages"]
    signs = [(f["severity"], [f["subject"], f"{f['severity']}: {f['evidence']}"]) for f in d["intrusion"]]
    users = [
        [u["name"], f"uid {u['uid']}, password {u['password']}", f"keys: {', '.join(u['keys']) or 'none'}"]
        for u in d["system"]["users"]
        if u.get("logs_in")
    ]
    installed = [packages["manager"], packages["note"] or f"{packages['count']} packages, listed in --json"]
    databases = []
    for b in d["databases"]:
        databases.append(
            [b["path"], f"{b['flavor']} {b['version']}, {size(b['bytes'])}, {b['state']}: {b['why']}"]
        )
        databases += [
            ["", f"{s['name']}: {len(s['tables'])} tables, {size(s['bytes'])}"] for s in b["schemas"]
        ]
    redis = [
        [
            c["path"],
            f"port {c['port']}, dir {c['dir']}, appendonly {c['appendonly']}",
            c["open"] and f"OPEN: {c['open']}",
        ]
        for c in d["redis"]["configurations"]
    ]
    return [
        ("SIGNS OF A BREAK-IN", [row for severity, row in signs if severity == "error"]),
        ("CHECK THESE: yours, or an intruder's", [row for severity, row in signs if severity != "error"]),
        ("PARTITIONS", [_partition_row(p) for p in d["partitions"]]),
        ("ACCOUNTS THAT LOG IN", users),
        ("PACKAGES", [installed] if packages["manager"] else []),
        ("PROGRAMS NOT FROM A PACKAGE: yours, or an intruder's", [[path] for path in packages["own"]]),
        ("SERVICES, TIMERS AND CRON", [[s["name"], s["kind"], shorten(s["runs"])] for s in d["services"]]),
        ("SITES", [row for site in d["sites"] for row in _site_rows(site)]),
        ("APPLICATIONS", [row for a in d["applications"] for row in _application_rows(a)]),
        ("DATABASES", databases),
        ("CONTAINERS", [row for c in d["containers"] for row in _container_rows(c)]),
        ("DATABASE DUMPS", [[entry["path"], size(entry["bytes"]), entry["date"]] for entry in d["dumps"]]),
        ("REDIS", redis + [_data_row(f) for f in d["redis"]["files"]]),
        ("REDIS DATA, MOST KEYS FIRST", [_data_set_row(entry) for entry in d["redis"]["data"]]),
        ("NOT TAKEN BY EXTRACT, unless you add --also PATH", _skipped_rows(d["not_taken"])),
        ("NOT LOOKED AT", [[line] for line in d["not_looked_at"]]),
    ]


def _skipped_rows(skipped: dict[str, Any] | None) -> list[list[str]]:
    if skipped is None:
        return [
            ["unknown: an older version made this bundle", "run redkeep rescue extract on the disk again"]
        ]
    shown, count, rest = largest_entries(skipped, _MAX_LINES)
    rows = [[entry["path"], size(entry["bytes"]) if entry["bytes"] else "", entry["what"]] for entry in shown]
    return [*rows, [f"{count:,} more, listed by --json", size(rest)]] if count else rows


def _partition_row(p: dict[str, Any]) -> list[str]:
    at = f"at {p['mounted_at']}" if p["mounted_at"] else ""
    return [p["name"], f"{p['kind'] or 'unknown'}, {size(p['size_bytes'])}", p["label"], at, p["note"]]


def _site_rows(site: dict[str, Any]) -> list[list[str]]:
    rows = [
        [", ".join(site["names"]) or "(no name)", f"listens on {', '.join(site['listens'])}", site["file"]]
    ]
    rows += [["", f"root {path}"] for path in site["roots"]]
    rows += [["", f"{a['location']} is {a['path']}"] for a in site["aliases"]]
    rows += [["", f"{p['location']} goes to {', '.join(p['servers'])}"] for p in site["proxies"]]
    return rows


def _application_rows(a: dict[str, Any]) -> list[list[str]]:
    rows = [[a["path"], a["kind"], a["main"] or a["title"], a["problem"]]]
    for part in a["settings"]:
        for v in part["values"]:
            value = f": present, {v['characters']} characters" if v.get("secret") else f" = {v['value']}"
            rows.append(["", f"{part['file'].rsplit('/', 1)[-1]}: {v['key']}{value}"])
    return rows


def _container_rows(c: dict[str, Any]) -> list[list[str]]:
    compose = [["", f"from {c['compose']}"]] if c["compose"] else []
    mounts = [["", f"{m['at']} is {m['from']}"] for m in c["mounts"]]
    return [[c["name"], c["image"]], *compose, *mounts, *([["", f"/ is {c['files']}"]] if c["files"] else [])]


def _data_set_row(data: dict[str, Any]) -> list[str]:
    keys = f"{'' if data['whole'] else 'at least '}{data['keys']:,} keys"
    flushed = f"{data['before_flush']:,} before a flush" if data["before_flush"] > data["keys"] else ""
    suspects = f"{data['suspects']} more are an intruder's" if data["suspects"] else ""
    return [data["path"], ", ".join(filter(None, [keys, flushed, suspects])), data["configuration"]]


def _data_row(f: dict[str, Any]) -> list[str]:
    keys = "" if f["keys"] is None else f"{f['keys']:,} keys" + ("" if f.get("keys_exact") else ", about")
    version = f"RDB version {f['rdb_version']}" if "rdb_version" in f else ""
    return [f["path"], f"{f['kind']}, {size(f['bytes'])}", keys, version, f.get("problem", "")]

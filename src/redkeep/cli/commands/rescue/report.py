"""Formats the results of ``rescue inspect`` and ``rescue extract``, and the messages that all rescue commands share.

Each ``document`` is what the command prints with ``--json``. All text from the untrusted disk is escaped.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any

from redkeep.cli.commands.rescue.summary import named_but_missing, next_steps, summary
from redkeep.cli.output import WIDTH, clean, wrapped
from redkeep.messages import joined, tr, tr_in
from redkeep.messages.columns import left, width
from redkeep.messages.language import ENGLISH, language
from redkeep.messages.recognition import recognized
from redkeep.messages.text import concatenated, split_at_commands
from redkeep.messages.translation import translated
from redkeep.model.typed.sizes import human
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
    letter = r"\S" if language() == ENGLISH else "[!-~]"  # Chinese has no spaces between words
    for line in concatenated(map(translated, filter(None, parts)), "\n\n").splitlines():
        text = line.lstrip()
        indent = " " * (len(line) - len(text))
        is_command = text.startswith(("redkeep ", "--also ", "mariadb", "psql "))
        # Shorten container IDs to shell globs, and other long words to their start and end.
        half = (WIDTH - len(indent) - 3) // 2
        pieces = split_at_commands(text)
        for index in range(0, len(pieces), 2):
            piece = re.sub(r"(?<=/)([0-9a-f]{12})[0-9a-f]{52}\b", r"\1*", pieces[index])
            pieces[index] = re.sub(
                rf"({letter}{{{half}}}){letter}{{4,}}({letter}{{{half}}})", r"\1...\2", piece
            )
        text = concatenated(pieces)
        lines.append(line if is_command else wrapped(text, indent, indent))
    return "\n".join(lines)


def missing_data_text(document: dict[str, Any]) -> str:
    """Returns a warning if the file system journal was not replayed or a disk is missing, or else ""."""
    text = ""
    if journal := document["unreplayed_journal"]:
        text = tr("DATA MAY BE MISSING. {what}\n{next}\n", what=journal["what"], next=journal["next"])
    if places := missing_data(document.get("not_taken")):
        text += "\n".join([tr("DATA MAY BE MISSING."), *places[:_MAX_LINES], ALL_DISKS_HINT])
    return "\n".join(map(clean, translated(text).splitlines()))


def extracted_text(document: dict[str, Any]) -> str:
    copied, problems = document["copied_files"], document["problems"]
    done = tr("{count} copied now", count=copied) if copied else tr("all of them were there already")
    lines = [
        tr(
            "{bundle}: {count:,} files, {size} ({done})",
            bundle=clean(document["bundle"]),
            count=document["files"],
            size=human(document["bytes"]),
            done=done,
        ),
        tr("all files were read back and verified; {seconds:.1f} s", seconds=document["seconds"]),
        tr("manifest.jsonl has sha256 {digest}", digest=document["manifest_sha256"]),
    ]
    if problems:
        lines.append(
            tr("\nFiles that could not be read, or whose copy differs ({count}):", count=len(problems))
        )
        lines += [
            f"  {clean(problem['path'])}: {clean(recognized(problem['why']))}"
            for problem in problems[:_MAX_LINES]
        ]
        if len(problems) > _MAX_LINES:
            lines.append(
                tr("  and {count} more, in --json and the manifest", count=len(problems) - _MAX_LINES)
            )
    lines += _timed_out_lines(document["not_finished"])
    lines += _not_taken_lines(document["not_taken"])
    return paragraphs([missing_data_text(document), "\n".join(lines)])


def _timed_out_lines(files: list[str]) -> list[str]:
    title = tr("\nReading these files took too long, so their settings and data are not in the result:")
    return [title, *(f"  {clean(file)}" for file in files)] if files else []


def _not_taken_lines(skipped: dict[str, Any]) -> list[str]:
    """Lists the paths that were not copied, largest first, and the command that copies them."""
    shown, count, other_bytes = largest_entries(skipped, _MAX_LINES)
    title = tr("\nNOT TAKEN. These files are lost with the disk, unless you extract them or have a copy:")
    lines = [title if shown else ""]
    for entry in shown:
        amount = "?" if "missing" in entry else human(entry["bytes"])
        lines.append(f"  {amount:>10}  {clean(entry['path'])}  {clean(recognized(entry['what']))}".rstrip())
    if count:
        lines.append(
            tr("  {size:>10}  in {count:,} more, listed by --json", size=human(other_bytes), count=count)
        )
    if command := extract_command(skipped):
        lines += [tr("To extract the largest of these as well:"), *(f"  {clean(line)}" for line in command)]
    if skipped["installed"]:
        title = tr(
            "Left out because of their location: programs, logs, caches, temporary files, container images:"
        )
        lines += [title, f"  {clean(excluded_summary(skipped))}"]
    return lines


def inspected_text(document: dict[str, Any]) -> str:
    missing = [[line] for line in named_but_missing(document)]
    steps = [translated(tr("NEXT STEP"))]
    for what, command in next_steps(document):
        steps += [f"  {_cell(what)}", *([f"    {clean(command)}"] if command else [])]
    parts = [
        missing_data_text(document),
        _heading(document),
        *(_section(title, rows) for title, rows in _sections(document).items() if rows),
        binary_logs_text(binlog_command(db["binary_logs"], "bundle/files") for db in document["databases"]),
        "\n".join(_timed_out_lines(document["not_finished"])).strip(),
        _section(tr("WHAT IS MISSING"), missing) if missing else "",
        "\n".join(steps),
    ]
    return paragraphs(parts)


def inspected_html(document: dict[str, Any]) -> str:
    """Returns the report as one page: a summary, then all rows of each section."""
    from redkeep.cli.htmlreport import page

    title, *notes = translated(_heading(document)).splitlines()
    warnings = [
        *missing_data_text(document).splitlines(),
        *map(translated, _timed_out_lines(document["not_finished"])),
    ]
    sections = [
        {
            "heading": translated(heading),
            "count": sum(bool(row[0]) for row in rows),
            "rows": [
                {"subject": _cell(first), "details": _cell(joined("; ", filter(None, rest)))}
                for first, *rest in rows
            ],
        }
        for heading, rows in _sections(document).items()
        if rows
    ]
    details = {"warnings": warnings, "notes": notes, "sections": sections}
    return page("inspect.html", title, summary(document) | details)


def _cell(text: str) -> str:
    return clean(translated(text))


def binary_logs_text(commands: Iterable[str]) -> str:
    lines = [f"  {clean(command)}" for command in commands if command]
    about = tr(
        "MySQL's binary logs have all changes, even to databases that were dropped. To list the changes:"
    )
    return "\n".join([about, *lines]) if lines else ""


def _heading(document: dict[str, Any]) -> str:
    system = document["system"]
    name = clean(system["name"] or tr("unknown operating system"))
    form = tr_in("disk", document["form"])
    lines = [tr("{source} ({form}): {system}", source=clean(document["source"]), form=form, system=name)]
    if "files" in system:
        seconds = document["seconds"]
        lines.append(
            tr(
                "{count:,} files, {size}; scanned in {seconds:.1f} s",
                count=system["files"],
                size=human(system["bytes"]),
                seconds=seconds,
            )
        )
    lines += [tr("note: {note}", note=clean(note)) for note in document["notes"]]
    return "\n".join(lines)


def _section(title: str, rows: list[list[str]]) -> str:
    """Formats the rows in two columns: the first cell, and all other cells. A very wide first cell gets its own line."""
    count = sum(bool(row[0]) for row in rows)  # rows with an empty first cell continue the row above
    columns = min(max(width(_cell(row[0])) for row in rows[:_MAX_ROWS]), 30)
    lines = [f"{translated(title)} ({count})"]
    for row in rows[:_MAX_ROWS]:
        first, *rest = map(_cell, row)
        if not any(rest):
            lines.append(wrapped(first, "  ", "    "))
            continue
        start, indent = left(f"  {first}", columns + 4), " " * (columns + 4)
        if width(first) > columns:
            lines.append(f"  {first}")
            start = indent = " " * 6
        lines.append(wrapped(concatenated(filter(None, rest), "  "), start, indent))
    if len(rows) > _MAX_ROWS:
        lines.append(tr("  and {count} more, in --json", count=len(rows) - _MAX_ROWS))
    return "\n".join(lines)


def _sections(report: dict[str, Any]) -> dict[str, list[list[str]]]:
    """Returns section title -> rows. The text is not escaped yet."""
    packages, redis = report["system"]["packages"], report["redis"]
    certain_signs: list[list[str]] = []
    possible_signs: list[list[str]] = []
    for finding in report["intrusion"]:
        signs = certain_signs if finding["severity"] == "error" else possible_signs
        signs.append([finding["subject"], tr_in("disk", finding["severity"]) + ": " + finding["evidence"]])
    installed = [
        packages["manager"],
        packages["note"] or tr("{count} packages, listed in --json", count=packages["count"]),
    ]
    services = [
        [service["name"], service["kind"], shorten(service["runs"])] for service in report["services"]
    ]
    return {
        tr("SIGNS OF A BREAK-IN"): certain_signs,
        tr("CHECK THESE: yours, or an intruder's"): possible_signs,
        tr("PARTITIONS"): [_partition_row(partition) for partition in report["partitions"]],
        tr("ACCOUNTS WITH A LOGIN SHELL"): [
            _user_row(user) for user in report["system"]["users"] if user.get("logs_in")
        ],
        tr("PACKAGES"): [installed] if packages["manager"] else [],
        tr("PROGRAMS NOT FROM A PACKAGE: yours, or an intruder's"): [[path] for path in packages["own"]],
        tr("SERVICES, TIMERS AND CRON"): services,
        tr("SITES"): [row for site in report["sites"] for row in _site_rows(site)],
        tr("CERTIFICATES"): [_certificate_row(certificate) for certificate in report["certificates"]],
        tr("APPLICATIONS"): [row for app in report["applications"] for row in _application_rows(app)],
        tr("DATABASES"): [row for database in report["databases"] for row in _database_rows(database)],
        tr("CONTAINERS"): [row for container in report["containers"] for row in _container_rows(container)],
        tr("DATABASE DUMPS"): [
            [dump["path"], human(dump["bytes"]), dump["date"]] for dump in report["dumps"]
        ],
        "REDIS": [
            *(row for config in redis["configurations"] for row in _redis_config_rows(config)),
            *map(_redis_file_row, redis["files"]),
        ],
        tr("REDIS DATA, MOST KEYS FIRST"): [_redis_data_row(data) for data in redis["data"]],
        tr("NOT TAKEN BY EXTRACT, unless you add --also PATH"): _skipped_rows(report["not_taken"]),
        tr("NOT INSPECTED"): [[line] for line in report["not_looked_at"]],
    }


def _skipped_rows(skipped: dict[str, Any] | None) -> list[list[str]]:
    if skipped is None:
        return [
            [
                tr("unknown: the bundle has no not-taken.json"),
                tr("run redkeep rescue extract on the disk again"),
            ]
        ]
    shown, count, other_bytes = largest_entries(skipped, _MAX_LINES)
    rows = [
        [entry["path"], human(entry["bytes"]) if entry["bytes"] else "", recognized(entry["what"])]
        for entry in shown
    ]
    return (
        [*rows, [tr("{count:,} more, listed by --json", count=count), human(other_bytes)]] if count else rows
    )


def _partition_row(partition: dict[str, Any]) -> list[str]:
    kind_and_size = joined(
        ", ", [partition["kind"] or tr_in("disk", "unknown"), human(partition["size_bytes"])]
    )
    mount_point = (
        tr("at {mount_point}", mount_point=partition["mounted_at"]) if partition["mounted_at"] else ""
    )
    return [partition["name"], kind_and_size, partition["label"], mount_point, partition["note"]]


def _user_row(user: dict[str, Any]) -> list[str]:
    keys = ", ".join(user["keys"]) or tr("none")
    login = tr("uid {uid}, password {state}", uid=user["uid"], state=tr_in("disk", user["password"]))
    return [user["name"], login, tr("keys: {keys}", keys=keys)]


def _site_rows(site: dict[str, Any]) -> Iterator[list[str]]:
    yield [
        ", ".join(site["names"]) or tr("(no name)"),
        tr("listens on {addresses}", addresses=", ".join(site["listens"])),
        site["file"],
    ]
    if "container" in site:
        yield ["", tr("container {name}", name=site["container"])]
    yield from (["", tr("root {path}", path=path)] for path in site["roots"])
    yield from (
        ["", tr("{location} is served from {path}", location=alias["location"], path=alias["path"])]
        for alias in site["aliases"]
    )
    yield from (
        [
            "",
            tr(
                "{location} is proxied to {servers}",
                location=proxy["location"],
                servers=", ".join(proxy["servers"]),
            ),
        ]
        for proxy in site["proxies"]
    )


def _certificate_row(certificate: dict[str, Any]) -> list[str]:
    state = certificate["problem"] or tr("valid until {date}", date=certificate["expires"][:10])
    key = tr("key: {state}", state=tr_in("disk", certificate["key_state"]))
    return [certificate["path"], ", ".join(certificate["names"]), state, key]


def _application_rows(app: dict[str, Any]) -> Iterator[list[str]]:
    yield [app["path"], tr_in("disk", app["kind"]), app["main"] or app["title"], app["problem"]]
    for settings in app["settings"]:
        for item in settings["values"]:
            value = (
                f" = {item['value']}"
                if "value" in item
                else tr(": present, {count} characters", count=item["characters"])
            )
            yield ["", f"{settings['file'].rpartition('/')[2]}: {item['key']}" + value]


def _database_rows(db: dict[str, Any]) -> Iterator[list[str]]:
    state = tr_in("disk", db["state"]) + ": " + db["why"]
    yield [db["path"], f"{db['flavor']} {db['version']}, {human(db['bytes'])}, " + state]
    for schema in db["schemas"]:
        yield [
            "",
            tr(
                "{schema}: {count} tables, {size}",
                schema=schema["name"],
                count=len(schema["tables"]),
                size=human(schema["bytes"]),
            ),
        ]


def _container_rows(container: dict[str, Any]) -> Iterator[list[str]]:
    yield [container["name"], container["image"]]
    if container["compose"]:
        yield ["", tr("from {file}", file=container["compose"])]
    yield from (
        ["", tr("{inside} is mounted from {outside}", inside=mount["at"], outside=mount["from"])]
        for mount in container["mounts"]
    )
    if container["files"]:
        yield ["", tr("its root directory is {path}", path=container["files"])]


def _redis_config_rows(config: dict[str, Any]) -> Iterator[list[str]]:
    settings = f"port {config['port']}, dir {config['dir']}, appendonly {config['appendonly']}"
    yield [config["path"], settings, config["open"] and tr("OPEN: {reason}", reason=config["open"])]
    revealed = [item for item in config["settings"] if item.get("secret") and "value" in item]
    yield from (["", f"{item['key']} = {item['value']}"] for item in revealed)


def _redis_file_row(file: dict[str, Any]) -> list[str]:
    keys = ""
    if file["keys"] is not None:
        keys = (
            tr("{count:,} keys", count=file["keys"])
            if file.get("keys_exact")
            else tr("about {count:,} keys", count=file["keys"])
        )
    version = tr("RDB version {version}", version=file["rdb_version"]) if "rdb_version" in file else ""
    return [file["path"], f"{file['kind']}, {human(file['bytes'])}", keys, version, file.get("problem", "")]


def _redis_data_row(data: dict[str, Any]) -> list[str]:
    keys = (
        tr("{count:,} keys", count=data["keys"])
        if data["whole"]
        else tr("at least {count:,} keys", count=data["keys"])
    )
    flushed = (
        tr("{count:,} before a flush", count=data["before_flush"])
        if data["before_flush"] > data["keys"]
        else ""
    )
    suspects = (
        tr("{count} more keys seem to be an intruder's", count=data["suspects"]) if data["suspects"] else ""
    )
    loaded = tr("the old server would load this one") if data["loaded_at_start"] else ""
    return [data["path"], ", ".join(filter(None, [keys, flushed, suspects, loaded])), data["configuration"]]

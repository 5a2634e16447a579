"""``rescue redis``: recovers a lost host's Redis data into a clean file or a running deployment."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any
from urllib.parse import unquote

import typer

from redkeep.cli.inputs import load_spec
from redkeep.cli.options import FROM_OPTIONS, JsonOption, MountOption, PartitionOption, with_login_options
from redkeep.cli.output import clean, show
from redkeep.cli.running import INCOMPLETE, run
from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.messages.translation import translated
from redkeep.model.advice import SUBJECT
from redkeep.model.typed.sizes import human

if TYPE_CHECKING:
    from redkeep.keys.primaries import Primaries
    from redkeep.model.events import Approve
    from redkeep.model.typed.targets import Access

#: Maximum number of lines per list.
_MAX_LINES = 20
#: Key in the result of ``--into`` -> the line to show if its value is not zero.
_COPY_NOTES = {
    "replaced": tr("{count:,} existing keys with a different value were replaced"),
    "expired_meanwhile": tr("{count:,} expired meanwhile"),
    "field_expiry_lost": tr("hash fields will not expire: the target does not support field expiry"),
    "pending_entries_lost": tr(
        "{count:,} pending entries for deleted stream messages could not be recreated"
    ),
}


@with_login_options()
def redis(
    source: Annotated[
        Path,
        typer.Argument(
            metavar="SOURCE",
            readable=False,
            help="The old disk (a device, an image, or a folder where it is mounted), a folder that 'redkeep rescue "
            "extract' wrote, an RDB file, or an append-only file.",
        ),
    ],
    data: str = typer.Argument(
        "",
        metavar="[PATH]",
        help="Path of the Redis data on the disk: a file, the manifest of an append-only file, or a folder. You need it "
        "only if the disk has data of several servers.",
    ),
    work: Path | None = typer.Option(
        None,
        "--work",
        metavar="FOLDER",
        help="Folder for the copy of the data and for the result. Default: rescued-redis-NAME, where NAME is the last "
        "part of SOURCE.",
    ),
    server: Path | None = typer.Option(
        None,
        "--server",
        help="The redis-server or valkey-server program that reads the data. Default: the bundled Valkey, or the bundled "
        "Redis if the data needs it.",
    ),
    before_flush: bool = typer.Option(
        False,
        "--before-flush",
        help="Recover the data as it was before a FLUSHALL or FLUSHDB. If there were several, Redkeep undoes the "
        "one that deleted the most keys. This needs an append-only file.",
    ),
    flush: int | None = typer.Option(
        None,
        "--flush",
        metavar="N",
        help="Recover the data as it was before flush number N. Run without this option to see the numbered "
        "FLUSHALL and FLUSHDB commands. Use 0 if the flushes were intended: Redkeep then "
        "leaves the flushed keys out, and does not warn about them.",
        min=0,
    ),
    without_intruders: bool = typer.Option(
        False,
        "--without-intruders",
        help="Leave out keys that contain an intruder's crontab lines or SSH keys.",
    ),
    with_functions: bool = typer.Option(
        False, "--with-functions", help="Also load functions and scripts. They may contain a back door."
    ),
    into: str = typer.Option(
        "",
        "--into",
        metavar="TARGET",
        help="Copy all keys to this deployment: redis://HOST:PORT, docker://HOST/NAME, or a deployment file "
        "(redkeep.yaml). Default: only write "
        "an RDB file.",
    ),
    db: list[int] | None = typer.Option(
        None,
        "--db",
        metavar="N",
        help="With --into: copy only this database. Default: all. Repeatable.",
        min=0,
    ),
    replace: bool = typer.Option(
        False,
        "--replace",
        help="With --into: overwrite keys that exist with a different value. Default: keep them.",
    ),
    allow_loss: bool = typer.Option(
        False,
        "--allow-loss",
        help="With --into: import even if the target's engine cannot store everything. Hash fields then lose their "
        "expiry, and keys of types that the target lacks are left out. Default: refuse.",
    ),
    allow_eviction: bool = typer.Option(
        False,
        "--allow-eviction",
        help="With --into: copy even if the target must evict other keys to make room.",
    ),
    yes: bool = typer.Option(False, "--yes", hidden=True),  # scripts give it to every command
    access: Access = FROM_OPTIONS,
    partition: PartitionOption = "",
    mount: MountOption = False,
    json: JsonOption = False,
) -> int:
    """Recover Redis data, and copy it into a deployment.

    Example: redkeep rescue redis /mnt/old --into redkeep.yaml

    A temporary server without network access reads a copy of the data. After an
    interruption, run the command again to copy the missing keys.
    """
    from redkeep.rescue.redis.rescue import RescueOptions, default_work, rescue_redis

    where = "redkeep rescue redis"
    if before_flush and flush is not None:
        what = tr("--before-flush and --flush cannot be combined")
        raise UsageError(what, where=where, next=tr("remove one of them"))
    if not into and (replace or db or allow_loss):
        what = tr(
            "{option} needs a target", option="--replace" if replace else "--db" if db else "--allow-loss"
        )
        raise UsageError(what, where=where, next=tr("add --into TARGET"))
    options = RescueOptions(
        source,
        data,
        work or default_work(source),
        server,
        partition,
        mount,
        flush=flush or (-1 if before_flush else 0),  # -1 selects the flush that deleted the most keys
        flush_intended=flush == 0,
        without_intruders=without_intruders,
        with_functions=with_functions,
        databases=tuple(db or ()),
        replace=replace,
        allow_loss=allow_loss,
        allow_eviction=allow_eviction,
        statistics=json,
        typed_options=_typed_options(into),
    )
    result = run(
        lambda approve, emit: rescue_redis(options, _open_target(into, access, approve), emit), yes=yes
    )
    show(result, json, _text)
    complete = result["complete"] and (not result["into"] or result["into"]["complete"])
    return 0 if complete else INCOMPLETE


def _typed_options(into: str) -> tuple[str, ...]:
    """Returns the options of this command. A password is never printed, so the suggested command asks for it."""
    from redkeep.model.typed.targets import names_container

    options = {
        name: words for name, words in SUBJECT.get().options.items() if name not in ("--json", "--yes")
    }
    if into and not (_is_deployment_file(into) or names_container(into)):
        scheme, slashes, rest = into.partition("://")
        login, _, address = (rest or scheme).rpartition("@")
        options["--into"] = ("--into", (scheme + slashes if slashes else "") + address.partition("?")[0])
        user, colon, _ = login.partition(":")
        if user and colon:
            options.setdefault("--user", ("--user", unquote(user)))
        if login:
            options.setdefault("--password-file", ("--password-file", "-"))
    return tuple(str(word) for words in options.values() for word in words)


def _is_deployment_file(into: str) -> bool:
    return into.endswith((".yaml", ".yml")) and "://" not in into


def _open_target(
    into: str, access: Access, approve: Approve
) -> contextlib.AbstractAsyncContextManager[Primaries] | None:
    """Connects to the deployment that ``--into`` gives as a URL or a deployment file. Returns ``None`` without one."""
    from redkeep.keys.primaries import primaries_at_url, primaries_to_change

    if not into:
        return None
    if _is_deployment_file(into):
        return primaries_to_change("rescue redis --into", load_spec(Path(into)), Path(into), approve)
    return primaries_at_url(into, access, write=True, approve=approve)


def _text(document: dict[str, Any]) -> str:
    from redkeep.cli.commands.rescue.report import missing_data_text, paragraphs

    file = document["result"]
    result = f"{clean(file['rdb'])}: {human(file['bytes'])}, sha256 {file['sha256']}"
    if not document["into"]:
        result += tr("\n  can be loaded by {servers} (with appendonly no)", servers=file["loads_on"])
    parts = [_heading(document), _contents(document), _losses(document), _intruders(document)]
    return paragraphs([missing_data_text(document), *parts, result, _copy_result(document)])


def _heading(document: dict[str, Any]) -> str:
    files = ", ".join(f"{f['path']} ({human(f['bytes'])})" for f in document["files"][:4])
    if len(document["files"]) > 4:
        files = tr("{names} and {count} more", names=files, count=len(document["files"]) - 4)
    kind = {"rdb": tr("RDB file"), "aof": tr("append-only file")}[document["kind"]]
    origin = ""
    if rdb := document["written_by"]:
        writer = f", {rdb['flavor'].capitalize()} {clean(rdb['written_by'])}" if rdb["written_by"] else ""
        origin = tr("written as RDB version {version}{writer}; ", version=rdb["rdb_version"], writer=writer)
    return tr(
        "{source}: {kind} {files}\n{origin}read with {engine}",
        source=clean(document["source"]),
        kind=kind,
        files=clean(files),
        origin=origin,
        engine=document["engine"],
    )


def _contents(document: dict[str, Any]) -> str:
    contents = document["contents"]
    lines = [tr("{count:,} keys", count=contents["keys"])]
    for number, counts in contents["databases"].items():
        lines.append(
            tr(
                "  database {number}: {keys:,} keys, {expiring:,} with an expiry",
                number=number,
                keys=counts["keys"],
                expiring=counts["expiring"],
            )
        )
    if document["expired_at_load"]:
        lines.append(
            tr("  {count:,} keys had already expired and were not loaded", count=document["expired_at_load"])
        )
    if document["scripts"]:
        state = tr("loaded, as asked") if document["scripts_loaded"] else tr("not loaded")
        lines.append(
            tr(
                "  {count:,} functions and scripts in scripts.jsonl, {state}",
                count=document["scripts"],
                state=state,
            )
        )
    return "\n".join(lines)


def _losses(document: dict[str, Any]) -> str:
    lines = [] if document["complete"] else [tr("INCOMPLETE: data is missing or damaged")]
    lines += [tr("note: {note}", note=clean(note)) for note in document["notes"]]
    for entry in document["refused_values"][:_MAX_LINES]:
        lines.append(tr("left out: {key}: {reason}", key=_key_text(entry), reason=clean(entry["why"])))
    return "\n".join(lines)


def _intruders(document: dict[str, Any]) -> str:
    lines = []
    if document["intruder_count"]:
        state = tr("STILL IN THE RESULT; --without-intruders leaves them out")
        if document["intruders_left_out"]:
            state = tr("left out")
        lines = [
            tr(
                "Keys of an intruder: {count:,} ({state}; values in intruders.jsonl):",
                count=document["intruder_count"],
                state=state,
            )
        ]
        lines += map(_suspect_key_line, document["intruders"][:_MAX_LINES])
    if document["look_at_count"]:  # keys that are only suspicious
        lines.append(
            tr(
                "Check whether an intruder wrote these keys ({count:,}). They are in the result; "
                "intruders.jsonl has their values:",
                count=document["look_at_count"],
            )
        )
        lines += map(_suspect_key_line, document["look_at"][:_MAX_LINES])
    return "\n".join(lines)


def _suspect_key_line(entry: dict[str, Any]) -> str:
    return f"  {_key_text(entry, 60)}: {clean(entry['line'][:100])}"


def _key_text(entry: dict[str, Any], max_length: int | None = None) -> str:
    return tr(
        "{key} in database {database}", key=clean(entry["key"][:max_length]), database=entry["database"]
    )


def _copy_result(document: dict[str, Any]) -> str:
    into = document["into"]
    if not into:
        return ""
    lines = [
        tr(
            "{target} ({engine}, primaries: {primaries}): {count:,} keys compared and equal",
            target=clean(into["target"]),
            engine=into["engine"],
            primaries=len(into["nodes"]),
            count=into["equal"],
        ),
        tr("  {count:,} written in this run ({method})", count=into["copied_now"], method=into["method"]),
    ]
    lines += [f"  {note.format(count=into[key])}" for key, note in _COPY_NOTES.items() if into[key]]
    if count := into["not_storable_count"]:
        lines.append(
            tr("CHANGED OR LEFT OUT: {count:,} keys that the target cannot store as they are:", count=count)
        )
        lines += [f"  {clean(text)}" for text in into["not_storable"][:_MAX_LINES]]
    for function in into.get("functions", []):
        lines.append(
            tr(
                "  function library {name}: {result}",
                name=clean(function["library"]),
                result=clean(function["refused"]) or tr("loaded"),
            )
        )
    if count := into["conflict_count"]:
        lines.append(
            tr(
                "NOT COPIED: {count:,} keys already exist with a different value "
                "(conflicts.jsonl; --replace replaces them):",
                count=count,
            )
        )
        lines += [f"  {_key_text(entry, 80)}" for entry in into["conflicts"][:_MAX_LINES]]
    if count := into["differing_count"]:
        lines.append(
            tr("Written, and changed by applications since: {count:,} keys", count=count)
            if into["changed_meanwhile"]
            else tr(
                "DIFFERENT after copying: {count:,} keys; is an application already writing to the target?",
                count=count,
            )
        )
        lines += [
            f"  {_key_text(entry, 80)}: {translated(tr(entry['difference']))}"
            for entry in into["differing"][:_MAX_LINES]
        ]
    return "\n".join(lines)

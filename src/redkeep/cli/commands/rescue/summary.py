"""The beginning of the web page of ``rescue inspect``: the verdict, what was found, what is missing, and the next step.

The report in the terminal ends with the last two. ``report`` is what the command prints with ``--json``.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from redkeep.cli.output import clean
from redkeep.messages import joined, tr, trn
from redkeep.messages.translation import translated
from redkeep.model.advice import Run
from redkeep.model.typed.sizes import human
from redkeep.rescue.notextracted import ALL_DISKS_HINT, missing_data
from redkeep.rescue.redis.datasets import DataSet, in_order_of_choice

#: Maximum number of items in a line or list. The sections below the summary have all of them.
_MAX_ITEMS = 4


def summary(report: dict[str, Any]) -> dict[str, Any]:
    """Returns the values for the top of ``reports/inspect.html``."""
    signs = [sign for sign in report["intrusion"] if sign["severity"] == "error"]
    first_of_kind = {sign["rule"]: sign for sign in reversed(signs)}
    signs.sort(key=lambda sign: sign is not first_of_kind[sign["rule"]])
    doubts = sum(sign["severity"] == "warning" for sign in report["intrusion"])
    if signs:
        verdict = tr("This server was broken into. Build a new one, and replace all its passwords and keys.")
    elif doubts:
        verdict = tr("No certain sign of a break-in was found. Check the warnings below.")
    else:
        verdict = tr("No sign of a break-in was found. That does not prove that there was none.")
    missing = list(_missing(report))
    is_incomplete = report["unreplayed_journal"] or missing_data(report["not_taken"])
    return {
        "verdict": verdict,
        "verdict_kind": "bad" if signs else "unsure" if doubts else "good",
        "incomplete": tr("Data may be missing. Keep the old disk.") if is_incomplete else "",
        "signs": _shortened([sign["subject"] + ": " + sign["evidence"] for sign in signs]),
        "found_title": tr("What was found"),
        "found": [{"what": what, "details": _text(details)} for what, details in _found(report) if details],
        "nothing_found": tr("No sites, applications or databases were found."),
        "missing_title": tr("What is missing"),
        "missing": _shortened(missing),
        "nothing_missing": tr("Nothing that the settings on this disk name is missing."),
        "next_title": tr("Next step"),
        "steps": [{"what": _text(what), "command": clean(command)} for what, command in next_steps(report)],
        "details_title": tr("All details"),
    }


def _text(text: str) -> str:
    return clean(translated(text))


def _shortened(lines: list[str]) -> list[str]:
    more = [tr("and {count} more, in the details below", count=len(lines) - _MAX_ITEMS)]
    return list(map(_text, lines[:_MAX_ITEMS] + (more if len(lines) > _MAX_ITEMS else [])))


def _files(places: list[dict[str, Any]]) -> str:
    """Returns the number and size of the files in these directories. A directory inside another is counted once."""
    by_path = {place["path"].rstrip("/") + "/": place for place in places}
    outer = [by_path[path] for path in by_path if not any(path != p and path.startswith(p) for p in by_path)]
    count, size = (sum(place[key] for place in outer) for key in ("files", "bytes"))
    return trn("{count:,} file, {size}", "{count:,} files, {size}", count, size=human(size)) if count else ""


def _found(report: dict[str, Any]) -> Iterator[tuple[str, str]]:
    def listing(items: list[str]) -> str:
        return joined("; ", _shortened(list(dict.fromkeys(items))))

    datasets = [DataSet(**data) for data in report["redis"]["data"] if not data["strange_place"]]
    uploads = [place for site in report["sites"] for place in site["uploads"]]
    uploads += [folder for app in report["applications"] for folder in app["folders"] if folder["uploads"]]
    names = [name for site in report["sites"] for name in site["names"] if name != "_"]
    yield "Redis", listing([data.title_in_choice for data in in_order_of_choice(datasets)])
    yield (
        tr("Databases"),
        listing([f"{d['flavor']} {d['version']}, {human(d['bytes'])}" for d in report["databases"]]),
    )
    yield tr("Database dumps"), listing([dump["path"] for dump in report["dumps"]])
    yield tr("Web sites"), listing(names or [site["file"] for site in report["sites"]])
    yield tr("Uploaded files"), _files(uploads)
    yield tr("TLS certificates"), listing([name for c in report["certificates"] for name in c["names"]])
    yield (
        tr("Applications"),
        listing([app["path"] for app in report["applications"] if app["kind"] != "settings"]),
    )
    yield tr("Containers"), listing([container["name"] for container in report["containers"]])


def _missing(report: dict[str, Any]) -> Iterator[str]:
    if journal := report["unreplayed_journal"]:
        yield journal["what"]
    yield from missing_data(report["not_taken"])
    yield from named_but_missing(report)
    for file in report["not_finished"]:
        yield tr("{path}: reading it took too long", path=file)


def named_but_missing(report: dict[str, Any]) -> Iterator[str]:
    """Yields a line for each thing that the settings on the disk name, and that the disk does not have."""
    for path in dict.fromkeys(path for site in report["sites"] for path in site["missing"]):
        yield tr("{path}: a site's directory that is not on this disk", path=path)
    for certificate in report["certificates"]:
        if certificate["problem"]:
            yield certificate["path"] + ": " + certificate["problem"]
        if certificate["key_state"] == "missing":
            yield certificate["key"] + ": " + tr("the file is missing")
    redis = report["redis"]
    if redis["configurations"] and not any(data["keys"] or data["before_flush"] for data in redis["data"]):
        yield tr("Redis is configured, but no file has its keys")


def next_steps(report: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yields each step with its command, which may be empty."""
    if journal := report["unreplayed_journal"]:
        yield journal["next"], ""
    if missing_data(report["not_taken"]):
        yield ALL_DISKS_HINT, ""
    bundle = report["source"]
    if report["form"] != "bundle":
        _, _, _, *arguments = report["not_taken"]["command"]
        yield tr("Copy the files from the disk:"), Run("rescue extract", *arguments)
        bundle = "bundle"
    yield (
        tr("Write the steps for a new server, and follow them in rebuild/REBUILD.md:"),
        Run("rescue plan", bundle),
    )

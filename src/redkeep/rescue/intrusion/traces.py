"""Finds signs that an intruder left: programs, accounts, settings, ransom notes, wiped logs and immutable files.

Accounts and settings that the host's owner might have created are reported as ``info``, with the file's date.
"""

from __future__ import annotations

import re
import stat
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from redkeep.keys.datafiles.rdb import is_rdb
from redkeep.keys.datafiles.suspects import payload_in
from redkeep.messages import joined, tr, tr_in
from redkeep.rescue.disk.tree import first_bytes, is_file, list_names, text_of, to_bytes, walk
from redkeep.rescue.inspection.containers import container_scans
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.system import authorized_keys
from redkeep.rescue.intrusion.rules import Sign

#: Shells, interpreters, and tools that can run commands or write files. If one is setuid root, any user can become root.
_POWERFUL_TOOLS = re.compile(
    rb"/(?:(?:ba|da|z|k|c|tc)?sh|python[\d.]*|perl[\d.]*|ruby[\d.]*|php[\d.]*|lua[\d.]*|node|find|vi|vim[\w.]*|nano|less|more|"
    rb"awk|gawk|mawk|sed|env|cp|mv|dd|tee|nmap|gdb|tar|zip|curl|wget|socat|nc|busybox|xxd|base64|cat)$"
)
#: Packages install no setuid programs in these directories.
_USER_DIRS = (b"/tmp/", b"/var/tmp/", b"/dev/shm/", b"/home/", b"/root/", b"/var/www/", b"/srv/")
#: Harmless files left in /tmp by Java libraries, ``go build``, ``go run`` and PyInstaller programs.
_HARMLESS_IN_TMP = re.compile(
    rb"/(?:var/)?tmp/(?:go-build\d+/b\d+/.+|_MEI\w+/.+)|"
    rb"/(?:var/)?tmp/(?:[^/]+/)?(?:snappy-|sqlite-|jna|jffi|lib(?:netty|rocksdbjni|conscrypt|lz4-java|zstd-jni|jansi|leveldbjni|"
    rb"tcnative|snappyjava))[\w.-]*\.(?:so|tmp)"
)


#: Names of cryptocurrency miners, from published attacks on Redis and Docker.
_MINERS = re.compile(rb"/\.?(?:kinsing\d*|kdevtmpfsi\d*|xmrig|xmr-stak|minerd|kworkerds|kthreaddk)$")


def setuid_programs(scan: DiskScan) -> Iterator[Sign]:
    for path, entry in scan.index.suid:
        is_tool = _POWERFUL_TOOLS.search(path) and not path.startswith((b"/usr/lib/", b"/usr/share/"))
        runs_as_root = entry.mode & stat.S_ISUID and entry.uid == 0
        if runs_as_root and (is_tool or path.startswith(_USER_DIRS)):
            what = tr("an interpreter or tool") if is_tool else tr("a program")
            yield Sign(
                "suid",
                path,
                tr("{what} that any user can run as root (mode {mode:04o})", what=what, mode=entry.mode),
            )


def programs_in_tmp(scan: DiskScan) -> Iterator[Sign]:
    """Reports programs in the temporary directories of the system and of each container."""
    # Each file has its path on the old disk, and its path as the host or the container saw it.
    files = [(path, path, entry) for path, entry in scan.index.temp_programs]
    for inner in container_scans(scan):
        image = tuple(inner.tree.image_layers)  # not in a bundle, and not written by an intruder
        for directory in (b"/tmp", b"/var/tmp"):
            for inner_path, entry in walk(inner.tree, directory):
                if entry.kind == "file" and entry.mode & 0o111:
                    path = inner.on_disk(inner_path)
                    files += [] if path.startswith(image) else [(path, inner_path, entry)]
    for path, inner_path, entry in files:
        if not _HARMLESS_IN_TMP.fullmatch(inner_path) and first_bytes(scan.tree, path)[:4] == b"\x7fELF":
            what = tr("a program of {size} bytes in a directory that all users can write to", size=entry.size)
            if _MINERS.search(path):
                yield Sign("program-in-tmp", path, what, "error", "A known miner has this name.")
            else:
                yield Sign("program-in-tmp", path, what)


#: Rule -> the pattern of the lines to report, and the file and the directory to search.
_REPORTED_LINES = {
    "sudo": (r"\s*[^#\s].*\bNOPASSWD:", b"/etc/sudoers", b"/etc/sudoers.d"),
    "key-file": (
        r"\s*AuthorizedKeys(?:File\s+(?!(?:(?:%h/)?\.ssh/authorized_keys2?\s*)+$)|Command\s+(?!none)/)",
        b"/etc/ssh/sshd_config",
        b"/etc/ssh/sshd_config.d",
    ),
    "login-program": (r"[^#]*\bpam_exec\.so", b"/etc/pam.conf", b"/etc/pam.d"),
    "kernel-module": (r"\s*[^#;\s]", b"/etc/modules", b"/etc/modules-load.d"),
}


def suspicious_accounts(scan: DiskScan, users: list[dict[str, Any]]) -> Iterator[Sign]:
    for user in users:
        if user["uid"] == 0 and user["name"] != "root":
            yield Sign("root-user", b"/etc/passwd", tr("{name} has uid 0", name=user["name"]))
        if user["password"] == "empty" and user["logs_in"]:
            yield Sign(
                "empty-password", b"/etc/shadow", tr("{name} logs in without a password", name=user["name"])
            )
        directory = to_bytes(f"{user['home']}/.ssh")
        for name in list_names(scan.tree, directory):
            path = directory + b"/" + name
            if name.startswith(b"authorized_keys") and is_rdb(first_bytes(scan.tree, path)):
                yield Sign("key-by-redis", path, tr("it begins with an RDB header"))


def ssh_keys(scan: DiskScan, users: list[dict[str, Any]]) -> Iterator[Sign]:
    """Reports every authorized SSH key. ``checks.py`` calls this function only if there are other signs of intrusion."""
    for user in users:
        for key in authorized_keys(scan, str(user["home"])):
            path = to_bytes(key["file"])
            what = tr(
                "{name} logs in with the key {key}", name=user["name"], key=key["comment"][:80] or key["kind"]
            )
            yield Sign("key", path, _with_date(scan, path, what))


def system_settings(scan: DiskScan) -> Iterator[Sign]:
    """Reports the lines that match ``_REPORTED_LINES``. They might be legitimate."""
    for rule, (pattern, *locations) in _REPORTED_LINES.items():
        for location in locations:
            for path in scan.files(location) if scan.is_directory(location) else [location]:
                for line in scan.lines(path):
                    if re.match(pattern, line, re.IGNORECASE):
                        yield Sign(rule, path, _with_date(scan, path, line.strip()[:200]))


def _with_date(scan: DiskScan, path: bytes, what: str) -> str:
    try:
        return tr(
            "{what} (file modified {date})",
            what=what,
            date=time.strftime("%Y-%m-%d", time.gmtime(scan.tree.stat(path).mtime)),
        )
    except OSError, ValueError, OverflowError:  # invalid date
        return what


#: A table is searched for a ransom note if its name or its schema's name matches.
_SUSPICIOUS_TABLE = re.compile(rb"read_?me|recover|restore|warning|ransom|hacked|btc|bitcoin", re.IGNORECASE)
#: Only the start of a table's file is searched.
_SEARCHED_BYTES = 1 << 20
#: Typical ransom note names for tables, schemas and collections. Does not match ``unread_messages``.
NOTE_NAME = re.compile(
    rb"[\w.-]*(?:(?<![a-z])read_+me(?![a-z])|readme_to|recover_your|how_to_recover|ransom)[\w.-]*",
    re.IGNORECASE,
)
_CRON_DIRS = (b"/etc/cron.d", b"/var/spool/cron", b"/var/spool/cron/crontabs")
#: Files that intruders make immutable after they have changed them.
_OFTEN_IMMUTABLE = (
    b"/etc/ld.so.preload",
    b"/etc/passwd",
    b"/etc/shadow",
    b"/etc/crontab",
    b"/etc/rc.local",
    b"/etc/hosts",
    b"/etc/resolv.conf",
    b"/root/.ssh/authorized_keys",
    b"/root/.bashrc",
    b"/root/.ssh",
)
_LOGS = (b"wtmp", b"btmp", b"lastlog", b"secure", b"auth.log", b"messages", b"syslog")


def immutable_files(
    scan: DiskScan, users: list[dict[str, Any]], reported_paths: list[bytes]
) -> Iterator[Sign]:
    """Reports immutable and append-only files. Checks files that intruders often change, and ``reported_paths``."""
    paths = [
        *_OFTEN_IMMUTABLE,
        *_CRON_DIRS,
        *(path for cron_dir in _CRON_DIRS for path in scan.files(cron_dir)),
    ]
    for user in users:
        if user["logs_in"]:
            directory = to_bytes(f"{str(user['home']).rstrip('/')}/.ssh")
            paths += [directory, *scan.files(directory)]
    for path in dict.fromkeys([*paths, *filter(None, reported_paths)]):
        if flags := scan.tree.flags(path):
            yield Sign(
                "immutable",
                path,
                tr(
                    "it is {flags}",
                    flags=joined(tr_in("disk", " and "), (tr_in("disk", flag) for flag in sorted(flags))),
                ),
            )


def wiped_logs(scan: DiskScan, users: list[dict[str, Any]]) -> Iterator[Sign]:
    logs = [b"/var/log/" + name for name in _LOGS]
    histories = [to_bytes(f"{user['home']}/.bash_history") for user in users if user["logs_in"]]
    for path in (*logs, *histories):
        with suppress(OSError):
            if scan.tree.target(path) == b"/dev/null":
                yield Sign("wiped-log", path, tr("it is a link to /dev/null"))
    empty_logs = [path for path in logs if is_file(scan.tree, path) and not scan.tree.stat(path).size]
    uses_rsyslog = scan.text(b"/etc/rsyslog.conf") and not list_names(scan.tree, b"/var/log/journal")
    empty_login_logs = {b"/var/log/secure", b"/var/log/auth.log"} & set(empty_logs)
    # One empty log is normal after log rotation. Several empty logs that include the login records are not.
    if uses_rsyslog and len(empty_logs) >= 3 and b"/var/log/wtmp" in empty_logs and empty_login_logs:
        listing = ", ".join(text_of(log) for log in empty_logs)
        yield Sign("wiped-log", b"/var/log", tr("empty: {files}", files=listing), "warning")


def ransom_notes(scan: DiskScan, databases: list[dict[str, Any]]) -> Iterator[Sign]:
    """Reports tables that have the name of a ransom note, or contain a demand for money.

    For MongoDB, only the names of the collections are checked.
    """
    for database in databases:
        data_dir = to_bytes(database["path"])
        if database["flavor"] == "MongoDB":
            if note := NOTE_NAME.search(_read_start(scan, data_dir + b"/_mdb_catalog.wt")):
                yield Sign(
                    "ransom",
                    data_dir + b"/_mdb_catalog.wt",
                    tr("a collection named {name}", name=text_of(note[0][:80])),
                )
            continue
        for schema in list_names(scan.tree, data_dir):
            for name in list_names(scan.tree, data_dir + b"/" + schema):
                path = data_dir + b"/" + schema + b"/" + name
                is_table = name.endswith((b".ibd", b".MYD", b".MAD"))
                if not is_table or not _SUSPICIOUS_TABLE.search(schema + b"/" + name):
                    continue
                if line := payload_in(_read_start(scan, path)):
                    yield Sign("ransom", path, line)
                elif NOTE_NAME.search(schema + b"/" + name):
                    # After a crash, the note's text might be only in the redo log, so the name alone is reported.
                    what = tr(
                        "its name looks like a ransom note; to read the table, use redkeep rescue mysql"
                    )
                    yield Sign("ransom", path, what)


def _read_start(scan: DiskScan, path: bytes) -> bytes:
    try:
        with scan.tree.open(path) as content:
            return content.read(0, _SEARCHED_BYTES)
    except OSError as error:
        scan.note_unread(path, error)
        return b""

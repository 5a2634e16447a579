"""Finds traces of intruders: back door programs, accounts and settings, ransom notes, wiped logs, immutable files.

Accounts and settings that the owner may have created are reported as ``info``, with the file's date.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from redkeep.rescue.disk.tree import first_bytes, is_file, list_names, text_of, to_bytes, walk
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.system import keys_of
from redkeep.rescue.intrusion.rules import Sign
from redkeep.rescue.redis.rdb import is_rdb
from redkeep.rescue.redis.suspects import payload_in

_SHELLS = re.compile(
    rb"/(?:(?:ba|da|z|k|c|tc)?sh|python[\d.]*|perl[\d.]*|ruby[\d.]*|php[\d.]*|lua[\d.]*|node|find|vi|vim[\w.]*|nano|less|more|"
    rb"awk|gawk|mawk|sed|env|cp|mv|dd|tee|nmap|gdb|tar|zip|curl|wget|socat|nc|busybox|xxd|base64|cat)$"
)
_USER_DIRS = (b"/tmp/", b"/var/tmp/", b"/dev/shm/", b"/home/", b"/root/", b"/var/www/", b"/srv/")
#: Harmless files left in /tmp by Java libraries, ``go build``, ``go run`` and PyInstaller programs.
_HARMLESS_IN_TMP = re.compile(
    rb"/(?:var/)?tmp/(?:go-build\d+/b\d+/.+|_MEI\w+/.+)|"
    rb"/(?:var/)?tmp/(?:[^/]+/)?(?:snappy-|sqlite-|jna|jffi|lib(?:netty|rocksdbjni|conscrypt|lz4-java|zstd-jni|jansi|leveldbjni|"
    rb"tcnative|snappyjava))[\w.-]*\.(?:so|tmp)"
)


#: Miner names from published attacks on Redis and Docker.
_MINERS = re.compile(rb"/\.?(?:kinsing\d*|kdevtmpfsi\d*|xmrig|xmr-stak|minerd|kworkerds|kthreaddk)$")


def suid(scan: DiskScan) -> Iterator[Sign]:
    for path, entry in scan.index.suid:
        shell = _SHELLS.search(path) and not path.startswith((b"/usr/lib/", b"/usr/share/"))
        if entry.mode & 0o4000 and entry.uid == 0 and (shell or path.startswith(_USER_DIRS)):
            what = "an interpreter or tool" if shell else "a program"
            yield Sign("suid", path, f"{what} that runs as root for everybody (mode {entry.mode:04o})")


def in_tmp(scan: DiskScan, containers: list[dict[str, Any]]) -> Iterator[Sign]:
    """Reports programs in the temporary directories of the system and of each container."""
    files = [(path, path, entry) for path, entry in scan.index.temp_programs]
    for root_dir in filter(None, (to_bytes(c["files"]) for c in containers)):
        for place in (b"/tmp", b"/var/tmp"):
            for path, entry in walk(scan.tree, root_dir + place):
                if entry.kind == "file" and entry.mode & 0o111:
                    files.append((path, path.removeprefix(root_dir), entry))
    for path, inner_path, entry in files:
        if not _HARMLESS_IN_TMP.fullmatch(inner_path) and first_bytes(scan.tree, path)[:4] == b"\x7fELF":
            what = f"a program of {entry.size} bytes in a directory that all users can write to"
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


def accounts(scan: DiskScan, users: list[dict[str, Any]]) -> Iterator[Sign]:
    for user in users:
        if user["uid"] == 0 and user["name"] != "root":
            yield Sign("root-user", b"/etc/passwd", f"{user['name']} has uid 0")
        if user["password"] == "empty" and user["logs_in"]:
            yield Sign("empty-password", b"/etc/shadow", f"{user['name']} logs in without a password")
        directory = to_bytes(f"{user['home']}/.ssh")
        for name in list_names(scan.tree, directory):
            path = directory + b"/" + name
            if name.startswith(b"authorized_keys") and is_rdb(first_bytes(scan.tree, path)):
                yield Sign("key-by-redis", path, "it begins with an RDB header")


def ssh_keys(scan: DiskScan, users: list[dict[str, Any]]) -> Iterator[Sign]:
    """Reports every authorized SSH key. Called only if there are other signs of intrusion."""
    for user in users:
        for key in keys_of(scan, str(user["home"])):
            path = to_bytes(key["file"])
            what = f"{user['name']} logs in with the key {key['comment'][:80] or key['kind']}"
            yield Sign("key", path, _with_date(scan, path, what))


def system_settings(scan: DiskScan) -> Iterator[Sign]:
    for rule, (pattern, *places) in _REPORTED_LINES.items():
        for place in places:
            for path in scan.files(place) if scan.is_directory(place) else [place]:
                for line in scan.lines(path):
                    if re.match(pattern, line, re.IGNORECASE):
                        yield Sign(rule, path, _with_date(scan, path, line.strip()[:200]))


def _with_date(scan: DiskScan, path: bytes, what: str) -> str:
    try:
        return f"{what} (file of {time.strftime('%Y-%m-%d', time.gmtime(scan.tree.stat(path).mtime))})"
    except (OSError, ValueError, OverflowError):  # invalid date
        return what


#: Tables with such names are searched for a ransom note.
_SUSPICIOUS_NAME = re.compile(rb"read_?me|recover|restore|warning|ransom|hacked|btc|bitcoin", re.IGNORECASE)
_NOTE_BYTES = 1 << 20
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


def immutable(scan: DiskScan, users: list[dict[str, Any]], suspects: list[bytes]) -> Iterator[Sign]:
    """Reports immutable and append-only files. ``suspects``: files from other signs, which are also checked."""
    paths = [*_OFTEN_IMMUTABLE, *_CRON_DIRS, *(path for place in _CRON_DIRS for path in scan.files(place))]
    for user in users:
        if user["logs_in"]:
            directory = to_bytes(f"{str(user['home']).rstrip('/')}/.ssh")
            paths += [directory, *scan.files(directory)]
    for path in dict.fromkeys([*paths, *filter(None, suspects)]):
        if flags := scan.tree.flags(path):
            yield Sign("immutable", path, f"it is {' and '.join(sorted(flags))}")


def wiped_logs(scan: DiskScan, users: list[dict[str, Any]]) -> Iterator[Sign]:
    logs = [b"/var/log/" + name for name in _LOGS]
    histories = [to_bytes(f"{user['home']}/.bash_history") for user in users if user["logs_in"]]
    for path in (*logs, *histories):
        with suppress(OSError):
            if scan.tree.target(path) == b"/dev/null":
                yield Sign("wiped-log", path, "it leads to /dev/null")
    empty = [path for path in logs if is_file(scan.tree, path) and not scan.tree.stat(path).size]
    uses_rsyslog = scan.text(b"/etc/rsyslog.conf") and not list_names(scan.tree, b"/var/log/journal")
    empty_login_logs = {b"/var/log/secure", b"/var/log/auth.log"} & set(empty)
    if uses_rsyslog and len(empty) >= 3 and b"/var/log/wtmp" in empty and empty_login_logs:
        listing = ", ".join(text_of(p) for p in empty)
        yield Sign("wiped-log", b"/var/log", f"empty: {listing}", "warning")


def ransom_notes(scan: DiskScan, databases: list[dict[str, Any]]) -> Iterator[Sign]:
    """Reports tables named like a ransom note or containing a demand for money. For MongoDB, checks only names."""
    for database in databases:
        root_dir = to_bytes(database["path"])
        if database["flavor"] == "MongoDB":
            if note := NOTE_NAME.search(_read_start(scan, root_dir + b"/_mdb_catalog.wt")):
                yield Sign("ransom", root_dir + b"/_mdb_catalog.wt", f"a collection {text_of(note[0][:80])}")
            continue
        for schema in list_names(scan.tree, root_dir):
            for name in list_names(scan.tree, root_dir + b"/" + schema):
                path = root_dir + b"/" + schema + b"/" + name
                if not name.endswith((b".ibd", b".MYD", b".MAD")) or not _SUSPICIOUS_NAME.search(
                    schema + b"/" + name
                ):
                    continue
                # After a crash, the text may be in the redo log alone.
                if line := payload_in(_read_start(scan, path)):
                    yield Sign("ransom", path, line)
                elif NOTE_NAME.search(schema + b"/" + name):
                    what = "its name looks like a ransom note; redkeep rescue mysql reads it"
                    yield Sign("ransom", path, what)


def _read_start(scan: DiskScan, path: bytes) -> bytes:
    try:
        with scan.tree.open(path) as content:
            return content.read(0, _NOTE_BYTES)
    except OSError as error:
        scan.note_unread(path, error)
        return b""

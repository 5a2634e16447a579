"""Finds applications: jars (also nested ones), and directories with .env, PHP or Node settings."""

from __future__ import annotations

import io
import re
import zipfile
from collections.abc import Iterator
from contextlib import suppress
from typing import IO, Any, cast

from redkeep.rescue.disk.tree import Content, error_text, read_text, text_of
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.settings import read_settings, relevant_settings

#: Limits against zip bombs: entries, unpacked bytes per jar and per entry, size and depth of nested jars.
_MAX_ENTRIES = 100_000
_MAX_UNPACKED_BYTES = 256 << 20
_MAX_TEXT_BYTES = 1 << 20
_MAX_NESTED_BYTES = 64 << 20
_MAX_DEPTH = 2
_MAX_JARS, _MAX_CONFIGS = 200, 20

_ZIP_ERRORS = (zipfile.BadZipFile, zipfile.LargeZipFile, ValueError, NotImplementedError)
#: Common libraries, which are numerous and contain no application settings.
_LIBRARY_JAR = re.compile(
    r"spring|jackson|tomcat|hibernate|netty|log4j|logback|slf4j|guava|mybatis|mysql|commons|jakarta|byte-buddy|"
    r"lettuce|jedis|hikari|reactor|snakeyaml|druid|poi|aspectj|kotlin|okhttp|fastjson|hutool|bcp"
)
#: Settings files, relative to the directory of a package.json.
_NODE_CONFIG = re.compile(rb"/config\.(?:[cm]?js|json|ts)|/config/[\w.-]+\.(?:[cm]?js|json|ts|ya?ml)")
_CONFIG = re.compile(
    r"(?:^|/)(?:application|bootstrap)(?:-(?P<profile>[\w.-]+?))?\.(?:ya?ml|properties)$|(?:^|/)META-INF/MANIFEST\.MF$"
)


def applications(scan: DiskScan) -> list[dict[str, Any]]:
    apps = [a for path, _ in scan.index.jars[:_MAX_JARS] if (a := _describe_jar(scan, path))]
    if len(scan.index.jars) > _MAX_JARS:
        scan.not_looked_at.append(f"{len(scan.index.jars) - _MAX_JARS} more jars")
    directories: dict[bytes, list[bytes]] = {}
    for path, _ in (*scan.index.settings, *scan.index.package_jsons):
        directory = path.rpartition(b"/")[0]
        paths = directories.setdefault(directory, [])
        paths.append(path)
        if path.endswith(b"/package.json"):
            files = (*scan.files(directory), *scan.files(directory + b"/config"))
            configs = [file for file in files if _NODE_CONFIG.fullmatch(file.removeprefix(directory))]
            paths += [config for config in configs[:_MAX_CONFIGS] if config not in paths]
    for directory, paths in directories.items():
        app = _describe_directory(scan, directory, paths)
        if app["kind"] == "node" or any(part["values"] for part in app["settings"]):
            apps.append(app)
    return apps


def _describe_jar(scan: DiskScan, path: bytes) -> dict[str, Any] | None:
    """Describes a jar that has settings or a main class. Returns None for libraries."""
    parts: list[dict[str, Any]] = []
    manifest: dict[str, str] = {}
    problem = ""
    try:
        with scan.tree.open(path) as content:
            for name, text in _archive_texts(
                cast("IO[bytes]", ArchiveFile(content)), "", [_MAX_UNPACKED_BYTES], 0
            ):
                if not name.endswith("MANIFEST.MF"):
                    parts.append(_settings_entry(name, text))
                elif "!/" not in name:
                    manifest = dict(re.findall(r"^([\w-]+): (.+?)\r?$", text, re.MULTILINE))
    except (OSError, EOFError, RuntimeError, _ZipBomb, *_ZIP_ERRORS) as error:
        problem = error_text(error) if isinstance(error, OSError) else f"{type(error).__name__}: {error}"
        scan.note_unread(path, problem)
    main = manifest.get("Start-Class") or manifest.get("Main-Class", "")
    if not parts and not main and not problem:
        return None
    scan.mark_to_extract(path)
    return _application(path, "jar", main, manifest.get("Implementation-Title", ""), parts, problem)


def _application(
    path: bytes, kind: str, main: str, title: str, parts: list[dict[str, Any]], problem: str = ""
) -> dict[str, Any]:
    about = {"path": text_of(path), "kind": kind, "main": main, "title": title}
    return about | {"settings": parts, "problem": problem}


def _settings_entry(name: str, text: str) -> dict[str, Any]:
    match = _CONFIG.search(name)
    profile = (match["profile"] or "") if match else ""
    return {"file": name, "profile": profile, "values": relevant_settings(read_settings(name, text))}


class _ZipBomb(Exception):
    pass


def _archive_texts(
    file: IO[bytes], prefix: str, remaining: list[int], depth: int
) -> Iterator[tuple[str, str]]:
    """Yields settings and manifests of an archive and its nested ones. ``remaining``: bytes that may still be unpacked.

    The sizes that entries declare are not trusted.
    """
    with zipfile.ZipFile(file) as archive:
        entries = archive.infolist()
        if len(entries) > _MAX_ENTRIES:
            raise _ZipBomb(f"{len(entries)} entries: more than any application")
        for entry in entries:
            name = entry.filename
            is_app = name.endswith((".jar", ".war")) and not _LIBRARY_JAR.match(name.rpartition("/")[2])
            nested = is_app and depth < _MAX_DEPTH and entry.file_size <= _MAX_NESTED_BYTES
            if not nested and not _CONFIG.search(name):
                continue
            limit = min(_MAX_NESTED_BYTES if nested else _MAX_TEXT_BYTES, remaining[0])
            with archive.open(entry) as opened:
                data = opened.read(limit + 1)
            if len(data) > limit:
                raise _ZipBomb(f"{name} unpacks to more than {limit >> 20} MiB: not unpacked")
            remaining[0] -= len(data)
            if nested:
                with suppress(*_ZIP_ERRORS):
                    yield from _archive_texts(io.BytesIO(data), f"{prefix}{name}!/", remaining, depth + 1)
            else:
                yield prefix + name, text_of(data)


class ArchiveFile(io.RawIOBase):
    """Adapts ``Content`` to the file interface that ``zipfile`` needs."""

    def __init__(self, content: Content) -> None:
        super().__init__()
        self._content, self._at = content, 0

    def read(self, size: int = -1, /) -> bytes:
        remaining = max(0, self._content.size - self._at)
        data = self._content.read(self._at, remaining if size < 0 else min(size, remaining))
        self._at += len(data)
        return data

    def seek(self, offset: int, whence: int = 0, /) -> int:
        self._at = max(0, offset + (0, self._at, self._content.size)[whence])
        return self._at

    def seekable(self) -> bool:
        return True

    def readable(self) -> bool:
        return True


def _describe_directory(scan: DiskScan, directory: bytes, paths: list[bytes]) -> dict[str, Any]:
    parts: list[dict[str, Any]] = []
    kind, title = "settings", ""
    for path in sorted(paths):
        try:
            text = read_text(scan.tree, path, _MAX_TEXT_BYTES)
        except OSError as error:
            scan.note_unread(path, error)
            continue
        if path.endswith(b"/package.json"):
            kind, title = "node", read_settings("package.json", text).get("name", "")
            continue
        kind = "php" if path.endswith(b".php") else kind
        parts.append(_settings_entry(text_of(path), text))
    is_app = kind in ("node", "php") or b".env" in b"".join(paths)
    shared = directory.count(b"/") < 2 or directory in (b"/usr/local", b"/var/lib", b"/var/www")
    scan.mark_to_extract(*([directory] if is_app and not shared else paths))
    return _application(directory, kind, "", title, parts)

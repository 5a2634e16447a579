"""Finds the configurations and data files of Redis and Valkey anywhere on the disk."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any

from redkeep.rescue.disk.tree import Content, is_file, list_names, text_of, to_bytes
from redkeep.rescue.inspection import docker
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.settings import masked_setting, without_quotes
from redkeep.rescue.redis.aof import TRUNCATED, AofReader, KeyCounter
from redkeep.rescue.redis.datasets import DataSet, group_files, is_aof_file
from redkeep.rescue.redis.rdb import is_rdb, read_rdb
from redkeep.rescue.redis.reader import DamagedRdb
from redkeep.rescue.redis.suspects import Suspect

#: Only an intruder makes Redis save here: cron directories, SSH keys, startup scripts, pages that a web server runs.
#: A web root alone does not show an attack: a Redis that was started in an application's directory saves there.
_SUSPICIOUS_DIRS = re.compile(
    rb"^/(?:var/spool/cron|etc/cron|etc/init\.d|etc/profile\.d|root/\.ssh|home/[^/]+/\.ssh|.*\.(?:php|jsp)$)"
)


def in_suspicious_dir(path: bytes) -> bool:
    return bool(_SUSPICIOUS_DIRS.match(path))


def attacked_through_redis(configurations: list[dict[str, Any]], files: Iterable[bytes]) -> bool:
    """Whether Redis saved its data where cron, sshd or a web server reads it, or was configured to."""
    return any(map(in_suspicious_dir, (*files, *(to_bytes(config["dir"]) for config in configurations))))


_REPORTED_SETTINGS = tuple(
    "bind port protected-mode requirepass masterauth user aclfile dir dbfilename appendonly appendfilename "  # noqa: SIM905
    "appenddirname save maxmemory maxmemory-policy replicaof slaveof masteruser cluster-enabled rename-command tls-port "
    "daemonize enable-protected-configs enable-module-command loadmodule unixsocket appendfsync cluster-node-timeout "
    "databases hz maxclients notify-keyspace-events tcp-keepalive timeout".split()
)
_MAX_FILES = 500
#: Limits for a configuration with its includes. A real one has about 2,000 lines.
_MAX_DEPTH, _MAX_INCLUDES, _MAX_LINES, _MAX_BYTES = 16, 100, 20_000, 1 << 20
_MAX_CONFIGURATIONS = 200


def redis(scan: DiskScan) -> dict[str, Any]:
    configs, files, data = redis_data(scan)
    for config in configs:
        scan.mark_to_extract(*(to_bytes(path) for path in (config["path"], *config["includes"])))
    ranked = [d.as_json() for d in sorted(data, key=lambda d: d.recoverable, reverse=True)]
    sentinels = [
        {"path": text_of(path), "name": monitor[1], "port": monitor[2]}
        for path in sentinel_files(scan)
        for line in scan.text(path).splitlines()
        if (monitor := re.match(r"\s*sentinel monitor ([\w.-]{1,60}) \S+ (\d{1,5}) \d", line, re.ASCII))
    ]
    return {"configurations": configs, "files": files, "data": ranked, "sentinels": sentinels}


def sentinel_files(scan: DiskScan) -> list[bytes]:
    return [path for path, _ in scan.index.redis_conf if b"sentinel" in path]


def redis_data(scan: DiskScan) -> tuple[list[dict[str, Any]], list[dict[str, Any]], list[DataSet]]:
    """Returns configurations, data files and data sets, regardless of their location and names."""
    configs = _configurations(scan)
    configured_by: dict[bytes, str] = {}  # data file -> configuration
    for config in configs:
        for path in _data_files(scan, config):
            configured_by.setdefault(scan.tree.real(path), config["path"])
    largest_first = [path for _, path in sorted(scan.index.redis, reverse=True)]
    paths = list(dict.fromkeys([*configured_by, *largest_first]))
    if len(paths) > _MAX_FILES:
        what = f"{len(paths) - _MAX_FILES} smaller files of Redis: there are more than {_MAX_FILES}"
        scan.not_looked_at.append(what)

    def location_fields(path: bytes) -> dict[str, Any]:
        return {"configuration": configured_by.get(path, ""), "strange_place": in_suspicious_dir(path)}

    attacked = attacked_through_redis(configs, paths)
    files, data = [], []
    for dataset in group_files(scan.tree, paths[:_MAX_FILES]):
        keys = KeyCounter()
        documents = [
            document | location_fields(path)
            for path in dataset.files
            if (document := _describe_file(scan, path, keys, multipart=len(dataset.files) > 1))
        ]
        files += documents
        if any(document["keys"] is not None for document in documents):
            data.append(_with_key_counts(dataset, documents, keys, attacked))
        elif not keys.count_complete:  # unreadable, but it could still be the best data set
            data.append(replace(dataset, kind="rdb", whole=False, **location_fields(dataset.files[0])))
        if documents or not keys.count_complete:
            scan.mark_to_extract(*dataset.files, to_bytes(dataset.path))
    return configs, files, data


def _with_key_counts(
    dataset: DataSet, documents: list[dict[str, Any]], keys: KeyCounter, attacked: bool
) -> DataSet:
    """Returns the data set with its key counts.

    ``attacked``: the disk shows an attack through Redis. Then keys whose values are cron or sshd lines (the kind ``file
    to plant``) count as the intruder's.
    """
    suspects = {
        suspect["key"]
        for document in documents
        for suspect in document.get("suspects", [])
        if attacked and suspect["kind"] == "file to plant"
    }
    return replace(
        dataset,
        kind="rdb" if [document["kind"] for document in documents] == ["rdb"] else "aof",
        keys=max(0, keys.count - len(suspects)),
        whole=keys.count_complete,
        before_flush=keys.most_flushed,
        suspects=len(suspects),
        modified=max(document["modified"] for document in documents),
        configuration=next((d["configuration"] for d in documents if d["configuration"]), ""),
        strange_place=any(document["strange_place"] for document in documents),
    )


def _configurations(scan: DiskScan) -> list[dict[str, Any]]:
    configs = []
    paths = sorted(path for path in scan.configurations(scan.index.redis_conf) if b"sentinel" not in path)
    if len(paths) > _MAX_CONFIGURATIONS:
        scan.not_looked_at.append(f"{len(paths) - _MAX_CONFIGURATIONS} more configurations of Redis")
    for path in paths[:_MAX_CONFIGURATIONS]:
        settings, files = _read_configuration(scan, path)
        if settings.keys() & {"port", "dir", "bind", "save", "appendonly", "dbfilename"}:
            configs.append(_configuration(text_of(path), settings, files))
    in_containers = list(filter(None, (_container_config(scan, c) for c in docker.all_containers(scan))))
    included = {file for config in (*configs, *in_containers) for file in config["includes"]}
    return [config for config in configs if config["path"] not in included] + in_containers


def _container_config(scan: DiskScan, container: docker.Container) -> dict[str, Any] | None:
    """Returns the configuration of a server in a container, from its file (if any) and its command line."""
    image = container.image.rpartition("/")[2].partition(":")[0]
    server, _, words = f" {container.command}".rpartition("-server ")
    if not re.search("(?:redis|valkey)(?:-stack(?:-server)?)?$", server or image) or "--sentinel" in words:
        return None
    file, *options = re.split(r"\s--(?=[a-z])", f" {words}")
    mounts = {f"{at}/": f"{place}/" for at, place in container.volumes.items()}
    container_path = f"{file.split()[0]}/" if file.strip() else ""
    on_disk = (
        place + container_path.removeprefix(at)
        for at, place in mounts.items()
        if container_path.startswith(at)
    )
    path = to_bytes(next(on_disk, "").rstrip("/"))
    settings, files = _read_configuration(scan, path) if path else ({}, [])
    for option in options:
        name, _, value = option.partition(" ")
        settings.setdefault(name, []).append(value.strip(" \"'"))
    port = settings.get("port", ["6379"])[-1]
    # The images turn protected-mode off. Only published ports are reachable from outside.
    address, _, host_port = container.published.get(port, f"127.0.0.1:{port}").rpartition(":")
    settings |= {"protected-mode": ["no"], "bind": [address or "0.0.0.0"], "port": [host_port]}
    directory = settings.get("dir", ["/data"])[-1]
    settings["dir"] = [container.volumes.get(directory.rstrip("/"), directory)]
    return _configuration(container.title, settings, [path, *files] if path else []) | {"container": True}


def _directives(text: str) -> Iterator[tuple[str, str]]:
    """Yields the name and value of each redis.conf directive."""
    for line in text.splitlines():
        name, value, *_ = [*line.split(maxsplit=1), "", ""]
        if name and not name.startswith("#"):
            yield name.lower(), without_quotes(value.strip())


def _read_configuration(scan: DiskScan, path: bytes) -> tuple[dict[str, list[str]], list[bytes]]:
    """Returns the settings and the extra files that were read: included files, and the ACL file with its users.

    A repeated directive keeps all its values.
    """
    settings: dict[str, list[str]] = {}
    files: list[bytes] = []
    lines_left = _MAX_LINES

    def matching(pattern: str) -> list[bytes]:
        """The server's start directory is unknown, so this tries the configuration's directory, then the root."""
        paths = scan.matching(pattern, path.rpartition(b"/")[0]) or scan.matching(pattern, b"")
        return list(map(scan.tree.real, paths))

    def read(include_chain: tuple[bytes, ...]) -> None:
        nonlocal lines_left
        for name, value in _directives(scan.text(include_chain[-1], _MAX_BYTES)):
            lines_left -= 1
            if lines_left < 0:
                return
            settings.setdefault(name, []).append(value)
            for file in matching(value) if name == "include" else ():
                over_limit = len(include_chain) > _MAX_DEPTH or len(files) >= _MAX_INCLUDES or lines_left < 0
                if file not in include_chain and not over_limit:
                    files.append(file)
                    read((*include_chain, file))

    read((path,))
    for file in matching(settings["aclfile"][-1]) if "aclfile" in settings else ():
        files.append(file)
        users = [value for name, value in _directives(scan.text(file, _MAX_BYTES)) if name == "user"]
        settings.setdefault("user", []).extend(users)
    return settings, files


def _configuration(path: str, settings: dict[str, list[str]], includes: list[bytes]) -> dict[str, Any]:
    last = {key: values[-1] for key, values in settings.items()}
    documents = []
    for key in _REPORTED_SETTINGS:
        for value in settings.get(key, []):
            if key == "user":
                value = re.sub(r"(?<!\S)([><#!])(\S+)", lambda m: f"{m[1]}({len(m[2])} characters)", value)
            documents.append(masked_setting(key, value))
    return {
        "path": path,
        "port": last.get("port", "6379"),
        "dir": last.get("dir", "./"),
        "dbfilename": last.get("dbfilename", "dump.rdb"),
        "appendonly": last.get("appendonly", "no"),
        "appendfilename": last.get("appendfilename", "appendonly.aof"),
        "appenddirname": last.get("appenddirname", "appendonlydir"),
        "open": _open_reason(last, settings.get("user", [])),
        "settings": documents,
        "includes": list(map(text_of, includes)),
    }


def _open_reason(settings: dict[str, str], users: list[str]) -> str:
    """Returns why the server was open to anyone, or "". Without the setting ``bind``, a server listens on all addresses."""
    addresses = [a.lstrip("-") for a in settings.get("bind", "*").split()]
    reachable = [a for a in addresses if not a.startswith("127.") and a not in ("::1", "localhost")]
    default_user = [user.split() for user in users if user.split()[:1] == ["default"]]
    password = settings.get("requirepass", "")
    needs_password = "nopass" not in default_user[-1] if default_user else bool(password)
    if not reachable or settings.get("port") == "0":
        return ""
    if not needs_password and settings.get("protected-mode", "yes") == "no":
        return f"no password, protected-mode no, listening on {', '.join(reachable)}"
    if not needs_password and "bind" in settings and set(reachable) & {"0.0.0.0", "*", "::"}:
        return f"no password, listening on {', '.join(reachable)}"
    if password and len(password) < 10 and "$" not in password:
        return f"a password of {len(password)} characters, listening on {', '.join(reachable)}"
    return ""


def _data_files(scan: DiskScan, config: dict[str, Any]) -> list[bytes]:
    directory = to_bytes(config["dir"])
    if not directory.startswith(b"/"):
        directory = b"/" + to_bytes(config["path"]).rpartition(b"/")[0].lstrip(b"/")
    paths = [directory + b"/" + to_bytes(config[key]) for key in ("dbfilename", "appendfilename")]
    parts = directory + b"/" + to_bytes(config["appenddirname"])
    paths += [parts + b"/" + n for n in list_names(scan.tree, parts)]
    return [path for path in paths if is_file(scan.tree, path)]


def _describe_file(scan: DiskScan, path: bytes, keys: KeyCounter, multipart: bool) -> dict[str, Any] | None:
    """Describes a Redis file, or returns None if it is unreadable or is not a Redis file.

    ``keys`` accumulates over the files of a data set; ``multipart``: the data set has more than one file.
    """
    try:
        with scan.tree.open(path) as content:
            document = {"path": text_of(path), "bytes": content.size, "modified": scan.tree.stat(path).mtime}
            header = content.read(0, 32)
            if is_aof_file(content, path):
                return document | {"kind": "aof"} | _describe_aof(content, keys)
            if is_rdb(header):
                rdb = read_rdb(content, on_record=keys.add_record if multipart else None)
                keys.unnamed += rdb.uncounted_keys if multipart else rdb.uncounted_keys + Counter(rdb.keys)
                keys.count_complete = keys.count_complete and not rdb.may_have_more_keys
                return document | {"kind": "rdb", "suspects": _suspects(rdb.suspects)} | rdb.as_json()
            return document | {"kind": "unknown", "keys": None} if path.endswith(b".rdb") else None
    except (OSError, DamagedRdb, OverflowError) as error:
        scan.note_unread(path, error if isinstance(error, OSError) else str(error))
        keys.count_complete = False
        return None


def _describe_aof(content: Content, keys: KeyCounter) -> dict[str, Any]:
    """Describes an append-only file, which may begin with an RDB preamble."""
    preamble = read_rdb(content, on_record=keys.add_record) if is_rdb(content.read(0, 9)) else None
    reader = AofReader(keys, seconds=20)
    if preamble is None or preamble.reached_end:
        reader.read(content, preamble.end if preamble else 0, "")
    else:
        keys.unnamed = preamble.uncounted_keys
    summary = reader.summary
    problem = summary.problem or (preamble.problem if preamble else "")
    # There may be more keys after a damaged part.
    keys.count_complete = keys.count_complete and (not problem or problem.startswith(TRUNCATED))
    return {
        "preamble": preamble.as_json() if preamble else None,
        "commands": summary.commands,
        "keys": keys.count,
        "keys_exact": False,
        "flushes": [
            {"offset": f.offset, "command": f.commands + 1, "name": f.name} for f in summary.flushes[:50]
        ],
        "problem": problem,
        "suspects": _suspects([*(preamble.suspects if preamble else ()), *summary.suspects]),
    }


def _suspects(suspects: list[Suspect]) -> list[dict[str, str]]:
    ranked = sorted(suspects, key=lambda s: s.kind != "file to plant")
    return [{"key": text_of(s.key), "value": s.line, "kind": s.kind} for s in ranked[:20]]

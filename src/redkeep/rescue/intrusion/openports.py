"""Finds signs of an attack through an open Redis port or Docker API.

An open port alone is a warning. If other signs show an intrusion (``broken_into``), it is an error: the intruder
probably used that port.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from redkeep.messages import tr
from redkeep.model.network.privateranges import is_public
from redkeep.rescue.disk.tree import to_bytes
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.redis import attacked_through_redis, has_suspicious_dir
from redkeep.rescue.intrusion.autostart import runs_remote_code
from redkeep.rescue.intrusion.rules import RULES, Sign

_DAEMON_JSON = b"/etc/docker/daemon.json"
_ENTERS_HOST = re.compile(r"\b(?:chroot|nsenter)\b")
_REMOTE_LISTENER = re.compile(r"tcp://(?!127\.|localhost\b|\[::1\])[^\s\"',]*")


def containers_with_host_access(containers: list[dict[str, Any]]) -> Iterator[Sign]:
    for container in containers:
        host_root_mount = next((mount["at"] for mount in container["mounts"] if mount["from"] == "/"), "")
        command = container["command"]
        if host_root_mount and (_ENTERS_HOST.search(command) or runs_remote_code(command)):
            what = tr(
                "{container} has the host's disk in {path} and runs {command}",
                container=container["name"],
                path=host_root_mount,
                command=command[:200],
            )
            yield Sign("container", to_bytes(container["configuration"]), what)


def open_docker_signs(scan: DiskScan, services: list[dict[str, Any]], broken_into: bool) -> Iterator[Sign]:
    """Reports a Docker API without TLS. Checks the key ``hosts`` in daemon.json, and dockerd's option ``-H``."""
    settings = []  # the path of a file, and a text from it that might contain the address
    try:
        daemon = json.loads(scan.text(_DAEMON_JSON) or "{}")
        if not daemon.get("tlsverify"):
            settings = [(_DAEMON_JSON, str(host)) for host in daemon.get("hosts", [])]
    except ValueError, TypeError, AttributeError, RecursionError:
        scan.note_unread(_DAEMON_JSON, tr("not JSON"))
    for service in services:
        if "dockerd" in service["runs"] and "--tlsverify" not in service["runs"]:
            settings.append((to_bytes(service["file"]), service["runs"]))
    for path, text in settings:
        if address := _REMOTE_LISTENER.search(text):
            why = f"The intruder might have entered here. {RULES['docker-api'][1]}"
            sign = Sign(
                "docker-api", path, tr("the Docker API listens on {address} without TLS", address=address[0])
            )
            yield replace(sign, severity="error", why=why) if broken_into else sign


#: Directories where packages and server control panels install Redis modules.
_MODULE_DIRS = ("/usr/", "/opt/", "/snap/", "/www/server/")


def redis_file_signs(files: list[dict[str, Any]], configs: list[dict[str, Any]]) -> Iterator[Sign]:
    """Reports data files in suspicious directories, keys that an intruder may have written, and flushes.

    ``files`` and ``configs`` come from ``inspection/redis.py``.
    """
    attacked = attacked_through_redis(configs, files)
    for file in files:
        path = to_bytes(file["path"])
        if file["strange_place"]:
            what = tr(
                "a Redis data file among cron jobs, SSH keys, start scripts or web pages ({size} bytes)",
                size=file["bytes"],
            )
            yield Sign("redis-file", path, what)
        suspects = file.get("suspects", [])
        emptied = (file["keys"] or 0) <= len(suspects)  # only suspicious keys are left
        for suspect in suspects:
            what = tr("the key {key} holds {value}", key=suspect["key"], value=suspect["value"][:120])
            is_cron_or_ssh_line = suspect["kind"] == "file to plant"
            if (is_cron_or_ssh_line and attacked) or (suspect["kind"] == "ransom note" and emptied):
                yield Sign("redis-data", path, what)
            elif is_cron_or_ssh_line:
                yield Sign("redis-data", path, what, "warning")
            else:
                yield Sign("redis-text", path, what)
        for flush in file.get("flushes", []):
            what = tr(
                "{flush} at byte {offset}, command {number}",
                flush=flush["name"],
                offset=flush["offset"],
                number=flush["command"],
            )
            yield Sign("redis-flush", path, what)


def redis_config_signs(configs: list[dict[str, Any]]) -> Iterator[Sign]:
    for config in configs:
        path = to_bytes(config["path"])
        if has_suspicious_dir(config):
            yield Sign("redis-dir", path, f"dir {config.get('dir_in_container', config['dir'])}")
        for setting in config["settings"]:
            key, value = setting["key"], str(setting.get("value", ""))
            first_argument = value.partition(" ")[0]
            if key == "loadmodule" and not first_argument.startswith(_MODULE_DIRS):
                yield Sign("redis-module", path, f"loadmodule {value}")
            elif key in ("replicaof", "slaveof") and is_public(first_argument):
                yield Sign("redis-primary", path, f"{key} {value}")


def open_redis_signs(configs: list[dict[str, Any]], broken_into: bool) -> Iterator[Sign]:
    for config in configs:
        if config["open"]:
            why = f"The intruder probably entered here. {RULES['open-redis'][1]}"
            sign = Sign("open-redis", to_bytes(config["path"]), config["open"])
            yield replace(sign, severity="error", why=why) if broken_into else sign

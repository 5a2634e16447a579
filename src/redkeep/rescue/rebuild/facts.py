"""Collects the facts for a rebuild plan, including the location and kind (never the value) of every exposed secret.
Runs in the isolated process and returns JSON.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from redkeep.model.events import Emit
from redkeep.rescue.disk.source import open_disk
from redkeep.rescue.disk.tree import is_file, list_names, text_of, to_bytes, walk
from redkeep.rescue.inspect import inspect_disk, try_section
from redkeep.rescue.inspection.databases import mysql_config_files
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.redis import sentinel_files
from redkeep.rescue.inspection.settings import cloud_of, from_lines, masked_command
from redkeep.rescue.inspection.system import accounts
from redkeep.rescue.rebuild.nginx import NO_NGINX, NO_SITES, nginx, site_directories

_MAX_SECRETS = 2_000

#: Credential files in a home directory -> kind of secret.
_HOME_SECRETS = {
    ".aws/credentials": "cloud key",
    ".aliyun/config.json": "cloud key",
    ".ossutilconfig": "cloud key",
    ".tccli/default.credential": "cloud key",
    ".cos.conf": "cloud key",
    ".s3cfg": "cloud key",
    ".config/gcloud/credentials.db": "cloud key",
    ".azure/msal_token_cache.json": "cloud key",
    ".docker/config.json": "account elsewhere",
    ".kube/config": "account elsewhere",
    ".git-credentials": "account elsewhere",
    ".netrc": "account elsewhere",
    ".npmrc": "account elsewhere",
    ".pypirc": "account elsewhere",
    ".m2/settings.xml": "account elsewhere",
    ".my.cnf": "database password",
    ".pgpass": "database password",
    ".rediscli_auth": "Redis password",
}
_SYSTEM_SECRETS = {
    "/etc/mysql/debian.cnf": "database password",
    "/root/.acme.sh/account.conf": "TLS account",
    "/etc/gitlab/gitlab-secrets.json": "application secret",
    "/etc/letsencrypt/accounts": "TLS account",
    "/etc/letsencrypt/live": "TLS key",
    "/etc/openvpn": "VPN key",
    "/etc/wireguard": "VPN key",
}
#: Kind of secret -> pattern for the name of a setting. The first match counts.
_KINDS_BY_NAME = {
    "Redis password": r"redis|jedis|lettuce|valkey",
    "cloud key": r"access[-_.]?key|secret[-_.]?id|\b(?:oss|cos|aliyun|tencent|qcloud|aws|s3)\b",
    "database password": r"datasource|jdbc|mysql|maria|mongo|postgres|(?:^|[._])db|database|druid|hikari|^password$",
    "mail password": r"mail|smtp",
    "password of another service": r"rabbit|kafka|nacos|consul|elastic|zookeeper|mqtt",
    "TLS key": r"keystore|truststore|ssl|tls",
}
_SENTINEL_PASSWORD = re.compile(
    r"^[ \t]*+(?:sentinel[ \t]++(auth-pass|sentinel-pass)|(requirepass))\s", re.MULTILINE
)
#: Location, description, kind.
Secret = tuple[str, str, str]


def _exposed_secrets(scan: DiskScan, document: dict[str, Any]) -> list[dict[str, str]]:
    """Returns each exposed secret once, as ``where``, ``what`` and ``kind``. ``document`` comes from ``inspect``."""
    secrets = dict.fromkeys(
        (
            *_app_secrets(document),
            *_env_secrets(scan),
            *_redis_secrets(scan, document),
            *_database_secrets(scan, document),
            *_web_secrets(scan, document),
            *_account_secrets(scan, document),
            *_command_secrets(scan, document),
        )
    )
    return [{"where": where, "what": what, "kind": kind} for where, what, kind in secrets][:_MAX_SECRETS]


def _app_secrets(document: dict[str, Any]) -> Iterator[Secret]:
    for application in document["applications"]:
        for part in application["settings"]:
            file_name = part["file"]
            where = file_name if file_name.startswith("/") else f"{application['path']}!/{file_name}"
            for value in part["values"]:
                if value.get("secret") or re.search(r"\(\d+ characters\)", str(value.get("value", ""))):
                    yield (
                        where,
                        value["key"],
                        "cloud key" if value.get("cloud") else _secret_kind(value["key"]),
                    )


def _env_secrets(scan: DiskScan) -> Iterator[Secret]:
    """Treats every .env value as a secret, since a variable's name does not reliably show a secret.

    Skips numbers, booleans and addresses.
    """
    for path, _ in scan.index.settings:
        if b"/.env" in path and not path.endswith((b".example", b".sample", b".php")):
            for key, value in from_lines(scan.text(path, 1 << 20)).items():
                harmless = re.fullmatch(r"|\d{1,5}|true|false|null|on|off|yes|no", value, re.IGNORECASE)
                if not harmless and not re.search(r"(?:HOST|PORT|ENV|DRIVER|CONNECTION|NAME|TZ)$", key):
                    yield text_of(path), key, "cloud key" if cloud_of(value) else _secret_kind(key)


def _secret_kind(key: str) -> str:
    kinds = (kind for kind, pattern in _KINDS_BY_NAME.items() if re.search(pattern, key.lower()))
    return next(kinds, "application secret")


def _redis_secrets(scan: DiskScan, document: dict[str, Any]) -> Iterator[Secret]:
    for config in document["redis"]["configurations"]:
        for setting in config["settings"]:
            if setting["key"] in ("requirepass", "masterauth", "user"):
                yield config["path"], setting["key"], "Redis password"
    for path in sentinel_files(scan):
        for match in _SENTINEL_PASSWORD.finditer(scan.text(path)):
            yield text_of(path), match[1] or match[2], "Redis password"


def _database_secrets(scan: DiskScan, document: dict[str, Any]) -> Iterator[Secret]:
    for database in document["databases"]:
        yield database["path"], "its accounts", "database password"
    for path in mysql_config_files(scan.tree):
        if re.search(r"^[ \t]*+password[ \t]*+=[ \t]*+\S", scan.text(path), re.MULTILINE | re.IGNORECASE):
            yield text_of(path), "password", "database password"


def _web_secrets(scan: DiskScan, document: dict[str, Any]) -> Iterator[Secret]:
    for site in document["sites"]:
        for key in site["keys"]:
            if "PRIVATE KEY-----" in scan.text(to_bytes(key), 1 << 20):
                yield key, ", ".join(site["names"]) or "a certificate's key", "TLS key"
    for directory in (b"/etc/nginx", b"/etc/httpd", b"/etc/apache2"):
        for path in scan.files(directory):
            if b"htpasswd" in path:
                yield text_of(path), "passwords of visitors", "account password"


def _account_secrets(scan: DiskScan, document: dict[str, Any]) -> Iterator[Secret]:
    system = document["system"]
    for user in system["users"]:
        if user.get("password") == "set":
            yield "/etc/shadow", f"the account {user['name']}", "account password"
    for path in scan.files(b"/etc/ssh"):
        if re.search(rb"/ssh_host_\w+_key$", path):
            yield text_of(path), "this host's own key", "SSH host key"
    homes = {b"/root", *(b"/home/" + name for name in list_names(scan.tree, b"/home"))}
    homes |= {to_bytes(u["home"].rstrip("/")) for u in system["users"] if u.get("logs_in")}
    for home in sorted(home for home in homes if home.count(b"/") > 0):
        yield from _home_secrets(scan, home)
    for place, kind in _SYSTEM_SECRETS.items():
        raw = place.encode()
        if is_file(scan.tree, raw) or (scan.is_directory(raw) and list_names(scan.tree, raw)):
            yield place, "", kind


def _command_secrets(scan: DiskScan, document: dict[str, Any]) -> Iterator[Secret]:
    """Yields cron files, services and scripts that pass passwords in options or environment variables."""
    files = [str(service["file"]) for service in document["services"]]
    for service in document["services"]:  # add the scripts that services run, even without .sh
        files += re.findall(r"(?<!\S)/[\w./-]+", service["runs"])
    files += [text_of(path) for path, _ in scan.index.scripts]
    for file in dict.fromkeys(files):
        text = _script_text(scan, to_bytes(file))
        if file.endswith("/.git/config"):
            if re.search(r"://(?:[^\s:/@]*:[^\s/@]+|[^\s:/@]{20,})@", text):
                yield file, "a password or token in a URL", "account elsewhere"
        elif any(masked_command(line[:2000]) != line[:2000] for line in text.splitlines()):
            yield file, "a password passed to a command", "application secret"


def _script_text(scan: DiskScan, path: bytes) -> str:
    """Returns a script's text, or "" for a binary."""
    with suppress(OSError):
        if scan.tree.stat(path).size <= 256 << 10:
            text = scan.text(path, 256 << 10)
            return "" if "\0" in text else text
    return ""


def _home_secrets(scan: DiskScan, home: bytes) -> Iterator[Secret]:
    for path in scan.files(home + b"/.ssh"):
        header = scan.text(path, 64 << 10)[:200]
        if header.startswith(("-----BEGIN", "PuTTY-User-Key-File")) and "PUBLIC" not in header:
            yield text_of(path), "a private key of its user", "SSH key"
    for name, kind in _HOME_SECRETS.items():
        path = home + b"/" + name.encode()
        if is_file(scan.tree, path):
            yield text_of(path), "", kind
    for history in (b".bash_history", b".zsh_history", b".mysql_history", b".rediscli_history"):
        path = home + b"/" + history
        if re.search(r"pass|token|secret|-p\S", scan.text(path, 4 << 20), re.IGNORECASE):
            yield text_of(path), "passwords in the command history", "account password"


#: User names that useradd(8) accepts on Debian and CentOS.
_USER_NAME = re.compile(r"[a-z_][a-z0-9_.-]{0,31}", re.ASCII | re.IGNORECASE)


def _owners(scan: DiskScan, paths: Iterable[str], extra_users: Iterable[str]) -> dict[str, Any]:
    """Returns the owners of all files below ``paths``, plus ``extra_users``. Leaves out root.

    ``groups``: name -> GID. ``users``: name -> UID and group.
    """
    uids, gids = set(), set()
    for path in map(to_bytes, paths):
        with suppress(OSError):
            top_entry = scan.tree.stat(path, follow=False)
            for _, entry in [(path, top_entry), *walk(scan.tree, path)]:
                uids.add(entry.uid)
                gids.add(entry.gid)
    groups = {}
    for line in scan.text(b"/etc/group").splitlines():
        name, _, number, *_ = [*line.split(":"), "", ""]
        if number.isdecimal() and int(number) and _USER_NAME.fullmatch(name):
            groups[int(number)] = name
    users = {name: {"uid": None, "group": ""} for name in extra_users if _USER_NAME.fullmatch(name)}
    for user in accounts(scan):
        if (
            user["uid"]
            and (user["uid"] in uids or user["name"] in users)
            and _USER_NAME.fullmatch(user["name"])
        ):
            users[user["name"]] = {"uid": user["uid"], "group": groups.get(user["gid"], "")}
            gids.add(user["gid"])
    return {"groups": {groups[gid]: gid for gid in sorted(gids & groups.keys())}, "users": users}


def job(source: str, partition: str, emit: Emit) -> dict[str, Any]:
    """Entry point for the isolated process."""
    with open_disk(Path(source), partition=partition) as disk:
        document, scan = inspect_disk(disk, emit)
        scan.not_looked_at.clear()
        sites = document["sites"]
        published = try_section(scan, "sites", lambda scan: site_directories(scan, sites), NO_SITES)
        nginx_facts = try_section(scan, "nginx", nginx, NO_NGINX)
        return {
            "form": disk.form,
            "inspect": document,
            "exposed": try_section(scan, "secrets", lambda scan: _exposed_secrets(scan, document), []),
            "published": published,
            "nginx": nginx_facts,
            "owners": _owners(scan, published["linked"], nginx_facts["users"]),
            "not_finished": scan.not_finished,
            "not_looked_at": list(dict.fromkeys([*document["not_looked_at"], *scan.not_looked_at])),
        }

"""Renders REBUILD.md from the template of the same name in this folder.

Names from the disk are untrusted. Each name becomes inline code with a fence longer than any run of backticks in it.
Commands are indented, and omit names that cannot be printed on one line.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from importlib.resources import files
from shlex import quote
from typing import Any

from redkeep.clients.template import render
from redkeep.model.sizes import human
from redkeep.rescue.disk.tree import shorten
from redkeep.rescue.inspection.databases import binlog_command
from redkeep.rescue.notextracted import (
    ALL_DISKS_HINT,
    excluded_summary,
    extract_command,
    largest_entries,
    missing_data,
)
from redkeep.rescue.rebuild.deployments import RescuedDeployment
from redkeep.rescue.rebuild.nginx import module_file
from redkeep.usecases.init import one_line

#: How to replace each kind of secret, most urgent first.
_ROTATION: dict[str, str] = {
    "cloud key": "It gives access to the whole account: disable it in the console now (CAM, RAM, IAM), and check\n"
    "in the audit log what it was used for. Create the new key for a user with few rights.",
    "account elsewhere": "Revoke it where it is used (Git host, registry, cluster), and check the latest logins there.",
    "SSH key": "Make a new pair. Remove the old public key from every authorized_keys file and every Git host.",
    "VPN key": "Revoke the peer at the other end of the tunnel: whoever has the key is in your network.",
    "TLS key": "Make a new key with the new certificate, and have the old certificate revoked by its issuer.",
    "TLS account": "Register a new account with the issuer (certbot, acme.sh); deactivate the old one.",
    "SSH host key": "The new system has its own host key. Remove the old one on each client: ssh-keygen -R HOST.",
    "account password": "Use keys for SSH. Change the password wherever it was used, too.",
    "database password": "Make new accounts with new passwords and only the rights that they need.",
    "Redis password": "redkeep makes a new one on the first apply; redkeep client prints the application's settings.",
    "mail password": "Change it at the mail provider. Check whether mail was sent in your name.",
    "password of another service": "Change it in that service. Also check whether the service is open to the internet.",
    "application secret": "Change it. Until then, an intruder can forge sessions, tokens and signed links.",
}
#: Secrets that give access beyond the old server.
_URGENT = ("cloud key", "account elsewhere", "SSH key", "VPN key")
#: Maximum number of lines per list. The rest are only counted.
_MAX_LINES = 40
#: Cron jobs of Debian, Ubuntu and CentOS packages, which a new system already has.
_PACKAGE_JOBS = re.compile(
    r"/etc/cron\.(?:d|hourly|daily|weekly|monthly)/(?:0hourly|0anacron|anacron|apport|apt-compat|apt-show-versions|aptitude|bsdmainutils|"
    r"certbot|dpkg|e2scrub_all|logrotate|man-db(?:\.cron)?|mdadm|mlocate|passwd|php|popularity-contest|raid-check|"
    r"sysstat|update-notifier-common)"
)


@dataclass(frozen=True)
class RebuildPaths:
    """``source``: the old disk or its bundle. ``out``: the plan's directory. Both are absolute."""

    source: str
    out: str
    is_bundle: bool

    @property
    def bundle(self) -> str:
        return self.source if self.is_bundle else f"{self.out.rpartition('/')[0]}/bundle"

    @property
    def quoted_bundle(self) -> str:
        """The bundle's path, quoted for a shell."""
        return quote(one_line(self.bundle))

    def file(self, path: str) -> str:
        """Returns the path of an old file inside the bundle, as inline code."""
        return _inline_code(f"{self.bundle}/files{path}")


def rebuild(facts: dict[str, Any], planned: Sequence[RescuedDeployment], paths: RebuildPaths) -> str:
    """Returns the text of REBUILD.md."""
    inspected, exposed, published = facts["inspect"], facts["exposed"], facts["published"]
    system = inspected["system"]
    signs = [sign for sign in inspected["intrusion"] if sign["severity"] == "error"]
    journal = inspected["unreplayed_journal"] or {"what": "", "next": ""}
    linked = " ".join(map(quote, published["linked"]))
    programs = "-type f -iregex '.*\\.\\(php[0-9]*\\|phtml\\|phar\\|jsp\\|sh\\|py\\|pl\\)'"
    values = {
        "hostname": _inline_code(str(system.get("hostname") or "the server")),
        "source": _inline_code(paths.source),
        "system": _inline_code(str(system.get("name") or "no known system")),
        "signs": [
            f"{_inline_code(s['subject'])}: {_escaped(s['evidence'][:200])}" for s in signs[:_MAX_LINES]
        ],
        "more_signs": max(0, len(signs) - _MAX_LINES),
        "journal": _escaped(journal["what"]),
        "journal_next": _escaped(journal["next"]),
        "missing": list(map(_escaped, missing_data(inspected["not_taken"]))),
        "name_all_disks": _escaped(ALL_DISKS_HINT),
        "bundle": paths.quoted_bundle,
        "bundle_name": _inline_code(paths.bundle),
        "extract": "" if paths.is_bundle else quote(one_line(paths.source)),
        "urgent": [f"{s['kind']}: {_secret_location(s)}" for s in exposed if s["kind"] in _URGENT][:50],
        "deployments": [_deployment(deployment, len(planned), paths) for deployment in planned],
        "users": list(map(_on_new_host, _create_user_commands(facts["owners"]))),
        "not_copied": list(map(_inline_code, published["not_copied"])),
        "published": _copy_command(published["linked"], paths) if linked else "",
        "find_programs": _on_new_host(f"find {linked} {programs}"),
        "other": "other " if published["not_copied"] else "",
        "programs": list(map(_inline_code, system["packages"]["own"][:_MAX_LINES])),
        "applications": [
            f"{_inline_code(app['path'])}: {', '.join(map(_inline_code, app['settings'][:12]))}"
            for app in redis_settings(facts)
        ],
        "jobs": list(_jobs(inspected["services"])),
        "exposed": [
            {"kind": kind, "count": len(places), "how": how, "places": places}
            for kind, how in _ROTATION.items()
            if (places := [_secret_location(secret) for secret in exposed if secret["kind"] == kind])
        ],
        "not_looked_at": list(map(_escaped, facts["not_looked_at"][:100])),
        **_databases(inspected, paths),
        **_sites(facts["nginx"], inspected["sites"], paths),
        **_not_extracted(inspected["not_taken"], paths),
    }
    template = files("redkeep.rescue.rebuild").joinpath("REBUILD.md").read_text(encoding="utf-8")
    return render(template, values).rstrip("\n") + "\n"


def _inline_code(text: str) -> str:
    """Returns the text as literal inline code (CommonMark, code spans)."""
    shown = one_line(text) or " "
    fence = "`" * (max((len(run) for run in re.findall("`+", shown)), default=0) + 1)
    pad = " " if shown.startswith("`") or shown.endswith("`") or not shown.strip() else ""
    return f"{fence}{pad}{shown}{pad}{fence}"


def _escaped(text: str) -> str:
    """Escapes Markdown and HTML in a sentence that contains text from the disk."""
    return re.sub(r"([\\`*_{}\[\]<>#|~&!])", r"\\\1", one_line(text))


def _secret_location(secret: dict[str, str]) -> str:
    return _inline_code(secret["where"]) + (f": {_inline_code(secret['what'])}" if secret["what"] else "")


def _deployment(deployment: RescuedDeployment, count: int, paths: RebuildPaths) -> dict[str, Any]:
    imports = []
    for number, data in enumerate(deployment.data, start=1):
        # Omit an unprintable path: rescue redis finds the same data by itself.
        plain = data.path.isprintable() and "\\x" not in data.path
        words = ["redkeep rescue redis", paths.quoted_bundle, *([quote(data.path)] if plain else [])]
        words += ["--before-flush"] if data.flushed else []
        words += ["--without-intruders"] if data.suspects else []
        words += [f"--work rescued-redis-{number}"] if len(deployment.data) > 1 else []
        imports.append(" ".join([*words, f"--into {deployment.file}"]))
    return {
        "heading": f"{deployment.file}: {deployment.mode}, port {deployment.port}" if count > 1 else "",
        "file": deployment.file,
        "option": "" if deployment.file == "redkeep.yaml" else f" -f {deployment.file}",
        "imports": imports,
        "undecided": [_inline_code(data.title) for data in deployment.undecided],
        "data": [_inline_code(data.title) for data in deployment.data],
        "notes": list(map(_escaped, deployment.changes + deployment.notes)),
    }


def _databases(inspected: dict[str, Any], paths: RebuildPaths) -> dict[str, Any]:
    databases, containers = [], []
    for number, database in enumerate(inspected["databases"], start=1):
        path, flavor = database["path"], database["flavor"]
        about = " ".join(map(_escaped, filter(None, [flavor, database["version"]])))
        kind = {"MySQL": "mysql", "MariaDB": "mysql", "PostgreSQL": "postgres"}.get(flavor)
        dump = f"{kind} {paths.quoted_bundle} --datadir {quote(path)} --out dumps-{number}"
        changes = binlog_command(database["binary_logs"], f"{one_line(paths.bundle)}/files") if kind else ""
        replay = changes.replace("--verbose", "--stop-datetime='DATE TIME'").replace("| less", "| mariadb")
        databases.append(
            {
                "path": _inline_code(path),
                "about": about + (", which had crashed" if kind and database["state"] == "crashed" else ""),
                "files": "" if kind else paths.file(path),
                "why": _escaped(database["why"]),
                "dump": dump if kind and path.isprintable() else "",
                "changes": changes,
                "repeat": replay,
            }
        )
    for container in inspected["containers"][:50]:
        line = f"{_inline_code(container['name'])}: {_inline_code(container['image'])}"
        line += "".join(
            f", {_inline_code(m['at'])} is {_inline_code(m['from'])}" for m in container["mounts"][:20]
        )
        if container["files"]:
            line += f"; files that it wrote elsewhere are in {paths.file(container['files'])}"
        containers.append(line)
    compose = dict.fromkeys(c["compose"] for c in inspected["containers"] if c["compose"])
    return {
        "databases": databases,
        "dumps": [
            f"{_inline_code(d['path'])}: {human(d['bytes'])}, {d['date']}" for d in inspected["dumps"][:20]
        ],
        "containers": containers,
        "compose": list(map(paths.file, list(compose)[:20])),
    }


def _create_user_commands(owners: dict[str, Any]) -> Iterator[str]:
    """Yields commands that create missing groups and users on the new host. The users cannot log in."""
    for name, number in owners["groups"].items():
        yield f"getent group {name} || groupadd -g {number} {name} || groupadd {name}"
    for name, user in owners["users"].items():
        useradd = "useradd -M -s /usr/sbin/nologin" + (f" -g {user['group']}" if user["group"] else "")
        with_old_uid = f" || {useradd} -u {user['uid']} {name}" if user["uid"] else ""
        yield f"getent passwd {name}{with_old_uid} || {useradd} {name}"


def _copy_command(sources: Iterable[str], paths: RebuildPaths) -> str:
    """Returns a command that copies files from the bundle to the new host."""
    words = " ".join(quote(source) for source in sources if source.isprintable())
    return f"redkeep rescue tar {paths.quoted_bundle} {words} | {_on_new_host('tar -x -C /')}"


def _on_new_host(command: str) -> str:
    """Wraps a command in ssh, to run it on the new host."""
    plain = "'" in command and not re.search(r'[$`"!]|\\\\', command)  # easier to read than quotes in quotes
    return f'ssh "$NEW" "{command}"' if plain else f'ssh "$NEW" {quote(command)}'


def redis_settings(facts: dict[str, Any]) -> list[dict[str, Any]]:
    """Returns the names of each application's Redis settings."""
    result = []
    for app in facts["inspect"]["applications"]:
        names = sorted({value["key"] for part in app["settings"] for value in part["values"]})
        if redis_names := [name for name in names if re.search("(?i)redis|valkey|jedis|lettuce", name)]:
            result.append({"path": app["path"], "settings": redis_names[:100]})
    return result


def _jobs(services: Iterable[dict[str, Any]]) -> Iterator[str]:
    """Yields cron jobs and locally created services, grouped by file."""
    jobs: dict[str, list[str]] = {}
    for service in services:
        file, command = service["file"], service["runs"]
        own = service["kind"] in ("cron", "pm2", "supervisor") or file.startswith("/etc/systemd/system/")
        if own and not re.search(r"\brun-parts\b", command) and not _PACKAGE_JOBS.fullmatch(file):
            jobs.setdefault(file, []).append(_inline_code(shorten(command)))
    for file, runs in jobs.items():
        yield f"{_inline_code(file)}: {', '.join(runs[:10])}"


def _sites(nginx: dict[str, Any], sites: Sequence[dict[str, Any]], paths: RebuildPaths) -> dict[str, Any]:
    apache = list(dict.fromkeys(site["file"] for site in sites if site["server"] == "apache"))
    names = dict.fromkeys(name for site in sites if site["certificates"] for name in site["names"])
    hosts = [quote(name) for name in names if re.fullmatch(r"[\w.-]*\w\.\w[\w.-]*", name)]
    certbot = _on_new_host(" ".join(["certbot --nginx", *(f"-d {name}" for name in hosts[:50])]))
    look_at, modules, shown = [], [], []
    for note in nginx["look_at"]:
        line = f" line {note['line']}" if note["line"] else ""
        directive = f": {_inline_code(note['directive'])}" if note["directive"] else ""
        look_at.append(f"{_inline_code(note['file'])}{line}{directive}: {_escaped(note['why'])}")
    if nginx["modules"]:
        packages = " ".join(f"libnginx-mod-{name}" for name in nginx["modules"])
        modules.append(_on_new_host(f"apt-get install -y nginx {packages}"))
        main = quote(f"nginx{nginx['directory']}/nginx.conf")
        modules += [f"sed -i '1i load_module modules/{module_file(m)};' {main}" for m in nginx["modules"]]
    for site in sites:
        title, ports = (", ".join(map(_inline_code, site[key][:10])) for key in ("names", "listens"))
        backends = dict.fromkeys(server for proxy in site["proxies"] for server in proxy["servers"])
        to = f", in front of {', '.join(map(_inline_code, list(backends)[:20]))}" if backends else ""
        shown.append(f"{title or 'no name'} on {ports or '80'}{to}; defined in {_inline_code(site['file'])}")
    return {
        "apache": _copy_command(apache, paths) if apache else "",
        "nginx": list(_nginx_install_commands(nginx, paths)) if nginx["files"] else [],
        "look_at": look_at,
        "modules": modules,
        "certbot": certbot.replace("ssh", "ssh -t", 1) if nginx["files"] and hosts else "",
        "sites": shown,
    }


def _nginx_install_commands(nginx: dict[str, Any], paths: RebuildPaths) -> Iterator[str]:
    if nginx["directories"]:
        yield _on_new_host(f"mkdir -p {' '.join(map(quote, nginx['directories']))}")
    install = "cd old-nginx/nginx && find . -type f -exec install -D -m 644 {} /{} \\;"
    yield f"tar -c nginx | {_on_new_host(f'mkdir -p old-nginx && tar -x -C old-nginx && {install}')}"
    if nginx["directory"] != "/etc/nginx":
        yield _on_new_host(f"mv /etc/nginx /etc/nginx.new && ln -s {quote(nginx['directory'])} /etc/nginx")
    if nginx["certificates"]:
        yield _copy_command(nginx["certificates"], paths)
    yield _on_new_host("nginx -t && systemctl reload nginx")


def _not_extracted(not_taken: dict[str, Any] | None, paths: RebuildPaths) -> dict[str, list[str]]:
    """Returns what would be lost with the disk, largest first, and the command that extracts it."""
    if not_taken is None:
        what = "Everything that is not in the bundle. Its list is missing: run `extract` again."
        return {"left": [what], "take": []}
    shown, count, rest_bytes = largest_entries(not_taken, _MAX_LINES)
    checklist = []
    for entry in shown:
        about = filter(None, [human(entry["bytes"]) if entry["bytes"] else "", _escaped(entry["what"])])
        checklist.append(f"{_inline_code(entry['path'])}: {', '.join(about)}")
    if count:
        where = "`not-taken.json` of the bundle" if paths.is_bundle else "`redkeep rescue inspect --json`"
        checklist.append(f"{count:,} more, {human(rest_bytes)} in all: listed in {where}")
    if not_taken["installed"]:
        what = "Programs, logs, caches, temporary files and container images"
        checklist.append(f"{what}: {_escaped(excluded_summary(not_taken))}")
    return {"left": checklist, "take": extract_command(not_taken)}

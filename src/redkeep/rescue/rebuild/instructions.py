"""Renders REBUILD.md, the instructions for a new host, in the language of the terminal.

Names from the old disk are untrusted, and must not be able to add Markdown. So each name is written as inline code.
Commands are indented code blocks, and omit any name that cannot be printed on one line.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from importlib.resources import files
from shlex import quote
from typing import Any

from redkeep.messages import joined, tr
from redkeep.messages.language import CHINESE, ENGLISH, language
from redkeep.messages.recognition import recognized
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
from redkeep.rescue.rebuild.applications import application_changes
from redkeep.rescue.rebuild.deployments import RescuedDeployment
from redkeep.rescue.rebuild.nginx import PACKAGE_PAGES, RESCUED, may_write_passwords, module_file
from redkeep.rescue.redis.datasets import DataSet
from redkeep.templating import templates
from redkeep.usecases.init import one_line

#: How to replace each kind of secret that ``exposedsecrets.py`` finds, most urgent first.
_ADVICE_BY_KIND: dict[str, str] = {
    tr("cloud key"): tr(
        "It gives access to the whole account: disable it in the console now (CAM, RAM, IAM), and check\n"
        "in the audit log what it was used for. Create the new key for a user with few rights."
    ),
    tr("payment key"): tr(
        "It can move money. Replace it now in the merchant console (WeChat Pay, Alipay, Stripe), and\n"
        "check the latest refunds and transfers."
    ),
    tr("account elsewhere"): tr(
        "Revoke it where it is used (Git host, registry, cluster), and check the latest logins there."
    ),
    tr("SSH key"): tr(
        "Make a new pair. Remove the old public key from every authorized_keys file and every Git host."
    ),
    tr("VPN key"): tr(
        "Revoke the peer at the other end of the tunnel: the key gives access to your network."
    ),
    tr("private key"): tr("Find out what trusts this key, give it a new one, and have the old one revoked."),
    tr("TLS key"): tr(
        "Make a new key with the new certificate, and have the old certificate revoked by its issuer."
    ),
    tr("TLS account"): tr(
        "Register a new account with the issuer (certbot, acme.sh); deactivate the old one."
    ),
    tr("SSH host key"): tr(
        "The new system has its own host key. Remove the old one on each client: ssh-keygen -R HOST."
    ),
    tr("account password"): tr("Use keys for SSH. Change the password wherever it was used, too."),
    tr("database password"): tr("Make new accounts with new passwords and only the rights that they need."),
    tr("Redis password"): tr(
        "redkeep makes a new one on the first apply; redkeep client prints the application's settings."
    ),
    tr("mail password"): tr("Change it at the mail provider. Check whether mail was sent in your name."),
    tr("password of another service"): tr(
        "Change it in that service. Also check whether the service is open to the internet."
    ),
    tr("application secret"): tr(
        "Change it. Until then, an intruder can forge sessions, tokens and signed links."
    ),
}
#: Secrets that give access beyond the old host.
_URGENT_KINDS = (tr("cloud key"), tr("payment key"), tr("account elsewhere"), tr("SSH key"), tr("VPN key"))
#: Language -> its template in this folder. All templates have the same commands and section numbers.
_TEMPLATES = {ENGLISH: "REBUILD.md", CHINESE: "REBUILD.zh.md"}
#: Maximum number of items in a list of REBUILD.md.
_MAX_LINES = 40
#: Cron jobs of Debian, Ubuntu and CentOS packages, which a new system already has.
_PACKAGE_JOBS = re.compile(
    r"/etc/cron\.(?:d|hourly|daily|weekly|monthly)/(?:0hourly|0anacron|anacron|apport|apt-compat|apt-show-versions|aptitude|bsdmainutils|"
    r"certbot|dpkg|e2scrub_all|logrotate|man-db(?:\.cron)?|mdadm|mlocate|passwd|php|popularity-contest|raid-check|"
    r"sysstat|update-notifier-common)"
)
#: Installs nginx on the new host. Unlike Debian's package, that of an RPM system does not start the service.
_INSTALL_NGINX = (
    "command -v nginx || if command -v apt-get; then apt-get update && apt-get install -y nginx; "
    "else yum install -y nginx && systemctl enable --now nginx; fi"
)


@dataclass(frozen=True)
class RebuildPaths:
    """Absolute paths of the old disk or its bundle (the output of ``rescue extract``), and of REBUILD.md's folder."""

    source: str
    out: str
    is_bundle: bool
    #: the directory on the new host below which the sites' files are copied; "" means their original paths
    web_root: str = ""

    @property
    def bundle(self) -> str:
        """The source, if it is a bundle. Otherwise, the path where REBUILD.md tells the user to create the bundle."""
        return self.source if self.is_bundle else f"{self.out.rpartition('/')[0]}/bundle"

    @property
    def quoted_bundle(self) -> str:
        return quote(one_line(self.bundle))

    def in_bundle(self, path: str) -> str:
        """Returns the path of an old file inside the bundle, as inline code."""
        return _inline_code(f"{self.bundle}/files{path}")


def render_instructions(
    facts: dict[str, Any], planned: Sequence[RescuedDeployment], paths: RebuildPaths, *, ssh_from: str
) -> str:
    """Returns the text of REBUILD.md. ``facts`` come from ``facts.py``."""
    inspection, exposed, site_dirs = facts["inspect"], facts["exposed"], facts["published"]
    system = inspection["system"]
    signs = [sign for sign in inspection["intrusion"] if sign["severity"] == "error"]
    journal = inspection["unreplayed_journal"] or {"what": "", "next": ""}
    copies = [{"name": "", "linked": site_dirs["linked"], "below": paths.web_root}, *site_dirs["containers"]]
    quoted_site_dirs = " ".join(quote(copy["below"] + path) for copy in copies for path in copy["linked"])
    folders, folders_below = facts["folders"], paths.web_root or RESCUED
    shares_package_dir = not paths.web_root and any(map(PACKAGE_PAGES.match, site_dirs["linked"]))
    script_filter = "-type f -iregex '.*\\.\\(php[0-9]*\\|phtml\\|phar\\|jsp\\|sh\\|py\\|pl\\)'"
    values = {
        "hostname": _inline_code(str(system.get("hostname") or translated(tr("the old host")))),
        "source": _inline_code(paths.source),
        "system": _inline_code(str(system.get("name") or translated(tr("no known system")))),
        "signs": [
            f"{_inline_code(sign['subject'])}: {_escaped(translated(sign['evidence'])[:200])}"
            for sign in signs[:_MAX_LINES]
        ],
        "more_signs": max(0, len(signs) - _MAX_LINES),
        "journal": _escaped(journal["what"]),
        "journal_next": _escaped(journal["next"]),
        "missing": list(map(_escaped, missing_data(inspection["not_taken"]))),
        "all_disks_hint": _escaped(ALL_DISKS_HINT),
        "bundle": paths.quoted_bundle,
        "bundle_name": _inline_code(paths.bundle),
        "source_to_extract": "" if paths.is_bundle else quote(one_line(paths.source)),
        "urgent": [
            translated(tr(secret["kind"]) + ": " + _secret_location(secret))
            for secret in exposed
            if secret["kind"] in _URGENT_KINDS
        ][:50],
        "ssh_from": ssh_from,
        "deployments": [_deployment_values(deployment, len(planned), paths) for deployment in planned],
        "users": list(map(_on_new_host, _create_user_commands(facts["owners"]))),
        "not_copied": list(map(_inline_code, site_dirs["not_copied"])),
        "install_nginx": _on_new_host(_INSTALL_NGINX),
        "install_nginx_first": shares_package_dir and bool(facts["nginx"]["files"]),
        "moved_sites": [
            {"name": _inline_code(copy["name"]), "below": _inline_code(copy["below"])}
            for copy in site_dirs["containers"]
            if copy["below"] != paths.web_root
        ],
        "copy_sites": [
            _copy_command(copy["linked"], paths, copy["below"], copy["name"])
            for copy in copies
            if copy["linked"]
        ],
        "from_containers": [
            {
                "new": _inline_code(copy["below"] + path),
                "old": _inline_code(place),
                "name": _inline_code(copy["name"]),
            }
            for copy in site_dirs["containers"]
            for path, place in list(copy["origins"].items())[:_MAX_LINES]
        ],
        "folders": [
            {
                "path": _inline_code(folder["path"]),
                "key": _inline_code(folder["key"]),
                "size": human(folder["bytes"]),
            }
            for folder in {
                f["path"]: f for app in inspection["applications"] for f in app["folders"]
            }.values()
        ][:_MAX_LINES],
        "copy_folders": _copy_command(folders["linked"], paths, paths.web_root) if folders["linked"] else "",
        "move_folders": _copy_command(folders["moved"], paths, folders_below) if folders["moved"] else "",
        "folders_below": folders_below,
        "container_folders": [
            {
                "name": _inline_code(name),
                "command": _copy_command(inside, paths, f"{RESCUED}/{name}", name, numeric_owners=True),
                "mounts": [_inline_code(f"{RESCUED}/{name}{path}:{path}") for path in inside],
            }
            for name, inside in folders["containers"].items()
        ],
        "unconfigured_sites": list(map(_inline_code, site_dirs.get("unconfigured", []))),
        "web_root": paths.web_root,
        "find_programs": _on_new_host(f"find {quoted_site_dirs} {script_filter}"),
        "programs": list(map(_inline_code, system["packages"]["own"][:_MAX_LINES])),
        "applications": [
            f"{_inline_code(app['path'])}: {', '.join(map(_inline_code, app['settings'][:12]))}"
            for app in application_changes(facts, "standalone")
            if app["settings"]
        ],
        "jobs": list(_job_lines(inspection["services"])),
        "exposed": [
            {"kind": translated(kind), "count": len(places), "how": translated(advice), "places": places}
            for kind, advice in _ADVICE_BY_KIND.items()
            if (places := [_secret_location(secret) for secret in exposed if secret["kind"] == kind])
        ],
        "not_looked_at": list(map(_escaped, facts["not_looked_at"][:100])),
        **_database_values(inspection, paths),
        **_site_values(facts["nginx"], inspection["sites"], paths),
        **_not_extracted_values(inspection["not_taken"], paths),
    }
    template = templates("rescue/rebuild").get_template(_TEMPLATES[language()])
    return template.render(values).rstrip("\n") + "\n"


def language_of(instructions: bytes) -> str | None:
    """Returns the language of an existing REBUILD.md by its title, or ``None`` for another file."""
    titles = {name: _template(name).partition("{{")[0].encode() for name in _TEMPLATES}
    return next((name for name, title in titles.items() if instructions.startswith(title)), None)


def _template(name: str) -> str:
    return files("redkeep.rescue.rebuild").joinpath(_TEMPLATES[name]).read_text(encoding="utf-8")


def _inline_code(text: str) -> str:
    """Returns the text as inline code. Its fence is longer than any run of backticks in it (CommonMark, code spans)."""
    shown = one_line(text) or " "
    fence = "`" * (max((len(run) for run in re.findall("`+", shown)), default=0) + 1)
    pad = " " if shown.startswith("`") or shown.endswith("`") or not shown.strip() else ""
    return f"{fence}{pad}{shown}{pad}{fence}"


def _escaped(text: str) -> str:
    """Translates a sentence that contains text from the disk, and escapes Markdown and HTML in it."""
    return re.sub(r"([\\`*_{}\[\]<>#|~&!])", r"\\\1", one_line(translated(text)))


def _secret_location(secret: dict[str, str]) -> str:
    what = translated(secret["what"])
    return _inline_code(secret["where"]) + (f": {_inline_code(what)}" if what else "")


def _deployment_values(
    deployment: RescuedDeployment, deployment_count: int, paths: RebuildPaths
) -> dict[str, Any]:
    datasets = [*deployment.data, *deployment.undecided]

    def import_command(data: DataSet) -> str:
        # Omit an unprintable path. The command ``rescue redis`` then finds the same data by itself.
        is_printable = data.path.isprintable() and "\\x" not in data.path
        words = ["redkeep rescue redis", paths.quoted_bundle, *([quote(data.path)] if is_printable else [])]
        words += data.options
        if len(datasets) > 1 or deployment_count > 1:  # a working directory belongs to one data set
            suffix = deployment.file.removeprefix("redkeep").removesuffix(".yaml")
            words.append(f"--work rescued-redis{suffix}-{datasets.index(data) + 1}")
        return " ".join([*words, f"--into {deployment.file}"])

    heading = tr(
        "{file}: {mode}, port {port}", file=deployment.file, mode=deployment.mode, port=deployment.port
    )
    return {
        "heading": translated(heading) if deployment_count > 1 else "",
        "file": deployment.file,
        "file_option": "" if deployment.file == "redkeep.yaml" else f" -f {deployment.file}",
        "imports": list(map(import_command, deployment.data)),
        "undecided": [
            {"title": _inline_code(translated(data.title_in_choice)), "command": import_command(data)}
            for data in deployment.undecided
        ],
        "data": [_inline_code(translated(data.title)) for data in deployment.data],
        "notes": list(map(_escaped, deployment.changes + deployment.notes)),
    }


def _database_values(inspection: dict[str, Any], paths: RebuildPaths) -> dict[str, Any]:
    databases, containers = [], []
    for number, database in enumerate(inspection["databases"], start=1):
        path, flavor = database["path"], database["flavor"]
        product = " ".join(map(_escaped, filter(None, [flavor, database["version"]])))
        subcommand = {"MySQL": "mysql", "MariaDB": "mysql", "PostgreSQL": "postgres"}.get(flavor)
        # Redkeep can dump only these products. For the others, the template shows where the files are.
        dump = f"{subcommand} {paths.quoted_bundle} --datadir {quote(path)} --out dumps-{number}"
        list_changes = (
            binlog_command(database["binary_logs"], f"{one_line(paths.bundle)}/files") if subcommand else ""
        )
        replay_changes = list_changes.replace("--verbose", "--stop-datetime='DATE TIME'")
        replay_changes = replay_changes.replace("| less", "| mariadb")
        crashed = subcommand and database["state"] == "crashed"
        databases.append(
            {
                "path": _inline_code(path),
                "about": translated(tr("{product}, which had crashed", product=product))
                if crashed
                else product,
                "files": "" if subcommand else paths.in_bundle(path),
                "why": _escaped(database["why"]),
                "dump": dump if subcommand and path.isprintable() else "",
                "list_changes": list_changes,
                "replay_changes": replay_changes,
            }
        )
    for container in inspection["containers"][:50]:
        line = f"{_inline_code(container['name'])}: {_inline_code(container['image'])}"
        line += joined(
            "",
            [
                tr(
                    ", {inside} is {outside}",
                    inside=_inline_code(mount["at"]),
                    outside=_inline_code(mount["from"]),
                )
                for mount in container["mounts"][:20]
            ],
        )
        if container["wrote_files"]:
            line += tr(
                "; files that it wrote elsewhere are in {path}", path=paths.in_bundle(container["files"])
            )
        containers.append(translated(line))
    compose_files = dict.fromkeys(
        container["compose"] for container in inspection["containers"] if container["compose"]
    )
    dumps = inspection["dumps"][:20]
    dated = [dump for dump in inspection["dumps"] if dump["date"][0].isdecimal()]
    dumps += [dump for dump in sorted(dated, key=lambda dump: dump["date"])[-5:] if dump not in dumps]
    return {
        "databases": databases,
        "dumps": [
            f"{_inline_code(file['path'])}: {human(file['bytes'])}, {translated(file['date'])}"
            for file in dumps
        ],
        "containers": containers,
        "compose": list(map(paths.in_bundle, list(compose_files)[:20])),
    }


def _create_user_commands(owners: dict[str, Any]) -> Iterator[str]:
    """Yields commands that create missing groups and users on the new host. The users cannot log in."""
    for name, number in owners["groups"].items():
        yield f"getent group {name} || groupadd $(getent group {number} >/dev/null || echo -g {number}) {name}"
    for name, user in owners["users"].items():
        useradd = "useradd -M -s /usr/sbin/nologin" + (f" -g {user['group']}" if user["group"] else "")
        old_uid = (
            f" $(getent passwd {user['uid']} >/dev/null || echo -u {user['uid']})" if user["uid"] else ""
        )
        yield f"getent passwd {name} || {useradd}{old_uid} {name}"


def _copy_command(
    sources: Iterable[str],
    paths: RebuildPaths,
    below: str = "",
    container: str = "",
    *,
    numeric_owners: bool = False,
) -> str:
    """Returns a command that copies files from the bundle to the new host, optionally ``below`` a directory.

    With a ``container``, the ``sources`` are paths in that container. Files that a new container will mount need
    ``numeric_owners``, because the same user name can have another ID on the host.
    """
    # The flags RH limit the transformation to the targets of symbolic links.
    unpack = (
        f"mkdir -p {below} && tar -x -C {below} --transform 's,^/,{below}/,RH'" if below else "tar -x -C /"
    )
    unpack += " --numeric-owner" if numeric_owners else ""
    words = " ".join(quote(source) for source in sources if source.isprintable())
    option = f" --container {container}" if container else ""
    return f"redkeep rescue tar {paths.quoted_bundle}{option} {words} | {_on_new_host(unpack)}"


def _on_new_host(command: str) -> str:
    """Wraps a command in ssh, to run it on the new host. REBUILD.md tells the user to set the variable NEW."""
    # Double quotes are easier to read than escaped single quotes. They are safe if the shell expands nothing inside.
    use_double_quotes = "'" in command and not re.search(r'[$`"!]|\\\\', command)
    return f'ssh "$NEW" "{command}"' if use_double_quotes else f'ssh "$NEW" {quote(command)}'


def _job_lines(services: Iterable[dict[str, Any]]) -> Iterator[str]:
    """Yields one line for each file with cron jobs or services that did not come from a package."""
    jobs: dict[str, list[str]] = {}
    for service in services:
        file, command = service["file"], service["runs"]
        is_local = service["kind"] in ("cron", "pm2", "supervisor", "boot") or service.get("own")
        if is_local and not re.search(r"\brun-parts\b", command) and not _PACKAGE_JOBS.fullmatch(file):
            jobs.setdefault(file, []).append(_inline_code(shorten(command)))
    for file, commands in jobs.items():
        yield f"{_inline_code(file)}: {', '.join(commands[:10])}"


def _site_values(
    nginx: dict[str, Any], sites: Sequence[dict[str, Any]], paths: RebuildPaths
) -> dict[str, Any]:
    apache_files: dict[str, dict[str, None]] = {}  # by the name of the container, or ""
    for site in (site for site in sites if site["server"] == "apache"):
        apache_files.setdefault(site.get("container", ""), {})[site.get("in_container", site)["file"]] = None
    names = dict.fromkeys(name for site in sites if site["certificates"] for name in site["names"])
    domains = [quote(name) for name in names if re.fullmatch(r"[\w.-]*\w\.\w[\w.-]*", name)]
    certbot = _on_new_host(" ".join(["certbot --nginx", *(f"-d {name}" for name in domains[:50])]))
    review_lines, module_commands, site_lines = [], [], []
    for note in nginx["look_at"]:
        place = _inline_code(note["file"])
        if note["line"]:
            place = translated(tr("{file} line {number}", file=place, number=note["line"]))
        directive = f": {_inline_code(note['directive'])}" if note["directive"] else ""
        review_lines.append(f"{place}{directive}: {_escaped(note['why'])}")
    if nginx["modules"]:
        packages = " ".join(f"libnginx-mod-{name}" for name in nginx["modules"])
        module_commands.append(_on_new_host(f"apt-get install -y nginx {packages}"))
        main_file = quote(f"nginx{nginx['directory']}/nginx.conf")
        module_commands += [
            f"sed -i '1i load_module modules/{module_file(module)};' {main_file}"
            for module in nginx["modules"]
        ]
    for site in sites:
        title, ports = (", ".join(map(_inline_code, site[key][:10])) for key in ("names", "listens"))
        backends = dict.fromkeys(server for proxy in site["proxies"] for server in proxy["servers"])
        proxies_to = (
            tr(", in front of {servers}", servers=", ".join(map(_inline_code, list(backends)[:20])))
            if backends
            else ""
        )
        line = tr(
            "{names} on {ports}{proxies_to}; defined in {file}",
            names=title or tr("no name"),
            ports=ports or "80",
            proxies_to=proxies_to,
            file=_inline_code(site["file"]),
        )
        site_lines.append(translated(line))
    return {
        "apache": " && ".join(
            _copy_command(own, paths, container=name) for name, own in apache_files.items()
        ),
        "nginx": list(_nginx_install_commands(nginx, paths)) if nginx["files"] else [],
        "nginx_container": _inline_code(nginx["container"]) if nginx["container"] else "",
        "look_at": review_lines,
        "modules": module_commands,
        "certbot": certbot.replace("ssh", "ssh -t", 1) if nginx["files"] and domains else "",
        "sites": site_lines,
        "password_files": list(_password_files(sites)),
    }


def _password_files(sites: Sequence[dict[str, Any]]) -> Iterator[dict[str, str]]:
    """Yields each file of HTTP authentication, with the command that asks for its users and writes it."""
    files = dict.fromkeys(file for site in sites for file in site.get("in_container", site)["password_files"])
    ask = (
        'while printf "user: " >&2 && read -r name && [ -n "$name" ]; '
        'do hash=$(openssl passwd -6) && echo "$name:$hash"; done'
    )
    for number, file in enumerate(list(files)[:_MAX_LINES], start=1):
        new = file if may_write_passwords(file) else f"/etc/htpasswd-{number}"
        command = _on_new_host(f"{ask} | install -D -m 644 /dev/stdin {quote(new)}")
        yield {
            "file": _inline_code(file),
            "instead": "" if new == file else _inline_code(new),
            "command": command.replace("ssh", "ssh -t", 1),
        }


def _nginx_install_commands(nginx: dict[str, Any], paths: RebuildPaths) -> Iterator[str]:
    if nginx["directories"]:
        yield _on_new_host(f"mkdir -p {' '.join(map(quote, nginx['directories']))}")
    install = "cd old-nginx/nginx && find . -type f -exec install -D -m 644 {} /{} \\;"
    yield f"tar -c nginx | {_on_new_host(f'mkdir -p old-nginx && tar -x -C old-nginx && {install}')}"
    if nginx["directory"] != "/etc/nginx":
        yield _on_new_host(f"mv /etc/nginx /etc/nginx.new && ln -s {quote(nginx['directory'])} /etc/nginx")
        if nginx["stock_files"]:
            yield _on_new_host(f"cd /etc/nginx.new && cp {' '.join(nginx['stock_files'])} /etc/nginx/")
    if nginx["certificates"]:
        yield _copy_command(nginx["certificates"], paths, nginx["certificates_below"], nginx["container"])
    yield _on_new_host("nginx -t && systemctl reload nginx")


def _not_extracted_values(not_taken: dict[str, Any] | None, paths: RebuildPaths) -> dict[str, list[str]]:
    """Returns the template's values about the files that are not in the bundle.

    ``not_extracted`` is a checklist of what would be lost with the old disk, largest first. ``extract_more`` has the
    lines of the command that extracts the largest items.
    """
    if not_taken is None:
        what = tr("Everything that is not in the bundle. To get a list, run `extract` again.")
        return {"not_extracted": [translated(what)], "extract_more": []}
    shown, rest_count, rest_bytes = largest_entries(not_taken, _MAX_LINES)
    checklist = []
    for entry in shown:
        details = filter(
            None, [human(entry["bytes"]) if entry["bytes"] else "", _escaped(recognized(entry["what"]))]
        )
        checklist.append(f"{_inline_code(entry['path'])}: {', '.join(details)}")
    if rest_count:
        where = tr("`not-taken.json` of the bundle") if paths.is_bundle else "`redkeep rescue inspect --json`"
        rest = tr(
            "{count:,} more, {size} in all: listed in {where}",
            count=rest_count,
            size=human(rest_bytes),
            where=where,
        )
        checklist.append(translated(rest))
    if not_taken["installed"]:
        what = tr("Programs, logs, caches, temporary files and container images")
        checklist.append(f"{translated(what)}: {_escaped(excluded_summary(not_taken))}")
    return {"not_extracted": checklist, "extract_more": extract_command(not_taken)}

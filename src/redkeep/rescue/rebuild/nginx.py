"""Prepares an old server's nginx for a new host: the unchanged configuration, and the directives to review first."""

from __future__ import annotations

import ipaddress
import re
import stat
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from posixpath import dirname, join, normpath
from typing import Any

from redkeep.rescue.disk.tree import Tree, is_directory, text_of, to_bytes, walk
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.sites import Directive, NginxConfig, configurations, flatten

_MAX_NOTES = 1_000
#: Limits for symbolic links in the directories of sites.
_MAX_LINKS_FOLLOWED, _MAX_TAR_PATHS, _MAX_DEPTH = 10_000, 100, 20
#: Result of ``nginx`` for a disk without sites.
NO_NGINX: dict[str, Any] = {
    "directory": "",
    "files": {},
    "look_at": [],
    "certificates": {},
    "users": [],
    "directories": [],
    "modules": [],
}
#: Result of ``site_directories`` for a disk without sites.
NO_SITES: dict[str, list[str]] = {"linked": [], "not_copied": []}
#: Directives of modules that Debian packages separately, as libnginx-mod-NAME.
_MODULES = {
    "stream": r"stream",
    "mail": r"mail",
    "rtmp": r"rtmp",
    "http-brotli-filter": r"brotli\w*",
    "http-geoip": r"geoip_\w+",
    "http-geoip2": r"geoip2\w*",
    "http-headers-more-filter": r"more_\w+_headers",
    "http-image-filter": r"image_filter\w*",
    "http-xslt-filter": r"xslt_\w+",
}
#: The prefix of the distributions' nginx builds, against which relative paths are resolved.
_PREFIX = "/usr/share/nginx"

#: Never copy to these paths: the new host has its own files there, and runs some of them. Below /usr and /var, only
#: known site directories are allowed.
_SYSTEM_PATHS = re.compile(
    r"/(?:bin|boot|dev|etc|lib\w*|proc|root|run|sbin|snap|sys|lost\+found)(?:/|$)|/(?:tmp|opt|srv/?)?$|/home(?:/[^/]*)?$|"
    r"/usr(?!/share/nginx/html(?:/|$)|/local/(?!s?bin/|lib|include/|share/|etc/|games/|src/|man/)[^/]+/)|"
    r"/var(?!/(?:www|html|nginx|vhosts|sites|apps?|webapps?)(?:/|$))"
)
_NGINX_PATHS = re.compile(r"/etc/(?:nginx|openresty|tengine)/|/etc/letsencrypt/options-ssl-nginx\.conf$")
_CERTIFICATE_DIRS = re.compile(r"/etc/(?:nginx|openresty|tengine|letsencrypt|ssl|pki)/")
_TEMP_OR_HIDDEN = re.compile(r"/(?:tmp|var/tmp|dev/shm)(?:/|$)|/\.")

#: Pattern for a directive with its arguments, and why it needs review.
_REVIEW_RULES = (
    (r"load_module .*", "a module is a program inside nginx: take it from the distribution only"),
    (r"(\w+_by_lua|lua_|js_|perl).*", "a program inside nginx, which the intruder may have written"),
    (r"env .*", "an environment variable of nginx, such as LD_PRELOAD"),
    (r"user root.*", "an intruder who takes over nginx is root: use another user"),
    (r"(sub_filter|add_before_body|add_after_body) .*", "it changes pages on their way to visitors"),
    (r"mirror /.*", "it sends a copy of each request elsewhere"),
    (r"dav_methods (?!off).*", "visitors can write and delete files"),
    (r"autoindex on", "visitors see the list of files"),
    (
        r"fastcgi_pass unix:.*",
        "this socket needs a program, usually PHP: install php-fpm, and use its socket",
    ),
    (r"auth_basic_user_file .*", "the passwords in that file were exposed: write new ones"),
    (r"\w+_param PHP_(ADMIN_)?VALUE .*", "a setting of PHP; auto_prepend_file runs a program on every page"),
    (r"proxy_set_header (Proxy-)?Authorization .*", "a password that was exposed"),
    (r"pid (?!(/var)?/run/nginx\.pid).*", "the new host's service expects /run/nginx.pid: use that path"),
    (r"(root|alias) [^/$].*", f"the new nginx looks for it below {_PREFIX}: write the whole path"),
)


def nginx(scan: DiskScan) -> dict[str, Any]:
    """Describes the configuration with the most sites. All values are empty if there is no site.

    ``directory``: the location of nginx.conf. ``files``: absolute path -> text. ``look_at``: entries with ``file``,
    ``line``, ``directive`` and ``why``. ``certificates``: paths of certificates, private keys, and links to them.
    ``users`` and ``directories``: must exist for nginx to start.
    ``modules``: the ``_MODULES`` that it uses but does not load.
    """
    config = max(configurations(scan), key=lambda c: len(c.servers), default=None)
    if config is None or not config.servers:
        return NO_NGINX
    files, notes = {}, []
    for path in config.files:
        if why := _skip_reason(scan, path):
            notes.append({"file": text_of(path), "line": 0, "directive": "", "why": why})
        else:
            files[text_of(path)] = scan.text(path)
    directives = list(flatten(config.parsed))
    name_directives = [
        d for d in directives if d["directive"] in ("server_name", "upstream") and d["file"] in files
    ]
    notes += _review_notes(config.parsed, {name.lower() for d in name_directives for name in d["args"]})
    loaded = " ".join(word for d in directives if d["directive"] == "load_module" for word in d["args"])
    users = {d["args"][0] for d in directives if d["directive"] == "user" and d["args"]}
    used = {d["directive"] for d in directives}
    logs = {
        _log_directory(d["args"][0])
        for d in directives
        if re.fullmatch(r"(access|error)_log|\w+_(temp|cache)_path", d["directive"]) and d["args"]
    }
    return {
        "directory": text_of(config.directory),
        "files": files,
        "look_at": notes[:_MAX_NOTES],
        "certificates": _with_links(scan.tree, _certificates(scan, config, directives), _may_be_certificate),
        "users": sorted(users - {"root"}),
        "directories": sorted(logs - {"", "/var/log/nginx"}),
        "modules": [
            name
            for name, pattern in _MODULES.items()
            if module_file(name) not in loaded and any(re.fullmatch(pattern, word) for word in used)
        ],
    }


def module_file(module: str) -> str:
    """Returns the library file for a name in ``_MODULES``."""
    return f"ngx_{module.replace('-', '_')}_module.so"


def _may_be_copied(path: str) -> bool:
    """Whether a directory of the old disk may be copied to the same path on a new host."""
    parts = path.split("/")
    return (
        path.isprintable()
        and path.startswith("/")
        and not {"", ".", ".."}.intersection(parts[1:-1])
        and parts[-1] not in (".", "..")
        and not (_SYSTEM_PATHS.match(path.rstrip("/") or "/") or _TEMP_OR_HIDDEN.search(path))
    )


def _skip_reason(scan: DiskScan, path: bytes) -> str:
    """Returns why a file is not copied, or ""."""
    text = text_of(path)
    plain = not _TEMP_OR_HIDDEN.search(text) and ".." not in text
    if not (_may_be_copied(text) or (plain and _NGINX_PATHS.match(text))):
        return "not copied: nginx configuration does not belong there; remove the line that includes it"
    if scan.tree.stat(scan.tree.real(path)).mode & stat.S_IWOTH:
        return "not copied: every user could write it; remove the line that includes it"
    return ""


def site_directories(scan: DiskScan, sites: Sequence[dict[str, Any]]) -> dict[str, list[str]]:
    """Returns the sites' directories. ``linked``: paths for ``rescue tar``, including links and their targets.
    ``not_copied``: system directories, and those missing from this disk.
    """
    site_paths = {
        path.rstrip("/") for s in sites for path in (*s["roots"], *(a["path"] for a in s["aliases"]))
    }
    copies: list[str] = []
    not_copied = []
    for path in sorted(site_paths):
        raw = to_bytes(path)
        real = text_of(scan.tree.real(raw)) if scan.is_directory(raw) else ""
        if not (_may_be_copied(path) and _may_be_copied(real)):  # a link may lead to a system directory
            not_copied.append(path)
        elif not any(path.startswith(f"{parent}/") for parent in copies):
            copies.append(path)
    return {"linked": _with_links(scan.tree, copies), "not_copied": not_copied}


def _with_links(
    tree: Tree, paths: Iterable[str], allowed: Callable[[str], bool] = _may_be_copied
) -> list[str]:
    """Returns each real path and the links that lead to it. Does the same for links inside these directories."""
    result: list[bytes] = []
    pending = [to_bytes(path) for path in paths]
    for path in pending:  # the loop appends to this list
        with suppress(OSError):
            *links, real = _link_chain(tree, path)
            for step in (*links, real):
                inside = any(step == parent or step.startswith(parent + b"/") for parent in result)
                if inside or not allowed(text_of(step)) or len(result) >= _MAX_TAR_PATHS:
                    continue
                result.append(step)
                if step != real or not is_directory(tree, real):
                    continue
                for below, entry in walk(tree, real):
                    if entry.kind == "symlink" and len(pending) < _MAX_LINKS_FOLLOWED:
                        pending.append(join(dirname(below), tree.target(below)))
    return [text_of(path) for path in result]


def _link_chain(tree: Tree, path: bytes, depth: int = 0) -> Iterator[bytes]:
    """Yields each link on the way to a path, then the real path. Raises ``OSError`` if it does not exist."""
    names = [name for name in normpath(path).split(b"/") if name]
    at = b""
    for number, name in enumerate(names, start=1):
        parent, at = at, at + b"/" + name
        if tree.stat(at, follow=False).kind == "symlink" and depth < _MAX_DEPTH:
            yield at
            yield from _link_chain(tree, join(parent or b"/", tree.target(at), *names[number:]), depth + 1)
            return
    yield at


def _certificates(scan: DiskScan, config: NginxConfig, directives: list[Directive]) -> Iterator[str]:
    """Yields only PEM files, because an intruder could list any file as a certificate to get it copied to the new host."""
    for directive in directives:
        if directive["directive"] in ("ssl_certificate", "ssl_certificate_key") and directive["args"]:
            path = str(PurePosixPath(text_of(config.directory), directive["args"][0]))
            if _may_be_certificate(path) and scan.text(to_bytes(path)).lstrip().startswith("-----BEGIN "):
                yield path


def _may_be_certificate(path: str) -> bool:
    plain = "//" not in path and ".." not in path
    return plain and bool(_CERTIFICATE_DIRS.match(path) or _may_be_copied(path))


def _log_directory(log: str) -> str:
    """Returns the directory that a log or cache needs; "" for ``off``, syslog and paths with variables."""
    if not re.fullmatch(r"[\w./-]*/[\w./-]*", log, re.ASCII) or ".." in log:
        return ""
    return str(PurePosixPath(_PREFIX, log).parent)


def _review_notes(block: list[Directive], own_names: set[str], inside: str = "") -> Iterator[dict[str, Any]]:
    """Yields the directives that the user must review, each with the reason.

    ``own_names``: the server names and upstream names in this configuration. ``inside``: the enclosing location, or the
    enclosing block's name.
    """
    for directive in block:
        name, words = directive["directive"], directive["args"]
        if why := _review_reason(directive, inside, own_names):
            # Omit values: headers and parameters may contain passwords, and Lua code can be very long.
            shown = words[:1] if re.search("header|param|by_lua", name) else words
            yield {
                "file": directive["file"],
                "line": directive["line"],
                "directive": " ".join([name, *shown])[:200] if "by_lua" not in name else name,
                "why": why,
            }
        where = words[-1] if name == "location" and words and "~" not in words else name
        yield from _review_notes(directive.get("block") or [], own_names, where)


def _review_reason(directive: Directive, inside: str, own_names: set[str]) -> str:
    name, words = directive["directive"], directive["args"]
    text = " ".join([name, *words])
    for pattern, why in _REVIEW_RULES:
        if re.fullmatch(pattern, text, re.DOTALL):
            return why
    if name == "alias" and text.endswith("/") and inside.startswith("/") and not inside.endswith("/"):
        return f"visitors can read the parent directory with the URL {inside}../, so write location {inside}/"
    has_fixed_start = not text.partition("$")[0].endswith(" ")
    if name in ("root", "alias") and has_fixed_start and not _may_be_copied(words[0].partition("$")[0]):
        return "visitors would see files of the system, or of every user"
    targets = []
    if name.endswith("_pass") or (name == "server" and inside == "upstream"):
        targets = words[:1]
    elif name in ("return", "rewrite", "error_page"):
        targets = [word for word in words if "://" in word]
    if any(_is_external(target, own_names) for target in targets):
        return "it sends visitors or their requests to another host: check that this host is yours"
    return ""


def _is_external(to: str, own_names: set[str]) -> bool:
    """Whether an address or URL points outside this host, its private network and its sites."""
    host = re.sub(r"^\w+://", "", to)
    host = (host[1:].partition("]")[0] if host.startswith("[") else re.split("[:/]", host)[0]).lower()
    if not host or host.startswith("$") or host in own_names | {"localhost", "unix"}:
        return False
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return True
    return address.is_global or address.is_link_local

"""The files that add the makers' repository to a host. All deployments of the host share them, like the package."""

from __future__ import annotations

from urllib.parse import urlsplit

from redkeep.hostscripts import invocation
from redkeep.model.engine import pgpkey
from redkeep.model.engine.repository import platform_of
from redkeep.model.engine.versions import EngineRequest
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.topology import HostFacts
from redkeep.planning.hostfiles.layout import ROOT_BASE, Layout, RepositoryPaths
from redkeep.planning.hostfiles.series import outside_series

_HEADER = "# Written by Redkeep, which removes it with the last deployment that has source: repository.\n"
_DEBIAN_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def shared_files(request: EngineRequest, facts: HostFacts) -> list[RemoteFile]:
    """The source comes last, so that it is never there without its key and its pins."""
    paths, key = RepositoryPaths(request.flavor), request.repository.key(request.flavor, facts.family)
    if request.source != "repository" or not (key and platform(request, facts)):
        return []
    if facts.family == "apt":
        is_flat = platform(request, facts) in request.repository.flat
        texts = {
            paths.apt_pins: _HEADER + _pins(request, facts),
            paths.apt_source: _HEADER + apt_line(request, facts, paths.key, is_flat=is_flat) + "\n",
        }
    else:
        # rpm names a key by the end of its fingerprint. removal/repository.sh reads these lines.
        names = "".join(f"# rpm key gpg-pubkey-{each[-8:].lower()}\n" for each in pgpkey.fingerprints(key))
        texts = {paths.dnf_source: _HEADER + names + dnf_section(request, facts, paths.key)}
    texts = {paths.key: pgpkey.armored(key), **texts}
    return [RemoteFile(path, text.encode(), 0o644) for path, text in texts.items()]


def repository_files(layout: Layout, request: EngineRequest, facts: HostFacts) -> list[RemoteFile]:
    shared = shared_files(request, facts)
    return shared and [RemoteFile(layout.repository_record, f"{record(request)}\n".encode(), 0o644), *shared]


def record(request: EngineRequest) -> str:
    """Says that a deployment needs the repository. The deployments of a host must agree on this line."""
    return f"{request.flavor} {request.repository.series} {request.repository.url(request.flavor)}"


def remove_unused_script() -> str:
    return "\n".join(
        "(" + invocation("removal/repository", *paths.files, FLAVOR=paths.flavor, DEPLOYMENTS=ROOT_BASE) + ")"
        for paths in RepositoryPaths.all()
    )


def forget_keys_script(request: EngineRequest) -> str:
    """Runs before the files are written. rpm trusts each key that dnf has imported, also one that was replaced."""
    kept = "|".join(each[-8:].lower() for each in request.repository.fingerprints)
    names = f"sed -n 's/^# rpm key //p' {RepositoryPaths(request.flavor).dnf_source}"
    return f"{{ {names} | grep -vE '{kept}' | xargs -r -n 1 rpm -e --allmatches; }} 2>/dev/null; true"


def refresh_script(request: EngineRequest) -> str:
    """apt has no list for a source whose URL has changed. A failure is reported by the next ``plan``."""
    only = f"-o Dir::Etc::SourceList={RepositoryPaths(request.flavor).apt_source} -o Dir::Etc::SourceParts=/nonexistent"
    return f"timeout 15 apt-get update -q --no-list-cleanup {only} </dev/null >/dev/null 2>&1; true"


def platform(request: EngineRequest, facts: HostFacts) -> str:
    is_built = facts.architecture in _DEBIAN_ARCHITECTURES
    return platform_of(request.flavor, facts.system, facts.system_version) if is_built else ""


def apt_line(request: EngineRequest, facts: HostFacts, key: str, *, is_flat: bool) -> str:
    url, architecture = request.repository.url(request.flavor), _DEBIAN_ARCHITECTURES[facts.architecture]
    if request.flavor == "redis":
        place = f"{url}/deb {platform(request, facts)} main"
    else:
        folder = f"{url}/valkey-{request.repository.series}/deb/{platform(request, facts)}"
        place = f"{folder}/{architecture} ./" if is_flat else f"{folder}/ {architecture}/"
    return f"deb [signed-by={key}] {place}"


def dnf_section(request: EngineRequest, facts: HostFacts, key: str) -> str:
    """A repository that is down must not stop the owner's dnf. The default priority is 99, and less is preferred."""
    flavor, series, name = request.flavor, request.repository.series, platform(request, facts)
    folder = f"rpm/{name}" if flavor == "redis" else f"valkey-{series}/rpm/{name}/{facts.architecture}"
    return f"""\
[redkeep-{flavor}]
name={flavor.capitalize()} {series}
baseurl={request.repository.url(flavor)}/{folder}/
gpgcheck=1
gpgkey=file://{key}
includepkgs={flavor}-{series}.*
module_hotfixes=1
priority=50
skip_if_unavailable=True
timeout=15
"""


def shares_site(request: EngineRequest, facts: HostFacts) -> bool:
    """Whether another source of apt has the same host name. Valkey's index has nothing else that a pin could match."""
    return _site(request) in facts.series.sites


def _site(request: EngineRequest) -> str:
    return urlsplit(request.repository.url(request.flavor)).hostname or ""


def _pins(request: EngineRequest, facts: HostFacts) -> str:
    """By apt_preferences(5), the first pin that names a package counts, and a pin for * only after those."""
    flavor, origin = request.flavor, f'origin "{_site(request)}"'
    packages = f"{flavor}-server {flavor}-tools {flavor}-sentinel"
    pins = [
        (packages, f"version /{outside_series(request.repository.series)}/", -1),
        (packages, origin, 600),
        (f"{flavor} {flavor}-compat-* {flavor}-stack*" if shares_site(request, facts) else "*", origin, -1),
    ]
    return "\n".join(f"Package: {names}\nPin: {pin}\nPin-Priority: {rank}\n" for names, pin, rank in pins)

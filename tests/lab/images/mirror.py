"""Downloads the lab's packages from the Debian mirror that this machine's apt uses."""

from __future__ import annotations

import gzip
import hashlib
import os
import platform
import shutil
from collections.abc import Iterable, Sequence
from email.utils import formatdate
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.lab.errors import LabError, LabUnavailable, output_of

from .recipe import Distribution

_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
_ADVICE = "set REDKEEP_LAB_MIRROR"


def debian_mirror() -> str:
    """Returns the mirror set in the environment, or else the one that this machine's apt uses."""
    configured = os.environ.get("REDKEEP_LAB_MIRROR")
    return configured or _apt_mirror("")


def security_mirror() -> str:
    """Returns the security mirror. For a configured mirror, it is the sibling ``debian-security``."""
    configured = os.environ.get("REDKEEP_LAB_MIRROR")
    return f"{configured.rstrip('/')}-security" if configured else _apt_mirror("-security")


def _apt_mirror(suite_suffix: str) -> str:
    system = platform.freedesktop_os_release()
    if system["ID"] != "debian":
        raise LabUnavailable(f"{system['ID']} is not Debian, so its apt has no Debian mirror: {_ADVICE}")
    codename = system.get("VERSION_CODENAME", "") + suite_suffix
    form = "$(RELEASE) $(CODENAME) $(COMPONENT) $(SITE)"
    for line in output_of(["apt-get", "indextargets", "--format", form, "Created-By: Packages"]).splitlines():
        *names, component, site = line.split()
        if codename in names and component == "main":
            return site
    raise LabUnavailable(f"apt has no mirror for {codename or 'this system'}: {_ADVICE}")


def proxy_environment() -> dict[str, str]:
    """Returns apt's proxy settings as an environment for other download tools."""
    env = dict(os.environ)
    settings = output_of(["apt-config", "shell", "proxy", "Acquire::http::Proxy"])
    if settings.startswith("proxy="):
        env.setdefault("http_proxy", settings.removeprefix("proxy=").strip().strip("'"))
    return env


def fetch_packages(
    distribution: Distribution, base: Path, groups: Iterable[Sequence[str]], into: Path
) -> None:
    """Downloads package groups and their missing dependencies, and indexes them as a flat repository.

    Uses the local apt with private directories and the base image's package list, so other Debian releases need no
    chroot. Groups might conflict, so each is downloaded separately. Includes security fixes, as cloud hosts do.
    """
    # The name must not begin with redkeep-lab-: each new lab deletes such folders, unless they are locked.
    with TemporaryDirectory(prefix="redkeep-apt-") as scratch:
        apt = _private_apt(distribution, base, into, Path(scratch))
        output_of([*apt, "update"], timeout=300)
        for group in groups:
            output_of([*apt, "install", "--no-install-recommends", "--download-only", *group], timeout=900)
    for leftover in (into / "lock", into / "partial"):
        if leftover.is_dir():
            leftover.rmdir()
        else:
            leftover.unlink(missing_ok=True)
    _index(distribution.suite, into)


def _private_apt(distribution: Distribution, base: Path, archives: Path, scratch: Path) -> list[str]:
    """The beginning of an apt-get command line that touches nothing of this machine's apt state."""
    for directory in ("lists/partial", "cache", "parts"):
        (scratch / directory).mkdir(parents=True)
    (archives / "partial").mkdir(exist_ok=True)
    sources = scratch / "sources.list"
    lines = [f"deb [signed-by={_KEYRING}] {debian_mirror()} {distribution.suite} main\n"]
    if distribution.security:
        lines += [f"deb [signed-by={_KEYRING}] {security_mirror()} {distribution.security} main\n"]
    if distribution.preferred:
        lines += [f"deb [signed-by={_KEYRING}] {debian_mirror()} {distribution.preferred} main\n"]
        (scratch / "parts/servers.pref").write_text(
            f"Package: redis* valkey*\nPin: release a={distribution.preferred}\nPin-Priority: 990\n"
        )
    sources.write_text("".join(lines))
    # apt locks the folder of this file, and several layers can be built on one base image at once.
    shutil.copy(base / "var/lib/dpkg/status", scratch / "status")
    settings = {
        "Dir::State": scratch,
        "Dir::State::lists": scratch / "lists",
        "Dir::State::status": scratch / "status",
        "Dir::Cache": scratch / "cache",
        "Dir::Cache::archives": archives,
        "Dir::Etc::SourceList": sources,
        "Dir::Etc::SourceParts": scratch / "parts",
        "Dir::Etc::PreferencesParts": scratch / "parts",
        "APT::Sandbox::User": "root",
        "APT::Update::Error-Mode": "any",  # by default, a failed index download is only a warning
        "Acquire::Retries": 5,
    }
    options = [word for name, value in settings.items() for word in ("-o", f"{name}={value}")]
    return ["apt-get", "-q", "-y", *options]


def _index(suite: str, repository: Path) -> None:
    """Writes the index and a Release file, so that every file that apt requests exists."""
    output_of(["chmod", "-R", "a+rX", str(repository)])
    if not any(repository.glob("*.deb")):
        raise LabError(f"nothing was downloaded for {suite}")
    packages = output_of(
        ["sh", "-c", 'cd "$1" && exec dpkg-scanpackages --multiversion .', "sh", str(repository)], timeout=300
    ).encode()
    (repository / "Packages").write_bytes(packages)
    (repository / "Packages.gz").write_bytes(gzip.compress(packages, mtime=0))
    checksums = ""
    for name in ("Packages", "Packages.gz"):
        content = (repository / name).read_bytes()
        checksums += f" {hashlib.sha256(content).hexdigest()} {len(content)} {name}\n"
    release = f"Suite: {suite}\nCodename: {suite}\nDate: {formatdate(0, usegmt=True)}\nSHA256:\n{checksums}"
    (repository / "Release").write_text(release)

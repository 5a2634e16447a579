"""The official source releases of Redis and Valkey: which exist, where they are, and their published SHA-256.

Each maker keeps a list with lines ``hash FILE sha256 DIGEST URL``. ``releases.txt`` has some of these lines.
"""

from __future__ import annotations

import re
import time
from contextlib import nullcontext, suppress
from importlib.resources import files

from redkeep.errors import EngineError
from redkeep.install import downloads
from redkeep.install.urls import shown
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.engine.versions import Engine, EngineRequest, Flavor, Version
from redkeep.model.updates.packageversions import version_matches
from redkeep.model.values import Value

_LISTS = {
    "redis": "https://raw.githubusercontent.com/redis/redis-hashes/master/README",
    "valkey": "https://raw.githubusercontent.com/valkey-io/valkey-hashes/main/README",
}
_ARCHIVES = {
    "redis": "https://download.redis.io/releases/redis-{version}.tar.gz",
    "valkey": "https://github.com/valkey-io/valkey/archive/refs/tags/{version}.tar.gz",
}

#: A copy of the list that is older might lack a fix.
RECENT_S = 7 * 86400

#: Version -> the hashes of its archive. Valkey has published two for one version.
Hashes = dict[Version, set[str]]


class Release(Value):
    engine: Engine
    digests: frozenset[str]
    #: where the hashes were read
    hash_source: str
    #: says that a newer release might exist, if no list could be read
    note: str = ""


async def archive_url(release: Release) -> str:
    """Returns where the archive can be downloaded. Raises ``EngineError``. The public mirrors of Redis have no Valkey."""
    flavor, version = release.engine.flavor, release.engine.version
    name, origin = f"{flavor}-{version}.tar.gz", _ARCHIVES[flavor].format(version=version)
    url = downloads.mirrored(name) or origin
    try:
        await downloads.require_available(url, release.digests)
    except EngineError as error:
        with suppress(EngineError):
            is_on_site = url != origin and not url.startswith("file:")
            if is_on_site and isinstance(error, downloads.MissingFile) and not await _mirrored_list(flavor):
                await downloads.require_available(origin, release.digests)
                return origin
        error.next += ". " + tr(
            "Or download {url} elsewhere, put it into a folder as {file}, and set {variable} to that folder",
            url=origin,
            file=name,
            variable=downloads.MIRROR_VARIABLE,
        )
        raise
    return url


def known(flavor: Flavor) -> Hashes:
    """Returns the releases whose hashes this Redkeep has."""
    return _parse(files(__package__).joinpath("releases.txt").read_text("utf-8"), flavor)


def newest_tested(flavor: Flavor) -> Version:
    return max(version for version in known(flavor) if Engine(flavor, version).is_tested)


def has_series(flavor: Flavor, version: str) -> bool:
    """Whether Redkeep knows a release of this flavor whose first two numbers are those of ``version``."""
    series = ".".join(version.split(".")[:2])
    return any(version_matches(series, str(release)) for release in known(flavor))


async def find_release(request: EngineRequest) -> Release:
    """Returns the newest release that matches the requested version. Raises ``EngineError``.

    Without a version, that is the newest release of a series that the tests run.
    """
    flavor, wanted, built_in = request.flavor, request.version, known(request.flavor)
    if wanted and not re.fullmatch(r"\d+(\.\d+){0,2}", wanted):
        raise EngineError(
            tr("{wanted} is not the version of a source release", wanted=wanted),
            where="engine.version",
            next=tr("write a version such as {version}", version=newest_tested(flavor)),
        )
    if wanted and request.sha256:
        return Release(Engine(flavor, Version.parse(wanted)), frozenset([request.sha256]), "engine.sha256")
    listed_hashes: Hashes = {}
    url, failure = "", None
    if not any(wanted == str(version) for version in built_in):
        try:
            listed_hashes, url, _ = await published(flavor)
        except EngineError as error:
            failure = error
    newest = newest_tested(flavor)
    for hashes in (listed_hashes, built_in):
        if matching := [v for v in hashes if not wanted or version_matches(wanted, str(v))]:
            in_known_series = [v for v in matching if (v.major, v.minor) <= (newest.major, newest.minor)]
            version = max(in_known_series or matching)
            # A mirror cannot replace a hash that Redkeep has.
            source = tr("Redkeep's list") if version in built_in else shown(url)
            note = tr(
                "the list of releases cannot be read, so {version} might lack later fixes. "
                "Put {url} on a mirror as {flavor}-hashes, and set {variable}",
                version=version,
                url=_LISTS[flavor],
                flavor=flavor,
                variable=downloads.MIRROR_VARIABLE,
            )
            digests = frozenset(built_in.get(version, hashes[version]))
            return Release(Engine(flavor, version), digests, source, note if failure else "")
    if failure:
        raise EngineError(
            tr(
                "the published hash of {flavor} {version} cannot be read: {reason}",
                flavor=flavor,
                version=wanted,
                reason=failure.what,
            ),
            where=failure.where,
            next=tr(
                "look up the hash in {url}, and write the full `version` and its `sha256` under the key "
                "`engine`. Or put that list on a mirror as {flavor}-hashes, and set {variable}",
                url=_LISTS[flavor],
                flavor=flavor,
                variable=downloads.MIRROR_VARIABLE,
            ),
        )
    other: Flavor = "valkey" if flavor == "redis" else "redis"
    series = {(v.major, v.minor): v for v in sorted(listed_hashes)}
    raise EngineError(
        tr("{flavor} {version} is not among the published releases", flavor=flavor, version=wanted),
        where=shown(url),
        next=tr("if you mean {other}, write `flavor: {other}` under the key `engine`", other=other)
        if has_series(other, wanted or "") and not has_series(flavor, wanted or "")
        else tr(
            "correct the key `engine.version`. The newest are {versions}",
            versions=listed(reversed(series.values())),
        ),
    )


async def published(flavor: Flavor) -> tuple[Hashes, str, float]:
    """Returns a list of hashes, its URL, and the Unix time at which it was current; 0 if that is unknown.

    That is the mirror's copy if it is recent, or if the makers' list cannot be read.
    """
    copy = await _mirrored_list(flavor)
    if copy and time.time() - copy[2] < RECENT_S:
        return copy
    url = _LISTS[flavor]
    with suppress(EngineError) if copy else nullcontext():
        if hashes := _parse(await downloads.read_text(url), flavor):
            return (copy[0] if copy else {}) | hashes, url, time.time()
    if copy:
        return copy
    raise EngineError(tr("the answer is not a list of hashes"), where=url)


async def _mirrored_list(flavor: Flavor) -> tuple[Hashes, str, float] | None:
    for url in filter(None, map(downloads.mirrored, (f"{flavor}-hashes", "README"))):
        with suppress(downloads.MissingFile):
            if hashes := _parse(await downloads.read_text(url), flavor):
                return hashes, url, await downloads.changed_at(url)
    return None


def _parse(text: str, flavor: Flavor) -> Hashes:
    """Skips release candidates, and old releases that have only a SHA-1."""
    hashes: Hashes = {}
    line = rf"^\s*hash\s+{flavor}-(\d{{1,4}}\.\d{{1,4}}\.\d{{1,4}})\.tar\.gz\s+sha256\s+([0-9a-f]{{64}})\b"
    for version, digest in re.findall(line, text, re.MULTILINE | re.IGNORECASE):
        hashes.setdefault(Version.parse(version), set()).add(digest.lower())
    return hashes

"""``source: repository``: a package from the makers' own signed repository. ``package.py`` installs it."""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import Iterable, Sequence
from dataclasses import replace

from redkeep.errors import EngineError, RefusedError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.install import package
from redkeep.install.apt import exit_if_interrupted
from redkeep.install.installation import ABSENT, Forecast, Installation, find_usable
from redkeep.install.packagequery import repository_error
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.engine import pgpkey
from redkeep.model.engine.process import Package
from redkeep.model.engine.repository import PUBLISHED_KEYS, Repository, is_maintained, key_file
from redkeep.model.engine.versions import Engine, EngineRequest, Installed, Version
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.topology import HostFacts
from redkeep.model.updates.packageversions import newest_first, series_of, version_matches
from redkeep.planning.hostfiles import repository as files
from redkeep.planning.hostfiles.layout import ROOT_BASE, RepositoryPaths

#: Seconds after which a repository counts as too slow: for its key or its index, and for a package of a few MB.
_INDEX_S, _DOWNLOAD_S = 15, 40
_TIMED_OUT = 124


async def find(host: Host, _facts: HostFacts | None, request: EngineRequest) -> Installed | None:
    """The distribution's package of the same series does not count."""
    if not request.repository.keys:
        return None
    mark, series = RepositoryPaths(request.flavor).installed, request.repository.series
    guard = f"grep -qsxF {shlex.quote(series)} {mark} || exit {ABSENT}\n{exit_if_interrupted(request.flavor)}"
    return await find_usable(host, request, f"/usr/bin/{request.flavor}-server", guard=guard)


async def forecast(job: Installation) -> Forecast:
    await _require_room(job)
    await package.require_no_restart(job, job.request.repository.series)
    repository, version = await probe(await _with_present_key(job), download=True)
    engine = Engine(job.request.flavor, Version.parse(version.rpartition(":")[2]))
    request = replace(job.request, repository=repository)
    notes = [_about(request, _ADDITION), *_unknown_key(request, job.facts)]
    owner = Package(engine.server, version, "", channel="makers")
    return Forecast(engine, tuple(notes), package=owner, repository=repository)


async def install(job: Installation) -> Installed:
    host, request, paths = job.host, job.request, RepositoryPaths(job.request.flavor)
    is_added = (await host.run(f"test -e {paths.apt_source} -o -e {paths.dnf_source}", check=False)).ok
    if not is_added and not (
        job.ask
        and await job.ask(joined("; ", [*_unknown_key(request, job.facts), _about(request, _QUESTION)]))
    ):
        raise RefusedError(
            tr("the official repository was not added, so the server was not installed"),
            where=job.where,
            next=tr("run the command again, or write another `source` under the key `engine`"),
        )
    if not is_added:
        job.note(tr("{host}: {what}", host=host.name, what=_about(request, _ADDITION)))
    await host.run(files.forget_keys_script(request))
    for file in files.shared_files(request, job.facts):
        await host.write([file])
    # The installed package can be the distribution's, with the same version.
    _, version = await probe(job, download=False)
    installed = await package.install(replace(job, request=replace(request, version=version)))
    await host.run(f"umask 022; mkdir -p {paths.installed.rpartition('/')[0]}")
    await host.write([RemoteFile(paths.installed, f"{request.repository.series}\n".encode(), 0o644)])
    return installed


async def settle(
    request: EngineRequest, having: Sequence[Installation], forecasts: Iterable[Forecast]
) -> tuple[EngineRequest, dict[str, EngineError], list[EngineError]]:
    """Also tests the hosts that have the package. Returns the request with what all hosts have found, host -> why its
    test has failed, and the obstacles. A failed test is none, because a repair must not need the repository.
    """
    found, unreachable = [each.repository for each in forecasts if each.repository], {}

    async def test(job: Installation) -> None:
        try:
            found.append((await probe(job, download=False))[0])
        except EngineError as error:
            unreachable[job.host.name] = error

    await asyncio.gather(*map(test, having))
    known = request.repository
    new = {pair for each in found for pair in each.keys} - {*known.keys}
    flat = {*known.flat}.symmetric_difference({p for each in found for p in {*each.flat} ^ {*known.flat}})
    settled = replace(
        known, keys=tuple(sorted((dict(known.keys) | dict(new)).items())), flat=tuple(sorted(flat))
    )
    obstacles = []
    if len(dict(new)) < len(new):
        what = tr("the hosts get different keys from {url}", url=known.url(request.flavor))
        obstacles.append(
            EngineError(
                what, where="engine", next=tr("write the right one as `fingerprint` under the key `engine`")
            )
        )
    elif known.accepted and not {*settled.fingerprints} <= {*known.accepted}:
        obstacles += unreachable.values()
    return replace(request, repository=settled), dict(sorted(unreachable.items())), obstacles


async def probe(job: Installation, *, download: bool) -> tuple[Repository, str]:
    """Returns the repository as this host has found it, and the version that it offers. Raises ``EngineError``."""
    request, facts, known = job.request, job.facts, job.request.repository
    flavor, platform = request.flavor, files.platform(request, facts)
    if not (facts.root and facts.systemd):
        raise job.failure(tr("`source: repository` needs root and systemd on {host}", host=job.host.name))
    is_new = not known.key(flavor, facts.family)
    if not platform or (is_new and not is_maintained(flavor, facts.system, facts.system_version)):
        raise job.failure(tr("there is no official repository for {system}", system=job.system))
    key = known.key(flavor, facts.family)
    if not key or (known.accepted and not {*pgpkey.fingerprints(key)} <= {*known.accepted}):
        key = await _served_key(job, known.accepted)
    try:
        output = await _index(job, key, download=download)
    except EngineError as error:
        if isinstance(error, _TooSlow) or not known.key(flavor, facts.family):
            raise
        # The makers can have extended their key, or replaced it.
        renewed = await _served_key(job, known.accepted or pgpkey.fingerprints(key))
        output, key = await _index(job, renewed, download=download), renewed
    offered = newest_first(re.findall(r"(?m)^offer (\d[\w.:~+-]*)$", output), rpm=facts.family == "dnf")
    wanted = request.version or known.series
    matching = [v for v in offered if series_of(v) == known.series and version_matches(wanted, v)]
    if not matching:
        raise job.failure(
            tr(
                "{url} has no {flavor} {version} for {system}",
                url=known.url(flavor),
                flavor=flavor.capitalize(),
                version=wanted,
                system=job.system,
            )
        )
    others = [name for name in re.findall(r"(?m)^package (\S+)$", output) if not name.startswith(flavor)]
    if others and files.shares_site(request, facts):
        raise job.failure(
            tr(
                "{url} also offers {packages}, and apt cannot tell it from another source with that host name",
                url=known.url(flavor),
                packages=listed(others, 3),
            ),
            tr("give the mirror a host name of its own; or "),
        )
    flat = {*known.flat} - {platform} | ({platform} if "flat" in output.splitlines() else set())
    keys = dict(known.keys) | {key_file(flavor, facts.family): key}
    return replace(known, keys=tuple(sorted(keys.items())), flat=tuple(sorted(flat))), matching[0]


async def _with_present_key(job: Installation) -> Installation:
    """A key that the host has for another deployment counts as recorded, so that no other one replaces it unasked."""
    request, family = job.request, job.facts.family
    if request.repository.key(request.flavor, family):
        return job
    try:
        key = pgpkey.packets_of((await job.host.read(RepositoryPaths(request.flavor).key) or b"").decode())
    except ValueError:
        return job
    keys = (*request.repository.keys, (key_file(request.flavor, family), key))
    return replace(job, request=replace(request, repository=replace(request.repository, keys=keys)))


class _TooSlow(EngineError):
    pass


async def _served_key(job: Installation, accepted: tuple[str, ...]) -> str:
    """Without ``accepted``, any key will do: the owner sees its fingerprint before a host gets it."""
    flavor = job.request.flavor
    url = f"{job.request.repository.url(flavor)}/{key_file(flavor, job.facts.family)}"
    try:
        key = pgpkey.packets_of(await _run(job, "key", url))
    except ValueError:
        raise job.failure(tr("{url} is not a public key", url=url), _MIRROR) from None
    served = pgpkey.fingerprints(key)
    if accepted and not {*served} <= {*accepted}:
        raise EngineError(
            tr(
                "{url} has the key {served}, and only {accepted} is accepted",
                url=url,
                served=listed(served),
                accepted=listed(accepted),
            ),
            where=job.where,
            next=tr(
                'if the project has announced that key, write fingerprint: "{served}" under the key `engine`',
                served=" ".join(served),
            ),
        )
    return key


async def _index(job: Installation, key: str, *, download: bool) -> str:
    request, facts = job.request, job.facts
    if facts.family != "apt":
        section = files.dnf_section(request, facts, "@KEY@")
        return await _run(job, "dnf", key=key, SOURCE=section, SIGNED_INDEX=request.flavor == "valkey")
    usual, flat = (files.apt_line(request, facts, "@KEY@", is_flat=is_flat) for is_flat in (False, True))
    return await _run(job, "apt", key=key, SOURCE=usual, FLAT_SOURCE=flat, DOWNLOAD=download)


_MIRROR = tr("let the host reach it, or name a copy as `mirror` under the key `engine`; or ")


async def _run(job: Installation, *arguments: str, key: str = "", **variables: str | bool) -> str:
    flavor, repository = job.request.flavor, job.request.repository
    script = invocation(
        "install/probe",
        *arguments,
        FLAVOR=flavor,
        SERIES=repository.series,
        KEY=key and pgpkey.armored(key),
        DEPLOYMENTS=ROOT_BASE,
        INDEX_S=_INDEX_S,
        DOWNLOAD_S=_DOWNLOAD_S,
        **variables,
    )
    result = await job.host.run(script, check=False, timeout=2 * (_INDEX_S + _DOWNLOAD_S))
    if result.ok:
        return result.stdout
    place = {"host": job.host.name, "url": repository.url(flavor)}
    if result.status == _TIMED_OUT:
        slow = job.failure(tr("{host} gets no answer in time from {url}", **place), _MIRROR)
        raise _TooSlow(slow.what, where=slow.where, next=slow.next)
    reason = repository_error(result.stderr) or result.stderr.strip().rpartition("\n")[2][:300]
    raise job.failure(tr("{host} cannot use {url}: {reason}", **place, reason=reason), _MIRROR)


async def _require_room(job: Installation) -> None:
    """A host has one package of a flavor, and apt refuses all work if it has one source with two keys."""
    request = job.request
    if not (files.platform(request, job.facts) and job.facts.root):
        return
    url = request.repository.url(request.flavor)
    output = await _run(
        job, "users", url.partition("://")[2] + ("/valkey-" if request.flavor == "valkey" else "/deb")
    )
    if own := re.search(r"(?m)^source (.*)$", output):
        what = tr("{host} has the official repository already, in {file}", host=job.host.name, file=own[1])
        raise job.failure(what, tr("remove that file; or "))
    users = dict(re.findall(r"(?m)^deployment (\S+) (.*)$", output))
    others = [name for name, record in users.items() if record != files.record(request)]
    if others and request.repository.deployment not in users:
        raise job.failure(
            tr(
                "the deployment {names} on {host} has this package from another source or series",
                names=listed(others),
                host=job.host.name,
            ),
            tr("give both the same keys under `engine`; or "),
        )


def _unknown_key(request: EngineRequest, facts: HostFacts) -> list[str]:
    """The makers can change their key at any time, so this is no obstacle."""
    repository, published = request.repository, PUBLISHED_KEYS[key_file(request.flavor, facts.family)]
    text = tr("warning: the repository's key is not the one that this Redkeep knows ({key})", key=published)
    return [] if repository.accepted or published in repository.fingerprints else [text]


_ADDITION = tr("adds the repository {url}, only for {flavor} {series}. Its key is {key}")
_QUESTION = tr("add the repository {url} with the key {key}, for {flavor} {series}?")


def _about(request: EngineRequest, template: str) -> str:
    repository = request.repository
    return tr(
        template,
        url=repository.url(request.flavor),
        flavor=request.flavor.capitalize(),
        series=repository.series,
        key=listed(repository.fingerprints),
    )

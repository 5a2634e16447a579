"""Handles a change of engine version, flavor or source: finds the servers to restart, and refuses unsafe changes.

Servers are restarted only if the user asked for another engine: by changing the key ``flavor`` or ``version``, or by
providing another tarball, binary or bundled server. If the host's package manager upgraded the package, the server's
configuration files stay as they are until ``redkeep update`` restarts it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.engine.versions import Engine, EngineRequest, Installed
from redkeep.model.grouping import by_key
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView, Observed
from redkeep.model.updates.packageversions import series_of, version_matches
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.modules.running import awaits_modules
from redkeep.planning.placement.assignment import host_of


def retained_engines(
    request: EngineRequest, installed: Mapping[str, Installed], observed: Observed
) -> dict[str, Engine]:
    """Returns node -> its running engine, for nodes that keep this engine even if the host's package was upgraded."""
    # A series in the file names the repository, and pins no release.
    is_open = request.version in (None, request.repository.series) and not request.renews
    if not (request.is_packaged and is_open):
        return {}
    engines = {}
    for name, view in observed.views.items():
        package = installed.get(host_of(name))
        runs_it = package and view.info.get("executable", package.server) == package.server
        is_wanted = version_matches(request.version or "", str(view.engine.version)) or not request.version
        if package and runs_it and is_wanted and view.engine.flavor == package.engine.flavor:
            engines[name] = view.engine
    return engines


def upgrade_reason(desired: Desired, observed: Observed, node: DesiredNode, view: NodeView) -> str:
    """Returns why the server must restart with another engine (installed or not yet), or an empty string."""
    host = desired.hosts[node.host]
    running, request = view.engine, host.engine_request
    # A server does not report the revision of its package.
    is_other_build = request.has_revision or (request.renews and request.is_packaged)
    if is_other_build and (host.engine is None or program_is_replaced(replaced_files(observed, node))):
        return tr("it runs another build than {wanted}", wanted=request)
    if request.needs_copy and host.engine is None:
        return tr("it gets its own copy of {path}", path=request.path)
    if request.renews and host.engine is None:
        return tr("it gets a newer OpenSSL")
    if host.engine is None and running.flavor != request.flavor:
        return tr("it runs {running}, and {wanted} is wanted", running=running, wanted=request)
    if host.engine is None and request.source not in ("bundled", "tarball"):
        # The exact version is unknown until the package is installed.
        pinned = re.search(r"\d+(\.\d+)+", (request.version or "").rpartition(":")[2])
        return (
            ""
            if pinned is None or version_matches(pinned[0], str(running.version))
            else tr("it runs {running}, and {wanted} is wanted", running=running, wanted=request)
        )
    if not _same_version(node.engine, running):
        return tr("it runs {running}, and {wanted} is wanted", running=running, wanted=node.engine)
    path = view.info.get("executable", "")
    if host.engine is not None and path and path != node.command[0]:
        return tr("it runs {running}, and {wanted} is wanted", running=path, wanted=node.command[0])
    return ""


def _same_version(engine: Engine, other: Engine) -> bool:
    return (engine.flavor, engine.version) == (other.flavor, other.version)


def awaits_engine(desired: Desired, observed: Observed, node: DesiredNode) -> bool:
    """Whether the node gets another engine or untested modules. Its new files are then written only at that restart.

    So if the node crashes earlier, it starts again with the old engine and the old files.
    """
    view = observed.views.get(node.name)
    return view is not None and (
        bool(upgrade_reason(desired, observed, node, view)) or awaits_modules(desired, observed, node)
    )


def replaced_files(observed: Observed, node: DesiredNode) -> tuple[str, ...]:
    facts = observed.facts.get(node.host)
    return facts.replaced_files.get(node.paths.name, ()) if facts else ()


def program_is_replaced(files: Iterable[str]) -> bool:
    return any(".so" not in name for name in files)


def packaged_flavor(desired: Desired, observed: Observed, host: str) -> str:
    """Empty unless the host's nodes stay with a package. Another source or flavor is the owner's decision."""
    request = desired.hosts[host].engine_request
    views = (observed.views.get(node.name) for node in desired.on(host))
    programs = {view.info.get("executable") for view in views if view}
    is_packaged = not programs or f"/usr/bin/{request.flavor}-server" in programs
    return request.flavor if request.is_packaged and is_packaged else ""


def update_reason(desired: Desired, observed: Observed, node: DesiredNode) -> str:
    """Says why ``redkeep update`` restarts the node. Empty if it has no reason."""
    if version := desired.packages.get(node.host):
        return tr("its host gets the package {version}", version=version)
    if files := replaced_files(observed, node):
        return tr("{files} was replaced while it runs", files=listed(files, 3))
    return ""


def with_package_steps(desired: Desired, restarts: Iterable[Step]) -> Iterator[Step]:
    """A host gets its package just before its first restart. So a package that does not start reaches only one host."""
    waiting = dict(desired.packages)
    for step in restarts:
        if step.action == "restart" and (version := waiting.pop(step.host, "")):
            yield Step("restart", "update-package", step.host, why=version, args={"version": version})
        yield step


def suggested_restarts(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields hints about nodes whose program or libraries were replaced while they were running."""
    outdated = by_key((replaced_files(observed, node), node.name) for node in desired.nodes)
    for files, names in outdated.items():
        if files and not desired.to_restart:
            yield tr(
                "{files} was replaced after the start of {nodes}. To restart them one at a time: {update}",
                files=listed(files, 3),
                nodes=listed(names),
                update=Run("update"),
            )


def one_way_note(desired: Desired, observed: Observed) -> str:
    """Returns a note if ``check_upgrade`` will refuse the previous deployment file after this upgrade."""
    for node in desired.servers:
        view = observed.views.get(node.name)
        if view and node.name not in observed.adopted and not view.engine.loads_from(node.engine):
            return tr(
                "this upgrade cannot be undone: {old} cannot load the data of {new}",
                old=view.engine,
                new=node.engine,
            )
    return ""


def choose_mended(engine: Engine) -> str:
    """The advice in place of a release that would misread the data."""
    mended = engine.mended
    line = (
        f'engine: {{flavor: {mended.flavor}, source: tarball, version: "{series_of(str(mended.version))}"}}'
    )
    return tr("choose {engine} or later, as in `{line}`; nothing was changed", engine=mended.name, line=line)


def check_upgrade(desired: Desired, observed: Observed) -> None:
    """Raises ``RefusedError`` if the new engine cannot load the existing data.

    Both a full sync and the files on disk use the format of the running engine.
    """
    for node in desired.servers:
        view = observed.views.get(node.name)
        if view is None or _same_version(view.engine, node.engine) or node.engine.loads_from(view.engine):
            continue
        if node.engine.reads_format_of(view.engine):
            raise RefusedError(
                node.engine.why_misread(view.engine),
                where=tr("{node}: engine in the deployment file", node=node.name),
                next=choose_mended(node.engine),
            )
        raise RefusedError(
            tr(
                "{engine} cannot load the data of {running}: it reads snapshots up to RDB version "
                "{limit}, but the data has version {rdb_version}",
                engine=node.engine,
                running=view.engine,
                limit=node.engine.reads_rdb_of(view.engine),
                rdb_version=view.engine.rdb_version,
            )
            if view.engine.is_known
            else tr(
                "Redkeep does not know the data format of {running}, so {engine} counts as unable to load it",
                engine=node.engine,
                running=view.engine,
            ),
            where=tr("{node}: engine in the deployment file", node=node.name),
            next=tr(
                "keep or upgrade the engine. To downgrade, create a new deployment and copy the keys; nothing was changed"
            ),
        )

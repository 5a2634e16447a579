"""The reasons for which ``plan`` refuses the key ``modules``, or its absence."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.checks import search_problems
from redkeep.model.deploymentfile.yamltext import Problem
from redkeep.model.engine.versions import Capability
from redkeep.model.grouping import by_key
from redkeep.model.modules.installed import title_of
from redkeep.planning.derive import State
from redkeep.planning.modules.files import file_problems
from redkeep.planning.modules.running import foreign_modules

_KEY = ("modules",)


def module_refusals(state: State) -> list[Problem]:
    """Returns the problems of the first kind that has any, because the later kinds follow from them."""
    kinds = (_unsupported, _wrong_files, _unloadable, _differing, _removed, _older, _with_search)
    return next((problems for kind in kinds if state.desired.modules and (problems := [*kind(state)])), [])


def _unsupported(state: State) -> Iterator[Problem]:
    desired, observed, engine = state.desired, state.observed, state.expected_engine
    running = {view.engine.flavor for _, view in desired.answering_servers(observed)}
    if observed.adopted:
        what = tr("a takeover cannot add modules")
        yield Problem(_KEY, what, tr("remove the key `modules`, and add it after the takeover"))
    elif not state.observation.layout.user and any(facts.root for facts in observed.facts.values()):
        what = tr("without systemd, these servers run as root, and root loads no module")
        yield Problem(_KEY, what, tr("use hosts with systemd, or run Redkeep as another user"))
    elif running - {engine.flavor}:
        what = tr(
            "a deployment with modules cannot change its flavor to {flavor}: the modules of Redis and Valkey do "
            "not all read each other's data",
            flavor=engine.flavor,
        )
        hint = tr("keep the flavor. If the modules are new, change the flavor first, and add them afterwards")
        yield Problem(("engine",), what, hint)
    elif old := next(
        (n.engine for n in desired.servers if not n.engine.supports(Capability.ACL_SUBCOMMANDS)), None
    ):
        what = tr("{engine} does not tell which files and commands its modules have", engine=old.name)
        yield Problem(_KEY, what, tr("under `engine`, choose Redis 7.0 or later, or Valkey"))


def _wrong_files(state: State) -> Iterator[Problem]:
    spec, trials = state.desired.spec, state.observation.module_trials
    is_chosen = state.observed.views or spec.engine.model_fields_set
    files = (
        (host, m.entry(), file)
        for host, trial in trials.items()
        for m, file in zip(spec.modules, trial.files, strict=True)
    )
    for problem in file_problems(files, state.expected_engine.flavor if is_chosen else None):
        yield Problem(_KEY, problem.fact, problem.advice.text)


def _unloadable(state: State) -> Iterator[Problem]:
    trials = state.observation.module_trials
    for failure, hosts in by_key(
        (trial.failure, host) for host, trial in trials.items() if trial.failure
    ).items():
        what = tr(
            "{engine} cannot load the modules on {hosts}: {reason}",
            engine=state.expected_engine.name,
            hosts=listed(hosts),
            reason=failure,
        )
        yield Problem(
            _KEY,
            what,
            tr(
                "install files that were built for this server and this system, and the libraries that they "
                "need. Check any `args` too"
            ),
        )


def _differing(state: State) -> Iterator[Problem]:
    if state.desired.packages:  # ``update`` replaces one host's files after the other
        return
    trials, facts = state.observation.module_trials, state.observed.facts
    for index, module in enumerate(state.desired.spec.modules):
        versions = {
            h: f"{t.loaded[index].name} {t.loaded[index].version}" for h, t in trials.items() if t.loaded
        }
        # Without a server to ask, only equal bytes show an equal version. Other systems have other builds.
        systems = {
            h: (facts[h].system, facts[h].system_version, facts[h].architecture) for h in trials if h in facts
        }
        digests = {h: f"SHA-256 {trials[h].files[index].digest[:8]}" for h in systems}
        alike = (
            {h: digests[h] for h in systems if systems[h] == systems[host]}
            for host in systems
            if host not in versions
        )
        if differing := next((group for group in (versions, *alike) if len(set(group.values())) > 1), None):
            groups = by_key((version, host) for host, version in differing.items())
            what = tr(
                "the module {module} differs between the hosts: {versions}",
                module=title_of(module.entry()),
                versions=joined(
                    "; ", (f"{version} (" + listed(hosts) + ")" for version, hosts in groups.items())
                ),
            )
            hint = tr("install the same version on all hosts")
            if state.observed.views and state.observation.engine_request.is_packaged:
                hint += tr(
                    ". If it is a part of the server's package: {update}", update=Run("update").conditional
                )
            yield Problem((*_KEY, index), what, hint)


def _removed(state: State) -> Iterator[Problem]:
    desired = state.desired
    names = {module.entry: module.name for module in desired.modules[: len(desired.spec.modules)]}
    for old in desired.modules[len(desired.spec.modules) :]:
        if old.entry in names:
            what = tr(
                "the file of {module} was replaced by another module: {path} has {new}, but the deployment uses {old}",
                path=listed(dict.fromkeys(old.paths.values())),
                module=old.title,
                new=names[old.entry],
                old=old.name,
            )
            yield Problem(_KEY, what, tr("install the running version, or a newer one, on all hosts"))
    if removed := desired.modules[len(desired.spec.modules) :]:
        what = tr(
            "the module {modules} cannot be removed: a server without it does not load files with its data, "
            "even after its keys were deleted",
            modules=listed(module.title for module in removed),
        )
        entries = ", ".join(module.entry for module in removed)
        yield Problem(
            _KEY,
            what,
            tr(
                "keep {entries} under `modules`. To do without it, create another deployment, and migrate the keys into it",
                entries=entries,
            ),
        )
    for node, view in desired.answering_servers(state.observed):
        if view.role == "primary" and (foreign := foreign_modules(desired, view)):
            what = tr(
                "{node} has the module {modules}, and might not load its data without it",
                node=node.name,
                modules=listed(foreign),
            )
            entries = ", ".join(" ".join([m.path, *m.args]) for m in view.modules if m.name in foreign)
            yield Problem(_KEY, what, tr("add {entries} to `modules`", entries=entries))


def _older(state: State) -> Iterator[Problem]:
    in_use = [m for view in state.observed.views.values() if view.role == "primary" for m in view.modules]
    for host, trial in () if state.desired.packages else state.observation.module_trials.items():
        for index, module in enumerate(trial.loaded):
            if (
                newest := max((m.version for m in in_use if m.name == module.name), default=module.version)
            ) > module.version:
                what = tr(
                    "{path} on {host} has version {version}, which might not load the data of the running version {running}",
                    path=module.path,
                    host=host,
                    version=module.version,
                    running=newest,
                )
                yield Problem(
                    (*_KEY, index), what, tr("install the running version, or a newer one, on all hosts")
                )


def _with_search(state: State) -> Iterator[Problem]:
    for index, module in enumerate(state.desired.modules):
        if "ft.search" in module.commands:
            yield from search_problems(state.desired.spec, (*_KEY, index))

"""Reports what could not be examined, and the rules that were skipped because of that."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from redkeep.doctor.registry import Need, Rule
from redkeep.doctor.rulehelpers.addresses import vantage_text
from redkeep.doctor.rulehelpers.admission import is_meant_to_fail
from redkeep.messages import tr, tr_in
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.finding import Finding
from redkeep.model.grouping import by_key
from redkeep.model.topology import Unreachable
from redkeep.observe.usage.culprits import HOT_KEYS
from redkeep.planning.network.probes import HERE

NOT_CHECKED = "not-checked"

#: For each kind of data that rules need: its description in a finding, and the fix that makes it available.
_NEEDS: dict[Need, tuple[str, str]] = {
    "config": (
        "CONFIG GET",
        tr("use a user with +config|get, or ask the provider which of these settings it manages"),
    ),
    "acl": ("ACL LIST", tr("use a user with +acl|list")),
    "cluster": ("CLUSTER NODES", tr("use a user with +cluster|nodes +cluster|info +cluster|slots")),
    "sentinel": ("SENTINEL MASTERS", tr("use a user with +sentinel on the Sentinels")),
    "modules": ("MODULE LIST", tr("use a user with +module|list")),
    "data": (
        tr("small values (SCAN, STRLEN, GETRANGE)"),
        tr("use a user with +scan +strlen +getrange, and all keys: %R~*"),
    ),
    "keys": (
        tr("what fills the memory"),
        tr("use a user with +scan +memory|usage +pttl +type +select, and all keys: %R~*"),
    ),
    "latency": ("LATENCY LATEST", tr("use a user with +latency|latest")),
    "load": (
        tr("what the server is busy with"),
        tr(
            "use a user with +info +client|list +slowlog|get +time; to name keys also +scan +type +object +memory|usage %R~*"
        ),
    ),
    "vantage": (
        tr("connections from the clients' hosts"),
        tr("run the check on such a host, or specify one with --from USER@HOST"),
    ),
    "host": (tr("the host"), tr("add --ssh USER@HOST, or run the check on that host")),
    "process": (
        tr("the server's process"),
        tr("add --ssh USER@HOST for its host, or run the check there as root"),
    ),
    "restart": (
        tr("the server's restart policy"),
        tr(
            "check by hand: docker inspect -f '{{.HostConfig.RestartPolicy.Name}}' CONTAINER; 'always' and 'unless-stopped' "
            "restart the server at once, 'no' and 'on-failure' might leave it down"
        ),
    ),
    "folder": (
        tr("the server's data files"),
        tr(
            "add --ssh USER@HOST for its host (root, or sudo without a password), or run the check there as root"
        ),
    ),
    "file": (
        tr("the server's configuration file"),
        tr(
            "add --ssh USER@HOST for its host (root, or sudo without a password), or run the check there as root"
        ),
    ),
}


def not_checked(checkup: Checkup, rules: Sequence[Rule]) -> Iterator[Finding]:
    unreachable = by_key(
        (_login_problem(checkup, node) or node.view.reason, node.name)
        for node in checkup.nodes
        if isinstance(node.view, Unreachable)
    )
    for reason, names in unreachable.items():
        why = tr("These nodes are known only from the replies of other nodes. They were not checked.")
        fix = _managed_fix() if checkup.spec else _unreachable_fix(reason)
        yield Finding(NOT_CHECKED, "info", listed(names), reason, why, fix, about=frozenset(names))
    if old := [node.name for node, _ in checkup.servers if node.counts_no_errors]:
        yield Finding(
            NOT_CHECKED,
            "info",
            listed(old),
            tr("error replies: a server before 6.2 does not count them"),
            tr(
                "The check sees only refusals of clients that stay connected, and no errors such as WRONGTYPE."
            ),
            tr("look in the application's log, and give its error text to redkeep explain"),
            about=frozenset(old),
        )
    if checkup.unqueried:
        yield Finding(
            NOT_CHECKED,
            "info",
            tr("deployment"),
            tr(
                "{count} addresses were queried, and the nodes list {unqueried} more addresses",
                count=len(checkup.visits),
                unqueried=checkup.unqueried,
            ),
            tr(
                "No deployment is that large: a node lists false addresses. The remaining addresses were not checked."
            ),
            tr("see what the nodes list: CLUSTER NODES, INFO replication, SENTINEL REPLICAS"),
        )
    for host in checkup.skipped_hosts:
        if host.purpose == "containers":
            why = tr("Servers in its containers might be missing from this check.")
            yield Finding(NOT_CHECKED, "info", host.name, host.reason, why, host.next)
            continue
        what = tr("connections from it") if host.purpose == "vantage" else tr("the host")
        needs = {"vantage"} if host.purpose == "vantage" else {"host", "process", "file"}
        skipped = [rule for rule in rules if needs & {*rule.needs}]
        yield skipped_rules(skipped, [host.name], f"{what}: {host.reason}", host.next)
    for need, (what, fix) in _NEEDS.items():
        skipped = [rule for rule in rules if need in rule.needs]
        for reason, names in by_key((_why_missing(checkup, n, need), n.name) for n in checkup.nodes).items():
            if skipped and reason:
                advice = _managed_fix() if checkup.spec and need != "vantage" else fix
                if reason.startswith(("LOADING", "BUSY")):
                    advice = tr("check again when the server answers all commands")
                yield skipped_rules(skipped, names, what + ": " + reason, advice)


def skipped_rules(rules: Iterable[Rule], subjects: list[str], evidence: str, fix: str) -> Finding:
    why = tr("These rules were skipped: {rules}.", rules=", ".join(sorted(rule.id for rule in rules)))
    return Finding(NOT_CHECKED, "info", listed(subjects), evidence, why, fix, about=frozenset(subjects))


def _login_problem(checkup: Checkup, node: Node) -> str:
    visit = checkup.visit(node)
    return visit.login_detail if visit and visit.login in ("withheld", "refused") else ""


def _unreachable_fix(reason: str) -> str:
    if "--trust-discovered" in reason or "--allow-clear-text" in reason:
        return tr("if these are your servers, repeat the command with that option")
    if reason.startswith(("NOAUTH", "WRONGPASS", "ERR invalid password")):
        return tr("give the password: redis://:PASSWORD@HOST, REDKEEP_PASSWORD, or --password-file")
    if "max number of clients" in reason:
        return tr("free some connections first (maxclients-reached)")
    return tr(
        "start these nodes (a primary only after a failover), or let this computer connect to them. If they are "
        "reachable at another address, add that address: {check}",
        check=Run("check", "FIRST", "OTHER", "..."),
    )


def _why_missing(checkup: Checkup, node: Node, need: Need) -> str:
    """Returns why ``need`` is unavailable for this node; empty if it is available or does not apply."""
    if need == "restart":
        hidden = node.process and node.process.supervisor == "container" and not node.process.restart
        return tr("it runs in a container, and the host does not show its restart policy") if hidden else ""
    if need == "folder":
        unlisted = node.process and node.process.data_folder is None
        return tr("{file} is not readable", file=node.setting("dir")) if unlisted else ""
    if need in ("host", "process", "file"):
        return _why_missing_on_host(checkup, node, need)
    if need == "vantage":
        tried = {name: vantage.visits.get(node.address) for name, vantage in checkup.vantages.items()}
        visit = tried.get(HERE)
        if visit and not visit.connects and is_meant_to_fail(checkup, HERE, node.address) != "no":
            return tr("only this computer has tried, and it cannot connect")
        return "; ".join(
            tr(
                "from {place}: {reason}",
                place=vantage_text(name),
                reason=visit.detail if visit and visit.detail else tr("not tried"),
            )
            for name, visit in tried.items()
            if visit is None or visit.outcome == "untried"
        )
    view, errors = node.live_view, node.details.refused
    if view is None or (view.role == "sentinel") != (need == "sentinel"):
        return ""
    if need == "load":
        not_seen = node.usage.not_seen if node.usage else {}
        refusals = (why for what, why in not_seen.items() if what != HOT_KEYS or "NOPERM" in why)
        return errors.get("client list") or errors.get("slow") or next(refusals, "")
    lacking = {
        "config": not view.config,
        "acl": view.engine.version.major >= 6 and not view.acl,
        "cluster": view.cluster_hidden,
        "sentinel": "sentinel" in errors and not view.monitored,
    }.get(need, need in errors or "details" in errors)
    if not lacking:
        return ""
    return errors.get(need) or errors.get("details", tr_in("command", "refused"))


def _why_missing_on_host(checkup: Checkup, node: Node, need: Need) -> str:
    host = checkup.hosts.get(node.host)
    if host is None:
        return tr("no access: the host is not this computer, and was not given with --ssh")
    if isinstance(host.facts, Unreachable):
        return host.facts.reason
    if need == "process" and node.live_view and node.process is None:
        return tr("not found among the processes of its host (in a container?)")
    if need == "file" and node.process and node.process.settings is None:
        return tr("{file} is not readable", file=node.process.config_file)
    return ""


def _managed_fix() -> str:
    """Redkeep has all logins of a deployment that it manages."""
    return tr(
        "{status} shows what does not answer; {apply} starts stopped nodes and restores logins",
        status=Run("status"),
        apply=Run("apply"),
    )

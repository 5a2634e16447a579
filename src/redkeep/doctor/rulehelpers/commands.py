"""Commands and texts that rules share."""

from __future__ import annotations

import ipaddress
import shlex
from collections.abc import Iterable, Sequence
from functools import cache, partial
from pathlib import Path
from typing import TypeVar

from redkeep.model.checkup import UNKNOWN_NAME, Checkup, Node, number
from redkeep.model.finding import Command, listed
from redkeep.model.topology import Address, NodeView, SentinelEntry
from redkeep.planning.analysis.trust import is_loopback
from redkeep.planning.placing.probes import HERE, THE_HOSTS

Key = TypeVar("Key")
Value = TypeVar("Value")


def by_key(pairs: Iterable[tuple[Key, Value]]) -> dict[Key, list[Value]]:
    """Groups the values by key."""
    groups: dict[Key, list[Value]] = {}
    for key, value in pairs:
        groups.setdefault(key, []).append(value)
    return groups


def cli(checkup: Checkup, node: Node, *command: str) -> Command:
    """Returns the shell command that sends ``command`` to the node. redis-cli reads the password from REDISCLI_AUTH."""
    if checkup.spec is not None:
        file = [] if checkup.target == "redkeep.yaml" else ["-f", checkup.target]
        options = ["--"] if any(word.startswith("-") for word in command) else []
        return Command(shlex.join(["redkeep", "cli", *file, *options, node.name, *command]))
    if command and (name := new_names([node]).get(command[0].lower())):
        command = (name, *command[1:])
    words = ["redis-cli", "-h", node.address.host, "-p", str(node.address.port)]
    return Command(shlex.join([*words, *tls_options(checkup, node), *user_option(checkup, node), *command]))


def new_names(nodes: Iterable[Node]) -> dict[str, str]:
    """Returns command -> its new name, from the files of these nodes."""
    lines = [
        [word.strip("\"'") for word in line.split()]
        for node in nodes
        for line in ((node.process and node.process.settings) or {}).get("rename-command", ())
    ]
    return {words[0].lower(): words[1] for words in lines if len(words) == 2 and words[1]}


def user_of(checkup: Checkup, node: Node) -> str:
    """Returns the user whose password is in REDISCLI_AUTH; empty for ``default``, and in Redkeep deployments."""
    visit = checkup.visit(node)
    return visit.user if visit and not checkup.spec else ""


def user_option(checkup: Checkup, node: Node) -> tuple[str, ...]:
    return ("--user", user) if (user := user_of(checkup, node)) else ()


def sentinel_nodes(checkup: Checkup) -> list[Node]:
    """Returns all Sentinels. Nodes that did not answer count if a Sentinel lists them, or they announced themselves."""
    addresses = {w.address for _, v in checkup.sentinels for e in v.monitored for w in e.sentinel_details}
    addresses |= {hello.address for node in checkup.nodes for hello in node.details.hellos}
    return [
        n
        for n in checkup.nodes
        if (n.live_view.role == "sentinel" if n.live_view else n.address in addresses)
    ]


def tls_options(checkup: Checkup, node: Node) -> tuple[str, ...]:
    """Returns redis-cli's TLS options for this node. An expired or untrusted certificate needs ``--insecure``."""
    visit = checkup.visit(node)
    if not (visit and visit.tls):
        return ()
    trusted = visit.certificate and visit.certificate.trusted
    return ("--tls", *(checkup.tls_options if trusted else (*checkup.tls_options, "--insecure")))


class SettingCommand(Command):
    """Changes a setting of one node at run time and in its file. ``check --fix`` does the same (``Issue.safe``)."""

    node: Node
    name: str
    value: str


@cache
def meaning(rule: str) -> str:
    """Returns the first paragraph of "What it means" on the rule's page."""
    page = Path(__file__).parents[2] / "pages/en" / f"{rule}.md"
    paragraph = page.read_text(encoding="utf-8").partition("## What it means\n")[2].partition("\n\n")[0]
    return " ".join(paragraph.replace("`", "").split())


def explain_command(topic: str) -> Command:
    return Command(f"redkeep explain {topic}")


def set_and_save(checkup: Checkup, node: Node, name: str, value: str) -> str:
    """Returns a fix that changes a setting at run time and in the file. In Redkeep deployments, ``apply`` does that."""
    if node.live_view is not None and not node.live_view.config and "config" not in new_names([node]):
        if node.live_view.info.get("config_file") and "config" not in (node.details.commands or ("config",)):
            return (
                f"{node} has no command CONFIG: write {name} {value} into {file_of(node)}, and restart it. A restart "
                "loses what is not on disk, so first promote a replica, or stop the applications and run SAVE"
            )
        return f"set {name} {value} in this server's configuration (this user may not use CONFIG)"
    if checkup.spec is not None:
        return f"redkeep apply sets it again; by hand: {cli(checkup, node, 'CONFIG', 'SET', name, value)}"
    line = f"{cli(checkup, node, 'CONFIG', 'SET', name, value)} && {cli(checkup, node, 'CONFIG', 'REWRITE')}"
    if "config" in new_names([node]):
        return Command(line)  # ``check --fix`` uses only the usual name
    setting = SettingCommand(line)
    setting.node, setting.name, setting.value = node, name, value
    return setting


def set_on_each(checkup: Checkup, nodes: Sequence[Node], name: str, value: str) -> tuple[str, ...]:
    """Returns one ``set_and_save`` line for each node."""
    return tuple(dict.fromkeys(set_and_save(checkup, node, name, value) for node in nodes))


def required_replicas(node: Node) -> int:
    """Returns min-replicas-to-write. Without CONFIG GET, INFO shows only that it is not 0."""
    is_set = node.live_view is not None and "min_slaves_good_slaves" in node.live_view.info
    return number(node.setting("min-replicas-to-write") or node.setting("min-slaves-to-write"), int(is_set))


def lacks_replicas(node: Node, view: NodeView) -> bool:
    """Whether this primary refuses writes with NOREPLICAS."""
    wanted = required_replicas(node)
    return number(view.info.get("min_slaves_good_slaves"), wanted) < wanted


def fewer_replicas_fix(checkup: Checkup, nodes: Sequence[Node], count: int) -> tuple[str, ...]:
    """Lowers min-replicas-to-write. In Redkeep deployments, the next ``apply`` restores it."""
    if checkup.spec:
        return tuple(cli(checkup, n, "CONFIG", "SET", "min-replicas-to-write", str(count)) for n in nodes)
    return set_on_each(checkup, nodes, "min-replicas-to-write", str(count))


def save_users(checkup: Checkup, node: Node) -> Command:
    """Saves changes of ACL SETUSER for the next start."""
    return cli(checkup, node, *(("ACL", "SAVE") if node.setting("aclfile") else ("CONFIG", "REWRITE")))


def on_host(checkup: Checkup, node: Node, command: str) -> Command:
    """Wraps a command in ``ssh`` if the node is on another host."""
    host = checkup.hosts.get(node.host)
    if host is None or host.here:
        return Command(command)
    named = next((h.ssh for h in checkup.spec.hosts if h.name == node.host), "") if checkup.spec else ""
    login = named or host.login or node.host
    if login == "local":
        return Command(command)
    place = f"ssh://{login}" if ":" in login else login  # ssh takes a port in this form only
    return Command(shlex.join(["ssh", *checkup.ssh_options, place, command]))


def file_of(node: Node) -> str:
    """Returns the path of the node's configuration file, or a placeholder."""
    return (
        node.live_view.info.get("config_file", "") if node.live_view else ""
    ) or "(the one it is started with)"


def reachable_address(checkup: Checkup, node: Node) -> str:
    """Returns the IP address at which the node answered; empty if other machines cannot use it."""
    visits = [vantage.visits.get(node.address) for vantage in checkup.vantages.values()]
    if any(v is not None and v.outcome != "untried" and not v.connects for v in visits):
        return ""
    try:
        parsed = str(ipaddress.ip_address(node.address.host))
    except ValueError:
        return ""
    return "" if node.live_view is None or is_loopback(parsed) else parsed


RESTART_ORDER = "restart the servers: replicas first, and a primary only after a failover"


def overwrite_warning(replicas: Iterable[Node] = ()) -> str:
    return (
        f"{listed(replicas) or 'a replica'} may have the only copy of the data, and a primary that starts empty or "
        "from an old snapshot overwrites its replicas"
    )


def start_risks_data(checkup: Checkup, addresses: Sequence[Address]) -> bool:
    """Whether replicas may lose keys when these servers start. In Redkeep deployments, gate.sh prevents that."""
    primaries = [view.primary for _, view in checkup.replicas if view.keys and view.primary]
    for _, view in checkup.sentinels:  # replicas that could not be asked may have keys too
        known = {
            e.name for e in view.monitored if all((n := checkup.at(a)) and n.live_view for a in e.replicas)
        }
        primaries += [address for name, address in view.monitored_addresses.items() if name not in known]
    return not checkup.spec and any(
        (n.address if (n := checkup.at(a)) else a) in addresses for a in primaries
    )


def start_advice(checkup: Checkup, addresses: Iterable[Address]) -> str:
    """Returns advice for unreachable nodes. If one is a primary, protecting the data of its replicas comes first."""
    addresses = list(addresses)
    advice = how_to_start(checkup, addresses)
    if start_risks_data(checkup, addresses):
        return (
            f"do not start the primary yet: {overwrite_warning()}. First promote a replica, or save its "
            f"data (redkeep explain host-down). Then {advice}"
        )
    if not checkup.spec and any(
        set(addresses) & set(entry.replicas)
        and entry.config_epoch
        and (primary := checkup.at(entry.address))
        and primary.live_view
        and not primary.live_view.keys
        for _, view in checkup.sentinels
        for entry in view.monitored
    ):
        return (
            "first copy the data folder of the stopped server: the new primary has no keys, and a returning server "
            f"replaces its own data with the primary's. Then {advice}"
        )
    return advice


def promote_or_start(
    checkup: Checkup, addresses: Sequence[Address], promote: str, *steps: str
) -> tuple[str, ...]:
    """Returns both ways to end the outage of a primary, in a safe order. ``promote`` introduces the ``steps``."""
    advice = how_to_start(checkup, addresses)
    if not start_risks_data(checkup, addresses):
        return f"{advice}. Or {promote}", *steps
    return (
        f"do not start the primary yet: {overwrite_warning()}. First {promote}",
        *steps,
        f"only when a replica has become the primary (ROLE), {advice}",
    )


def how_to_start(checkup: Checkup, addresses: Iterable[Address]) -> str:
    """Returns advice that depends on how the connection failed. It does not protect replicas: see ``start_advice``."""
    off: list[str] = []
    stopped: list[Address] = []
    hanging: list[Address] = []
    other: list[Address] = []
    unknown: list[str] = []
    for address in addresses:
        visit = checkup.visits.get(address)
        if visit and visit.detail.startswith(UNKNOWN_NAME):
            unknown.append(address.host)
            continue
        if visit and visit.outcome in ("timeout", "unreachable"):
            off.append(address.host)
        elif visit and visit.silent:
            hanging.append(address)
        else:
            (stopped if visit and visit.outcome == "refused" else other).append(address)
    parts = []
    if off:
        parts.append(f"switch host {listed(off)} on, or let this computer connect to it")
    if unknown:
        parts.append(
            f"correct the name {listed(unknown)}, or add it to DNS or /etc/hosts of every host; an IP address works as well"
        )
    if stopped:
        known = all(any(h == a.host and v.live_facts for h, v in checkup.hosts.items()) for a in stopped)
        bind = "" if known else " (if it runs, add this address to its bind setting)"
        parts.append(
            f"start the server at {listed(stopped)}: its host is up, but nothing listens there{bind}"
        )
    if hanging:
        parts.append(
            f"restart the server at {listed(hanging)}: it accepts connections but does not reply. Its log and "
            "dmesg may say why"
        )
    if other:
        parts.append(f"start the server at {listed(other)}")
    if checkup.spec:
        parts.append("redkeep apply starts stopped servers")
    return "; ".join(parts)


def announce_fix(checkup: Checkup, rule: str, owner: Node | None) -> tuple[str, ...]:
    """Returns the fix for a wrong announced address. Peers may depend on the old address, so ``check --fix`` changes
    one node at a time, and reverts the change if they lose contact.
    """
    if checkup.spec is not None:
        return "check private: and public: in the deployment file, then:", Command("redkeep apply")
    if owner is not None and reachable_address(checkup, owner):
        return "announce a different address. The change is reverted if its peers lose contact:", fix_command(
            checkup
        )
    return (
        "to fix this automatically, run redkeep check with the address that clients should use. By hand:"
    ), explain_command(rule)


def fix_command(checkup: Checkup) -> Command:
    """Returns the ``redkeep check --fix`` command for this deployment."""
    places = [f"--from {shlex.quote(name)}" for name in checkup.by_vantage if name not in (HERE, THE_HOSTS)]
    return Command(
        " ".join(["redkeep check", *map(shlex.quote, checkup.target.split(", ")), *places, "--fix"])
    )


#: Time that a Sentinel needs to rediscover all replicas (INFO every 10 s) and Sentinels (hello every 2 s).
_DISCOVERY_S = 30


def reset_fix(checkup: Checkup, name: str, sentinels: Iterable[str]) -> tuple[str, ...]:
    """Resets the Sentinels one at a time, so that the others keep monitoring."""
    by_name = {n.name: n for n in checkup.nodes}
    commands = [cli(checkup, by_name[s], "SENTINEL", "RESET", name) for s in dict.fromkeys(sentinels)]
    wait = Command(f"sleep {_DISCOVERY_S}")
    return tuple(line for command in commands for line in (command, wait))[:-1]


def monitor_fix(checkup: Checkup, sentinel: Node, entry: SentinelEntry, primary: Node) -> tuple[str, ...]:
    """Returns commands that create a Sentinel's entry again after SENTINEL REMOVE, with its settings."""
    command, visit = partial(cli, checkup, sentinel, "SENTINEL"), checkup.visit(primary)
    names = ("down-after-milliseconds", "failover-timeout", "parallel-syncs")
    settings = [word for name in names if name in entry.settings for word in (name, entry.settings[name])]
    password = f" {_sentinel_login(checkup, primary)}" if visit and not visit.allows_anonymous else ""
    return (
        command("MONITOR", entry.name, checkup.ip_of(primary), str(primary.address.port), str(entry.quorum)),
        Command(command("SET", entry.name, *settings) + password),
        *(
            f"this Sentinel may log in as {user}: if so, set its auth-user and auth-pass again"
            for user in sorted(primary.details.sentinel_users - {"default", user_of(checkup, primary)})
        ),
    )


def follow_fix(
    checkup: Checkup,
    primary: Node,
    replicas: Iterable[Node],
    watching: Iterable[tuple[Node, SentinelEntry]] = (),
) -> tuple[str, ...]:
    """Returns commands that point these replicas and Sentinels to the primary."""
    lines: list[str] = []
    for node in replicas:
        lines.append(cli(checkup, node, "REPLICAOF", checkup.ip_of(primary), str(primary.address.port)))
        lines += save_role(checkup, node)
    for node, entry in watching:
        lines.append(cli(checkup, node, "SENTINEL", "REMOVE", entry.name))
        lines += monitor_fix(checkup, node, entry, primary)
    return tuple(lines)


def save_role(checkup: Checkup, node: Node) -> tuple[Command, ...]:
    """Makes a REPLICAOF last over a restart, if the server has a configuration file."""
    return (
        (cli(checkup, node, "CONFIG", "REWRITE"),)
        if node.live_view and node.live_view.info.get("config_file")
        else ()
    )


def _sentinel_login(checkup: Checkup, server: Node) -> str:
    """Returns the arguments of SENTINEL SET for the login that this check used on the server."""
    user = user_of(checkup, server)
    return f'{f"auth-user {shlex.quote(user)} " if user else ""}auth-pass "$REDISCLI_AUTH"'


def sentinel_password_fix(
    checkup: Checkup, sentinels: Iterable[Node], name: str, server: Node
) -> tuple[str, ...]:
    return (
        "give the Sentinels the login of this check (the password is read from REDISCLI_AUTH; if they have a user "
        "of their own, set its auth-user and auth-pass instead):",
        *(
            Command(f"{cli(checkup, sentinel, 'SENTINEL', 'SET', name)} {_sentinel_login(checkup, server)}")
            for sentinel in sentinels
        ),
    )


def new_password(checkup: Checkup, is_open: bool = False) -> tuple[str, ...]:
    """Shell commands that give the user ``default`` another password. The old one works until the last step.

    ``is_open``: there is no password yet. Since 6.0, a server then accepts any password that comes with a user name.
    Replicas and Sentinels that log in as another user keep their password.
    """
    servers, sentinels = [n for n, _ in checkup.servers], [n for n, _ in checkup.sentinels]
    if any(v.engine.version.major < 6 for _, v in checkup.servers):
        return (
            "change all at once: requirepass and masterauth on every server, auth-pass on the "
            "Sentinels, and the applications",
        )
    client = loop_cli(checkup, servers)
    with_aclfile = [n for n in servers if n.setting("aclfile")]
    rest = [n for n in servers if n not in with_aclfile]
    lines: list[str] = [Command("NEW=$(openssl rand -hex 16); echo $NEW")]
    if not is_open:
        lines += shell_loop(servers, f'{client} ACL SETUSER default ">$NEW"')
    default = [
        n for n in servers if (n.setting("masteruser") or n.setting("primaryuser") or "default") == "default"
    ]
    lines += shell_loop(
        default, f"{client} CONFIG SET masteruser default; {client} CONFIG SET masterauth $NEW"
    )
    lines += [*shell_loop(with_aclfile, f"{client} ACL SAVE"), *shell_loop(rest, f"{client} CONFIG REWRITE")]
    if all("default" in n.details.sentinel_users for n in servers if n.details.sentinel_users):
        sentinel = loop_cli(checkup, sentinels)
        for name in dict.fromkeys(e.name for _, v in checkup.sentinels for e in v.monitored):
            prefix = f"{sentinel} SENTINEL SET {shlex.quote(name)}"
            lines += shell_loop(sentinels, f"{prefix} auth-user default; {prefix} auth-pass $NEW")
    lines.append(
        "give the applications this password, with the user name default. When all applications use it:"
    )
    # use a single connection: the next one would need the new password
    last = "ACL SETUSER default resetpass >%s\\n"
    lines += shell_loop(with_aclfile, f"printf '{last}ACL SAVE\\n' $NEW | {client}")
    lines += shell_loop(rest, f"printf 'CONFIG SET requirepass %s\\nCONFIG REWRITE\\n' $NEW | {client}")
    return tuple(lines)


def loop_cli(checkup: Checkup, nodes: Sequence[Node]) -> str:
    """Returns a redis-cli command for ``shell_loop``, with ``$n`` as the node's address."""
    encrypted = next((options for n in nodes if (options := tls_options(checkup, n))), ())
    user = next((option for n in nodes if (option := user_option(checkup, n))), ())
    return f"{shlex.join(('redis-cli', *encrypted[1:], *user))} -u {'rediss' if encrypted else 'redis'}://$n"


def shell_loop(nodes: Sequence[Node], body: str) -> tuple[Command, ...]:
    """Returns a shell loop that runs ``body`` with ``$n`` set to each node's address."""
    addresses = " ".join(shlex.quote(str(n.address)) for n in nodes)
    return (Command(f"for n in {addresses}; do {body}; done"),) if nodes else ()

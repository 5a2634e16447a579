"""Builds the shell commands that fixes print: ``redis-cli``, ``redkeep cli``, ``ssh`` and loops over nodes."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence

from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.finding import Command
from redkeep.model.topology import NodeView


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


RESTART_ORDER = "restart the servers: replicas first, and a primary only after a failover"


def save_role(checkup: Checkup, node: Node) -> tuple[Command, ...]:
    """Makes a REPLICAOF last over a restart, if the server has a configuration file."""
    return (
        (cli(checkup, node, "CONFIG", "REWRITE"),)
        if node.live_view and node.live_view.info.get("config_file")
        else ()
    )


def loop_cli(checkup: Checkup, nodes: Sequence[Node]) -> str:
    """Returns a redis-cli command for ``shell_loop``, with ``$n`` as the node's address."""
    encrypted = next((options for n in nodes if (options := tls_options(checkup, n))), ())
    user = next((option for n in nodes if (option := user_option(checkup, n))), ())
    return f"{shlex.join(('redis-cli', *encrypted[1:], *user))} -u {'rediss' if encrypted else 'redis'}://$n"


def shell_loop(nodes: Sequence[Node], body: str) -> tuple[Command, ...]:
    """Returns a shell loop that runs ``body`` with ``$n`` set to each node's address."""
    addresses = " ".join(shlex.quote(str(n.address)) for n in nodes)
    return (Command(f"for n in {addresses}; do {body}; done"),) if nodes else ()

"""``redkeep init``: writes a deployment file, with comments, from the user's answers."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import field
from ipaddress import ip_address
from pathlib import Path

from redkeep.errors import RefusedError, SpecError, UsageError
from redkeep.messages import joined, tr
from redkeep.messages.language import ENGLISH, language
from redkeep.messages.recognition import recognized
from redkeep.messages.translation import translated
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.endpoint import EndpointSpec
from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.problems import BadValue
from redkeep.model.deploymentfile.sections import validate_network
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.network.privateranges import is_private, is_public
from redkeep.model.typed.text import plain
from redkeep.model.values import Value
from redkeep.state import newfile, oldcontainer
from redkeep.state.localstate import LocalState
from redkeep.state.secrets import entered

_HOST_KEYS = ("private", "public", "dns", "zone", "network", "fingerprint", "witness")
#: Text that needs no quotes in a YAML flow mapping: a word or path, an IPv4 address, or a number with a unit.
_PLAIN = re.compile(r"[A-Za-z][A-Za-z0-9_./@-]*|[0-9]+(\.[0-9]+){3}|[0-9]+(\.[0-9]+)?[A-Za-z]+", re.ASCII)
#: The first port of a Cluster on one host, as in most tutorials.
_ONE_HOST_CLUSTER_PORT = 7001
_ENDPOINT_PORT = 6400
#: Where backups go on a host of the deployment.
STORE_FOLDER = "/var/backups/redkeep"
#: The number of ports that are left for the nodes of a host, from its first port on.
_NODE_PORTS = 20
_YAML_KEYWORDS = ("true", "false", "null", "yes", "no", "on", "off")


class Answers(Value):
    """The user's answers. Each item of ``hosts`` is a host entry of the deployment file. ``None`` selects the default."""

    mode: str
    hosts: tuple[dict[str, str], ...]
    name: str = "main"
    flavor: str | None = None
    source: str | None = None
    path: str | None = None
    clients: str = "private"
    maxmemory: str | None = None
    allow_from: tuple[str, ...] = ()
    port: int | None = None
    accept_risk: bool = False
    endpoint: EndpointSpec | None = None
    #: the value of ``backup.to``
    store: str = ""
    #: Secret URLs. The file has only the names of their variables.
    recipient: str = field(default="", repr=False)
    heartbeat: str = field(default="", repr=False)
    #: the keys of ``updates``
    window: str = ""
    reboot: bool = False
    outage: bool = False

    def variable(self, suffix: str) -> str:
        # An invalid name gets its own error, and no second one for this variable.
        return f"{re.sub(r'^\d|[^A-Z0-9]', '_', self.name.upper())}_{suffix}"


def lacks_hosts(mode: str, hosts: Sequence[dict[str, str]]) -> bool:
    """Whether a deployment in this mode needs ``accept_risk: [one-host]`` on these hosts."""
    return mode in ("sentinel", "cluster") and len(hosts) < 3 and all(h["ssh"] != "local" for h in hosts)


def data_hosts(hosts: Sequence[dict[str, str]]) -> list[dict[str, str]]:
    return [host for host in hosts if "witness" not in host]


def store_on(host: dict[str, str], hosts: Sequence[dict[str, str]]) -> str:
    """Returns ``backup.to`` for a folder on one of the hosts."""
    return STORE_FOLDER if len(hosts) == 1 else f"sftp:{host['name']}:{STORE_FOLDER}"


def endpoint_on_all(hosts: Sequence[dict[str, str]], first_port: int | None = None) -> EndpointSpec:
    """Returns an endpoint for the programs and containers of these hosts, on a port that no node takes."""
    is_taken = first_port is not None and 0 <= _ENDPOINT_PORT - first_port < _NODE_PORTS
    port = _ENDPOINT_PORT + (100 if is_taken else 0)
    return EndpointSpec.model_validate(
        {"port": port, "containers": True, "hosts": [h["name"] for h in data_hosts(hosts)]}
    )


def clients_at(networks: tuple[str, ...]) -> str:
    """Returns the value of ``clients`` for applications at these addresses."""
    outside = any(is_public(n.partition("/")[0]) or n.endswith("/0") for n in networks)
    return "public" if outside else "private"


def parse_networks(texts: Iterable[str]) -> tuple[str, ...]:
    """Parses addresses and ranges that are separated by commas or spaces. Raises ``UsageError``."""
    words = [word for text in texts for word in re.split(r"[\s,;\u3001]+", plain(text)) if word]
    try:
        return tuple(dict.fromkeys(map(validate_network, words)))
    except BadValue as error:
        raise UsageError(error.what, where="redkeep init: allow_from", next=error.next) from None


def parse_host(text: str, index: int) -> dict[str, str]:
    """Parses a value of ``--host``, which has the form ``[NAME=]SSH[,key=value]...``.

    ``index`` is the position of the host, starting at 1. Without a name, the first host is h1, the second h2, and so on.
    """
    first, *rest = text.split(",")
    name, equals, ssh = first.partition("=")
    if not equals:
        name, ssh = ("local" if first == "local" else f"h{index}"), first
    host = {"name": name, "ssh": ssh}
    for part in rest:
        key, _, value = part.partition("=")
        if key == "witness" and value.lower() in ("", "true", "yes", "false", "no"):
            host |= {} if value.lower() in ("false", "no") else {key: "true"}
            continue
        if key not in _HOST_KEYS or not value or key == "witness":
            hint = tr(
                "write NAME=user@address, then any of {options}, separated by commas",
                options=", ".join(f"{k}={'true' if k == 'witness' else '...'}" for k in _HOST_KEYS),
            )
            raise UsageError(
                tr("not a valid host option: {part}", part=part), where=f"--host {text}", next=hint
            )
        host[key] = value
    return host


def render(answers: Answers) -> str:
    """Returns the text of the deployment file. Raises ``UsageError`` if the answers are invalid."""
    if (
        answers.mode == "sentinel"
        and len(data_hosts(answers.hosts)) == len(answers.hosts) == 2
        and not answers.accept_risk
    ):
        what = tr("too few hosts: with two, no majority is left to vote when one is lost")
        hint = tr(
            "for automatic failover, add a tiny third server (256 MB) that only votes: --host USER@ADDRESS,witness=true. "
            "For a replica that you promote yourself, give --mode standalone. To run several nodes on one host, "
            "add --accept-risk"
        )
        raise UsageError(what, where="redkeep init: hosts", next=hint)
    hosts = tuple(
        {**host, "public": address} if (address := public_address(host)) else host for host in answers.hosts
    )
    engine_keys = {"flavor": answers.flavor, "source": answers.source, "path": answers.path}
    given = {key: value for key, value in engine_keys.items() if value}
    engine = f"engine: {_flow_mapping(given)}\n" if given else ""
    port = answers.port
    if port is None and answers.mode == "cluster" and len(hosts) == 1 and lacks_hosts(answers.mode, hosts):
        port = _ONE_HOST_CLUSTER_PORT
    more = [] if port is None else [f"port: {port}"]
    if answers.mode == "standalone" and len(hosts) > 1:
        replicas = f"{min(len(hosts) - 1, 2):<18}"
        more += [tr("replicas: {count}# if the primary is lost: redkeep promote", count=replicas)]
    if answers.allow_from:
        more += [tr("allow_from:                 # the applications; all others are blocked")]
        more += [f"  - {scalar(network)}" for network in answers.allow_from]
    if answers.accept_risk:
        more += [tr("accept_risk: [one-host]     # remove it when there are three hosts")]
    limit = f"maxmemory: {scalar(answers.maxmemory)}\n" if answers.maxmemory else ""
    sections = [*endpoint_lines(answers.endpoint), *_backup_and_alert_lines(answers)]
    text = str.format(  # not Message.format: the YAML parser takes only a plain string
        translated(_TEMPLATE),
        more="".join(f"{translated(line)}\n" for line in more),
        allow_from=""
        if answers.allow_from
        else translated(_ALLOW_FROM_EXAMPLES[answers.clients == "public"]),
        name=scalar(answers.name),
        mode=scalar(answers.mode),
        engine=engine,
        maxmemory=translated(_AUTO_LIMIT) if answers.maxmemory == "auto" else limit,
        limit_example="" if limit else translated(_LIMIT_EXAMPLE),
        clients=scalar(answers.clients),
        hosts="\n".join([host_lines(hosts), *map(translated, sections)]),
    )
    text += "".join(f"{translated(line)}\n" for line in _examples_for_hosts(answers))
    try:
        load(text, "redkeep.yaml")
    except SpecError as error:  # drop line numbers: the file does not exist yet
        key = error.where.partition(": ")[2]
        hint = error.next.replace("write accept_risk: [one-host]", "add --accept-risk")
        problems = re.split(r"^also redkeep\.yaml:\d+: ", hint, flags=re.MULTILINE)
        hint = joined(tr("also "), map(recognized, problems))
        where = f"redkeep init: {key}" if key else "redkeep init"
        raise UsageError(error.what, where=where, next=hint) from None
    return text


def _examples_for_hosts(answers: Answers) -> list[str]:
    if answers.hosts[0]["ssh"] == "local":
        return []
    lines = []
    if answers.recipient and not answers.window:  # a window needs alerts
        lines += [tr("# updates:                  # the hosts install fixes, one at a time")]
        lines += ['#   window: "Sun 03:00-05:00 +08:00"']
    if answers.mode != "cluster" and not answers.endpoint and all("name" in host for host in answers.hosts):
        lines += [tr("# endpoint:                 # one address for the containers of these hosts")]
        lines += [f"#   port: {_ENDPOINT_PORT}", "#   containers: true", "#   hosts:"]
        lines += [f"#     - {scalar(host['name'])}" for host in data_hosts(answers.hosts)]
    return lines


def endpoint_lines(endpoint: EndpointSpec | None) -> list[str]:
    """Returns the section ``endpoint``, after an empty line."""
    if endpoint is None:
        return []
    lines = ["", tr("endpoint:                   # one address for the applications on these hosts")]
    lines += [
        f"  port: {endpoint.port}",
        *(["  containers: true"] if endpoint.containers else []),
        "  hosts:",
    ]
    entries = (
        _flow_mapping({"name": h.name, "ssh": h.ssh}) if h.ssh else scalar(h.name) for h in endpoint.hosts
    )
    return lines + [f"    - {entry}" for entry in entries]


def _backup_and_alert_lines(answers: Answers) -> list[str]:
    lines = []
    if answers.store:
        lines += ["", "backup:", f"  to: {scalar(answers.store)}"]
        lines += [tr("  every: 1h                 # a snapshot; new writes are stored every minute")]
        if answers.store.startswith("s3:"):
            lines += ["  environment: [AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]"]
    if answers.recipient or answers.heartbeat:
        lines += ["", "alerts:"]
        if answers.recipient:
            lines += [f"  to: [{{env: {answers.variable('ALERTS')}}}]"]
        if answers.heartbeat:
            lines += [f"  heartbeat: {{env: {answers.variable('HEARTBEAT')}}}"]
        lines += ["  from: hosts"]
        if language() != ENGLISH:
            lines += ["  language: zh"]
    if answers.window:
        lines += ["", tr("updates:                    # the hosts install fixes, one at a time")]
        lines += [f"  window: {scalar(answers.window)}"]
        reboot, outage = (f"{str(value).lower():<5}" for value in (answers.reboot, answers.outage))
        lines += [
            tr("  reboot: {value}             # whether they reboot if the system asks for it", value=reboot)
        ]
        if answers.outage or needs_outage(answers):
            lines += [
                tr(
                    "  outage: {value}             # whether writes may pause for lack of a failover",
                    value=outage,
                )
            ]
    return lines


def needs_outage(answers: Answers) -> bool:
    """Whether the window would leave work to the owner without ``updates.outage`` (``hostfiles/window.py``).

    Of two hosts, one has most of the Sentinels.
    """
    enough_hosts = 3 if answers.mode == "sentinel" else 2
    return answers.mode == "standalone" or (answers.reboot and len(answers.hosts) < enough_hosts)


def drafted_urls(file: Path) -> tuple[dict[str, str], Path]:
    """Returns the URLs that were typed in an interrupted ``init``, and where they are saved."""
    draft = entered.draft_of(file)
    return entered.load(draft), entered.path(draft)


def save_draft(file: Path, urls: dict[str, str]) -> None:
    entered.save(entered.draft_of(file), urls)


def keep_for_apply(answers: Answers, file: Path) -> None:
    """Keeps the entered URLs, and that the file is new."""
    if answers.hosts[0]["ssh"] != "local":
        newfile.mark(LocalState(file, answers.name))
    oldcontainer.forget(LocalState(file, answers.name))
    urls = {"ALERTS": answers.recipient, "HEARTBEAT": answers.heartbeat}
    if values := {answers.variable(suffix): url for suffix, url in urls.items() if url}:
        entered.save(LocalState(file, answers.name), values)
    entered.forget_draft(file)


def next_migration(spec: Spec, file: Path) -> Run | None:
    """Returns the command that follows ``apply`` if the file was written for a container."""
    origin = oldcontainer.load(LocalState(file, spec.name))
    return Run("migrate", origin.source, *["--reveal"] * origin.reveals) if origin else None


def require_new(file: Path) -> None:
    if file.exists():
        raise _exists(file)


def _exists(file: Path) -> RefusedError:
    hint = tr("choose another file name, or overwrite it with --force")
    return RefusedError(tr("{file} already exists", file=file.name), where=str(file), next=hint)


def write(text: str, file: Path, *, force: bool = False) -> Spec:
    """Writes the deployment file. Overwrites an existing file only with ``force``."""
    spec = load(text, str(file))
    try:
        with file.open("w" if force else "x", encoding="utf-8") as stream:
            stream.write(text)
    except FileExistsError:
        raise _exists(file) from None
    except OSError as error:
        hint = tr("choose a file in a folder that you can write to")
        raise UsageError(
            tr("cannot write {file}: {reason}", file=file, reason=error.strerror), where=str(file), next=hint
        ) from None
    return spec


def public_address(host: dict[str, str]) -> str:
    """Returns the host's public address, or an empty string if it is unknown.

    That is the value of the key ``public``. Without this key, it is the SSH address, if that is a public IP address.
    """
    if "public" in host:
        return host["public"]
    address = host["ssh"].rpartition("@")[2]
    # matches "[IPv6]", "[IPv6]:port" and "host:port"
    if with_port := re.fullmatch(r"\[([^]]+)\](?::\d+)?|([^:]+):\d+", address):
        address = with_port[1] or with_port[2]
    try:
        ip = str(ip_address(address))
    except ValueError:
        return ""
    return "" if is_private(ip) else ip


def host_lines(hosts: tuple[dict[str, str], ...]) -> str:
    """Returns the ``hosts`` section. A host that needs more than 80 columns gets one line per key."""
    if list(hosts) == [{"name": "local", "ssh": "local"}]:
        return "hosts: [local]"
    lines = ["hosts:"]
    for host in hosts:
        line = f"  - {_flow_mapping(host)}"
        if len(line) > 80:
            line = "  - " + "\n    ".join(_entries(host))
        lines.append(line)
    return "\n".join(lines)


def _flow_mapping(mapping: dict[str, str]) -> str:
    return "{" + ", ".join(_entries(mapping)) + "}"


def _entries(mapping: dict[str, str]) -> list[str]:
    return [f"{key}: {value if key == 'witness' else scalar(value)}" for key, value in mapping.items()]


def scalar(value: str) -> str:
    """Returns the value as YAML, quoted only if necessary."""
    is_plain = _PLAIN.fullmatch(value) and value.lower() not in _YAML_KEYWORDS
    return value if is_plain else json.dumps(value, ensure_ascii=False)


def one_line(text: str) -> str:
    """Makes untrusted text from a server or disk safe for a one-line comment."""
    return "".join(c if c.isprintable() else "?" for c in text)[:300]


_TEMPLATE = tr("""\
# redkeep plan shows what would change. redkeep apply makes the changes; run it
# again after each edit of this file.

name: {name}
mode: {mode:<22}# standalone | sentinel | cluster
clients: {clients:<19}# private: inside the hosts' network | public
{engine}{maxmemory}{more}
# If you give each host its cloud's availability zone (zone:), copies of the
# data are placed in different ones.
{hosts}

# Common options. All keys: redkeep schema
{limit_example}\
# eviction: allkeys-lru     # delete old keys if memory is full; default: never
{allow_from}""")
#: by whether clients get public addresses
_ALLOW_FROM_EXAMPLES = {
    False: tr("# allow_from: [10.0.0.0/8]  # private addresses that may connect; default: any\n"),
    True: tr("# allow_from: [203.0.113.7] # public addresses that may connect; default: any\n"),
}
_LIMIT_EXAMPLE = tr("# maxmemory: 2GiB           # data limit of each server; default: no limit\n")
_AUTO_LIMIT = tr("maxmemory: auto             # what the hosts can hold and back up; or 2GiB\n")

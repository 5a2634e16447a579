"""Describes the watched deployment: its name, its alert settings, and how to reach its servers.

``redkeep watch`` runs for months and should need little memory. So it leaves rare work that needs much memory to
subprocesses: reading the deployment file, observing all nodes, ``redkeep check`` and ``redkeep log``. Above all, it
must not import pydantic (13 MB).
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from redkeep.errors import HostUnreachable, RedkeepError, RefusedError
from redkeep.messages import Message, tr
from redkeep.messages.language import CHINESE, WITH_TRANSLATIONS
from redkeep.model.advice import Run
from redkeep.model.topology import HostFacts
from redkeep.model.typed.targets import Access, Target
from redkeep.model.values import Value
from redkeep.sending.alertsettings import Alerts

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.model.events import Approve

#: Commands that continue after an interruption. While they run, the hosts record them in unfinished.json.
RESUMABLE_COMMANDS = ("apply", "restart", "reshard", "restore", "switchover")
#: A file in the local state. It is a cache, which only the same version of Redkeep reads.
_LAST_DESCRIPTION = "watched.json"


class WatchedDeployment(Value):
    """A managed deployment (created by Redkeep; has a ``description``) or an external one (has ``targets``)."""

    name: str
    file: Path
    alerts: Alerts = Alerts()
    #: the command-line arguments that select this deployment
    arguments: Sequence[str] = ()
    targets: tuple[Target, ...] = ()
    access: Access = field(default_factory=Access)
    #: the result of ``describe``
    description: Mapping[str, Any] = field(default_factory=dict, repr=False)
    #: a digest that changes whenever a command changes the deployment, read just before the description was made;
    #: empty if unknown (``Changes.version`` in ``probes/connections.py``)
    version: str = ""

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that other commands need in addition to ``arguments``."""
        return {"REDKEEP_PASSWORD": self.access.password} if self.targets else {}

    @property
    def check_command(self) -> str:
        """The ``redkeep check`` command that alerts suggest for an external deployment. Empty for a managed one."""
        return Run("check", *self.arguments) if self.targets else ""


def managed(file: Path, description: Mapping[str, Any], version: str = "") -> WatchedDeployment:
    """Builds a managed deployment from a result of ``describe``."""
    return WatchedDeployment(
        description["name"],
        file,
        Alerts(**description["alerts"]),
        arguments=("-f", str(file.resolve())),
        description=description,
        version=version,
    )


async def read_managed(file: Path, version: str = "") -> WatchedDeployment | None:
    """Runs ``describe`` in a subprocess. Returns ``None`` if Redkeep did not create the deployment."""
    description = await run_redkeep("watch", "--describe", "-f", str(file), interactive=not version)
    if problem := description.get("unreachable"):
        if version:
            raise RedkeepError(**problem)
        version = "unknown"  # so the deployment is read again as soon as a host answers
    return managed(file, description, version) if description else None


async def describe_or_recall(spec: Spec, file: Path, approve: Approve) -> dict[str, Any]:
    """Like ``describe``. If no host answers, returns the last description, with the error as ``unreachable``.

    A watch that starts during an outage, for example after the same power cut, must still report it.
    """
    from redkeep import __version__
    from redkeep.state.localstate import LocalState

    state = LocalState(file, spec.name)
    try:
        description = await describe(spec, file, approve)
    except HostUnreachable as error:
        with suppress(OSError, ValueError, KeyError, TypeError):
            last = json.loads(state.read(_LAST_DESCRIPTION) or b"")[__version__]
            problem = {"what": error.what, "where": error.where, "next": error.next}
            return {**last, "alerts": Alerts.of(spec).as_json(), "unreachable": problem}
        raise
    if description:
        with suppress(OSError, RedkeepError):  # a full disk must not stop the alerts
            state.write(_LAST_DESCRIPTION, json.dumps({__version__: description}).encode())
    return description


async def describe(spec: Spec, file: Path, approve: Approve) -> dict[str, Any]:
    """Returns how to reach the servers as the Redis user ``watch``. Empty if Redkeep did not create them.

    Raises ``RedkeepError`` if a login needs the operator, because the watch and its subprocesses cannot ask.
    """
    from redkeep.planning.hostfiles.alerts import work_folder
    from redkeep.planning.identity import check_owner, require_applied
    from redkeep.run.health.applied import as_applied
    from redkeep.run.observing import current_state
    from redkeep.run.opening import open_deployment
    from redkeep.watch.unattended import without_typing

    if spec.adopted:
        return {}
    async with AsyncExitStack() as stack:
        with without_typing() as failures:
            opening = open_deployment(spec, file, save_state=False, as_running=True, approve=approve)
            deployment = await stack.enter_async_context(opening)
            state = await current_state(deployment)  # sudo fails only when a command needs it
            failures += [*deployment.fleet.failed.values(), *deployment.fleet.fact_errors.values()]
        check_owner(state.desired, state.observed, state.identity)
        if not deployment.edit.touches("hosts."):  # the watch connects only to the hosts in the file
            deployment, state = await as_applied(deployment, state)
    require_applied(state.observed, "redkeep watch")
    facts = {name: host for name, host in state.observed.hosts.items() if isinstance(host, HostFacts)}
    if len(facts) == len(state.observed.hosts) and not any(host.started_folders for host in facts.values()):
        raise RefusedError(tr("no server has been started yet"), where=str(file), next=Run("apply"))
    shards: dict[int, dict[str, tuple[str, int]]] = {}
    for node in state.desired.servers:
        shards.setdefault(node.shard, {})[node.name] = node.host, node.port
    return {
        "name": spec.name,
        "alerts": Alerts.of(spec).as_json(),
        "mode": deployment.spec.mode,
        "engine": str(state.expected_engine),
        "hosts": {host.name: (host.ssh, host.fingerprint) for host in spec.hosts},
        "layout": deployment.layout.as_json(),
        "alerts_folder": work_folder(deployment.layout, systemd=deployment.systemd)
        if deployment.spec.hosts_alert
        else "",
        "shards": [shards[number] for number in sorted(shards)],
        "sentinels": [node.host for node in state.desired.sentinels],
        "endpoint": bool(deployment.spec.endpoint),
        "password": deployment.secrets.watch,
        "ca": (deployment.local_state.read("pki/ca.crt") or b"").decode() if state.tls.on else "",
        "certificates": {name: facts[name].certificates for name in deployment.fleet.host_tls},
        # The unfinished command that most hosts have recorded. A host that was down might have a stale record.
        "unfinished": next(
            (name for name in RESUMABLE_COMMANDS if name in deployment.unfinished.requests), ""
        ),
    }


async def run_redkeep(
    *arguments: str, environment: Mapping[str, str] | None = None, interactive: bool = False
) -> dict[str, Any]:
    """Runs a Redkeep command in a subprocess, and returns its JSON. Raises its error as ``RedkeepError``.

    If ``interactive`` is true, the command may ask the user about SSH host keys.
    """
    terminal = None if interactive else asyncio.subprocess.DEVNULL
    # Only the process that composes a sentence can translate it reliably. In Chinese, it remembers the parts.
    marks = {} if interactive else {WITH_TRANSLATIONS: "1", "REDKEEP_LANG": CHINESE, "LC_ALL": "C.UTF-8"}
    process = None
    try:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", "redkeep", *arguments, "--json"),
            env={**os.environ, **(environment or {}), **marks},
            stdin=terminal,
            stdout=asyncio.subprocess.PIPE,
            stderr=terminal,
        )
        document: dict[str, Any] = json.loads((await process.communicate())[0])
    except (OSError, ValueError) as failure:
        raise RedkeepError(
            tr("redkeep {command} gave no result: {failure}", command=arguments[0], failure=failure),
            next=tr("check that this machine has free memory"),
        ) from failure
    finally:
        if process is not None and process.returncode is None:  # cancelled
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    if translations := document.pop("translations", None):
        document = _with_translations(document, translations)
    if "error" in document:
        error = RedkeepError(**{part: document["error"][part] for part in ("what", "where", "next")})
        error.exit_status = process.returncode or 1
        raise error
    return document


def with_chinese(text: str, translation: str) -> str:
    """Unlike ``with_translation``, this does not remember the text: the watch sees new ones for months."""
    message = Message(text)
    message.template, message.translation = text.strip(), translation
    return message


def _with_translations(value: Any, translations: Mapping[str, str]) -> Any:
    if isinstance(value, dict):
        return {key: _with_translations(item, translations) for key, item in value.items()}
    if isinstance(value, list):
        return [_with_translations(item, translations) for item in value]
    return (
        with_chinese(value, translations[value])
        if isinstance(value, str) and value in translations
        else value
    )

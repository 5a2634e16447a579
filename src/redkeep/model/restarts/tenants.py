"""Decides which services and containers a reboot must bring back, and whether it would."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any

from redkeep.messages import tr
from redkeep.model.restarts.bootorder import Unit, Units, is_packaged, parents
from redkeep.model.restarts.upkeep import STEADY_S, Tenant
from redkeep.model.values import Value

#: Not a property of systemd: a file that stands where the link of ``systemctl enable`` belongs.
COPY = "CopyInsteadOfLink"
#: Logins. A proxy is judged by its answers.
_LEFT_OUT = re.compile(
    r"(user|user-runtime-dir|(\w+-)?getty|autovt|sshd?)@.*|console-getty\..*|redkeep-.*-endpoint\..*"
)
#: Another program starts these containers, under changing names, or they are one-time jobs.
_MANAGED_LABELS = ("io.kubernetes.pod.name", "com.docker.swarm.task.id", "PODMAN_SYSTEMD_UNIT")
#: The policy on-failure does not cover a restart of the daemon (docs.docker.com, "Start containers automatically").
_RETURNING_POLICIES = ("always", "unless-stopped")
#: A start can be later than the reading of the clock. If it seems later by more seconds than this, it has another clock.
_READING_S = 60.0


class Clock(Value):
    """The host's seconds since its boot, and its Unix time."""

    uptime: float = 0.0
    now: float = 0.0

    def has_just_started(self, start: str) -> bool:
        """systemd gives microseconds since the boot, and a container a date."""
        with suppress(ValueError):
            age = (
                self.uptime - int(start) / 1e6
                if start.isdigit()
                else self.now - datetime.fromisoformat(start).timestamp()
            )
            return -_READING_S < age < STEADY_S
        return False


def _is_on_demand(name: str, unit: Unit, units: Units) -> bool:
    """A socket that no boot starts is no reason, unless a package has set it up like that."""
    triggers = unit.get("TriggeredBy", "").split()
    if "@" in name and name.partition("@")[0] + ".socket" in units.by_name:  # one for each connection
        return True
    sockets = [each for each in triggers if each.endswith(".socket")]
    has_socket = any(map(units.starts_at_boot, sockets)) or (bool(sockets) and is_packaged(unit))
    return has_socket or len(triggers) > len(sockets) or bool(unit.get("BusName"))


def _cure(name: str, unit: Unit) -> str:
    state = unit.get("UnitFileState", "")
    if state.startswith("masked"):
        return shlex.join(["systemctl", "unmask", name])
    if unit.get("LoadState") in ("bad-setting", "error"):
        return tr(
            "correct the unit file of {name} (see systemctl status {name}), and run systemctl daemon-reload",
            name=name,
        )
    if sockets := [each for each in unit.get("TriggeredBy", "").split() if each.endswith(".socket")]:
        return shlex.join(["systemctl", "enable", *sockets])
    if state in ("disabled", "linked", "generated", "enabled-runtime") and unit.get("LoadState") == "loaded":
        removal = [shlex.join(["rm", unit[COPY]])] if COPY in unit else []
        return " && ".join([*removal, shlex.join(["systemctl", "enable", name])])
    return tr("give {name} a unit file in /etc with WantedBy=multi-user.target, and enable it", name=name)


def services(units: Units, clock: Clock) -> Iterator[Tenant]:
    for name, unit in units.by_name.items():
        is_transient = unit.get("Transient") == "yes"
        # Without its file or its ExecStart, a running service looks like a static one, or like a job.
        is_loaded = unit.get("LoadState") == "loaded"
        is_job = is_loaded and (
            unit.get("Type") == "oneshot" or (is_transient and unit.get("Restart") == "no")
        )
        is_ours = is_transient and name.startswith("redkeep-")
        if not name.endswith(".service") or _LEFT_OUT.fullmatch(name) or is_job or is_ours:
            continue
        starts, on_demand = units.starts_at_boot(name), _is_on_demand(name, unit, units)
        # A unit without a section [Install] is started by a package's rules, by another unit, or else by hand.
        is_static = (
            unit.get("UnitFileState", "") in ("static", "indirect", "") and is_loaded and not is_transient
        )
        if not starts and (on_demand or (is_static and (is_packaged(unit) or parents(unit)))):
            continue
        cure = "" if starts else _cure(name, unit)
        state: Any = "down"
        if unit.get("SubState") in ("running", "reload"):
            state = "running"
        elif unit.get("ActiveState") == "activating" and not unit.get("SubState", "").startswith(
            "auto-restart"
        ):
            state = "starting"
        elif on_demand and (unit.get("ActiveState"), unit.get("Result")) == ("inactive", "success"):
            state = "idle"
        start = unit.get("ActiveEnterTimestampMonotonic", "")
        is_young = state == "running" and not on_demand and clock.has_just_started(start)
        yield Tenant("service", name, state, start, cure, is_young=is_young)


def containers(
    tool: str, engine: str, inspected: Iterable[Mapping[str, Any]], units: Units, clock: Clock
) -> Iterator[Tenant]:
    """``engine`` is the unit that starts containers at a boot. Docker's socket alone starts none."""
    for each in inspected:
        name, labels, now = each["name"].removeprefix("/"), each["labels"] or {}, each["state"]
        # A client waits for such a container: a login, a job, or a service that is judged itself.
        is_attached = each["removes"] and each["attached"]
        if (
            is_attached
            or labels.get("com.docker.compose.oneoff") == "True"
            or any(map(labels.get, _MANAGED_LABELS))
        ):
            continue
        folder = labels.get("com.docker.compose.project.working_dir", "")
        cure = (
            "" if _is_started_by_a_unit(name, folder, units) else _container_cure(tool, engine, each, units)
        )
        runs, start = now["Status"] == "running", str(now["StartedAt"])
        is_young = runs and clock.has_just_started(start)
        yield Tenant("container", name, "running" if runs else "down", start, cure, is_young=is_young)
        if health := (now.get("Health") or {}).get("Status"):
            state: Any = (
                {"healthy": "running", "starting": "starting"}.get(health, "down") if runs else "down"
            )
            yield Tenant("health", name, state, cure=cure)


def _is_started_by_a_unit(name: str, compose_folder: str, units: Units) -> bool:
    for unit_name, unit in units.by_name.items():
        command = unit.get("ExecStart", "")
        is_its_project = compose_folder and (
            f"{compose_folder}/" in command or unit.get("WorkingDirectory") == compose_folder
        )
        starts_it = re.search(rf"(--name[ =]| start( -\S+)* ){re.escape(name)}\s", command)
        if (starts_it or (is_its_project and " up " in command)) and units.starts_at_boot(unit_name):
            return True
    return False


def _container_cure(tool: str, engine: str, inspected: Mapping[str, Any], units: Units) -> str:
    name = inspected["name"].removeprefix("/")
    if inspected["policy"] in _RETURNING_POLICIES:
        return "" if units.starts_at_boot(engine) else shlex.join(["systemctl", "enable", engine])
    if service := (inspected["labels"] or {}).get("com.docker.compose.service"):
        return tr(
            "add `restart: unless-stopped` to the service {service} in its Compose file, and run docker compose "
            "up -d (or docker-compose up -d)",
            service=service,
        )
    if inspected["removes"] or tool != "docker":
        return tr("start {name} again with --restart always, and without --rm", name=name)
    return shlex.join([tool, "update", "--restart", "unless-stopped", name])

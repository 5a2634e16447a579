"""Runs and parses ``hostscripts/facts/upkeep.sh``, and keeps the note of what ran before a reboot."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, get_args

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.shell import sections, split_at_marks, systemd_units
from redkeep.hostscripts import invocation, script
from redkeep.messages import tr
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.restarts import tenants
from redkeep.model.restarts.bootorder import Units
from redkeep.model.restarts.upkeep import Tenant, TenantKind, Upkeep
from redkeep.model.state.formats import MALFORMED

#: The first line of the note. Then come the ID of the boot, and a line KIND NAME for each tenant.
_FORMAT = "format 1"
#: The start of a further line, with the name of a tenant that no longer existed after the boot.
_GONE = "gone "


async def read_upkeep(host: Host, deployment: str, *, flavor: str, note: str, proxies: str) -> Upkeep:
    """``flavor`` is empty unless the server comes from a package. Without the path ``note``, tenants are left out.

    ``proxies`` is the folder with the folders of all proxies. Raises ``HostError``.
    """
    own_units = [f"{flavor}{end}.service" for end in ("-server", "", "-sentinel")]
    command = invocation(
        "facts/upkeep",
        PROGRAM=flavor and f"/usr/bin/{flavor}-server",
        OWN_UNITS=own_units if flavor else (),
        TENANTS=bool(note),
        NOTE=note,
        PROXIES=proxies,
    )
    output = (await host.run(command, check=False)).stdout
    if not output.endswith("@end\n"):
        raise HostError(tr("the services of {host} could not be read", host=host.name), where=host.name)
    return replace(parse_upkeep(output, deployment), note=note)


def parse_upkeep(output: str, deployment: str) -> Upkeep:
    parts = sections(output, script("facts/upkeep"))
    by_name = {unit["Id"]: unit for unit in systemd_units(parts["units"]) if "Id" in unit}
    _add_disk(by_name, parts)
    units = Units(by_name, "".join(parts["default"][:1]))
    clock = tenants.Clock(*map(float, "".join(parts["clock"][:1]).split()))
    found, doubt = [*tenants.services(units, clock), *_proxies(parts["proxies"])], ""
    if parts["units"] and not any(unit.get("SubState") == "running" for unit in by_name.values()):
        doubt = tr("{program} does not answer", program="systemctl")
    for title, lines in split_at_marks("\n".join(parts["containers"]), "engine "):
        tool, engine = title.split()
        try:
            found += {
                each.key: each
                for each in tenants.containers(tool, engine, map(json.loads, lines), units, clock)
            }.values()
        except MALFORMED:  # also the line "unknown"
            doubt = tr("{program} does not answer", program=tool)
    names = (timer.removeprefix("redkeep-").removesuffix("-keep.timer") for timer in parts["deployments"])
    boot_id = "".join(parts["boot"][:1])
    return Upkeep(
        deployment,
        bool(parts["installing"]),
        "".join(parts["package"][:1]),
        "hold" in parts["wanted"],
        "".join(parts["ownserver"][:1]),
        "shutdown" in "".join(parts["inhibited"]),
        tuple(sorted({*names} - {deployment})),
        tuple(found),
        doubt,
        boot_id,
        tuple(_awaited(parts["note"], boot_id)),
        frozenset(line.removeprefix(_GONE) for line in parts["note"] if line.startswith(_GONE)),
    )


def _add_disk(units: dict[str, dict[str, str]], parts: Mapping[str, Sequence[str]]) -> None:
    """A boot reads the disk, which systemd has not done since its last reload, also after ``enable --no-reload``."""
    for unit in units.values():
        # The file of a transient unit goes when its job ends.
        if unit.get("FragmentPath") in parts["deleted"] and unit.get("Transient") != "yes":
            unit["LoadState"] = "not-found"
    for path in parts["copies"]:
        if (name := path.rpartition("/")[2]) in units:
            units[name][tenants.COPY] = path
    for link in parts["links"]:
        folder, _, name = link.partition("/")
        parent = folder.rpartition(".")[0]
        if name in units and parent in units:
            units[name]["WantedBy"] = f"{units[name].get('WantedBy', '')} {parent}"


def _proxies(lines: Sequence[str]) -> Iterator[Tenant]:
    states: Mapping[str, Any] = {"": "running", "no-primary": "starting"}
    for name, *fault in filter(None, map(str.split, lines)):
        yield Tenant("proxy", name, states.get("".join(fault[:1]), "down"), fault=tuple(fault))


def _awaited(note: Sequence[str], boot_id: str) -> Iterator[Tenant]:
    """The note of a reboot that has not taken place says nothing."""
    for line in note[2:] if note[:1] == [_FORMAT] and note[1:2] != [boot_id] else ():
        kind: Any
        kind, _, name = line.partition(" ")
        if kind in get_args(TenantKind):
            yield Tenant(kind, name)


async def write_note(host: Host, path: str, upkeep: Upkeep) -> None:
    """What has not returned from an earlier reboot is still awaited."""
    keys = dict.fromkeys(each.key for each in (*upkeep.to_note, *upkeep.wanted_back))
    text = "\n".join([_FORMAT, upkeep.boot_id, *map(" ".join, keys), ""])
    await host.write([RemoteFile(path, text.encode(), 0o600)])


async def note_gone(host: Host, path: str, upkeep: Upkeep) -> None:
    """Later, they would look as if the owner had removed them."""
    wanted = {each.key for each in upkeep.tenants if not each.cure}
    if lines := [_GONE + each.name for each in upkeep.missing if each.key not in wanted and not upkeep.doubt]:
        text = (await host.read(path) or b"") + "\n".join([*lines, ""]).encode()
        await host.write([RemoteFile(path, text, 0o600)])


async def delete_note(host: Host, path: str) -> None:
    await host.run(shlex.join(["rm", "-f", path]))

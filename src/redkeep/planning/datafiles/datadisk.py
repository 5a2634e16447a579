"""``data_dir``: where each server's data belongs, and what makes a data disk unusable.

A server's ``PORT/data`` is then a link to ``DATA_DIR/NAME/PORT/data`` (``hostscripts/lib/datadisk.sh``), so every path
that names the data folder stays valid. Sentinels stay on the system disk: they must vote when a data disk is missing.
"""

from __future__ import annotations

import re
import shlex
import stat
from collections.abc import Iterator

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.datafiles.datadisk import DataDir, DataPlace
from redkeep.model.finding import Finding
from redkeep.model.health import Advice
from redkeep.model.topology import HostFacts, Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.hostfiles.layout import ROOT_BASE


def _place(node: DesiredNode, observed: Observed) -> DataPlace | None:
    facts = observed.facts.get(node.host)
    return facts.data_places.get(node.paths.name) if facts else None


def data_folders(facts: HostFacts) -> tuple[str, ...]:
    """Returns the folders that the host's servers need: ``data_dir``, and those that links lead to until they move."""
    folders = {re.sub(r"/\d+/data$", "", place.path) for place in facts.data_places.values()}
    folders |= {facts.data_dir.root} if facts.data_dir else set()
    # Other characters would need quoting in a unit.
    return tuple(
        sorted(f for f in folders if re.fullmatch(r"[\w./+@-]+", f) and not f.startswith(f"{ROOT_BASE}/"))
    )


def resolved_data_folder(node: DesiredNode, observed: Observed) -> str:
    place = _place(node, observed)
    return place.path if place else node.paths.data


def move_target(node: DesiredNode, observed: Observed) -> str:
    """Returns the folder to which the server's data must move, or an empty string if it stays."""
    place = _place(node, observed)
    if place is None:
        return ""
    if data_dir := observed.facts[node.host].data_dir:
        return "" if place.path == data_dir.data_of(node.number) else data_dir.data_of(node.number)
    return node.paths.data if place.disk else ""  # a link that was made by hand stays


def move_reason(node: DesiredNode, observed: Observed) -> str:
    target, place = move_target(node, observed), _place(node, observed)
    return (
        tr("its data moves from {path} to {target}", path=place.path, target=target)
        if target and place
        else ""
    )


def missing_disk(node: DesiredNode, observed: Observed) -> str:
    """Returns the mount point of the server's data disk if that disk is not mounted."""
    place = _place(node, observed)
    return place.disk if place and not place.mounted else ""


def missing_disk_problem(node: DesiredNode, disk: str) -> tuple[str, Advice]:
    action = tr("On {host}: mount {disk}. Then", host=node.host, disk=shlex.quote(disk))
    return tr("its data disk is not mounted at {disk}", disk=disk), Advice(action, Run("apply"))


def check_data_disks(desired: Desired, observed: Observed) -> None:
    """Raises ``RefusedError`` if a server's data would be put on the wrong disk, or over other data."""
    for node in desired.servers:
        facts = observed.facts.get(node.host)
        if facts is None:
            continue
        if disk := missing_disk(node, observed):
            forget = f"rm {node.paths.data} {node.paths.folder}/disk"
            raise RefusedError(
                tr("the data disk of {node} is not mounted", node=node.name),
                where=f"{node.host}: {disk}",
                next=tr(
                    "on that host: mount {disk}. Then run {apply} again. If that disk and its data are gone for "
                    "good, run there instead: {forget}",
                    disk=shlex.quote(disk),
                    forget=forget,
                    apply=Run("apply"),
                ),
            )
        is_new = node.paths.name not in facts.data_places
        if facts.data_dir and (is_new or move_target(node, observed)):
            _check_target(node, facts.data_dir, bool(desired.hosts[node.host].layout.user))


def _check_target(node: DesiredNode, data_dir: DataDir, own_user: bool) -> None:
    def refuse(what: str, path: str, fix: str) -> RefusedError:
        return RefusedError(
            what, where=f"{node.host}: {path}", next=tr("{fix}; nothing was changed", fix=fix)
        )

    if unmounted := [path for path in data_dir.mounted_at_boot if len(path) > len(data_dir.mount)]:
        what = tr("the disk of data_dir is not mounted, so the data would go to another disk")
        raise refuse(
            what,
            unmounted[-1],
            tr("on that host, run mount {unmounted}", unmounted=shlex.quote(unmounted[-1])),
        )
    if str(node.number) in data_dir.used:
        what = tr(
            "data_dir has files of an earlier server, where the data of {node} would go", node=node.name
        )
        raise refuse(
            what, data_dir.data_of(node.number), tr("rename that folder, or choose another data_dir")
        )
    for folder in data_dir.folders:
        path = shlex.quote(folder.path)
        if not stat.S_ISDIR(folder.mode):
            raise refuse(tr("data_dir is not a folder"), folder.path, tr("choose another data_dir"))
        if not own_user:
            continue
        if not folder.mode & stat.S_IXOTH:
            what = tr("the servers' user may not pass through a folder of data_dir")
            raise refuse(what, folder.path, tr("on that host, run chmod o+x {path}", path=path))
        # Root works in this folder, so the servers' user must not be able to replace it with a link.
        is_root = folder.path == data_dir.root
        if is_root and folder.uid:
            raise refuse(
                tr("this folder of data_dir must belong to root"),
                folder.path,
                tr("on that host, run chown root {path}", path=path),
            )
        if folder.mode & stat.S_IWOTH and (is_root or not folder.mode & stat.S_ISVTX):
            what = tr("every user of the host could replace the data in data_dir")
            raise refuse(
                what,
                folder.path,
                tr("on that host, run chmod {mode} {path}", mode="o-w" if is_root else "+t", path=path),
            )


def data_disk_findings(desired: Desired, observed: Observed) -> Iterator[Finding]:
    """Warns before data is put into a ``data_dir`` that is on the system disk, or would be missing after a reboot."""
    for host, facts in observed.facts.items():
        servers = [n for n in desired.servers if n.host == host]
        arriving = any(n.paths.name not in facts.data_places or move_target(n, observed) for n in servers)
        if arriving and facts.systemd and (finding := _disk_finding(host, facts)):
            yield finding


def _disk_finding(host: str, facts: HostFacts) -> Finding | None:
    data_dir = facts.data_dir
    if data_dir is None or data_dir.mount in data_dir.mounted_at_boot:
        return None
    if data_dir.mount == "/":
        evidence = tr("{root} is on the system disk", root=data_dir.root)
        why = tr("no other disk is mounted there, and one that is mounted later would hide the data")
        fix = tr("if the host has a data disk, mount it first, and add it to /etc/fstab")
    else:
        evidence = tr("the disk at {mount} is not in /etc/fstab", mount=data_dir.mount)
        why = tr("after a reboot, the servers do not start until it is mounted")
        fix = tr("add the disk to /etc/fstab")
    return Finding("preflight-data-disk", "warning", host, evidence, why, fix)

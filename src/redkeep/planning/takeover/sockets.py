"""The Unix socket of a server that is taken over: it keeps its path, and lets in no more users than before."""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.deploymentfile.managedsettings import is_group_name, is_socket_path
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.process import SocketAccess
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.unixsocket import requested_mode, requested_path

_WRITE_BITS = 0o022


def socket_path(view: NodeView) -> str:
    path = view.config.get("unixsocket", "")
    return path and posixpath.normpath(posixpath.join(view.config.get("dir", "/"), path))


def settings_that_keep(view: NodeView, access: SocketAccess | None) -> dict[str, str]:
    """Returns the ``settings`` for this server's socket. Without ``access``, only the server's own word counts."""
    path, port = socket_path(view), view.config.get("port", "0")
    path = path if port == "0" else path.replace(port, "{port}")
    if not is_socket_path(path):
        return {}
    reported = view.config.get("unixsocketperm", "")  # 0 leaves the mode to the umask
    mode = access.mode if access else int(reported, 8) if re.fullmatch("[0-7]{3}", reported) else 0o700
    settings = {"unixsocket": path, "unixsocketperm": f"{mode | 0o600:o}"}
    if access and mode & _WRITE_BITS == 0o020 and is_group_name(access.group):
        settings["unixsocketgroup"] = access.group
    return settings


def _line(settings: dict[str, str]) -> str:
    pairs = (f"{name}: {value if value.isalnum() else json.dumps(value)}" for name, value in settings.items())
    return f"settings: {{{', '.join(pairs)}}}"


def socket_problem(spec: Spec, view: NodeView, access: SocketAccess | None) -> str:
    """Says so if the deployment file would open the socket to more users."""
    kept = settings_that_keep(view, access)
    if not kept or "unixsocket" not in spec.settings:
        return ""
    old, new = int(kept["unixsocketperm"], 8), int(requested_mode(spec), 8)
    other_group = (
        access and new & 0o020 and spec.settings.get("unixsocketgroup", access.group) != access.group
    )
    if old & 0o002 or not (new & ~old & _WRITE_BITS or other_group):
        return ""
    line = _line(kept | {"unixsocket": spec.settings["unixsocket"]})
    return tr("its Unix socket would let in more users than now: write {line}", line=line)


def socket_change(
    spec: Spec, node: DesiredNode, view: NodeView, access: SocketAccess | None
) -> Iterator[str]:
    """Yields what applications notice."""
    path, kept, mode = socket_path(view), settings_that_keep(view, access), requested_mode(spec)
    if not path:
        return
    if not kept:
        yield tr(
            "the Unix socket {path} goes away: applications that use it must connect to 127.0.0.1", path=path
        )
    elif path != requested_path(spec, node.port):
        yield tr(
            "the Unix socket {path} goes away. To keep it, write {line}",
            path=kept["unixsocket"],
            line=_line(kept),
        )
    else:
        yield tr(
            "the Unix socket {path} stays, as a symbolic link, with {rights}",
            path=kept["unixsocket"],
            rights=f"{access.owner}:{spec.settings.get('unixsocketgroup', access.group)} {mode}"
            if access
            else mode,
        )
        if int(kept["unixsocketperm"], 8) & ~int(mode, 8) & _WRITE_BITS:
            yield tr("fewer users can use that socket than now. To keep all, write {line}", line=_line(kept))
        if access and access.locked_out:
            yield tr(
                "{users} can no longer use that socket: only its owner, its group and its mode are kept",
                users=listed(access.locked_out),
            )


def open_socket_notes(spec: Spec, observed: Observed) -> Iterator[str]:
    """Up to 0.3.0, a takeover gave every socket the mode 777."""
    is_default = "unixsocket" in spec.settings and "unixsocketperm" not in spec.settings
    if (
        is_default
        and not observed.adopted
        and any(facts.next_start.taken_over for facts in observed.facts.values())
    ):
        yield tr(
            "all users of the host can open {path}. To limit that, add `unixsocketperm: 770` and "
            "`unixsocketgroup: GROUP` to `settings`",
            path=spec.settings["unixsocket"],
        )

"""The next step for servers that cannot be taken over."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.modules.makersdata import modules_line
from redkeep.model.network.privateranges import is_loopback, is_public
from redkeep.model.topology import Address

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec

#: The new servers' ports begin this far above the old primary's, because its replicas often have the next ports.
_PORT_DISTANCE = 100
#: Above this port, the ports of a Sentinel or of the Cluster bus would not exist.
_HIGH_PORT = 45_000


def migrate_instead(source: str, mode: str, modules: Iterable[LoadedModule] = ()) -> str:
    """``source`` is the URL of the servers' primary, and ``mode`` is their mode."""
    url = urlsplit(source)
    apply: str = Run("apply", file="new.yaml")
    if by_name := {module.name: module for module in modules}:
        apply = tr(
            "add `{line}` to that file, install the modules as docs/modules.md says, {apply}",
            line=modules_line(by_name.values()),
            apply=apply,
        )
    if url.hostname and (url.hostname == "localhost" or is_loopback(url.hostname)):
        port = url.port + _PORT_DISTANCE if url.port and url.port < _HIGH_PORT else 6379
        return tr(
            "copy the keys to a new server instead. Other hosts cannot reach this address, so run these commands on "
            "the old server's host: {init}, {apply}, then: {into}",
            init=Run("init", "--host", "local", "--mode", mode, "--port", port, file="new.yaml"),
            apply=apply,
            into=Run("migrate", source, file="new.yaml"),
        )
    in_clear_text = url.scheme != "rediss" and is_public(url.hostname or "")
    return tr(
        "copy the keys to new servers instead. Create them on other hosts or ports ({init}, {apply}), then: "
        "{into}",
        init=Run("init", file="new.yaml"),
        apply=apply,
        into=Run("migrate", source, *["--allow-clear-text"] * in_clear_text, file="new.yaml"),
    )


def source_url(spec: Spec, host_name: str = "", port: int = 0) -> str:
    """Returns the URL at which other hosts reach a server of this deployment file; by default the first server."""
    host = spec.host(host_name) if host_name else spec.data_hosts[0]
    address = host.private or host.public or ("127.0.0.1" if host.is_local else host.ssh_host)
    return f"{'rediss' if spec.tls is True else 'redis'}://{Address(address, port or spec.port)}"

"""Steps that install, update and remove the proxy on an application host."""

from __future__ import annotations

import shlex
from dataclasses import replace

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.install.haproxy import install_haproxy
from redkeep.messages import tr
from redkeep.model.plan import Step
from redkeep.model.topology import ProxyView
from redkeep.planning.desired import DesiredProxy
from redkeep.planning.endpoint.proxies import has_filter, port_changes
from redkeep.planning.hostfiles.acl import ENDPOINT
from redkeep.planning.hostfiles.haproxy import route_command
from redkeep.planning.hostfiles.layout import Layout, ProxyLayout
from redkeep.planning.hostfiles.uninstall import close_all_script
from redkeep.planning.provision import changed_files
from redkeep.run.context import Context
from redkeep.run.endpoint import ask_proxy
from redkeep.run.steps.firewall import close_in, open_in
from redkeep.run.waiting import wait_for

#: Seconds until a proxy must report its new configuration.
_START_LIMIT = 20.0


def _of_step(context: Context, step: Step) -> tuple[Host, DesiredProxy, ProxyView]:
    view = context.observed.proxies[step.host]
    assert isinstance(view, ProxyView)
    proxy = next(proxy for proxy in context.desired.proxies if proxy.host == step.host)
    return context.fleet.proxies.hosts[step.host], proxy, view


async def install(context: Context, step: Step) -> None:
    host, _, view = _of_step(context, step)
    await install_haproxy(host, view.facts)


async def set_proxy(context: Context, step: Step) -> None:
    await update_proxy(*_of_step(context, step))


async def restart_proxy(context: Context, step: Step) -> None:
    """After a reload, the old workers would go on running the old program."""
    host, proxy, view = _of_step(context, step)
    await update_proxy(host, proxy, replace(view, report=None))


async def update_proxy(host: Host, proxy: DesiredProxy, view: ProxyView) -> None:
    """Writes the files, and waits until the proxy uses them. It is reloaded only if its configuration differs."""
    layout, files = proxy.layout, changed_files(proxy.files, view.facts)
    unused = set(layout.files) - {file.path for file in proxy.files} - {layout.unit_file}
    await host.run(invocation("endpoint/prepare", FOLDER=layout.folder, PROXY_USER=layout.user))
    await host.write([replace(f, path=f"{f.path}.new") if f.path == layout.config else f for f in files])
    if proxy.filter:  # before the proxy listens there
        await host.run(_filter_script(proxy.filter, wanted=True))
        for changes in port_changes(proxy, view):
            await open_in(host, proxy.filter, changes)
            await close_in(host, proxy.filter, changes)
    # The unit sets and deletes this route only at a start and a stop, and this may be a reload.
    if layout.user and view.port not in (0, proxy.bridges_port):
        await host.run(f"{route_command('del', view.port)} 2>/dev/null || true")
    if proxy.bridges_port:
        await host.run(route_command("replace", proxy.bridges_port))
    await host.run(
        invocation(
            "endpoint/start",
            *sorted(unused),
            NEW_CONFIG=any(file.path == layout.config for file in files),
            FOLDER=layout.folder,
            PROGRAM=view.program,
            UNIT=layout.unit if layout.user else "",
            NEW_UNIT=view.report is None or any(file.path == layout.unit_file for file in files),
            RELOAD=view.report is not None,
            LOADED=view.report is not None and view.report.version == proxy.version,
        ),
        timeout=120.0,
    )

    async def loaded() -> bool:
        report = await ask_proxy(host, layout)
        return report is not None and report.version == proxy.version

    if not await wait_for(tr("the proxy on {host}", host=proxy.host), loaded, stalled_after=_START_LIMIT):
        log = f"journalctl -u {layout.unit} -n 30" if layout.user else f"cat {layout.folder}/run/log"
        raise EngineError(
            tr("the proxy does not use its new configuration"),
            where=f"{proxy.host}: {layout.config}",
            next=tr("see its log on the host: {log}", log=log),
        )
    if not proxy.filter and has_filter(layout, view.facts):
        await _close_to_containers(host, layout)


def _filter_script(paths: Layout, *, wanted: bool) -> str:
    return invocation(
        "endpoint/filter",
        WANTED=wanted,
        FIREWALL=paths.firewall,
        FIREWALL_UNIT=paths.firewall_unit,
        FIREWALL_DROP_IN=paths.firewall_drop_in,
    )


async def _close_to_containers(host: Host, layout: ProxyLayout) -> None:
    """The filter's files go last: while they exist, the next command repeats this."""
    paths = layout.firewalls
    remove_files = shlex.join(["rm", "-f", *paths.filter_files, paths.firewall_as_loaded])
    script = [close_all_script(paths), _filter_script(paths, wanted=False), remove_files]
    await host.run("\n".join(script), timeout=120.0)


async def delete_user(context: Context, step: Step) -> None:
    await context.fleet.call(context.desired.node(step.node), "ACL", "DELUSER", ENDPOINT)


async def remove_proxy(context: Context, step: Step) -> None:
    host, proxy, _ = _of_step(context, step)
    await take_down_proxy(host, proxy.layout)


async def take_down_proxy(host: Host, layout: ProxyLayout) -> None:
    unit = layout.unit if layout.user else ""
    if unit:  # it must not listen without its filter
        stop = f"systemctl disable -q --now {unit} 2>/dev/null; ! systemctl is-active -q {unit}"
        await host.run(stop, timeout=120.0)
        await _close_to_containers(host, layout)
    script = invocation("endpoint/remove", FOLDER=layout.folder, UNIT=unit, PROXY_USER=layout.user)
    await host.run(script, timeout=120.0)

"""``redkeep watch``"""

from __future__ import annotations

import gc
import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import ALERTS_VARIABLE, load_target_or_file
from redkeep.cli.options import (
    DEFAULT_FILE,
    FROM_OPTIONS,
    FileOption,
    JsonOption,
    TargetArgument,
    with_login_options,
)
from redkeep.cli.output import OutputError, out, out_json, show, wrapped_lines
from redkeep.cli.running import ERRORS_FOUND, run
from redkeep.errors import UsageError
from redkeep.messages import joined, tr
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.model.typed.targets import Access
    from redkeep.watch.deployments import WatchedDeployment
    from redkeep.watch.page.content import StatusPage


@with_login_options("cert", "key")
def watch(
    target: TargetArgument = "",
    once: bool = typer.Option(False, "--once", help="Check once, and exit."),
    test: bool = typer.Option(False, "--test", help="Send a test message, and exit."),
    install: bool = typer.Option(
        False, "--install", help="Install this command as a systemd service on this computer."
    ),
    uninstall: bool = typer.Option(
        False, "--uninstall", help="Stop and remove that service. Its history stays."
    ),
    page: int = typer.Option(
        0,
        metavar="PORT",
        help="Also serve a status page at http://127.0.0.1:PORT. Default: no page.",
        min=0,
        max=65535,
    ),
    listen: str = typer.Option(
        "127.0.0.1",
        metavar="ADDRESS",
        help="IPv4 address of the status page. Any address other than 127.0.0.1 needs --page-cert.",
    ),
    page_cert: Path | None = typer.Option(
        None,
        metavar="FILE",
        help="Serve the status page with this TLS certificate. Visitors then need a token, which Redkeep prints.",
    ),
    page_key: Path | None = typer.Option(
        None, metavar="FILE", help="Private key of the certificate in --page-cert."
    ),
    prometheus: Path | None = typer.Option(
        None,
        metavar="FOLDER",
        help="Write Prometheus settings, alert rules and a Grafana dashboard into this folder, and exit.",
    ),
    # A running ``redkeep watch`` uses these options in subprocesses (watch/deployments.py, watch/alerts/fixes.py).
    describe: bool = typer.Option(False, "--describe", hidden=True),
    learn: bool = typer.Option(False, "--learn-fixes", hidden=True),
    access: Access = FROM_OPTIONS,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Send a message when writes fail, and when they work again.

    Example: redkeep watch --install

    Ten times a second, Redkeep tests whether each shard accepts writes. The test changes no data. Messages go to the
    recipients under 'alerts:' in the deployment file. If you give a TARGET, put the recipients into the environment
    variable REDKEEP_ALERTS.

    With --once, the exit status is 3 if a shard accepts no writes.
    """
    from redkeep.sending.alertsettings import Alerts
    from redkeep.watch import deployments
    from redkeep.watch.deployments import WatchedDeployment

    def status_page(name: str) -> StatusPage | None:
        from redkeep.watch.page.content import LOOPBACK, PORT, StatusPage

        wanted = page or page_cert or listen != LOOPBACK
        return StatusPage(name, file, page or PORT, listen, page_cert, page_key) if wanted else None

    if uninstall:
        from redkeep.watch.service import uninstall as remove_service

        if install or once or test or prometheus or page:
            what = tr("--uninstall cannot be combined with another action")
            raise UsageError(what, where="redkeep watch", next=Run("watch", "--help"))
        name = load_target_or_file(target, file).name
        if removed := run(lambda approve, emit: remove_service(name)):
            text = tr("Removed the service that watched {name}. Its history stays.", name=name)
        else:
            text = tr("This computer has no service that watches {name}.", name=name)
        show({"name": name, "removed": removed}, json, lambda _: text)
        return 0
    keeps_watching = not (describe or learn or test or prometheus or install or once or json)
    if keeps_watching:
        # A subprocess reads the deployment file, so that this long-running process does not import pydantic.
        managed = None if target else run(lambda approve, emit: deployments.read_managed(file))
        watched = managed or _unmanaged_deployment(target, load_target_or_file(target, file), file, access)
        if problem := watched.description.get("unreachable"):
            out(
                wrapped_lines(
                    tr("{what}. Watching the servers that the last watch knew.", what=problem["what"])
                )
            )
        _warn_without_alerts(watched, target)
        _watch_until_stopped(watched, status_page(watched.name))
        return 0
    spec = load_target_or_file(target, file)
    if describe:
        out_json(run(lambda approve, emit: deployments.describe_or_recall(spec, file, approve)))
        return 0
    if learn:
        from redkeep.usecases.update.command import learn_fixes

        out_json(run(lambda approve, emit: learn_fixes(spec, file, approve)))
        return 0
    if test:
        from redkeep.sending.notify import send_test, urls

        def sent(name: str) -> None:
            out(tr("Sent to {name}.", name=name))

        if spec.hosts_alert and not urls(Alerts.of(spec)):
            from redkeep.alerts.retest import send_from_hosts

            run(lambda approve, emit: send_from_hosts(spec, file, approve, sent))
        else:
            run(lambda approve, emit: send_test(spec.name, Alerts.of(spec), sent))
        return 0
    unmanaged = _unmanaged_deployment(target, spec, file, access) if spec.adopted else None
    if prometheus:
        from redkeep.watch.prometheus import write

        written = run(
            lambda approve, emit: write(spec, file, prometheus, page, approve=approve, external=unmanaged)
        )
        out("\n".join(f"{path}: {what}" for path, what in written.items()))
        return 0
    if install:
        from redkeep.watch.service import install as install_service

        deployment = unmanaged or WatchedDeployment(
            spec.name, file, Alerts.of(spec), ("-f", str(file.resolve()))
        )
        status = status_page(spec.name)
        unit = run(lambda approve, emit: install_service(spec, deployment, status.options if status else []))
        out(
            tr(
                "A systemd service now watches {deployment}.\nIts log: journalctl -u {unit}",
                deployment=spec.name,
                unit=unit,
            )
        )
        out(tr("To remove it: {watch}", watch=Run("watch", "--uninstall")))
        if status:
            out(status.instructions)
        _warn_without_alerts(deployment, target)
        return 0
    # Only --once and --json are left. Both check once.
    from redkeep.watch.once import check_once

    deployment = unmanaged or deployments.managed(
        file, run(lambda approve, emit: deployments.describe(spec, file, approve))
    )
    result = run(lambda approve, emit: check_once(deployment))
    details = [f["subject"] + ": " + f["text"] for f in result.findings]
    details += filter(None, dict.fromkeys(f["next"] for f in result.findings))
    show(result, json, lambda _: wrapped_lines(joined("\n", [result.sentence, *details])))
    return ERRORS_FOUND if result.state == "error" else 0


def _watch_until_stopped(deployment: WatchedDeployment, page: StatusPage | None) -> None:
    from asyncio import CancelledError

    from redkeep.watch.alerts.texts import wrap_with_units
    from redkeep.watch.monitor import Watch
    from redkeep.watch.service import refuse_second_watch

    refuse_second_watch(deployment, page.options if page else [])  # before the page takes its port
    if page:
        from redkeep.watch.page.webserver import serve

        serve(page)
        out(page.instructions)

    def output(text: str) -> None:
        with suppress(OutputError):  # a log file on a full disk must not stop the alerts
            out(wrap_with_units(text, wrapped_lines))

    gc.set_threshold(700, 10, 10)  # back to Python's default; cli/main.py changed it for short commands
    with suppress(KeyboardInterrupt, CancelledError):
        run(lambda approve, emit: Watch(deployment, output, page).run())


def _unmanaged_deployment(target: str, spec: Spec, file: Path, access: Access) -> WatchedDeployment:
    """Returns the connection settings for a deployment that Redkeep did not create."""
    from redkeep.doctor.check import targets_of_file
    from redkeep.model.typed.targets import parse_target
    from redkeep.sending.alertsettings import Alerts
    from redkeep.watch.deployments import WatchedDeployment

    targets = (parse_target(target),) if target else targets_of_file(spec)
    access = replace(
        access, user=targets[0].user or access.user, password=targets[0].password or access.password
    )
    # the arguments with which a systemd service can watch the same deployment
    arguments = [str(targets[0])] if target else ["-f", str(file.resolve())]
    if access.user:
        arguments += ["--user", access.user]
    if access.ca:
        arguments += ["--ca", str(access.ca.resolve())]
    flags = {"--trust-discovered": access.trust_discovered, "--allow-clear-text": access.allow_clear_text}
    arguments += [name for name, given in flags.items() if given]
    return WatchedDeployment(spec.name, file, Alerts.of(spec), arguments, targets, access)


def _warn_without_alerts(deployment: WatchedDeployment, target: str) -> None:
    unset = [name for name in deployment.alerts.to if not os.environ.get(name)]
    if unset and deployment.alerts.from_hosts:
        out(
            tr(
                "{variables} is not set here, so only the hosts send those alerts.",
                variables=", ".join(unset),
            )
        )
    if not deployment.alerts.to:
        hint = (
            tr("Set {variable} to an Apprise URL", variable=ALERTS_VARIABLE)
            if target
            else tr(
                "Add the key 'alerts' to the deployment file ({schema} describes it)", schema=Run("schema")
            )
        )
        out(tr("No recipients are set, so no alerts are sent. {hint}, and run this again.", hint=hint))

"""``redkeep watch``"""

from __future__ import annotations

import gc
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from redkeep.cli.options import (
    DEFAULT_FILE,
    FROM_OPTIONS,
    FileOption,
    JsonOption,
    with_access,
)
from redkeep.cli.output import out, show, wrapped_lines
from redkeep.cli.session import ERRORS_FOUND, run
from redkeep.cli.target import ALERTS, TargetArgument, load_deployment

if TYPE_CHECKING:
    from redkeep.model.spec import Spec
    from redkeep.model.targets import Access
    from redkeep.watch.source import ExternalDeployment


@with_access("cert", "key")
def watch(
    target: TargetArgument = "",
    once: bool = typer.Option(False, "--once", help="Check once, and exit."),
    test: bool = typer.Option(False, "--test", help="Send a test message, and exit."),
    install: bool = typer.Option(
        False, "--install", help="Install and start it as a systemd service on this machine."
    ),
    page: int = typer.Option(
        0, metavar="PORT", help="Also serve a status page at http://127.0.0.1:PORT.", min=0, max=65535
    ),
    listen: str = typer.Option(
        "127.0.0.1",
        metavar="ADDRESS",
        help="IPv4 address of the page. Any other than the default needs --page-cert.",
    ),
    page_cert: Path | None = typer.Option(
        None, metavar="FILE", help="Serve the page with this TLS certificate, and require a token."
    ),
    page_key: Path | None = typer.Option(None, metavar="FILE", help="Private key of --page-cert."),
    prometheus: Path | None = typer.Option(
        None,
        metavar="DIR",
        help="Write settings, alert rules and a Grafana dashboard for Prometheus, and exit.",
    ),
    access: Access = FROM_OPTIONS,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Send a message when writes fail, and when they work again.

    Tries a write on each shard ten times a second, without changing data. Set the recipients with alerts: in the
    deployment file, or with REDKEEP_ALERTS if you watch a URL. Exit status 3 with --once: a shard accepts no writes.

    Example: redkeep watch --install
    """

    spec = load_deployment(target, file)
    foreign = _foreign(target, spec, file, access) if spec.adopted else None
    if test:
        from redkeep.watch.notify import test as send_test

        for name in run(lambda approve, emit: send_test(spec)):
            out(f"Sent to {name}.")
        return 0
    if prometheus:
        from redkeep.watch.prometheus import write

        written = run(
            lambda approve, emit: write(spec, file, prometheus, page, approve=approve, foreign=foreign)
        )
        out("\n".join(f"{path}: {what}" for path, what in written.items()))
        return 0
    from redkeep.watch.page import LOOPBACK, PORT, StatusPage

    wanted = page or page_cert or listen != LOOPBACK
    status_page = StatusPage(spec, file, page or PORT, listen, page_cert, page_key) if wanted else None
    if install:
        from redkeep.watch.service import install as install_service

        options = status_page.options if status_page else []
        name = run(lambda approve, emit: install_service(spec, file, options, foreign))
        out(f"{spec.name} is watched from now on.\nIts log: journalctl -u {name}")
        if status_page:
            out(status_page.instructions)
        _warn_without_alerts(spec, target)
        return 0
    if once or json:
        from redkeep.watch.once import check_once

        result = run(lambda approve, emit: check_once(spec, file, approve=approve, foreign=foreign))
        details = (f"{f['subject']}: {f['text']}\n{f['next']}" for f in result.findings)
        show(result, json, lambda _: "\n".join([result.sentence, *details]))
        return ERRORS_FOUND if result.state == "error" else 0
    from asyncio import CancelledError

    from redkeep.watch.monitor import Watch

    _warn_without_alerts(spec, target)
    if status_page:
        status_page.start()
        out(status_page.instructions)

    def tell(text: str) -> None:
        out(wrapped_lines(text))

    gc.set_threshold(700, 10, 10)  # Python's default; the setting of ``main`` is for short commands
    try:
        run(
            lambda approve, emit: Watch(
                spec, file, approve=approve, tell=tell, page=status_page, foreign=foreign
            ).run()
        )
    except (KeyboardInterrupt, CancelledError):
        pass
    return 0


def _foreign(target: str, spec: Spec, file: Path, access: Access) -> ExternalDeployment:
    """Returns the connection settings for a deployment that Redkeep did not create."""
    from redkeep.doctor.check import targets_in
    from redkeep.model.targets import parse_target
    from redkeep.watch.source import ExternalDeployment

    targets = (parse_target(target),) if target else targets_in(spec)
    access = replace(
        access, user=targets[0].user or access.user, password=targets[0].password or access.password
    )
    arguments = [str(targets[0])] if target else ["-f", str(file.resolve())]
    if access.user:
        arguments += ["--user", access.user]
    if access.ca:
        arguments += ["--ca", str(access.ca.resolve())]
    flags = {"--trust-discovered": access.trust_discovered, "--allow-clear-text": access.allow_clear_text}
    return ExternalDeployment(
        targets, access, (*arguments, *(name for name, given in flags.items() if given))
    )


def _warn_without_alerts(spec: Spec, target: str) -> None:
    if spec.alerts is None or not spec.alerts.to:
        hint = (
            f"Set {ALERTS} to an Apprise URL"
            if target
            else "Add alerts: to the deployment file (redkeep schema describes it)"
        )
        out(f"No messages are sent. {hint}, and run this again.")

"""``redkeep release``"""

from __future__ import annotations

from redkeep.cli.inputs import load_spec, with_adopted_key
from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption, YesOption
from redkeep.cli.output import bullets, out, out_json
from redkeep.cli.running import run
from redkeep.messages import tr


def release(yes: YesOption = False, file: FileOption = DEFAULT_FILE, json: JsonOption = False) -> None:
    """Stop managing a deployment, but keep it running.

    Example: redkeep release

    Servers are not restarted, and applications are not affected. From then on,
    you manage their systemd services yourself. Scheduled backups, alerts from the hosts and the update window end.
    """
    spec = load_spec(file)
    from redkeep.usecases.release import ended_services
    from redkeep.usecases.release import release as use_case

    with_adopted_key(file, True)  # refuses a file that cannot be edited, before the hosts are changed
    services = run(lambda approve, emit: use_case(spec, file, approve=approve), yes=yes)
    file.write_bytes(with_adopted_key(file, True))
    if json:
        out_json({"services": services})
        return
    folder = f"/var/lib/redkeep/{spec.name}"
    out(
        tr(
            "Redkeep no longer manages {deployment}. These services keep running:\n{services}\n",
            deployment=spec.name,
            services=bullets(services),
        )
    )
    if ended := ended_services(spec):
        out(ended)
    out(
        tr(
            "Configuration files in {folder} on the hosts: PORT/data/node.conf, sentinel-PORT/data/sentinel.conf",
            folder=folder,
        )
    )
    out(tr("Your copy of the passwords: the folder .redkeep, next to the deployment file"))

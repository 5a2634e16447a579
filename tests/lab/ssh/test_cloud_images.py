"""The first day on hosts as a cloud delivers them: a root password, a Chinese locale and an active firewall.

The operator's computer has no SSH key, and the deployment file is the one that ``init`` wrote.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.lab.backup.test_backup_lab import BACKUP, CREDENTIALS, s3_server
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually, unit
from tests.terminal import at_terminal

pytestmark = [pytest.mark.timeout(1800)]

HOSTS, NEIGHBOUR, PASSWORD = ("a11", "a12", "a13"), "a14", "Root-密码-4711"


@pytest.mark.parametrize(("distribution", "firewall"), [("rocky8", "firewalld")])
def test_init_apply_crash_switchover_backup_and_reboot(
    fresh_lab: LabFactory, tmp_path: Path, distribution: str, firewall: str
) -> None:
    layers = ["chinese"] if distribution == "rocky8" else ["chinese", firewall]
    lab = fresh_lab(dict.fromkeys((*HOSTS, NEIGHBOUR), distribution), layers=layers)
    for host in HOSTS:
        lab.setup.chinese(host)
        lab.setup.password_only(host, PASSWORD)
        lab.setup.firewall(host, firewall)
    (tmp_path / "home").mkdir()
    variables = {"HOME": str(tmp_path / "home"), "SSH_AUTH_SOCK": "", "SSH_ASKPASS": "", **CREDENTIALS}
    run = Redkeep(tmp_path, network=lab.network_of(), environment=variables, timeout=600)
    site = Site(lab, run)

    with at_terminal(run, "init", "--name", "shop") as screen:
        screen.answer("Hosts:", " ".join(f"{host}={lab[host].ssh}" for host in HOSTS))
        screen.answer(r"Mode \[sentinel\]:", "")
        screen.answer(r"Applications \[private\]:", lab[NEIGHBOUR].private)
        screen.answer("Backup store .*?:", "")
        screen.answer("Recipient .*?:", "")
        assert screen.finish() == 0, screen.text
    assert not any(line.startswith("engine:") for line in run.file.read_text().splitlines())
    with at_terminal(run, "apply") as screen:
        prompts = r"\[yes/no\]|'s password( \(Enter[^)]*\))?:|shop is ready"
        while (prompt := screen.expect(prompts)[0]) != "shop is ready":
            screen.press(f"{PASSWORD}\n" if "password" in prompt else "yes\n")
        assert screen.finish() == 0, screen.text

    def application(*command: str) -> object:
        site.access()
        with lab.inside(NEIGHBOUR):
            return eventually(lambda: site.client().execute_command(*command), 90)

    def primary() -> str:
        (node,) = site.primaries()
        return str(node["host"])

    assert application("SET", "key", "first day")
    eventually(
        lambda: [site.run("cli", f"{host}:6379", "GET", "key").text.index("first day") for host in HOSTS]
    )

    lab.exec(primary(), f"systemctl kill --kill-who=main -s KILL {unit(6379)}")
    assert application("SET", "after", "the crash")
    site.wait_ok()

    old = primary()
    run("switchover", "--to", next(host for host in HOSTS if host != old), "--yes").ok()
    assert primary() != old

    with s3_server(lab, tmp_path):
        run.write(f"{run.file.read_text()}\n{BACKUP}")
        site.apply()
        run("backup", "now").ok()
        assert run("backup", "list", "--json").ok().json["backups"][0]["verified"]

        rebooted = primary()
        lab.shut_down(rebooted)
        lab.power_on(rebooted)
        site.wait_ok()
        run("switchover", "--to", rebooted, "--yes").ok()  # its firewall must still let the neighbour in
        assert application("SET", "after", "the reboot")
        assert application("GET", "key") == "first day"
        assert site.apply()["steps"] == []

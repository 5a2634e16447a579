"""Two deployments on one host: a compromised server of one must not see the other."""

from __future__ import annotations

from pathlib import Path

from tests.lab.conftest import LabFactory
from tests.lab.site import NAME, Site, unit

OTHER_NAME = "a-second-shop-with-a-long-name"
#: Score of ``systemd-analyze security``; 10 is the worst. A server needs little more than the network and its files.
MAX_EXPOSURE = 1.5


def test_a_server_sees_nothing_of_another_deployment(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab({"a11": "trixie"}), tmp_path)
    site.write(
        "mode: standalone\nengine: {flavor: valkey, source: package}\nclients: public\naccept_risk: true\n"
    )
    file = tmp_path / "redkeep.yaml"
    first_text = file.read_text()
    assert site.apply()["verified"]["ok"]
    file.write_text(first_text.replace(f"name: {NAME}\n", f"name: {OTHER_NAME}\nport: 6380\n"))
    assert site.apply()["verified"]["ok"]

    def on_host(command: str, *, check: bool = True) -> str:
        return site.lab.exec("a11", command, check=check).stdout.strip()

    def pid(service: str) -> str:
        return on_host(f"systemctl show -p MainPID --value {service}")

    own_pid, other_pid = pid(unit(6379)), pid(f"redkeep-{OTHER_NAME}-6380.service")
    users = on_host(f"stat -c %U /proc/{own_pid} /proc/{other_pid}").split()
    assert users[0] == f"redkeep-{NAME}"
    assert users[1].startswith("redkeep-a-second-shop")
    assert len(users[1]) == 32

    def as_server(command: str) -> str:
        """Runs a command with the first server's user and view of the host."""
        setpriv = f"setpriv --reuid={users[0]} --regid={users[0]} --clear-groups"
        return on_host(f"nsenter -t {own_pid} -m {setpriv} sh -c '{command}' 2>/dev/null", check=False)

    other_folder = f"/var/lib/redkeep/{OTHER_NAME}"
    find_readable = f'find {other_folder} -type f -readable ! -path "*/bin/*"'
    assert as_server(f"cat /var/lib/redkeep/{NAME}/6379/conf/managed.conf")
    assert {Path(file).name for file in as_server(find_readable).split()} == {"ca.crt", "node.crt", "series"}
    # The alerts read this record as the servers' user, and only root may write it. dpkg tells every user the same.
    assert as_server(f"cat {other_folder}/series") == "valkey 8.1"
    assert as_server(f"ls {other_folder}/6380/data") == ""
    assert as_server(f"ls -d /proc/{own_pid} /proc/{other_pid}") == f"/proc/{own_pid}"

    log = f"cat /var/lib/redkeep/*/*/data/server.log; journalctl -o cat -u {unit(6379)}"
    assert on_host(f"{{ {log}; }} | grep -iE 'warning|denied|not permitted|unknown'", check=False) == ""
    exposure = on_host(f"systemd-analyze security --no-pager {unit(6379)} | tail -n 1")
    assert float(exposure.partition(": ")[2].split()[0]) <= MAX_EXPOSURE, exposure

    site.run("destroy", "--yes", "--delete-data").ok()
    assert on_host(f"getent passwd {users[1]}", check=False) == ""
    file.write_text(first_text)
    assert site.apply()["steps"] == []
    site.run("destroy", "--yes").ok()
    assert on_host(f"getent passwd {users[0]}"), "the user must stay, because it owns the kept data"

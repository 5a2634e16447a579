"""``restart --reboot``."""

from subprocess import PIPE

import pytest

from tests.killed import killed_after
from tests.lab.site import Site
from tests.live.servers import until

pytestmark = [pytest.mark.timeout(1200)]

HOSTS = ["a11", "a12", "a13"]
COMMON = "engine: {source: bundled}\naccept_risk: true\n"
BREAK_UNITS = r"""
set -e
cd /etc/systemd/system
printf '[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n' |
    tee gone.service unread.service typo.service copied.service multi-user.target.wants/copied.service
systemctl enable --now gone unread typo
systemctl start copied
rm gone.service
sed -i s/ExecStart/Execstart/ typo.service
systemctl daemon-reload
rm unread.service
"""
#: A service and a container that end after ten seconds, from their next start on.
START_CRASHING = r"""
set -e
cd /etc/systemd/system
echo infinity >/usr/local/till
printf '[Service]\nRestart=always\nExecStart=/usr/bin/xargs -a /usr/local/till sleep\n' >till.service
printf '[Install]\nWantedBy=multi-user.target\n' >>till.service
systemctl enable --now till
docker run -d --name till --restart always --stop-signal KILL -v /usr:/usr:ro lab-host xargs -a /usr/local/till sleep
sleep 2
echo 10 >/usr/local/till
"""


def test_reboots_go_on_after_a_host_that_did_not_return_is_replaced(fresh_lab, tmp_path):
    lab = fresh_lab([*HOSTS, "a14"])
    site = Site.at(lab, tmp_path)
    site.run.timeout = 900
    site.write(f"mode: sentinel\n{COMMON}", only=HOSTS)
    site.apply()

    def boot(host):
        return lab.exec(host, "cat /proc/sys/kernel/random/boot_id").stdout

    before = {host: boot(host) for host in HOSTS}
    assert killed_after(site.run, ("restart", "--reboot", "--yes"), 1, lab.popen, action="reboot")
    (lost,) = (host for host in HOSTS if boot(host) != before[host])
    lab.power_cut(lost)
    del before[lost]
    until(lambda: "another command" not in site.run("status").text, seconds=60)
    site.run("apply", "--yes")
    assert "a restart was interrupted" in site.run("status").text
    site.write(f"mode: sentinel\n{COMMON}", only=[*before, "a14"])
    site.apply("--lost", lost)
    assert all(boot(host) != before[host] for host in before)


@pytest.mark.hosts
def test_a_unit_that_would_not_start_bars_a_reboot_and_ours_do_not(fresh_lab, tmp_path):
    site = Site.at(fresh_lab(["a11"]), tmp_path)
    site.write(f"mode: standalone\n{COMMON}")
    site.apply()
    site.run("restart", "--reboot").error(4, "--yes")
    site.lab.exec("a11", BREAK_UNITS)
    cure = "rm /etc/systemd/system/multi-user.target.wants/copied.service && systemctl enable copied.service"
    site.run("restart", "--reboot").error(
        4, cure, "give gone.service", "give unread.service", "file of typo.service"
    )
    site.lab.exec(
        "a11",
        f"sed -i s/Execstart/ExecStart/ /etc/systemd/system/typo.service; {cure}; systemctl stop gone unread",
    )
    site.run("restart", "--reboot").error(4, "--yes")


def test_apply_goes_on_waiting_for_a_service_that_fails_soon_after_the_reboot(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS)
    site = Site.at(lab, tmp_path)
    site.run.timeout = 900
    site.write(f"mode: sentinel\n{COMMON}")
    site.apply()
    unit = "[Service]\\nExecStart=/bin/sh /srv/till\\n[Install]\\nWantedBy=multi-user.target\\n"
    for host in HOSTS:  # after a boot, it fails when the test says so
        lab.exec(host, f"printf '{unit}' >/etc/systemd/system/till.service")
        lab.exec(
            host,
            "echo 'until [ -e /run/fail ]; do sleep 0.2; done; exit 1' >/srv/till; systemctl enable --now till",
        )

    def boots():
        return {host: lab.exec(host, "cat /proc/sys/kernel/random/boot_id").stdout for host in HOSTS}

    def run_until(words, *command):
        options = {"cwd": site.run.folder, "env": site.run.variables(), "stderr": PIPE, "text": True}
        process = lab.popen(site.run.argv(*command, "--yes"), **options)
        # On a slow machine, the look before the reboot lasts long enough to print the same words.
        assert any(words in line and boots() != before for line in process.stderr)
        return process

    before, primaries = boots(), [node["name"] for node in site.primaries()]
    with run_until("the services and containers of", "restart", "--reboot", "a12") as process:
        process.kill()
    after = boots()
    (first,) = (host for host in HOSTS if after[host] != before[host])
    until(lambda: "another command" not in site.run("status").text, seconds=60)
    with run_until(f"the services and containers of {first}", "apply") as process:
        lab.exec(first, "touch /run/fail")
        assert "till.service did not return" in process.stderr.read()
    assert (boots(), [node["name"] for node in site.primaries()]) == (after, primaries)


def test_what_fails_again_and_again_after_a_reboot_bars_the_next_one(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS, tenants=["a11"])
    site = Site.at(lab, tmp_path)
    site.run.timeout = 900
    site.write(f"mode: sentinel\n{COMMON}")
    site.apply()
    lab.exec("a11", START_CRASHING)
    site.run("restart", "--reboot", "a11", "--yes").error(
        1, "till.service", "container till", "did not return"
    )
    for _ in range(2):
        site.run("restart", "--reboot", "a12", "--yes").error(4, "till.service", "container till")
    lab.exec("a11", "echo infinity >/usr/local/till; systemctl restart till; docker restart -t 0 till")
    site.run("restart", "--reboot", "a12").error(4, "--yes")

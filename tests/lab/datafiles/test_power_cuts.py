"""What a command has reported as done is on disk."""

import secrets

import pytest

from tests.lab.site import Site

pytestmark = pytest.mark.timeout(900)

FILE = (
    "mode: standalone\nengine: {source: bundled}\naccept_risk: true\nbackup: {to: /srv/backups, every: 1h}\n"
)
EMPTY_PROGRAMS = "find /opt/redkeep -type f -empty \\( -path '*/bin/*' -o -name '[a-z]*.py' \\)"


def cut(lab, host):
    canary = lab.root_of(host) / "root" / secrets.token_hex(4)
    canary.write_text("not synced")
    lab.power_cut(host)
    if canary.exists() and canary.read_text():
        pytest.skip("another program on this machine has synced all disks")
    lab.power_on(host)


@pytest.mark.safety
def test_programs_and_services_survive_a_cut_and_damaged_ones_are_replaced(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"], real_disks=True)
    site = Site.at(lab, tmp_path)
    site.write(FILE)
    site.apply()
    cut(lab, "a11")
    assert lab.exec("a11", EMPTY_PROGRAMS).stdout == ""
    site.wait_ok()
    assert site.apply()["changed"] is False

    site.run("cli", "SET", "order", "paid").ok()
    site.run("backup", "now").ok()
    cut(lab, "a11")
    site.wait_ok()
    site.run("backup", "verify").ok()

    # One as a cut left it for a release, one cut short, and one with other bytes of the same size.
    lab.exec(
        "a11",
        """set -e; systemctl stop 'redkeep-*'; cd /opt/redkeep; server=$(find . -name valkey-server)
        rm ${server%/bin/*}/.sha256 ${server%/bin/*}/.sizes; : >$server; : >$(ls code-*/redkeep/errors.py)
        printf damaged | dd conv=notrunc of=$(find . -name rclone -type f)""",
    )
    site.apply()
    assert lab.exec("a11", EMPTY_PROGRAMS).stdout == ""
    assert "paid" in site.run("cli", "GET", "order").ok().stdout
    site.run("backup", "now").ok()

    site.run("destroy", "--yes", "--delete-data").ok()
    cut(lab, "a11")
    assert (
        lab.exec("a11", "find /etc/systemd/system /var/lib/redkeep/ -name '*shop*'", check=False).stdout == ""
    )


def test_a_small_host_shows_its_memory_and_has_no_more(fresh_lab):
    lab = fresh_lab(["a11"], memory=400 << 20)
    for _ in range(2):
        assert lab.exec("a11", "head -n 1 /proc/meminfo").stdout.split()[1] == str(400 << 10)
        for megabytes, fits in ((100, True), (500, False)):
            use = f"systemd-run -q --wait dd if=/dev/zero of=/dev/null bs={megabytes}M count=1"
            assert (lab.exec("a11", use, check=False).returncode == 0) is fits
        assert lab.oom_kills("a11") == 1
        cut(lab, "a11")

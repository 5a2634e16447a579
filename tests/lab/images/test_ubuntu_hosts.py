"""The lab's Ubuntu hosts, used with plain apt and unattended-upgrade."""

import pytest

from .ubuntuarchive import known_flaws

pytestmark = pytest.mark.timeout(900)

APT = "DEBIAN_FRONTEND=noninteractive apt-get -qy -o APT::Update::Error-Mode=any"
#: distribution, number, codename, and for each flavor: the package's version, its pocket and component, the server's version
RELEASES = [
    ("ubuntu22", "22.04", "jammy", {"redis": ("5:6.0.16-1ubuntu1.2", "security/universe", "6.0.16")}),
    (
        "ubuntu24",
        "24.04",
        "noble",
        {
            "redis": ("5:7.0.15-1ubuntu0.24.04.4", "updates/universe", "7.0.15"),
            "valkey": ("7.2.13+dfsg1-0ubuntu0.1", "updates/universe", "7.2.13"),
        },
    ),
    (
        "ubuntu26",
        "26.04",
        "resolute",
        {
            "redis": ("5:8.0.5-1ubuntu0.1", "updates/universe", "8.0.5"),
            "valkey": ("9.0.4-0ubuntu0.2", "updates/main", "9.0.4"),
        },
    ),
]


@pytest.mark.parametrize(("name", "number", "codename", "servers"), RELEASES, ids=[r[0] for r in RELEASES])
def test_it_has_ubuntus_identity_packages_and_updater(fresh_lab, name, number, codename, servers):
    lab = fresh_lab({"a11": name})

    def run(command):
        return lab.exec("a11", command).stdout.strip()

    assert run(". /etc/os-release; echo $ID $VERSION_ID $VERSION_CODENAME") == f"ubuntu {number} {codename}"
    assert run("lsb_release -sic").split() == ["Ubuntu", codename]
    assert run("systemctl is-system-running --wait") == "running"
    run(f"grep {codename} /usr/share/distro-info/ubuntu.csv && ! command -v gcc")
    run(f"{APT} update && {APT} --simulate install gcc make libssl-dev libsystemd-dev haproxy curl")
    assert bool(run("apt-cache madison valkey-server")) == ("valkey" in servers)

    for flavor, (version, place, reported) in servers.items():
        package, is_main = f"{flavor}-server", place.endswith("main")
        assert f"{codename}-{place}" in run(f"apt-cache madison {package} | grep -F '{version} '")
        assert ("Section: universe/database" in run(f"apt-cache show {package}")) != is_main
        run(f"{APT} install {package}")
        installed = f"dpkg-query -W -f '${{Version}} ${{Section}} ${{Maintainer}}' {flavor}-tools"
        assert run(installed).startswith(f"{version} database Ubuntu Developers")
        assert f"{flavor}_version:{reported}" in run(f"{flavor}-cli info server").split()
        assert reported in run(f"{flavor}-cli hello 2").split()
        changelog = run(f"zcat /usr/share/doc/{flavor}-tools/changelog.Debian.gz")
        assert all((flaw in changelog) == is_main for flaw in known_flaws(flavor, version))

        for _ in range(2):
            before = run(f"sha256sum /usr/bin/{package}")
            fix = lab.ubuntu.publish_fix(name, flavor)
            run(f"{APT} update && unattended-upgrade")
            assert run(installed).startswith(f"{fix} ")
            assert run(f"sha256sum /usr/bin/{package}") != before
        run(f"{flavor}-cli ping && systemctl disable --now {package}")
    assert f"v={number},o=Ubuntu,a={codename}-security,n={codename},l=Ubuntu,c=" in run("apt-cache policy")

    # A service that uses a replaced program, and that no package restarts.
    run(f"systemd-run --unit other /usr/bin/{package} --port 7000")
    started = run("systemctl show -p InvocationID other")
    lab.ubuntu.publish_fix(name, flavor)
    run(f"{APT} update && unattended-upgrade")
    assert (run("systemctl show -p InvocationID other") != started) == (name != "ubuntu22")

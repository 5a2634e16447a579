"""``endpoint:`` on application hosts with systemd, packages and firewalls."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from redkeep.watch.health.checkups import HealthReport
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually
from tests.lab.workloads.application import HOST, HostWriter, one_address, write_file

pytestmark = [pytest.mark.timeout(900)]

SERVERS = ["a11", "a12", "a13"]
SENTINEL = "mode: sentinel\nengine: {source: bundled}"
STANDALONE = "mode: standalone\nengine: {source: bundled}\naccept_risk: true"
UNIT = "redkeep-shop-endpoint"
READY = ("--yes", "--applications-ready", "--json")


def answers(site: Site, host: str, password: str | None) -> bool:
    with site.lab.inside(host), one_address(password) as client:
        return bool(client.set("key", host))


def test_life_of_the_proxies(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab({**dict.fromkeys([*SERVERS, "a14", HOST], "bookworm"), "a21": "trixie"})
    site = Site.at(lab, tmp_path)
    lab.exec("a21", "apt-get -qq update && apt-get -qq install -y haproxy", timeout=200)
    own_haproxy = "systemctl show -p MainPID -p UnitFileState haproxy; sha256sum /etc/haproxy/haproxy.cfg"
    before = lab.exec("a21", own_haproxy).stdout
    text, proxies = f"{SENTINEL}\nauth: none", [HOST, "a21", "a12"]
    write_file(site, text, SERVERS, proxies)
    assert "2 of the 3 Sentinels" in site.run("plan", "--all").ok().text
    assert site.apply()["problems"] == []
    assert all(answers(site, host, None) for host in proxies)
    assert lab.exec("a21", own_haproxy).stdout == before
    states = lab.exec(HOST, "systemctl is-active haproxy; systemctl is-enabled haproxy", check=False)
    assert states.stdout.split() == ["inactive", "disabled"]
    assert "root" not in lab.exec(HOST, "ps -o user= -C haproxy").stdout
    stranger = lab.exec("a14", f"timeout 2 bash -c ': </dev/tcp/{lab['a11'].private}/6379'", check=False)
    assert stranger.returncode, "without a password, only the proxies may connect"
    assert site.apply()["changed"] is False

    lab.power_cut("a21")
    assert site.status()["state"] == "degraded"
    assert HealthReport.of_status(site.status()).answers["endpoint"] == "unknown"
    lab.exec("a13", "systemctl stop redkeep-shop-6379")
    assert site.apply()["changed"], "a repair does not wait for an application host"
    site.run("rotate", "endpoint", *READY).error(1, "redkeep rotate gate --lost a21")
    site.run("rotate", "gate", "--lost", "a21", *READY).ok()
    servers = ["a14", "a12", "a13"]
    write_file(site, text, servers, proxies)
    site.run("apply", *READY).error(1, "proxy on a21", "--lost a21")
    with HostWriter(site, lambda: one_address(None)) as writer:
        site.apply("--lost", "a21")
        writer.wait_for_writes(5)
    assert writer.lost() == []
    lab.power_on("a21")
    eventually(lambda: lab.exec("a21", f"systemctl is-active {UNIT}"))
    assert any("a21" in problem and "redkeep apply" in problem for problem in site.status()["problems"])
    site.apply()
    assert answers(site, "a21", None)

    second = Site.at(lab, tmp_path / "second")
    write_file(second, text, servers, [HOST, "a12"])
    second.run("apply", *READY).error(4, "--remove a21")
    second.apply("--remove", "a21", "--applications-ready")
    assert lab.exec("a21", f"systemctl cat {UNIT} || id redkeep-shop_proxy", check=False).returncode
    assert lab.exec("a21", own_haproxy.replace("-p MainPID ", "")).stdout in before
    assert f"{UNIT}.service" in second.run("release", "--yes", "--json").ok().json["services"]
    assert answers(site, HOST, None)


def test_the_proxy_returns_to_the_old_server_while_the_new_hosts_are_dead(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab([*SERVERS, HOST], layers=["redis"])
    site, old = Site.at(lab, tmp_path), "redis-cli -p 7007 -a old-secret"
    site.run.environment = {**site.run.environment, "OLD": "old-secret", "REDKEEP_PASSWORD": "old-secret"}
    lab.exec(HOST, "cd /tmp && redis-server --port 7007 --requirepass old-secret --daemonize yes")
    text = "mode: sentinel\nport: 7000\nsentinel_port: 27000\nengine: {source: package}"
    write_file(site, text + "\npasswords: {app: {env: OLD}}", SERVERS)
    site.apply()

    def order() -> object:
        with lab.inside(HOST), one_address("old-secret") as client:
            return client.incr("orders")

    def old_has(count: int) -> None:
        assert lab.exec(HOST, f"{old} GET orders").stdout.strip() == str(count)

    site.run("migrate", f"redis://{lab[HOST].private}:7007", *READY).ok()
    site.run("migrate", "--cut-over", *READY).ok()
    assert order() == 1
    eventually(lambda: old_has(1))
    for host in SERVERS:
        lab.power_cut(host)
    site.run("migrate", "--abandon", *READY).ok()
    assert eventually(order) == 2
    for host in SERVERS:
        lab.power_on(host)
    for count, step in enumerate(("--abandon", "--cancel"), 3):
        site.run("migrate", step, *READY).ok()
        assert order() == count
        old_has(count)


#: A package with this machine's HAProxy, under any version number.
_RPM = """
cat >/srv/haproxy.spec <<END
%global __os_install_post %{nil}
Name: haproxy
Version: VERSION
Release: 1.el8
Summary: HAProxy
License: GPL
AutoReqProv: no
%description
HAProxy
%install
cp -a /srv/files/. %{buildroot}
%files
/usr/sbin/*
/usr/lib/*.so*
END
rpmbuild --quiet -bb --define '_topdir /srv/top' --define '_build_id_links none' /srv/haproxy.spec
createrepo_c --quiet /srv/top/RPMS
printf '[local]\\nname=local\\nbaseurl=file:///srv/top/RPMS\\ngpgcheck=0\\nmetadata_expire=0\\n' >/etc/yum.repos.d/local.repo
"""


def test_an_old_haproxy_is_refused_and_dnf_installs_a_new_one(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab({"a11": "bookworm", "a19": "bullseye", HOST: "rocky8"})
    site = Site.at(lab, tmp_path)
    write_file(site, STANDALONE, ["a11"], ["a19"])
    site.run("apply", *READY).error(4, "HAProxy 2.4 or later", "2.2")
    write_file(site, STANDALONE, ["a11"])
    site.run("plan", "--json").error(4, "do not offer it")
    files = lab.root_of(HOST) / "srv/files/usr"
    for folder in ("sbin", "lib"):
        (files / folder).mkdir(parents=True)
    shutil.copy("/usr/sbin/haproxy", files / "sbin")
    for pattern in ("liblua5.3.so.0", "libopentracing*.so.?"):
        for library in Path("/usr/lib").glob(f"*-linux-gnu/{pattern}"):
            shutil.copy(library, files / "lib")
    lab.exec(HOST, _RPM.replace("VERSION", "1.8.27"))
    site.run("plan", "--json").error(4, "HAProxy 2.4 or later", "1.8")
    lab.exec(HOST, _RPM.replace("VERSION", "2.4.22"))
    site.apply()
    assert answers(site, HOST, site.access()["common"]["password"])

    site.run("destroy", "--yes").ok()
    assert not (lab.root_of(HOST) / "var/lib/redkeep-endpoint").exists()

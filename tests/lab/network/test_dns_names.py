"""A running deployment with TLS gets DNS names."""

import pytest

from tests.lab.site import Site
from tests.live.writer import Writer


@pytest.mark.timeout(600)
def test_names_reach_certificates_and_urls_without_an_outage(fresh_lab, tmp_path):
    lab = fresh_lab(["a11", "a12", "a13"])
    site = Site.at(lab, tmp_path)
    site.write("mode: sentinel\ntls: true\naccept_risk: true")
    site.apply()
    plain = named = site.run.file.read_text()
    for name, host in lab.hosts.items():
        named = named.replace(
            f"name: {name},", f"name: {name}, dns: [{name}.example.test, all.example.test],"
        )
        for each in lab.hosts:
            lab.exec(each, f"echo {host.private} {name}.example.test all.example.test >>/etc/hosts")
    site.run.write(named)
    assert "example.test" not in site.run("url").ok().stdout
    site.access()
    with lab.inside("a12"), Writer(site.client) as writer:
        steps = site.apply()["steps"]
        writer.wait_for_writes()
    assert writer.errors == []
    assert [s for s in steps if s["action"] in ("restart", "switchover") and ":6379" in str(s)] == []
    assert sorted(site.run("url", "--json").ok().json["sentinels"]) == [
        f"{h}.example.test:26379" for h in lab.hosts
    ]
    assert "a11.example.test" in site.run("client", "redis-py").ok().stdout
    for port in (6379, 26379):
        for name in ("a11.example.test", "all.example.test"):
            verify = ["-CAfile", site.access()["common"]["ssl_ca_certs"], "-verify_hostname", name]
            connect = [
                "openssl",
                "s_client",
                "-verify_return_error",
                "-connect",
                f"{lab['a11'].private}:{port}",
            ]
            assert lab.run([*connect, *verify], where="a12", input="").returncode == 0
    assert site.apply()["changed"] is False

    def findings():
        return [
            f["evidence"] for f in site.run("check", "--json").json["findings"] if f["rule"] == "dns-mismatch"
        ]

    assert not findings()
    lab.exec("a11", "sed -i 's/.*a13.example.test.*/10.77.0.12 a13.example.test/' /etc/hosts")
    assert findings() == ["a13.example.test leads to 10.77.0.12 from a11, but a13 is at 10.77.0.13"]
    assert "dns-mismatch" in site.run("check").stdout
    site.run.write(plain)
    assert "loses a11.example.test" in " ".join(site.run("plan", "--json").ok().json["applications"])

    lab.shut_down("a13")
    site.run.write(named.replace("a13.example.test", "new.example.test"))
    site.run("apply", "--yes", "--applications-ready").ok()
    assert "10.77.0.13:26379" in site.run("url", "--json").ok().json["sentinels"]

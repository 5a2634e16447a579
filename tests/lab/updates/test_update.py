"""A fix appears, ``status``, ``check`` and the watch know it, and ``redkeep update`` installs it under writes."""

import re
from contextlib import contextmanager

import pytest

from redkeep.hostscripts import invocation, script
from redkeep.model.slots import hash_tag
from tests.lab.images.repackaged import (
    BROKEN,
    FIXED,
    FLAW,
    FLAWED,
    PICKY,
    offer_flawed,
    outdated_processes,
    publish,
    revision,
)
from tests.lab.site import NAME, Site, eventually
from tests.live.servers import downloaded, until
from tests.live.writer import Writer
from tests.source_mirror import future_valkey
from tests.source_mirror import publish as publish_source

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(1200)]

HOSTS = ["a11", "a12", "a13"]
PACKAGE = "clients: public\naccept_risk: true\nengine: {source: package%s}\n"


def flawed(fresh_lab, folder, text, hosts=HOSTS, later=(FIXED,), layers=()):
    site = Site.at(fresh_lab(hosts, layers=layers), folder)
    offer_flawed(site.lab, hosts, later)
    site.write(text)
    site.apply()
    return site


@contextmanager
def writes(site):
    """No acknowledged write is lost."""
    tags = [hash_tag(slot) for slot in (0, 8000, 16000)]
    with site.lab.inside("cli"):
        site.access()
        with Writer(lambda: eventually(site.client), tags) as writer:
            writer.wait_for_writes()
            yield writer
            writer.wait_for_writes()
        assert writer.lost() == []


@contextmanager
def watch(site):
    """Yields a function that returns the titles of the messages about updates."""
    log = site.run.folder / "watch.log"
    options = {"cwd": site.run.folder, "env": site.run.variables({"PYTHONUNBUFFERED": "1"})}
    with log.open("w") as file, site.lab.popen(site.run.argv("watch"), stdout=file, **options) as process:
        try:
            yield lambda: re.findall(rf"{NAME}: A (?:known flaw|fix|restart).*", log.read_text())
        finally:
            process.terminate()


def findings(site):
    return {f["rule"]: f for f in site.run("check", "--json").json["findings"] if f["severity"] != "info"}


def update(site):
    result = site.run("update", "--yes", "--json", timeout=900).ok().json
    assert not any(outdated_processes(site.lab, host) for host in site.lab.hosts)
    assert not any(result["updates"][key] for key in ("flaws", "fixes", "restarts")), result["updates"]
    assert site.run("plan", "--json").json["steps"] == []
    return [(step["action"], step["node"] or step["host"]) for step in result["steps"]]


def test_one_alert_and_one_command_end_a_flaw(fresh_lab, tmp_path):
    site = flawed(fresh_lab, tmp_path, "mode: cluster\ntls: true\n" + PACKAGE % "")
    assert findings(site)["version-end-of-life"]["severity"] == "error"
    publish(site.lab, HOSTS, FIXED)
    site.lab.exec("a12", "apt-get update -q")
    status = site.status()
    assert (status["state"], status["updates"]["flaws"][0]["id"]) == ("ok", FLAW)
    assert [fix["hosts"] for fix in status["updates"]["fixes"]] == [["a12"]]
    assert "redkeep update" in site.run("status").stdout
    with watch(site) as alerts:
        until(alerts, seconds=120, what="the alert")
        assert site.status()["updates"]["fixes"][0]["hosts"] == HOSTS
        assert findings(site)["fix-available"]["fix"].strip() == "redkeep update"
        site.run("update").error(4, "--yes")
        assert {revision(site.lab, host) for host in HOSTS} == {FLAWED}
        with writes(site):
            steps = update(site)
        assert alerts() == [f"{NAME}: A known flaw needs no password"]
    assert {revision(site.lab, host) for host in HOSTS} == {FIXED}
    assert [action for action, _ in steps[:2]] == ["update-package", "restart"]
    found = findings(site)
    assert "fix-available" not in found
    assert FLAW not in str(found)
    assert site.run("update", "--yes", "--json").ok().json["changed"] is False


@pytest.mark.safety
def test_a_package_that_does_not_start_stops_at_the_first_replica(fresh_lab, tmp_path):
    hosts = HOSTS[:2]
    text = "mode: standalone\nreplicas: 1\ntls: false\n"
    site = flawed(fresh_lab, tmp_path, text + PACKAGE % "", hosts, later=(FIXED, BROKEN))
    primary = site.primaries()[0]["host"]
    (replica,) = set(hosts) - {primary}
    for offered, left in (
        ((FLAWED, BROKEN), FLAWED),
        ((BROKEN,), BROKEN),
    ):  # the second time, the old one is gone
        publish(site.lab, hosts, *offered)
        with writes(site):
            failed = site.run("update", "--yes")
        assert failed.status == 1, failed.transcript
        assert (revision(site.lab, primary), revision(site.lab, replica)) == (FLAWED, left), failed.transcript
        assert site.wait_ok(30)["updates"]["fixes"][0]["hosts"] == hosts
    publish(site.lab, hosts, FIXED)
    asked = site.run("update")
    assert "OUTAGE" in asked.stderr, asked.transcript
    update(site)
    assert {revision(site.lab, host) for host in hosts} == {FIXED}


def test_an_update_goes_on_after_a_half_installed_or_a_broken_package(fresh_lab, tmp_path):
    site = flawed(
        fresh_lab, tmp_path, "mode: standalone\ntls: false\n" + PACKAGE % "", ["a11"], later=(FIXED, BROKEN)
    )
    publish(site.lab, ["a11"], FIXED)
    # What a power cut leaves: one package of the pair is unpacked, and dpkg's journal is not empty.
    unpack = f"dpkg --unpack /srv/repository/redis-server-{FIXED}.deb; touch /var/lib/dpkg/updates/0000"
    site.lab.exec("a11", unpack)
    site.run("update", "--yes").error(4, "redkeep apply")
    site.apply()
    assert site.lab.exec("a11", "dpkg --audit").stdout == ""
    assert update(site) == [("restart", "a11:6379")]

    # What a killed update leaves: the previous programs are kept, and the server does not start.
    keep = invocation(
        "install/previous",
        "keep",
        SERVER="/usr/bin/redis-server",
        DEPLOYMENTS="/var/lib/redkeep",
        DESCRIBE=script("facts/packages"),
    )
    policy = "printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d"
    for command in ("update", "apply"):
        site.lab.exec("a11", keep)
        site.lab.exec("a11", f"{policy}; dpkg -i /srv/repository/redis-{{tools,server}}-{BROKEN}.deb")
        site.lab.exec("a11", f"systemctl restart redkeep-{NAME}-6379", check=False)
        assert "going back to 5:7.0.15-91" in site.run(command, "--yes").ok().stderr
        assert revision(site.lab, "a11") == FIXED
        site.wait_ok(60)


def test_the_process_is_judged_and_a_pinned_revision_is_installed(fresh_lab, tmp_path):
    text, pin = (
        "mode: standalone\ntls: true\nendpoint: {port: 6400, hosts: [a11]}\n",
        ', version: "5:7.0.15-%d"',
    )
    site = flawed(fresh_lab, tmp_path, text + PACKAGE % "", ["a11"])
    publish(site.lab, ["a11"], FLAWED, FIXED)
    policy = "printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d"
    site.lab.exec(
        "a11", f"{policy}; apt-get update -q; apt-get install -yq redis-server; touch /run/reboot-required"
    )
    found = findings(site)
    assert found["version-end-of-life"]["severity"] == "error"
    assert found["restart-due"]["fix"].strip() == "redkeep update"
    assert found["reboot-due"]["fix"].strip() == "redkeep restart --reboot a11"
    assert update(site) == [("restart", "a11:6379")]
    site.lab.exec("a11", "rm /run/reboot-required")
    assert not {"restart-due", "reboot-due"} & findings(site).keys()

    site.lab.exec("a11", "cd /usr/lib/*-gnu && cp libssl.so.3 new && mv new libssl.so.3")
    assert site.status()["updates"]["restarts"][0]["nodes"] == ["a11:6379", "a11:endpoint"]
    assert update(site) == [("restart-proxy", "a11"), ("restart", "a11:6379")]

    site.write(text + PACKAGE % (pin % FLAWED))
    site.run("update", "--yes").error(4, "redkeep apply")
    site.apply()
    assert (revision(site.lab, "a11"), outdated_processes(site.lab, "a11")) == (FLAWED, [])
    site.run("update", "--yes").error(4, f'version: "5:7.0.15-{FIXED}"')
    site.lab.exec("a11", f"systemctl stop redkeep-{NAME}-6379")
    site.run("update", "--yes").error(4, "needs a deployment that is ok")


def test_a_bundled_server_is_replaced_by_a_build_and_stays_so(fresh_lab, tmp_path):
    downloaded("valkey-9.1")
    hosts = HOSTS[:2]
    site = Site.at(fresh_lab(HOSTS, layers=["builder"]), tmp_path)
    text = "mode: sentinel\nclients: public\ntls: false\naccept_risk: true\nreplicas: %d\nengine: {flavor: valkey%s}\n"
    site.write(text % (1, ", source: bundled"), only=hosts)
    site.apply()
    publish_source(tmp_path / "mirror", "valkey-9.1.7.tar.gz", future_valkey("9.1.7"))
    publish_source(tmp_path / "mirror", "valkey-9.2.9.tar.gz", b"another series")
    site.run.environment = {**site.run.environment, "REDKEEP_SOURCE_MIRROR": str(tmp_path / "mirror")}
    site.run("update", "--yes").error(4, "9.1.7", "source: tarball")
    site.write(text % (1, ""), only=hosts)
    site.apply()
    with writes(site):
        update(site)
    site.write(text % (2, ""))
    site.apply("--applications-ready")
    assert {node["version"] for node in site.status()["nodes"]} == {"valkey 9.1.7"}


def test_the_package_that_owns_the_program_gets_its_fix(fresh_lab, tmp_path):
    site = Site.at(fresh_lab(["a11"]), tmp_path)
    offer_flawed(site.lab, ["a11"], vendor="percona")
    site.lab.exec("a11", "apt-get install -y percona-redis-server && systemctl disable --now redis-server")
    site.write("mode: standalone\ntls: false\n" + PACKAGE % "")
    site.apply()
    publish(site.lab, ["a11"], FLAWED, FIXED)
    assert ("restart", "a11:6379") in update(site)
    assert revision(site.lab, "a11", "percona-redis") == FIXED
    assert site.lab.exec("a11", "dpkg -s redis-server", check=False).returncode


def test_the_way_back_from_another_updaters_package_is_the_version_that_runs(fresh_lab, tmp_path):
    site = flawed(
        fresh_lab, tmp_path, "mode: standalone\ntls: true\n" + PACKAGE % "", ["a11"], later=(FIXED, BROKEN)
    )
    publish(site.lab, ["a11"], FIXED)
    update(site)
    site.lab.exec("a11", f"dpkg -i /srv/repository/redis-{{tools,server}}-{BROKEN}.deb")
    assert site.status()["updates"]["restarts"]
    site.run("update", "--yes").error(1, "do not start")
    assert revision(site.lab, "a11") == FIXED
    site.lab.exec("a11", f"dpkg -i /srv/repository/redis-{{tools,server}}-{BROKEN}.deb")
    refusal = site.run("restart", "--yes", "--applications-ready")
    refusal.error(1, "do not start", "previous program runs", "corrected build")
    assert ("redkeep.yaml" in refusal.transcript, revision(site.lab, "a11")) == (False, FIXED)
    site.lab.exec("a11", "rm -r /opt/redkeep/engines/previous-redis; systemctl restart redkeep-shop-6379")
    site.wait_ok()
    publish(site.lab, ["a11"], BROKEN)
    site.lab.exec("a11", f"apt-get update -q; dpkg -i /srv/repository/redis-{{tools,server}}-{BROKEN}.deb")
    assert f"going back to 5:7.0.15-{FIXED}" in site.run("update", "--yes").stderr
    site.lab.exec("a11", "systemctl restart redkeep-shop-6379")
    site.wait_ok()


def test_a_reboot_goes_back_from_a_package_that_only_passes_its_trial(fresh_lab, tmp_path):
    site = flawed(fresh_lab, tmp_path, "mode: sentinel\ntls: false\n" + PACKAGE % "", later=(PICKY,))
    lab, site.run.timeout = site.lab, 900

    def boots():
        return {lab.exec(host, "cat /proc/sys/kernel/random/boot_id").stdout for host in HOSTS}

    before = boots()
    for host in HOSTS:
        lab.exec(host, f"dpkg -i /srv/repository/redis-{{tools,server}}-{PICKY}.deb")
    with writes(site):
        site.run("restart", "--reboot", "--yes").error(1, "the previous program runs again")
    assert (len(boots() - before), {revision(lab, host) for host in HOSTS}) == (1, {FLAWED})
    site.wait_ok()

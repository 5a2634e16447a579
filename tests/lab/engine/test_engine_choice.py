"""Without ``engine.source``, ``plan`` chooses a server that works on the hosts, and the deployment keeps it."""

from __future__ import annotations

import hashlib
import re
import shutil
import zipfile
from pathlib import Path
from typing import Any

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, unit
from tests.live.server_sources import debian_valkey
from tests.live.servers import downloaded
from tests.releases.released import FORMAT_0, RELEASES, WITH_KEYS, Released
from tests.source_mirror import future_valkey, publish

pytestmark = [pytest.mark.timeout(900)]

ONE = "mode: standalone\naccept_risk: true\n"
TWO = "mode: standalone\nreplicas: 1\n"


@pytest.fixture(autouse=True, scope="module")
def bundled_servers() -> None:
    """The lab's internet has no conda-forge, so they must be in this machine's cache."""
    downloaded("valkey")
    downloaded("redis")


def chosen(site: Site) -> dict[str, Any]:
    return dict(site.run("plan", "--json").ok().json["engine"])


def problems(site: Site, status: int = 1) -> str:
    planned = site.run("plan", "--json")
    assert planned.status == status, planned.transcript
    return " ".join(f"{p['subject']}: {p['evidence']}. {p['fix']}" for p in planned.json["problems"])


def versions(site: Site) -> set[str]:
    return {node["version"] for node in site.wait_ok()["nodes"]}


def use_mirror(site: Site, folder: Path) -> None:
    """Serves the folder's files on the lab's internet."""
    urls = [site.lab.publish(file) for file in folder.iterdir()]
    mirror = {"REDKEEP_SOURCE_MIRROR": urls[0].rpartition("/")[0], "no_proxy": "*"}
    site.run.environment = {**site.run.environment, **mirror}


def test_old_package_is_replaced_by_the_bundled_server(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab({"a11": "bullseye"}), tmp_path)
    site.write(ONE + "engine: {source: package}")
    assert re.search(r"has redis 6\.0\.16.*engine: \{flavor: redis, source: bundled\}", problems(site))
    site.write(ONE + "tls: true")  # the fixed release cannot be downloaded here
    assert re.search("CVE-2026-56684.*REDKEEP_SOURCE_MIRROR", problems(site, 0))
    assert "cannot be downloaded" in chosen(site)["why"]
    assert site.lab.exec("a11", "find /var/lib/apt/lists /var/tmp -type f").stdout == ""

    site.write(ONE)
    assert "Engine: Valkey 9.1.0, bundled - debian 11 has redis 6.0.16" in site.run("plan", "--all").ok().text
    site.apply()
    shutil.rmtree(tmp_path / ".redkeep")
    assert versions(site) == {"valkey 9.1.0"}
    assert site.apply()["steps"] == []
    site.run("release", "--yes").ok()
    assert not {"install-engine", "restart"} & {step["action"] for step in site.apply()["steps"]}
    assert versions(site) == {"valkey 9.1.0"}


def test_added_hosts_with_other_packages_are_reported_by_plan(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab({"a11": "bookworm", "a12": "bullseye", "a13": "trixie"}), tmp_path)
    site.write(TWO, only=["a11", "a13"])
    assert chosen(site)["source"] == "bundled"
    site.write(ONE, only=["a11"])
    assert chosen(site)["source"] == "package"
    site.apply()
    site.write(TWO, only=["a11", "a13"])
    assert "redis 7.0.15 cannot load the data of redis 8.0" in problems(site)
    site.run("apply", "--yes").error(1, "cannot load the data", "write engine:")
    site.write(TWO, only=["a11", "a12"])
    line = re.search(r"host a12 \(debian 11\).*write (engine: \{.*?\})", problems(site))
    assert line
    site.write(TWO + line[1], only=["a11", "a12"])
    site.apply()
    assert versions(site) == {"redis 8.6.2"}


def test_needrestart_leaves_the_servers_alone(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(["a11"], layers=["needrestart"]), tmp_path)
    site.write(ONE)
    site.apply()
    pid = f"systemctl show -p MainPID {unit(6379)}"
    before = site.lab.exec("a11", pid).stdout
    site.lab.exec(
        "a11", "cd /usr/bin && cp -p redis-check-rdb new && mv new redis-check-rdb"
    )  # as an update does
    output = site.lab.exec("a11", "needrestart -l -r a 2>&1").stdout
    assert unit(6379) in output
    assert site.lab.exec("a11", pid).stdout == before
    site.run("destroy", "--yes", "--delete-data").ok()
    assert "redkeep" not in site.lab.exec("a11", "ls /etc/needrestart/conf.d").stdout


def test_dnf_gets_a_newer_stream_and_shows_repository_errors(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab({"a11": "rocky8", "a12": "rocky8"}), tmp_path)
    site.lab.exec(
        "a12",
        "sed -i 's|^baseurl=.*|&/gone\\nskip_if_unavailable=True|' /etc/yum.repos.d/*.repo && dnf clean all",
    )
    site.write(ONE + "engine: {source: package}", only=["a12"])
    assert "Status code: 404" in problems(site)
    site.write(ONE, only=["a12"])
    assert chosen(site)["source"] == "bundled"

    site.write(ONE, only=["a11"])
    assert "redis:6" in site.run("plan").ok().text
    site.apply()
    assert versions(site) == {"redis 6.2.6"}
    assert site.lab.exec("a11", "systemctl is-enabled redis", check=False).stdout.strip() == "disabled"
    assert site.apply()["steps"] == []


@pytest.mark.parametrize("commit", [FORMAT_0, WITH_KEYS, RELEASES[-1]])
def test_released_deployment_keeps_its_package(fresh_lab: LabFactory, tmp_path: Path, commit: str) -> None:
    site = Site.at(fresh_lab(["a11"]), tmp_path)
    site.write(ONE)
    Released.like(site.run, commit)("apply", "--yes").ok()
    assert "install-engine" not in {step["action"] for step in site.apply()["steps"]}
    assert versions(site) == {"redis 7.0.15"}
    assert site.apply()["steps"] == []


def test_one_build_serves_all_hosts_of_a_kind(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """Builds a real Valkey that is newer than the bundled one. TLS exposes a flaw of the bundled one."""
    archive = debian_valkey()
    version = archive.name.removeprefix("valkey-").removesuffix(".tar.gz")
    site = Site.at(fresh_lab(dict.fromkeys(("a11", "a12", "a13"), "bullseye")), tmp_path)
    publish(tmp_path / "mirror", archive.name, archive.read_bytes())
    use_mirror(site, tmp_path / "mirror")
    site.run.timeout = 800.0
    # Only the build is tested, not the speed. The wrapper takes effect when gcc is installed.
    wrapper = '#!/bin/sh\\nexec /usr/bin/gcc "$@" -O0 -g0 -fno-lto\\n'
    site.lab.exec("a11", f"printf '{wrapper}' >/usr/local/bin/cc && chmod 755 /usr/local/bin/cc")
    site.write(TWO + "clients: public", only=["a11", "a12"])
    assert chosen(site)["source"] == "tarball"
    site.apply()
    with site.lab.inside("cli"):
        assert site.client().eval("return redis.call('set', KEYS[1], 'v')", 1, "k") == "OK"

    site.run.environment = {**site.run.environment, "REDKEEP_SOURCE_MIRROR": str(tmp_path / "gone")}
    site.write("mode: standalone\nreplicas: 2\nclients: public")
    site.apply()
    assert versions(site) == {f"valkey {version}"}
    has_make = [h for h in site.lab.hosts if site.lab.exec(h, "command -v make", check=False).returncode == 0]
    assert has_make == ["a11"]


def test_version_alone_is_rolled_out_over_a_package(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(["a11", "a12"]), tmp_path)
    site.write(TWO)
    site.apply()
    publish(tmp_path / "mirror", "valkey-9.4.0.tar.gz", future_valkey("9.4.0"))
    use_mirror(site, tmp_path / "mirror")
    site.write(TWO + "engine: {flavor: valkey, version: 9.4.0}")
    (primary,) = (node["name"] for node in site.primaries())
    restarted = [step["node"] for step in site.apply()["steps"] if step["action"] == "restart"]
    assert restarted.index(primary) == 1
    assert versions(site) == {"valkey 9.4.0"}


def test_arm64_gets_the_package_and_the_makers_rclone(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """The host only says that it is arm64, so the archive has the x86 program."""
    site = Site.at(fresh_lab(["a11"]), tmp_path)
    for tool, body in {
        "uname": '/usr/bin/uname "$@" | sed s/x86_64/aarch64/',
        "rclone": "echo rclone v1.60.1-DEV",
    }.items():
        site.lab.exec(
            "a11", f"cd /usr/local/bin; cat >{tool} <<'END'\n#!/bin/sh\n{body}\nEND\nchmod 755 {tool}"
        )
    site.write(ONE + "backup: {to: /srv/backups}")
    assert "a11 has rclone 1.60.1, backups need 1.66.0 or later" in problems(site, 0)

    program = Path(downloaded("rclone"))
    name = f"rclone-v{program.parent.parent.name.split('-')[1]}-linux-arm64"
    archive = tmp_path / "mirror" / f"{name}.zip"
    archive.parent.mkdir()
    with zipfile.ZipFile(archive, "w") as zipped:
        zipped.write(program, f"{name}/rclone")
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()
    archive.with_name("SHA256SUMS").write_text(
        f"-----BEGIN PGP SIGNED MESSAGE-----\n\n{digest}  {archive.name}\n"
    )
    use_mirror(site, archive.parent)
    assert chosen(site)["source"] == "package"
    try:
        site.apply()
    finally:
        Path("/var/cache/redkeep/downloads", digest).unlink(missing_ok=True)
    site.run("backup", "now").ok()
    assert site.run("backup", "list", "--json").ok().json["backups"]

"""A host with little memory: what dies first, two deployments on it, and a package manager that is killed."""

import pytest

from tests.lab.machines.hardware import ONE_GB
from tests.lab.site import Site, unit
from tests.live.servers import until

FILE = "mode: standalone\nclients: public\ntls: false\naccept_risk: [clear-text]\nmaxmemory: auto\n"
FILE += "engine: {flavor: redis, source: package}\n"


@pytest.fixture(scope="module", params=["bookworm", "rocky8"])
def site(request, lab_factory, tmp_path_factory):
    lab = lab_factory({"a11": request.param}, real_disks=True, memory=ONE_GB)
    site = Site.at(lab, tmp_path_factory.mktemp("small"))
    site.write(FILE)
    site.apply()
    return site


def test_a_saving_child_dies_first_and_the_server_goes_on(site):
    def sh(command):
        return site.lab.exec("a11", command).stdout.strip()

    with site.lab.inside(), site.admin("a11:6379") as server:
        server.set("key", 1)
        server.config_set("rdb-key-save-delay", 60_000_000)
        server.bgsave()
        server.config_set("rdb-key-save-delay", 0)
        pid = server.info()["process_id"]
        child = sh(f"pgrep -P {pid} -f bgsave")
        assert int(sh(f"cat /proc/{child}/oom_score_adj")) > max(0, int(sh(f"cat /proc/{pid}/oom_score_adj")))
        assert sh(f"systemctl show -p OOMPolicy --value {unit(6379)}") == "continue"
        sh(f"kill -9 {child}")
        until(lambda: not server.info()["rdb_bgsave_in_progress"])
        assert server.info()["process_id"] == pid
        server.save()


@pytest.mark.parametrize(
    ("programs", "ending"),
    [(("apt-get", "dnf"), "echo MemoryError >&2; exit 1"), (("dpkg-query", "rpm"), "kill -9 $$")],
)
def test_a_failed_package_query_is_no_empty_answer(site, programs, ending):
    program = site.lab.root_of("a11") / "usr/local/bin" / programs[site.lab["a11"].distribution == "rocky8"]
    assert site.run("update", "--yes", "--json").json["unread"] == []
    program.write_text(f"#!/bin/sh\n{ending}\n")
    program.chmod(0o755)
    try:
        result = site.run("update", "--yes")
    finally:
        program.unlink()
    assert result.status in (1, 4), result.transcript
    assert "nothing to install" not in result.text

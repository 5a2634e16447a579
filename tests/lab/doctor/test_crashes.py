"""A packaged server that crashes, and that systemd starts again, as ``check`` and ``log`` see it from another computer."""

from __future__ import annotations

import re

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually

PASSWORD = "a-long-password-of-the-lab-0123456789"
SETTINGS = f"bind 0.0.0.0\\nrequirepass {PASSWORD}\\ncrash-memcheck-enabled no\\n"


def test_crashes_are_found_with_ssh_and_after_init_from(lab_factory: LabFactory, tmp_path) -> None:
    lab = lab_factory({"a11": "bookworm"}, layers=["redis"])
    lab.exec("a11", f"printf '{SETTINGS}' >> /etc/redis/redis.conf; systemctl restart redis-server")
    site, url = Site.at(lab, tmp_path), f"redis://{lab['a11'].public}:6379"

    def run(*arguments):
        return site.run(*arguments, "--allow-clear-text", env={"REDKEEP_PASSWORD": PASSWORD})

    def findings(*arguments):
        return {f["rule"]: f for f in run("check", *arguments, "--json").json["findings"]}

    def pid():
        info = lab.exec("a11", f"redis-cli -a {PASSWORD} INFO server | grep ^process_id", check=False).stdout
        return info.strip().partition(":")[2]

    def crash():
        old = pid()
        lab.exec("a11", f"kill -SEGV {old}")

        def restarted():
            assert pid() not in ("", old)

        eventually(restarted, 90)

    assert not findings(url, "--ssh", "a11").keys() & {"server-crashed", "server-restarted"}
    for _ in range(3):
        crash()
    crashed = findings(url, "--ssh", "a11")["server-crashed"]
    assert (crashed["severity"], "crashed 3 times" in crashed["evidence"]) == ("error", True)
    assert "systemd started it again" in crashed["evidence"]
    assert "--ssh" in findings(url)["server-restarted"]["fix"]
    assert "--ssh" in run("log", url).ok().text

    run("init", "--from", url).ok()
    site.run.write(re.sub(r"ssh: [^,}\n]+", "ssh: a11", site.run.file.read_text()))
    events = run("log", "--json").ok().json["events"]
    assert sum("segmentation fault" in event["text"] for event in events) == 3

    lab.exec("a11", "rm /var/log/redis/*")  # the journal is enough
    assert "crashed 3 times" in findings()["server-crashed"]["evidence"]

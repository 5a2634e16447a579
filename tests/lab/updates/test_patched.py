"""What ``init`` chooses on Ubuntu, and that a window then installs a fix without a compiler."""

import pytest

from tests.lab.alerts.alerted import ALERTS, alerted
from tests.lab.site import NAME
from tests.lab.window.windows import HOSTS, await_message, logs, window

_VERSION = "for f in /usr/bin/*-server; do dpkg-query -W -f '${Version}' ${f##*/} || rpm -q --qf '%{RELEASE}' redis; done"


@pytest.mark.timeout(1200)
def test_the_defaults_and_a_window_install_a_fix(fresh_lab, tmp_path):
    lab = fresh_lab(dict.fromkeys(HOSTS, "ubuntu26"))
    lab.makers.publish("9.1.5")
    with alerted(lab, tmp_path) as hosts:
        site, file = hosts.site, tmp_path / "redkeep.yaml"
        words = [word for h in lab.hosts.values() for word in ("--host", f"{h.name}=root@{h.public}")]
        site.run("init", "--name", NAME, "--mode", "sentinel", *words).ok()
        written = file.read_text() + ALERTS
        file.write_text(written + window(opens_in=600))
        planned = site.run("plan", "--json", env=hosts.urls).json
        assert (planned["engine"]["flavor"], planned["engine"]["source"]) == ("valkey", "package")
        assert planned["engine"]["gets_fixes"]
        site.run("apply", "--yes", env=hosts.urls, timeout=900).ok()
        assert site.status()["window"]["unfixed"] == []
        fix = lab.ubuntu.publish_fix("ubuntu26", "valkey")
        hosts.news()
        file.write_text(written + window())
        site.apply()
        for host in HOSTS:  # the operator's computer is off
            lab.exec(host, "systemctl stop ssh.socket; systemctl stop ssh.service", check=False)
        news = await_message(hosts, "the window")
        assert f"{NAME}: the window has updated a11, a12, a13\n" in news[-1], str(news) + logs(hosts)
        assert [text.endswith(fix) for text in hosts.on_all(_VERSION)] == [True] * 3
        assert hosts.on_all("command -v cc gcc") == [""] * 3

"""Two deployments with ``maxmemory: auto`` on one host."""

import pytest

from tests.lab.site import Site

pytestmark = pytest.mark.timeout(900)

FILE = "mode: standalone\nclients: public\ntls: false\naccept_risk: true\nmaxmemory: auto\n"
FILE += "engine: {flavor: redis, source: package}\n"


def test_a_neighbour_stays_ok_while_its_keys_fit_its_share(fresh_lab, tmp_path):
    lab = fresh_lab(["a11"], layers=["redis"], memory=530 << 20)
    shop, blog = Site.at(lab, tmp_path / "shop"), Site.at(lab, tmp_path / "blog")
    shop.write(FILE + "port: 7000")
    blog.write(FILE + "port: 7001")
    blog.run.write(blog.run.file.read_text().replace("name: shop", "name: blog"))
    shop.apply()
    assert "also run shop" in " ".join(blog.run("apply", "--yes").ok().stderr.split())
    assert shop.status()["state"] == "ok"
    assert shop.run("plan", "--json").json["steps"]
    with lab.inside("cli"), shop.client() as client:
        client.setrange("large", client.info()["maxmemory"] * 55 // 100, "x")
        assert "maxmemory" in str(shop.status()["problems"])
        client.delete("large")
    shop.apply()
    blog.run("destroy", "--yes").ok()
    assert shop.status()["state"] == "ok"
    with lab.inside("cli"):
        shop.admin("a11:7000").config_set("maxmemory", 80 << 20)
    assert shop.status()["state"] == "degraded"

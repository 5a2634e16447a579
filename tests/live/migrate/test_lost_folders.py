"""Every way out of a migration works after the new primary's data folder was deleted."""

import pytest

from tests.live.servers import available, delete_data, running
from tests.live.site import Site
from tests.pairing import paired

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

SHAPES = {"standalone": (2, "replicas: 1\n"), "sentinel": (3, ""), "cluster": (3, "replicas: 0\n")}


@pytest.mark.parametrize(
    ("way", "mode"), paired(["back cancel", "abandon cancel", "cut-over finish"], SHAPES), ids=str
)
def test_after_the_cutover(tmp_path_factory, mode, way):
    count, text = SHAPES[mode]
    site = Site(tmp_path_factory.mktemp("new"), mode, count, engine=available()[0])
    site.write(text)

    def migrate(word):
        return site.run("migrate", word, "--yes", "--applications-ready").ok()

    with running(available()[0], tmp_path_factory.mktemp("old"), "") as old:
        try:
            site.apply()
            old.client().set("early", 1)
            migrate(f"redis://127.0.0.1:{old.port}")
            migrate("--cut-over")
            site.admin(site.port).set("late", 1)
            delete_data(site.admin(site.port).config_get("dir")["dir"])
            for word in way.split():
                migrate(f"--{word}")
            site.run("apply", "--yes", "--applications-ready").ok()
            client = site.client() if "finish" in way else old.client()
            assert [client.incr("early"), client.incr("late")] == [2, 2]
        finally:
            site.destroy()

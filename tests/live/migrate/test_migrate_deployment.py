"""``redkeep migrate OLD.yaml``: the source is a deployment of Redkeep."""

import pytest

from tests.live.endpoint.test_endpoint import READY
from tests.live.growth.test_to_cluster import deployed
from tests.live.servers import available
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]
ACCOUNT = "accounts: {shop: {}}\n"


@pytest.mark.parametrize(
    ("mode", "count", "more"),
    [
        ("standalone", 1, ""),
        ("sentinel", 2, "replicas: 1\ntls: true\n"),
        ("cluster", 3, "replicas: 0\n"),
    ],
    ids=["standalone", "sentinel", "cluster"],
)
def test_passwords_stay_and_apply_does_not_revive_the_old_primary(tmp_path_factory, mode, count, more):
    folder, engine = tmp_path_factory.mktemp, available()[0]
    with (
        deployed(Site(folder("old"), mode, count, engine=engine), ACCOUNT + more) as old,
        deployed(Site(folder("new"), "standalone", 1, engine=engine), ACCOUNT) as new,
    ):
        old.run("cli", "SET", "order", "paid").ok()
        old.run("migrate", "redkeep.yaml", "--yes").error(2, "same deployment")
        new.run("migrate", str(old.run.file), "--yes").ok()
        if mode != "standalone":
            new.run("migrate", "--cancel", *READY).ok()
            # The old Sentinels list the new server if they have seen it as a replica.
            assert {step["stage"] for step in old.apply()} <= {"reset"}
            new.run("migrate", str(old.run.file), "--yes").ok()
        for option in ("--cut-over", "--finish"):
            new.run("migrate", option, *READY).ok()
            old.run("apply", "--yes").error(4, f"to {new.name}")
        assert new.app(old.password()).get("order") == b"paid"
        account = old.run("url", "--account", "shop", "--reveal", "--json").ok().json["password"]
        assert not new.refuses(account, user="shop")

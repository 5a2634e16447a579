"""A deployment confirms no write that a migration is going to delete."""

import pytest
import redis

from tests.live.accounts.test_accounts import login, password_of
from tests.live.migrate.test_migrate import migrate
from tests.live.servers import available, running, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]
NEWEST = available()[-1]


def writers(site, logins):
    """Returns the users whose write the primary confirms."""
    found = set()
    for name, password in logins.items():
        try:
            login(site.port, name, password).set("shop:new", 1)
            found.add(name)
        except redis.AuthenticationError, redis.exceptions.NoPermissionError:
            pass
    return found


@pytest.mark.parametrize("end", [pytest.param("--cut-over", marks=pytest.mark.safety), "--cancel"])
def test_a_copy_refuses_writes_until_the_cut_over(end, tmp_path):
    site = Site(tmp_path, "standalone", 2, engine=NEWEST)
    site.write('replicas: 1\npersistence: rdb+aof\naccounts: {shop: {keys: ["shop:*"]}}\n')
    try:
        site.apply()
        logins = {None: site.password(), "shop": password_of(site, "shop")}
        primary, replica = map(site.admin, site.servers)
        for name, rules in {"worker": "~shop:* +@all", "mixed": "+ping (~shop:* +set)"}.items():
            logins[name] = "secret"
            for server in primary, replica:
                server.execute_command(f"ACL SETUSER {name} on >secret {rules}")
        site.apply()
        with running(NEWEST, tmp_path / "old") as old:
            old.client().set("shop:1", "x")
            migrate(site, f"redis://127.0.0.1:{old.port}", "--copy")
            assert writers(site, logins) == set()
            assert site.client().get("shop:1") == b"x"
            assert "refuses their writes until the cut-over" in site.run("status").ok().text
            assert "NOPERM" in site.run("cli", "SET", "early", "1").stdout
            assert "maxmemory" in site.run("cli", "CONFIG", "GET", "maxmemory").stdout
            # Not READONLY, which a failover would end.
            with pytest.raises(redis.exceptions.NoPermissionError):
                site.app(site.password(), site.servers[1]).set("shop:new", 1)

            run_id = primary.info()["run_id"]
            primary.shutdown()
            until(lambda: primary.info()["run_id"] != run_id and primary.dbsize(), seconds=60)
            until(lambda: replica.info()["master_link_status"] == "up", seconds=60)
            assert writers(site, logins) == set()

            primary.execute_command(
                "ACL", "SETUSER", "default", "reset", "on", f">{site.password()}", "~*", "+set"
            )
            assert "accepts writes, which the cut-over would delete" in site.run("status").text
            site.run("apply", "--yes", "--applications-ready").ok()
            assert writers(site, logins) == set()

            migrate(site, end)
            assert writers(site, logins) == {*logins}
            if end == "--cut-over":
                migrate(site, "--finish")
        assert site.run("plan", "--json").ok().json["steps"] == []
    finally:
        site.destroy()

"""``redkeep migrate`` where the old server, the new deployment, or both have TLS."""

from __future__ import annotations

from pathlib import Path

import pytest

from redkeep.state.localstate import LocalState
from redkeep.state.secrets.pki import Pki
from tests.live.accounts.test_tls_live import settings, with_tls_clients
from tests.live.servers import available, running, until
from tests.live.site import Site, TlsSite
from tests.pairing import paired

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

BINARIES = [binary for binary in available() if binary.engine.tls]
CONFIRMED = ("--yes", "--applications-ready", "--json")


@pytest.mark.parametrize(
    ("old_tls", "new_tls", "mode"),
    paired([(False, True), (True, False), (True, True)], ["standalone", "cluster"]),
    ids=str,
)
def test_cut_over_and_back(mode: str, old_tls: bool, new_tls: bool, tmp_path: Path) -> None:
    """The old server asks clients for certificates, as servers with TLS do by default."""
    site_class = TlsSite if new_tls else Site
    site = site_class(tmp_path, mode, 1 if mode == "standalone" else 3, engine=BINARIES[-1])
    site.write(f"tls: {str(new_tls).lower()}\n" + ("replicas: 0\n" if mode == "cluster" else ""))
    old_folder = tmp_path / "old"
    config = "requirepass old\nmasterauth old\n"
    if old_tls:
        (tmp_path / "theirs").mkdir()
        pki = Pki(LocalState(tmp_path / "theirs" / "redkeep.yaml", "old"))
        config += settings(pki, old_folder, "old", clients="yes")
    try:
        site.apply()
        with running(BINARIES[0], old_folder, config, tls=old_tls) as old:
            files = {name: str(old_folder / name) for name in ("ca.crt", "host.crt", "host.key")}
            options = ["--ca", files["ca.crt"], "--cert", files["host.crt"], "--key", files["host.key"]]
            if old_tls:
                with_tls_clients(old).defaults |= {
                    "ssl_certfile": files["host.crt"],
                    "ssl_keyfile": files["host.key"],
                }
            old_client = old.client(password="old")
            old_client.mset({f"k{i}": i for i in range(1000)})
            url = f"{'rediss' if old_tls else 'redis'}://:old@127.0.0.1:{old.port}"
            result = site.run("migrate", url, *(options if old_tls else ()), *CONFIRMED).ok().json
            assert (result["phase"], result["keys"]) == ("following", 1000)
            old_client.set("late", 1)

            if old_tls and new_tls:  # the old server does not trust the deployment's CA
                refused = site.run("migrate", "--cut-over")
                assert "cannot return to the old server" in refused.stderr, refused.transcript
                with Path(files["ca.crt"]).open("ab") as trusted:
                    trusted.write((site.run.folder / ".redkeep" / site.name / "pki/ca.crt").read_bytes())
                old_client.config_set("tls-ca-cert-file", files["ca.crt"])
            result = site.run("migrate", "--cut-over", *CONFIRMED).ok().json
            assert result["way_back"] is (new_tls or not old_tls)
            assert old_client.info("replication")["role"] == "slave"
            assert site.admin(site.port).get("late") == "1"
            if result["way_back"]:
                site.admin(site.port).set("later", 1)
                assert site.run("migrate", "--back", *CONFIRMED).ok().json["phase"] == "back"
                assert old_client.incr("later") == 2
                until(lambda: site.admin(site.port).info("replication")["master_link_status"] == "up")
                site.run("migrate", "--cut-over", *CONFIRMED).ok()
            else:
                site.run("migrate", "--back", *CONFIRMED).error(4, "no way back")
            site.run("migrate", "--finish", *CONFIRMED).ok()
        site.apply()
        if mode == "cluster":
            site.run("reshard", "--rebalance", "--yes").ok()
        assert site.apply() == []
        assert sum(site.admin(port).dbsize() for port in site.servers) >= 1001
    finally:
        site.destroy()

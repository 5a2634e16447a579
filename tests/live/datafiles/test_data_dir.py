"""``data_dir`` without systemd: the data moves with the key, and comes back without it."""

from __future__ import annotations

from pathlib import Path

import pytest
import redis

from redkeep.errors import SpecError
from redkeep.model.deploymentfile.load import load
from tests.live.site import Site


def test_the_data_follows_the_key(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    site, disk = Site(tmp_path, "standalone", 1), tmp_path_factory.mktemp("disk") / "数据盘"

    def folder_and_value() -> tuple[str, bytes | None]:
        with site.admin(site.port) as admin, redis.Redis(port=site.port, password=site.password()) as client:
            return admin.config_get("dir")["dir"], client.get("key")

    site.write(f"data_dir: {disk}\n")
    try:
        site.apply()
        with redis.Redis(port=site.port, password=site.password()) as client:
            client.set("key", "value")
        assert folder_and_value() == (f"{disk}/{site.name}/{site.port}/data", b"value")
        site.write()
        (step,) = [s for s in site.apply() if s["action"] == "restart"]
        assert f"its data moves from {disk}" in step["why"]
        assert folder_and_value()[1] == b"value"
        assert list(disk.iterdir()) == []
    finally:
        site.destroy()


@pytest.mark.parametrize(
    "folder", ["data", "~/data", "/", "/data/../etc", "/my data", "/data/%h", "/run/x", "[/a]"]
)
@pytest.mark.quick
def test_an_unusable_path_is_refused_with_its_line(folder: str) -> None:

    with pytest.raises(SpecError) as raised:
        load(f"mode: standalone\nhosts: [local]\ndata_dir: {folder}\n", "redkeep.yaml")
    assert "redkeep.yaml:3" in raised.value.where

"""Runs the commands of docs/rescue.md, from the disk to a plan, for four kinds of hosts from public reports."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.rescue import disks, layouts


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory) -> layouts.Data:
    disks.need("bwrap", "mariadbd", "redis-server")
    return layouts.data(tmp_path_factory.mktemp("data"))


@pytest.mark.parametrize("kind", layouts.ALL)
def test_sites_and_data_get_from_the_disk_into_the_plan(
    kind: str, data: layouts.Data, tmp_path: Path
) -> None:
    layout = layouts.ALL[kind](tmp_path / "disk", data)
    run = Redkeep(tmp_path, timeout=300)
    extracted = run("rescue", "extract", "disk", "bundle", "--json")
    document = extracted.json
    # lnmp's fstab names a disk for /data and one for /backup. Here both are plain directories, so they count as missing.
    missing_disks = ["/data", "/backup"] if kind == "lnmp" else []
    assert extracted.status == (3 if missing_disks else 0), extracted.transcript
    assert [entry["path"] for entry in document["not_taken"]["entries"]] == missing_disks
    for path in layout.files:
        assert (tmp_path / "bundle/files" / path.lstrip("/")).read_bytes() == (
            layout.disk / path.lstrip("/")
        ).read_bytes()

    report = run("rescue", "inspect", "bundle", "--json").json
    assert {name for site in report["sites"] for name in site["names"]} == layout.sites
    assert {entry["path"]: entry["flavor"] for entry in report["databases"]} == layout.databases
    assert [entry["keys"] for entry in report["redis"]["data"]] == [50]
    assert not [entry for entry in report["intrusion"] if entry["severity"] == "error"], "no false alarm"

    plan = run("rescue", "plan", "bundle", "--json")
    assert plan.status == (3 if missing_disks else 0), plan.transcript
    text = (tmp_path / "rebuild/REBUILD.md").read_text()
    for path, flavor in layout.databases.items():
        command = {"MySQL": "mysql", "PostgreSQL": "postgres"}.get(flavor)
        assert path in text
        if command:
            assert f"redkeep rescue {command} {tmp_path}/bundle --datadir {path} --out dumps-1" in text
            dumped = run("rescue", command, "bundle", "--out", "dumps", "--json").ok().json
            assert all(
                table["state"] == "exact" and table["rows"] for table in dumped["schemas"][0]["tables"]
            )

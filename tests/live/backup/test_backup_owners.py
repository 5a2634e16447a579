"""Several installations of a deployment use one store: production, spares, and replacements of lost hosts."""

from __future__ import annotations

import shlex
import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.live.backup.test_backup import deployment_folder, run_backup_script
from tests.live.backup.test_backup_writes import keys, timestamp, upload_writes
from tests.live.servers import available, until
from tests.live.site import Site
from tests.releases.released import FORMAT_1, Released

pytestmark = [pytest.mark.live, pytest.mark.timeout(1500)]  # backups run with low priority

NewSite = Callable[..., Site]


@pytest.fixture
def store(tmp_path: Path) -> Path:
    (tmp_path / "store/shop").mkdir(parents=True)
    return tmp_path / "store"


@pytest.fixture
def new_site(tmp_path: Path, store: Path) -> Iterator[NewSite]:
    """Sites on one machine need different names. Links give them the same folder in the store, as one name would."""
    sites: list[Site] = []

    def new_site(
        key: str = "the-saved-key", more: str = "", mode: str = "standalone", count: int = 1
    ) -> Site:
        folder = tmp_path / f"computer-{len(sites)}"
        folder.mkdir()
        site = Site(folder, mode, count, engine=available()[-1])
        site.run.environment = {"REDKEEP_BACKUP_KEY": key}
        (store / site.name).symlink_to("shop")
        site.write(f"backup: {{to: {store}, every: 7d{more}}}\n")
        sites.append(site)
        return site

    yield new_site
    for site in sites:
        site.run.environment = {}
        site.destroy()


def write(site: Site, **values: int) -> int:
    """Returns a second at whose end the keys have these values."""
    if not any(deployment_folder(site).glob("backup/chain-*")):
        upload_writes(site)  # no time before the first run can be restored
    with site.client() as client:
        for key, value in values.items():
            client.set(key, value)
    return int(time.time())


def store_writes(site: Site, second: int) -> None:
    upload_writes(site)
    until(lambda: time.time() > second + 4, what="the writes to count as stored")
    upload_writes(site)


def scheduled_snapshot(site: Site) -> None:
    result = run_backup_script(site, "due")
    assert not result.returncode, result.stderr


def restored(site: Site, *arguments: str) -> dict[str, int]:
    site.run("restore", *arguments, "--yes").ok()
    return keys(site)


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def replace_hosts(site: Site) -> str:
    """Loses the servers and the local state, and creates new ones. Returns the messages of ``apply``."""
    site.destroy()
    shutil.rmtree(site.run.folder / ".redkeep")
    return site.run("apply", "--yes").ok().stderr


def test_a_spare_is_not_the_choice_of_production_or_of_its_replacement(new_site: NewSite) -> None:
    production, spare = new_site(), new_site()
    production.apply()
    write(production, order=1)
    scheduled_snapshot(production)
    warnings = spare.run("apply", "--yes").ok().stderr
    assert restored(spare) == {"order": 1}
    second = write(spare, order=2)
    scheduled_snapshot(spare)
    spare.run("backup", "now").ok()
    store_writes(production, second)
    store_writes(spare, second)
    assert restored(production) == restored(production, "--at", timestamp(second)) == {"order": 1}
    assert "other hosts may still write" in warnings
    assert "other hosts may still write" in production.run("apply", "--yes").ok().stderr

    listed = production.run("backup", "list", "--json").ok().json
    kinds = {(backup["own"], backup["kind"]) for backup in listed["backups"]}
    assert kinds == {(True, "scheduled"), (True, "safety"), (False, "scheduled"), (False, "manual")}
    (other,) = (owner["owner"] for owner in listed["owners"] if not owner["own"])
    text = production.run("backup", "list").ok().stdout
    assert max(map(len, text.splitlines())) <= 80
    assert f"--at from {listed['at'][0]['from']} to {listed['at'][0]['to']}" in text

    replace_hosts(production)
    spare.run("backup", "now").ok()
    assert restored(production) == {"order": 1}
    assert restored(production, "--owner", other) == {"order": 2}


def test_a_replacement_restores_a_time_of_lost_hosts_or_starts_without_their_data(new_site: NewSite) -> None:
    site = new_site()
    site.apply()
    first = write(site, order=1)
    store_writes(site, first)
    replace_hosts(site)
    later = write(site, greeting=1)
    store_writes(site, later)
    site.run("backup", "now").ok()
    site.run("restore", "--at", timestamp(later), "--yes").error(2, "do not have all writes", "--owner")
    site.run("restore", "--at", timestamp(first), "--keys", "order", "--yes").ok()
    assert keys(site) == {"order": 1, "greeting": 1}
    site.run("backup", "claim", "--yes").ok()
    assert restored(site) == {"greeting": 1}
    replace_hosts(site)
    assert "greeting" in restored(site)


def test_the_advice_for_a_forgotten_key_works_and_a_rehearsal_changes_nothing(
    new_site: NewSite, store: Path
) -> None:
    lost, site = new_site(), new_site(key="")
    lost.apply()
    write(lost, order=1)
    lost.run("backup", "now").ok()
    lost.destroy()
    site.apply()
    write(site, greeting=1)
    site.run("backup", "now").ok()
    without_key = site.run("restore", "--yes")
    site.run.environment = lost.run.environment
    advice = site.run("apply", "--yes").error(2, "different backup key")[2]
    for command in advice.rpartition(": ")[2].split(", then "):
        arguments = shlex.split(command)[1:]
        site.run(*arguments, *(["--yes"] if arguments[0] != "backup" else [])).ok()
    without_key.error(2, "another key", "redkeep backup key --replace")

    before = contents(store / "shop")
    shutil.rmtree(lost.run.folder / ".redkeep")
    rehearsal = lost.run("backup", "rehearse", "--json").ok().json
    assert (rehearsal["keys"], rehearsal["through"]) == (1, None)
    lost.run("backup", "rehearse", env={"REDKEEP_BACKUP_KEY": "a-wrong-key"}).error(2, "another key")
    assert (contents(store / "shop"), (lost.run.folder / ".redkeep").exists()) == (before, False)
    assert restored(site) == {"order": 1}


def test_destroy_and_apply_take_the_key_from_the_environment(new_site: NewSite) -> None:
    site = new_site(key="")
    site.apply()
    first_key = site.password("backup")
    site.run.environment = {"REDKEEP_BACKUP_KEY": "the-saved-key"}
    site.destroy()
    site.apply()
    assert (site.password("backup"), site.password("backup-1")) == ("the-saved-key", first_key)


def test_backups_of_the_release_are_restored_continued_and_pruned(new_site: NewSite, store: Path) -> None:
    site = new_site(more=", keep: {hourly: 1, daily: 1, weekly: 1}")
    old = Released.like(site.run, FORMAT_1)
    old("apply", "--yes").ok()
    first = write(site, order=1)
    node = str(deployment_folder(site) / str(site.port))
    assert not run_backup_script(site, "take", "20200102-000000", node, "timer").returncode
    (receipt,) = store.glob("shop/20200102-000000/*.json.bin")
    assert not run_backup_script(
        site, "prove", "20200102-000000", receipt.name.removesuffix(".json.bin")
    ).returncode
    store_writes(site, first)
    old_id = old("backup", "now", "--json").ok().json["id"]
    assert "1 key came back" in site.run("backup", "rehearse", "--at", timestamp(first)).ok().stdout

    site.apply()
    second = write(site, order=2)
    store_writes(site, second)
    assert len(list(store.glob("shop/chains/*/*"))) == 1
    assert (store / "shop/20200102-000000").exists()
    scheduled_snapshot(site)
    assert not (store / "shop/20200102-000000").exists()
    assert [owner["own"] for owner in site.run("backup", "list", "--json").ok().json["owners"]] == [True]
    assert restored(site, "--at", timestamp(second)) == {"order": 2}
    assert restored(site, old_id) == {"order": 1}
    replace_hosts(site)
    assert restored(site, "--at", timestamp(first)) == {"order": 1}

"""Today's code reads the files in ``recorded/``, which the released commits wrote for deployments that no longer exist."""

from __future__ import annotations

import json
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from redkeep.backup.backups import complete_backups, unreadable_backups
from redkeep.backup.chains import parse_chains
from redkeep.backup.owners import parse_owners
from redkeep.backup.restore.request import Restored
from redkeep.backup.summaries import parse_summary
from redkeep.errors import DamagedRecord, NewerRecord
from redkeep.hosts.facts.keptcopies import read_kept
from redkeep.hosts.local import LocalHost
from redkeep.model.deploymentfile.digest import digest
from redkeep.model.deploymentfile.edit import Edit
from redkeep.model.deploymentfile.load import load
from redkeep.model.state.formats import Format
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.identity import Identity
from redkeep.planning.migrate.record import Migration
from redkeep.run.drillrecord import saved_drills
from redkeep.run.jobs.job import Job
from redkeep.state import appliedfile, members
from redkeep.state.hostrecords import read_host_records
from redkeep.state.journal import read_journal
from redkeep.state.localstate import LocalState
from redkeep.state.secrets.hostsecrets import newer_record
from redkeep.state.secrets.rotation import next_phase, waiting_roles
from redkeep.state.secrets.secretsfile import SecretsFile
from redkeep.state.unfinished import Unfinished
from redkeep.watch.history import store as history
from tests.cli import Redkeep

from .released import (
    FORMAT_0,
    FORMAT_1,
    LAST_RELEASE,
    RELEASES,
    WITH_JOBS,
    WITH_KEYS,
    WITH_MODULES,
    WITH_UPDATE,
    WITH_WINDOW,
)

pytestmark = pytest.mark.quick

RECORDED = Path(__file__).parent / "recorded"
each_release = pytest.mark.parametrize("commit", RELEASES)
each_of_format_1 = pytest.mark.parametrize("commit", RELEASES[1:])


def local_state_of(commit: str, folder: Path) -> LocalState:
    file = Path(shutil.copy(RECORDED / commit / "redkeep.yaml", folder))
    local_state = LocalState(file, load(file.read_text(), file.name).name)
    shutil.copytree(RECORDED / commit / "local", local_state.folder)
    return local_state


class CopiedHost(LocalHost):
    """A host whose records are in a folder of its own."""

    def __init__(self, commit: str, folder: Path) -> None:
        super().__init__(folder.name, sudo=False)
        self.folder = Path(shutil.copytree(RECORDED / commit / "host", folder))

    async def read(self, path: str) -> bytes | None:
        return await super().read(str(self.folder / Path(path).name))


LAYOUT = Layout("/base", "shop")


def set_version(file: Path, version: object) -> None:
    file.write_text(json.dumps(json.loads(file.read_text()) | {"version": version}))


@each_release
async def test_host_records_and_local_state_agree(commit: str, tmp_path: Path) -> None:
    local_state, hosts = local_state_of(commit, tmp_path), {"h1": CopiedHost(commit, tmp_path / "h1")}
    stored = await read_host_records(hosts, LAYOUT)
    identity, secrets = stored.identities["h1"], local_state.load_secrets()
    assert not stored.damaged
    assert (identity.id, identity.mode, len(identity.nodes)) == (secrets.deployment_id, "sentinel", 6)
    assert Identity.from_json(identity.text(), "") == identity
    assert secrets.passwords == json.loads((RECORDED / commit / "host/secrets.json").read_text())["passwords"]
    assert newer_record(local_state, stored.secrets) is None
    assert members.read(local_state).nodes == (set(identity.nodes) if commit != FORMAT_0 else set())
    unfinished = Unfinished(hosts, LAYOUT, local_state)
    unfinished.load(stored)
    assert unfinished.upgraded
    assert unfinished.requests == {}


@each_of_format_1
async def test_file_that_a_release_applied_still_counts_as_applied(commit: str, tmp_path: Path) -> None:
    """Fails if a new key of the deployment file changes the digest of files without that key."""
    unfinished = Unfinished(
        {"h1": CopiedHost(commit, tmp_path / "h1")}, LAYOUT, local_state_of(commit, tmp_path)
    )
    await unfinished.read()
    text = (tmp_path / "redkeep.yaml").read_text()
    assert unfinished.edit(load(text)).waits  # for the append-only file
    text += "persistence: rdb\n"  # the default of these releases
    assert digest(load(text)) == unfinished.record["file"]
    assert unfinished.edit(load(text)) == Edit()
    assert not unfinished.edit(load(text + "alerts: {language: zh}\naccept_risk: [one-host]\n")).waits
    assert unfinished.edit(load(text + "eviction: allkeys-lru\n")).waits


@pytest.mark.parametrize("name", ["identity", "secrets.json", "unfinished.json"])
async def test_one_unreadable_host_record_is_named(name: str, tmp_path: Path) -> None:
    hosts = {host: CopiedHost(FORMAT_1, tmp_path / host) for host in ("h1", "h2", "h3")}
    file = tmp_path / "h2" / name
    set_version(file, 99)
    with pytest.raises(NewerRecord, match=f"h2: /base/{name}\nupgrade Redkeep"):
        await read_host_records(hosts, LAYOUT)
    for damage in (b"", b"[]", b"{}", b"\xff\0", b'{"version": "1"}', b'{"version": -1}', b"[" * 100_000):
        file.write_bytes(damage)
        stored = await read_host_records(hosts, LAYOUT)
        assert [error.where for error in stored.damaged] == [f"h2: /base/{name}"]
        assert stored.mostly_readable
    del hosts["h3"]
    assert not (await read_host_records(hosts, LAYOUT)).mostly_readable


async def test_interrupted_commands_of_format_0_become_requests(tmp_path: Path) -> None:
    local_state = local_state_of(FORMAT_0, tmp_path)
    local_state.write("switchover.json", b'{"moves": [{"shard": 0, "from": "h1:1", "to": "h2:1"}]}')
    local_state.write("restart.json", b'{"h1:1": "run"}')
    local_state.write(
        "reshard.json", b'{"version": 1, "at": "", "request": "--slots 6", "slots": {"h1:1": "0-5"}}'
    )
    unfinished = Unfinished({"h1": CopiedHost(FORMAT_0, tmp_path / "h1")}, LAYOUT, local_state)
    await unfinished.read()
    assert [(move.primary, move.replica) for move in unfinished.switchover] == [("h1:1", "h2:1")]
    assert unfinished.requests["restart"] == {"h1:1": "run"}
    assert (unfinished.reshard.request, list(unfinished.reshard.slots)) == ("--slots 6", ["h1:1"])


def test_rotation_of_format_0_does_not_revoke_the_applications_password() -> None:
    document = json.loads((RECORDED / FORMAT_0 / "local/secrets.json").read_text())
    document |= {"previous": {"app": "old", "gate": "old"}, "rotation": {"app": "use", "gate": "use"}}
    secrets = SecretsFile.from_json(json.dumps(document).encode(), "")
    while advanced := next_phase(secrets):
        secrets = advanced
    assert (secrets.previous, waiting_roles(secrets)) == ({"app": "old"}, ("app",))


@each_release
def test_journal_and_drills(commit: str, tmp_path: Path) -> None:
    folder = local_state_of(commit, tmp_path).folder
    journal, (drill,) = folder / "journal.jsonl", (folder / "drills").iterdir()
    assert len(list(read_journal(journal))) == len(journal.read_text().splitlines()) > 0
    assert all({"at", "command", "process", "event"} <= entry.keys() for entry in read_journal(journal))
    assert "primary-kill" in Redkeep(tmp_path)("drill", "--history").ok().stdout
    journal.write_text('{"version": 2}\n')
    with pytest.raises(NewerRecord, match=r"journal\.jsonl"):
        list(read_journal(journal))
    set_version(drill, 2)
    with pytest.raises(NewerRecord, match=drill.name):
        saved_drills(folder)
    drill.write_text("{")
    with pytest.raises(DamagedRecord, match=drill.name):
        saved_drills(folder)


@each_of_format_1
def test_receipts(commit: str) -> None:
    documents = list(map(json.loads, (RECORDED / commit / "receipts.jsonl").read_text().splitlines()))
    (backup,) = complete_backups(documents)
    assert backup.verified
    assert unreadable_backups(documents) == {}
    for change, error in (({"version": 3}, NewerRecord), ({"name": None}, DamagedRecord)):
        changed = [document | change for document in documents]
        assert complete_backups(changed) == []
        assert isinstance(unreadable_backups(changed)[backup.id], error)
    with pytest.raises(NewerRecord):
        parse_chains('{"name": "a-1", "chain": "20260101-000000", "version": 3}')


@each_of_format_1
def test_watch_history(commit: str, tmp_path: Path) -> None:
    name, file = local_state_of(commit, tmp_path).name, tmp_path / "redkeep.yaml"
    with closing(sqlite3.connect(history.database_path(file, name), isolation_level=None)) as database:
        database.executescript((RECORDED / commit / "history.sql").read_text())
        with closing(history.History(file, name)) as writer:
            assert writer.save_alive(4e9) == ""
        (incident,), watched = history.read(file, name, 0)
        assert (len(incident.outages), len(watched)) == (1, 2)
        assert incident.outages[0].primary == f"local:{name.removeprefix('shop')}"
        assert database.execute("pragma user_version").fetchone() == (1,)
        database.execute("pragma user_version = 2")
        with closing(history.History(file, name)) as writer:
            assert "upgrade Redkeep" in writer.save_alive(5e9)
        assert database.execute("select count(*) from watched").fetchone() == (2,)
    with pytest.raises(NewerRecord), history.watch_lock(file, name):
        pass
    Redkeep(tmp_path)("history", "--json").error(4, "history.sqlite", "upgrade Redkeep")


@each_release
def test_rescue_bundle(commit: str, tmp_path: Path) -> None:
    marker = Path(shutil.copytree(RECORDED / commit / "bundle", tmp_path / "bundle")) / "bundle.json"
    run = Redkeep(tmp_path)
    assert "/etc/redis/redis.conf" in run("rescue", "inspect", "bundle").ok().stdout
    set_version(marker, 2)
    run("rescue", "inspect", "bundle", "--json").error(4, "bundle.json", "upgrade Redkeep")
    marker.write_text("{")
    run("rescue", "inspect", "bundle", "--json").error(4, "bundle.json", "is damaged")


def test_owners_and_summaries_of_backups() -> None:
    folder = RECORDED / WITH_JOBS
    for name in ("owner.json", "host/backup/owner"):
        (owner,) = parse_owners((folder / name).read_text())
        assert (owner.installation, owner.began) == ("071bdc830560ba62", 1798371558)
    assert list(parse_summary((folder / "summary.json").read_text(), "", "").rows) == [b"orders:*"]


async def test_job_and_kept_copy(tmp_path: Path) -> None:
    host = CopiedHost(WITH_JOBS, tmp_path / "h1")
    job = await Job(host, Layout(str(host.folder), "shop"), "restore").look()
    assert (job.running, job.error, Restored.from_record(job.result).keys) == (False, None, 1)
    (copy,) = await read_kept(host, str(host.folder), "")
    assert copy.reason == "former-primary"


async def test_records_that_0_2_0_added(tmp_path: Path) -> None:
    host, local_state = CopiedHost(WITH_KEYS, tmp_path / "h1"), local_state_of(WITH_KEYS, tmp_path)
    unfinished = Unfinished({"h1": host}, LAYOUT, local_state)
    await unfinished.read()
    assert appliedfile.read(local_state) == unfinished.applied
    assert (unfinished.applied.keys["settings.hz"], unfinished.applied.operator) == ("20", "ops@laptop")
    job = await Job(host, Layout(str(host.folder), "shop"), "restore").look()
    assert (job.running, job.error, Restored.from_record(job.result).keys) == (False, None, 1)
    text = (RECORDED / WITH_KEYS / "identity-with-tls").read_text()
    identity = Identity.from_json(text, "")
    assert (json.loads(text)["version"], identity.tls_stage, identity.text()) == (2, "both", text.strip())


@pytest.mark.parametrize("commit", [WITH_UPDATE, WITH_MODULES, WITH_WINDOW, LAST_RELEASE])
async def test_applied_file_job_and_kept_copy(commit: str, tmp_path: Path) -> None:
    host, local_state = CopiedHost(commit, tmp_path / "h1"), local_state_of(commit, tmp_path)
    unfinished = Unfinished({"h1": host}, LAYOUT, local_state)
    await unfinished.read()
    assert appliedfile.read(local_state) == unfinished.applied
    job = await Job(host, Layout(str(host.folder), "shop"), "restore").look()
    assert (job.running, job.error, Restored.from_record(job.result).keys) == (False, None, 1)
    (copy,) = await read_kept(host, str(host.folder), "")
    assert copy.reason == "former-primary"


def test_identity_and_receipts_with_modules() -> None:
    text = (RECORDED / WITH_MODULES / "identity-with-modules").read_text()
    identity = Identity.from_json(text, "")
    assert (json.loads(text)["version"], identity.text()) == (3, text.strip())
    assert [module.name for module in identity.modules] == ["note"]
    lines = (RECORDED / WITH_MODULES / "receipts-with-modules.jsonl").read_text().splitlines()
    documents = list(map(json.loads, lines))
    assert [document["version"] for document in documents if "modules" in document] == [2]
    (backup,) = complete_backups(documents)
    assert backup.verified
    assert [(module.name, module.version) for module in backup.modules] == [("note", 1)]
    assert [snapshot.loaded_with_modules for snapshot in backup.snapshots] == [True]


async def test_migration_under_way(tmp_path: Path) -> None:
    host = CopiedHost(WITH_JOBS, tmp_path / "h1")
    shutil.copy(RECORDED / WITH_JOBS / "migrating.json", host.folder / "unfinished.json")
    unfinished = Unfinished({"h1": host}, LAYOUT, local_state_of(WITH_JOBS, tmp_path))
    await unfinished.read()
    migration = Migration.read(unfinished.requests)
    assert (migration.source, migration.phase, migration.keys) == ("redis://127.0.0.1:19539", "following", 1)


def test_migrations_run_in_order() -> None:
    migrations = {1: lambda old: {"b": old["a"] + 1}, 2: lambda old: {"c": old["b"] * 2}}
    kind = Format("a record", "delete it", current=3, migrations=migrations)
    texts = ('{"a": 1}', '{"version": 2, "b": 2}', json.dumps(kind.numbered({"c": 4})))
    assert [kind.read(text, "file", lambda document: document["c"]) for text in texts] == [4, 4, 4]

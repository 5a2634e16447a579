"""Whose backup a restore chooses, for stores with the backups of lost hosts, replacements and spares."""

import json
import time
from datetime import UTC, datetime

import pytest

from redkeep.backup.backups import complete_backups
from redkeep.backup.chains import backup_at, parse_chains, restorable_ranges
from redkeep.backup.choosing import choose
from redkeep.backup.notices import owner_notices
from redkeep.backup.owners import Catalog, Owner, parse_owners
from redkeep.backup.timer import units
from redkeep.errors import RedkeepError
from redkeep.model.events import ignore
from redkeep.planning.hostfiles.layout import Layout

START = int(time.time()) - 30 * 86400
DAYS_3 = 3 * 86400


def id_at(second):
    return f"{datetime.fromtimestamp(START + second, UTC):%Y%m%d-%H%M%S}"


def chain_text(owner, since, until, slots="all", name="a-1"):
    receipt = {"name": name, "chain": id_at(since), "slots": slots, "since": START + since, "bytes": 9}
    folder = f"{name}/{id_at(since)}"
    receipt |= {"sha256": "0", "installation": owner}
    return f"{json.dumps(receipt)}\n{folder}/base.rdb.gz\n{folder}/0-9-{START + until}.aof.gz\n"


def owner(name, began, *snapshots, chain=None, keys=5, old=False, **record):
    """Times are seconds after START. ``old``: written by a release that kept no record."""
    stored_name, documents = "a-1" if old else f"{name}.a-1", []
    for second in snapshots:
        identity = {"id": id_at(second), "name": f"{name}-1" if old else stored_name}
        when = datetime.fromtimestamp(START + second, UTC).isoformat()
        receipt = {"kind": "timer", "slots": "all", "time": when, "bytes": 9, "sha256": "0"}
        documents += [identity | receipt | {"installation": name}, identity | {"proved": when, "keys": keys}]
    times = {key: START + record.pop(key) for key in ("restored", "claimed", "seen") if key in record}
    chains = chain_text(name, *chain, name=stored_name) if chain else ""
    return (None if old else Owner(name, START + began, **times, **record)), documents, chains


def catalog(me, *others, undecryptable=()):
    records, documents, chains = zip(me, *others, strict=True)
    backups = complete_backups([document for group in documents for document in group])
    return Catalog(me[0], backups, parse_chains("".join(chains)), [*filter(None, records)], {}, undecryptable)


def chosen(store, id_="", at=None, of=""):
    backup = choose(store, id_, None if at is None else START + at, of, ignore)
    return backup.owner, backup.second - START


P = owner("p", 0, 100, 500, chain=(10, 600))
SPARE = owner("s", 200, 300, 900, chain=(210, 950), source="p", restored=250)
UNRESTORED = owner("n", 1000, 1100, chain=(1010, 1200))
RESTORED = owner("n", 1000, 1020, 1100, chain=(1010, 1200), source="p", restored=1050)
NEW = owner("m", 2000, 2100, chain=(2010, 2200))


@pytest.mark.parametrize(
    ("owners", "expected"),
    [
        ([P, SPARE], ("p", 500)),
        ([SPARE, P], ("s", 900)),
        ([UNRESTORED, P], ("p", 600)),
        ([UNRESTORED, P, SPARE], ("p", 600)),
        ([RESTORED, P, SPARE], ("n", 1100)),
        ([owner("n", 1000, 1020, source="p", restored=1050), P], ("p", 600)),
        ([NEW, UNRESTORED, P], ("p", 600)),
        ([NEW, RESTORED, P, SPARE], ("n", 1200)),
        ([NEW, owner("n", 1000, source="p", restored=1050), P], ("p", 600)),
        ([NEW, UNRESTORED, P, owner("s", 1050, 1300, source="p", restored=1060)], ("p", 600)),
        ([NEW, SPARE, owner("p", 0, 100, seen=400, destroyed=True)], ("p", 100)),
        ([NEW, P, owner("s", 200, 900, source="p", restored=250, claimed=260)], ("s", 900)),
        ([owner("n", 1000, 1100, claimed=1050), P], ("n", 1100)),
        ([UNRESTORED, owner("p", 0, 100, keys=0)], ("n", 1100)),
        ([NEW, owner("p", 0, 100, old=True), owner("q", 0, 700, old=True)], ("q", 700)),
        ([NEW, owner("p", 0, 100, 500, old=True), owner("s", 0, 300, 900, old=True)], ("p", 500)),
        ([owner("n", 1000, 1100, unrecorded=True), P], ("n", 1100)),
    ],
)
def test_default_backup(owners, expected):
    assert chosen(catalog(*owners)) == expected


def test_a_time_is_restored_from_the_owner_that_had_the_data_then():
    store = catalog(NEW, RESTORED, P, SPARE)
    assert [chosen(store, at=second)[0] for second in (300, 1100)] == ["p", "n"]
    for second, other in ((800, "s"), (1030, "n"), (2100, "m")):
        with pytest.raises(RedkeepError, match=f"--owner {other}"):
            chosen(store, at=second)
        assert chosen(store, at=second, of=other) == (other, second)


def test_an_id_that_several_owners_have():
    spare = owner("s", 200, 500, 700, source="p", restored=250)
    assert chosen(catalog(P, spare), id_at(500))[0] == chosen(catalog(NEW, P, spare), id_at(500))[0] == "p"
    assert chosen(catalog(P, spare), id_at(500), of="s")[0] == chosen(catalog(P, spare), id_at(700))[0] == "s"
    with pytest.raises(RedkeepError, match="--owner s or add --owner q"):
        chosen(catalog(P, spare, owner("q", 300, 700)), id_at(700))
    with pytest.raises(RedkeepError, match="no owner x"):
        chosen(catalog(P), of="x")


@pytest.mark.parametrize(
    "owners",
    [
        [owner("m", 2 * DAYS_3), P, owner("s", 200, DAYS_3, source="p", restored=250)],
        [owner("s", 1000, 1000 + DAYS_3), P],
        [
            owner("m", 2000, deployment="here"),
            owner("p", 0, 100, deployment="here"),
            owner("s", 200, 300, source="p", restored=250, deployment="there"),
        ],
    ],
)
def test_restore_does_not_guess_between_two_possible_productions(owners):
    with pytest.raises(RedkeepError, match="not certain") as refusal:
        chosen(catalog(*owners))
    assert sorted(command[-1] for command in refusal.value.next.split(" or ")) == ["p", "s"]


def test_own_backup_is_not_chosen_because_earlier_ones_need_another_key():
    store = catalog(UNRESTORED, undecryptable=[f"{id_at(100)}/pppppppp.a-1.json"])
    with pytest.raises(RedkeepError, match="another key"):
        chosen(store)
    assert chosen(store, of="n") == ("n", 1100)


def test_only_hosts_that_might_still_run_cause_a_warning():
    def warns(other, now):
        return "may still write" in "".join(owner_notices(catalog(SPARE, other), 3600, START + now))

    assert warns(P, 700)
    assert not warns(P, 5000)
    assert not warns(owner("p", 0, 100, seen=650, destroyed=True), 700)


def test_damaged_records_of_owners_are_skipped():
    lines = ['{"installation": "../x"}', '{"installation": "a", "began": "x"}', "[", '{"installation": "a"}']
    assert parse_owners("\n".join(lines)) == [Owner("a")]


def test_the_gap_of_a_reshard_is_named():
    text = chain_text("p", 0, 100, "0-99") + chain_text("p", 0, 100, "100-16383", "b-1")
    text += chain_text("p", 109, 200, "0-50") + chain_text("p", 108, 200, "51-16383", "b-1")
    chains = parse_chains(text)
    assert restorable_ranges(chains) == [(START, START + 100), (START + 109, START + 200)]
    with pytest.raises(RedkeepError, match=r"a reshard\), so the 8 s after"):
        backup_at(chains, START + 105)


def test_the_timers_of_hosts_start_at_different_seconds():
    files = [file for number in range(9) for file in units(Layout("/x", "shop"), number)]
    lines = [line for file in files for line in file.content.splitlines() if line.startswith(b"OnCalendar")]
    assert len({line.rpartition(b":")[2] for line in lines}) == 18


@pytest.mark.parametrize(
    ("second", "advice"),
    [(50, "begin only later"), (150, id_at(100)), (650, "--at"), (750, id_at(700))],
    ids=["before all", "before the writes", "after the writes", "after a later snapshot"],
)
def test_a_time_without_stored_writes_leads_to_the_last_data_before_it(second, advice):
    with pytest.raises(RedkeepError) as raised:
        chosen(catalog(owner("p", 0, 100, 500, 700, chain=(300, 600))), at=second)
    assert advice in raised.value.next
    assert second < 600 or "--at" in raised.value.next

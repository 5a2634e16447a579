"""What a restore asks and examines, how it closes and empties the servers, and what it does when a part fails."""

from collections import Counter
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock, Mock

from tests.unit.backup.test_restore_next import STAGES
from tests.unit.backup.test_restore_steps import GOOD, OPTIONS, UNVERIFIED
from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table
from tests.unit.world import World

from redkeep.backup.expired import KeyCounts
from redkeep.backup.owners import Owner
from redkeep.backup.restore import closing, finish, guards, steps
from redkeep.backup.restore.request import Copied, RestorePlan, SavedFile
from redkeep.errors import NodeUnreachable, RefusedError, ReplyError
from redkeep.keys.flushing import flush_all
from redkeep.model.events import ignore
from redkeep.planning.hostfiles import acl

OFF, NO = NodeUnreachable("off"), RefusedError("no")
SOME, RENAMED = {"match": "a*"}, {"match": "a*", "prefix": "p"}


@table(("options", "resumed", "text", "detail"), [
    ("all keys", {}, False, "replace all 7 keys", "The current keys and functions are backed up"),
    ("no safety copy", {"safety_copy": False}, False, "replace all", "The current keys are NOT saved"),
    ("interrupted", {}, True, "replace all", "This continues"),
    ("some keys", SOME, False, "restore the keys that match", "Keys that this overwrites are saved"),
    ("under new names", RENAMED | {"safety_copy": False}, False, "restore the keys", "No current key is changed"),
    ("over such names", RENAMED | {"replace": True}, False, "restore the keys", "Keys that this overwrites are saved"),
])  # fmt: skip
async def test_the_question_says_what_is_overwritten(options, resumed, text, detail, monkeypatch):
    approve = AsyncMock(return_value=False)
    work = guards.confirm_restore(
        "app", Stub(databases={0: 7}), GOOD, replace(OPTIONS, **options), approve, resumed=resumed
    )
    await Calls(monkeypatch).check(work, "RefusedError")
    (asked,) = approve.call_args.args
    assert (asked.text[: len(text)], asked.detail[: len(detail)]) == (text, detail)


@table(("options", "primary", "answers", "taken", "expected"), [
    ("one primary gets all", {}, "p", {}, 0, "add_whole p"),
    ("the keys are spread", {}, "", {}, 0, "add *"),
    ("some keys", SOME, "p", {}, 0, "add a*"),
    ("new names must be free", RENAMED, "", {}, 1, "add pa*"),
    ("--replace", RENAMED | {"replace": True}, "", {}, 0, "add pa*"),
    ("a database is missing", {}, "p", {"map_databases": NO}, 0, "RefusedError"),
    ("a value cannot be stored", {}, "p", {"require_storable": NO}, 0, "RefusedError"),
])  # fmt: skip
async def test_each_snapshot_is_examined(options, primary, answers, taken, expected, monkeypatch):
    async def compare(*_, each, **__):
        for what in ("missing", "missing", "another value"):
            each(Stub(what=what, key=b"key"))

    calls = Calls(monkeypatch, answers)
    calls.skip(guards, "map_databases require_storable")
    monkeypatch.setattr(guards, "compare", compare)
    found = guards.Examination(demand=Stub(add_whole=calls.function("add_whole"), add=calls.coroutine("add")))
    source = Stub(memory=100, databases={0: 4})
    await calls.check(
        found.examine(source, KeyCounts(4, 0), None, replace(OPTIONS, **options), primary), expected
    )
    assert found.taken == taken


def test_the_findings_of_two_hosts_are_added():
    demand = guards.Demand(True, Counter(a=1), Counter(a=1), Counter(a=1))
    found = guards.Examination(KeyCounts(4, 1), 100, 50, 1, ["key"], demand, True, [3])
    sent = guards.Examination.from_json(found.as_json())
    assert guards.Examination() + sent == sent + guards.Examination() == found


@table(("maxmemory", "owners", "answers", "expected"), [
    ("they fitted into this limit", 100, ["p"], {}, "select 3; select 0; room 100"),
    ("they had a higher limit", 101, ["p"], {}, "select 3; select 0; room 120"),
    ("they had no limit", 0, ["p"], {}, "select 3; select 0; room 120"),
    ("the shards differ", 100, [], {}, "select 3; select 0; room 120"),
    ("a database is missing", 100, ["p"], {"select": NO}, "select 3; RefusedError"),
])  # fmt: skip
async def test_the_keys_need_their_databases_and_memory(maxmemory, owners, answers, expected, monkeypatch):
    calls = Calls(monkeypatch, answers)
    calls.skip(guards, owners_of=owners)
    found = guards.Examination(
        memory=120, databases=[0, 3], demand=Stub(require_room_when_empty=calls.coroutine("room"))
    )
    target = Stub(nodes=[Stub(info={"maxmemory": "100"})], select=calls.coroutine("select"))
    chosen = Stub(keys=5, snapshots=[Stub(maxmemory=maxmemory)])
    await calls.check(guards.Guards(target, chosen, OPTIONS, found).check(0, None, ignore), expected)


BEGUN = "note backing up; back_up; note to get them back; put_request"
EMPTIED = "close_files True; flush_all ASYNC"
FILLED, OPENED = f"{BEGUN}; {EMPTIED}; copy; put_request", "close_files False; open_deployment_again"
ENDED = f"{OPENED}; save_snapshots; put_request"
LOADED = {"stage": True, "load": (Copied(), KeyCounts())}
CLOSED, OWNER = "note warning  until a restore has ended", Owner("n")


@table(("plan", "info", "answers", "expected"), [
    ("all is well", {}, {}, {}, f"{FILLED}; {ENDED}"),
    ("functions", {}, {"number_of_libraries": "1"}, {},
     f"{BEGUN}; {EMPTIED}; call FUNCTION FLUSH; copy; put_request; {ENDED}"),
    ("the memory is not freed", {}, {"lazyfree_pending_objects": "1"}, {}, f"{BEGUN}; {EMPTIED}; {CLOSED}; StuckError"),
    ("a server has closed the connection", {}, {"lazyfree_pending_objects": "1", "closed": True}, {}, f"{FILLED}; {ENDED}"),
    ("a host is off", {"absent": {"b": ["b:1"]}}, {}, {}, f"{BEGUN}; leave_behind; {EMPTIED}; copy; put_request; {ENDED}"),
    ("files are loaded", {}, {}, LOADED | {"end_load": True},
     f"{BEGUN}; {EMPTIED}; load; end_load; put_request; {OPENED}; put_request"),
    ("but not saved", {}, {}, LOADED, f"{BEGUN}; {EMPTIED}; load; end_load; put_request; {ENDED}"),
    ("the safety backup is refused", {}, {}, {"back_up": NO},
     "note backing up; back_up; open_deployment_again; close_files False; RefusedError"),
    ("the copy fails", {}, {}, {"copy": OFF}, f"{BEGUN}; {EMPTIED}; copy; {CLOSED}; NodeUnreachable"),
    ("no memory", {}, {}, {"copy": ReplyError("OOM command")}, f"{BEGUN}; {EMPTIED}; copy; {CLOSED}; ReplyError"),
    ("the servers are full", {}, {}, {"full_primaries": ["a"]},
     f"{BEGUN}; {EMPTIED}; copy; note warning; put_request; {ENDED}"),
    ("a library is refused", {}, {}, {"copy": Copied(refused_libraries={"f": "no"})},
     f"{BEGUN}; {EMPTIED}; copy; note warning; put_request; {ENDED}"),
    ("the files stay closed", {}, {}, {"close_files": InTurn(None, OFF)},
     f"{FILLED}; close_files False; note warning; open_deployment_again; save_snapshots; put_request"),
    ("a primary stays closed", {}, {}, {"open_deployment_again": OFF}, f"{FILLED}; {OPENED}; NodeUnreachable"),
    ("a new owner", {"owner": OWNER}, {}, {}, f"{FILLED}; {OPENED}; save_snapshots; record_owner; put_request"),
    ("it is not recorded", {"owner": OWNER}, {}, {"record_owner": OFF},
     f"{FILLED}; {OPENED}; save_snapshots; record_owner; note warning; put_request"),
    ("no keys, but data of modules", {}, {"keys": 0}, {"modules_of": ["m"]}, f"{FILLED}; {ENDED}"),
    ("and no store", {"has_store": False}, {"keys": 0}, {"modules_of": ["m"]},
     f"note the deployment has no keys; put_request; {EMPTIED}; copy; put_request; {ENDED}"),
    ("some keys, and a host is off", {"options": replace(OPTIONS, **SOME), "absent": {"b": ["b:1"]}}, {}, {},
     "save_to_file; leave_behind; copy_over; save_snapshots"),
    ("into a file", {"options": replace(OPTIONS, out="file")}, {}, {}, "copy"),
])  # fmt: skip
async def test_a_restore_stays_recorded_and_closed_until_all_keys_are_back(
    plan, info, answers, expected, monkeypatch
):
    World(monkeypatch, "standalone primary")  # no wait takes time
    calls = Calls(monkeypatch, answers)
    calls.stub(steps, "flush_all save_snapshots open_deployment_again")
    calls.skip(steps, closed_primaries=0, is_closed=True)
    calls.skip(steps, "modules_of full_primaries reset_settings close_deployment wait_for_replicas")
    calls.skip(
        steps, evicted_keys=0, write_commands={}, extra_room=nullcontext(), Guards=AsyncMock(left_out=0)
    )
    client = Stub(call=calls.coroutine("call"), closed=info.get("closed"))
    node = Stub(
        name="a",
        client=client,
        info=dict.fromkeys(("run_id", "master_replid", "master_repl_offset"), "1") | info,
    )
    target = AsyncMock(databases={0: 1} if info.get("keys", 1) else {}, nodes=[node], memory=0)
    noted = dict.fromkeys(("put_request", "close_files", "leave_behind", "load", "end_load", "record_owner"))
    noted |= {
        "copy_over": Copied(),
        "back_up": GOOD,
        "copy": Copied(),
        "save_to_file": SavedFile("file", 1, None),
    }
    place = Mock(**{name: calls.coroutine(name, default) for name, default in noted.items()})
    place.reopen_if_abandoned = AsyncMock()
    place.examine, place.stage = (
        AsyncMock(return_value=guards.Examination()),
        calls.coroutine("stage", noted=False),
    )
    usual = {"has_store": True, "earlier_copy": "", "later_copies": None, "owner": None, "writes_before": {}}
    whole = replace(RestorePlan(GOOD, OPTIONS, ["id"], "", "/f", settings={}, **usual), **plan)
    await calls.check(steps.run_steps(whole, target, place, calls.emit), expected)


@table(("reply", "expected"), [("deleted", b"OK", ""), ("refused", ReplyError("NOREPLICAS"), "ReplyError")])
async def test_a_refused_flush_is_an_error(reply, expected, monkeypatch):
    async def pipeline(commands):
        return [reply if name.upper() == "FLUSHALL" else b"OK" for name, *_ in commands]

    client = Stub(all=AsyncMock(return_value=[b"", [b"slowlog-log-slower-than", b"9"]]), pipeline=pipeline)
    await Calls(monkeypatch).check(flush_all(client), expected)


RULES, MARK = "~app:* +@all", acl.CLOSED_MARK
STORED = acl.CLOSED + RULES.encode().hex()
SHUT, BACK = f"resetkeys {STORED} -@write -@read", f"resetkeys -@all {RULES}"


class Server(nullcontext):
    def __init__(self, calls, name, rules, role):
        super().__init__(self)
        self.client, self.name, self.info, self.rules, self.calls = self, name, {"role": role}, rules, calls

    async def call(self, *words):
        if words == ("ACL", "LIST"):
            return [f"user default {self.rules}".encode(), b"user redkeep on ~* +@all"]
        return self.calls.effects.append(f"{self.name} {' '.join(words[2:])}.")

    async def all(self, commands):
        await self.call(*commands[0])


def deployment(calls, rules, replica="slave"):
    connect = calls.coroutine(
        "connect", OFF if replica == "off" else Server(calls, "r", rules, replica), noted=False
    )
    return Stub(nodes=[Server(calls, "p", rules, "master")], connect_replicas=lambda _: {"r": connect()})


@table(("rules", "replica", "replicas", "expected"), [
    ("open", f"on {RULES}", "slave", {"r"}, f"p default {SHUT}.; r default {SHUT}."),
    ("closed already", f"on {STORED}", "slave", {"r"}, ""),
    ("restarted with closed files", f"off {MARK} {RULES}", "off", set(),
     f"p default resetkeys {STORED} -@write on nopass -@read."),
    ("it may still read", f"on {STORED} %R~app:*", "off", set(), f"p default {SHUT}."),
    ("the other is no replica", f"on {STORED}", "master", set(), ""),
])  # fmt: skip
async def test_closing_keeps_the_rules_of_applications(rules, replica, replicas, expected, monkeypatch):
    calls = Calls(monkeypatch)
    assert (
        await calls.check(closing.close_deployment(deployment(calls, rules, replica)), expected) == replicas
    )


async def test_a_replica_keeps_its_rights_while_it_loads_keys_that_might_stay(monkeypatch):
    calls = Calls(monkeypatch)
    replica = Server(calls, "r", f"on {RULES}", "slave")
    replica.info["loading"] = "1"
    target = Stub(nodes=[], connect_replicas=lambda _: {"r": AsyncMock(return_value=replica)()})
    await calls.check(closing.close_deployment(target, may_read=True), "")


@table(("rules", "refusal", "expected"), [
    ("open", f"on {RULES}", None, f"call ACL SETUSER default resetkeys {STORED} -@write %R~app:*"),
    ("before 7.0", "on ~* +@all", ReplyError("ERR Syntax"), "call * %R~[*]; call * -@write ~[*][*]"),
    ("it cannot even read", f"on {STORED}", None, ""),
    ("keys in a selector", "on -@all (~a +set)", None, f"* clearselectors resetkeys *{b'-@all (~a +set)'.hex()} -@write"),
])  # fmt: skip
async def test_reads_go_on_while_only_writes_are_stopped(rules, refusal, expected, monkeypatch):
    calls = Calls(monkeypatch, {"call": InTurn(refusal, None)})
    change = calls.coroutine("call")

    async def call(*words):
        return [f"user default {rules}".encode()] if words == ("ACL", "LIST") else await change(*words)

    await calls.check(closing.close_server(Stub(call=call), may_read=True), expected)


@table(("rules", "replica", "expected"), [
    ("closed", f"on {STORED}", "slave", f"r default {BACK}.; p default {BACK}."),
    ("open already", f"on {RULES}", "slave", ""),
    ("restarted with closed files", f"off {MARK} #00", "off", f"note warning; p default on !{MARK[1:]}."),
])  # fmt: skip
async def test_the_primaries_are_opened_last(rules, replica, expected, monkeypatch):
    calls = Calls(monkeypatch)
    await calls.check(closing.open_deployment_again(deployment(calls, rules, replica), calls.emit), expected)


@table(
    ("settings", "expected"),
    [("none", {}, ""), ("a raised limit", {"maxmemory": "9"}, "p maxmemory 9; r maxmemory 9")],
)
async def test_the_settings_of_a_killed_restore_are_reset(settings, expected, monkeypatch):
    calls = Calls(monkeypatch)
    await calls.check(closing.reset_settings(deployment(calls, ""), settings), expected)


@table(("replicas", "expected"), [("it was closed", {"r"}, "note warning"), ("it was off before", set(), "")])
async def test_a_silent_replica_is_named(replicas, expected, monkeypatch):
    calls = Calls(monkeypatch)
    calls.skip(closing, "written_offsets")
    await calls.check(closing.wait_for_replicas(deployment(calls, "", "off"), replicas, calls.emit), expected)


@table(("record", "reopened", "expected"), [
    ("an earlier release has let applications in", {"kept": "", "later": []}, True, "approve; end_filled"),
    ("it has deleted nothing", {"kept": "", "later": []}, False, ""),
    ("a damaged record", STAGES["on disk"] | {"result": None}, False, "DamagedRecord"),
])  # fmt: skip
async def test_a_restore_without_a_usable_stage_is_not_ended_silently(
    record, reopened, expected, monkeypatch
):
    calls = Calls(monkeypatch)
    calls.stub(finish, "end_filled")
    calls.skip(finish, "forget_last_restore remove_guest", is_closed=False, _was_reopened=reopened)
    deployment = Mock(unfinished=Stub(requests={"restore": {"id": GOOD.id} | record}), locked=nullcontext)
    monkeypatch.setattr(finish, "RecordsOverSsh", Mock())
    target, approve = Stub(nodes=[Stub(name="p", info={})]), calls.coroutine("approve", True)
    await calls.check(finish.finish(Mock(deployment=deployment), target, GOOD, approve, ignore), expected)


@table(("counts", "uncounted", "options", "chosen", "expected"), [
    ("an unverified backup with keys", (4, 0), False, {}, UNVERIFIED, ""),
    ("some keys of an empty one", (0, 0), False, SOME, UNVERIFIED, ""),
    ("not all hosts have counted", (4, 4), True, {}, GOOD, "note a host has no memory; note warning; approve"),
    ("most of the chosen keys have expired", (5, 3), False, SOME, GOOD, "note warning"),
])  # fmt: skip
async def test_only_a_restore_of_all_keys_is_refused_for_its_counts(
    counts, uncounted, options, chosen, expected, monkeypatch
):
    calls = Calls(monkeypatch)
    found = guards.Examination(KeyCounts(*counts), demand=AsyncMock(), uncounted=uncounted)
    each = guards.Guards(Stub(nodes=[Stub(info={})]), chosen, replace(OPTIONS, **options), found)
    await calls.check(each.check(0, calls.coroutine("approve", True), calls.emit), expected)

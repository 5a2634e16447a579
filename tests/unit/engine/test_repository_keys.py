"""Which key of the makers' repository a host trusts. tests/lab/engine/test_repository.py has real repositories."""

import base64
from dataclasses import replace
from types import SimpleNamespace as Stub

import pytest
from tests.unit.calls import Calls, InTurn
from tests.unit.engine.test_repository import FINGERPRINT, PACKETS
from tests.unit.gate.gateworld import table

from redkeep.errors import EngineError
from redkeep.install import repository
from redkeep.model.engine import pgpkey
from redkeep.model.engine.repository import Repository
from redkeep.model.engine.versions import EngineRequest

FILE = "GPG-KEY-valkey.asc"
OURS = PACKETS
FOREIGN = base64.b64encode(base64.b64decode(PACKETS)[:-1] + b"x").decode()
BOTH = pgpkey.packets_of(pgpkey.armored(OURS) + pgpkey.armored(FOREIGN))
OFFER, UNSIGNED = "offer 9.1.5-1\n", EngineError("not signed")
NOT_ACCEPTED = "EngineError * is accepted"


def job(recorded="", *, accepted=False, system=("debian", "12"), root=True, on_host=None, name="h1"):
    async def read(_):
        return on_host

    known = Repository("9.1", ((FILE, recorded),) * bool(recorded), accepted=(FINGERPRINT,) * accepted)
    facts = Stub(
        root=root,
        systemd=True,
        family="apt",
        architecture="x86_64",
        system=system[0],
        system_version=system[1],
    )
    return Stub(
        request=EngineRequest("valkey", "repository", repository=known), facts=facts, host=Stub(name=name, read=read),
        where=name, system=" ".join(system), failure=lambda what, *_: EngineError(what),
    )  # fmt: skip


@table(("given", "served", "index", "expected", "trusted"), [
    ("the first key is shown to the owner", job(), FOREIGN, OFFER, "", FOREIGN),
    ("the accepted key", job(accepted=True), OURS, OFFER, "", OURS),
    ("a foreign key", job(accepted=True), FOREIGN, OFFER, NOT_ACCEPTED, None),
    ("the accepted key and a foreign one", job(accepted=True), BOTH, OFFER, NOT_ACCEPTED, None),
    ("no key", job(), None, OFFER, "EngineError * is not a public key", None),
    ("the recorded key is not asked for again", job(OURS), FOREIGN, OFFER, "", OURS),
    ("the owner has accepted another than the recorded one", job(FOREIGN, accepted=True), OURS, OFFER, "", OURS),
    ("the record has a foreign key too", job(BOTH, accepted=True), OURS, OFFER, "", OURS),
    ("the makers have extended the key", job(OURS), OURS, InTurn(UNSIGNED, OFFER), "", OURS),
    ("they have replaced it", job(OURS), FOREIGN, InTurn(UNSIGNED, OFFER), NOT_ACCEPTED, None),
    ("they have added one", job(OURS), BOTH, InTurn(UNSIGNED, OFFER), NOT_ACCEPTED, None),
    ("a new key does not sign the index", job(), OURS, InTurn(UNSIGNED, OFFER), "EngineError not signed", None),
    ("too slow", job(OURS), OURS, InTurn(repository._TooSlow("slow"), OFFER), "_TooSlow", None),
    ("only another series", job(OURS), OURS, "offer 9.2.2-1\n", "EngineError * has no Valkey 9.1", None),
    ("other packages too", job(OURS), OURS, OFFER + "package openssl\n", "EngineError * also offers openssl", None),
    ("without root", job(root=False), OURS, OFFER, "EngineError * needs root", None),
    ("another system", job(system=("alpine", "3")), OURS, OFFER, "EngineError there is no official", None),
    ("a system that was dropped", job(system=("debian", "11")), OURS, OFFER, "EngineError there is no official", None),
    ("a deployment that has it there", job(OURS, system=("debian", "11")), OURS, OFFER, "", OURS),
])  # fmt: skip
async def test_the_key_that_a_host_gets(monkeypatch, given, served, index, expected, trusted):
    calls = Calls(monkeypatch)
    calls.skip(repository, _run=pgpkey.armored(served) if served else "<html>blocked</html>", _index=index)
    calls.skip(repository.files, shares_site=True)
    found = await calls.check(repository.probe(given, download=False), expected)
    assert (found and (found[0].key("valkey", "apt"), found[1])) == (trusted and (trusted, "9.1.5-1"))


def has(key):
    return Repository("9.1", ((FILE, key),)), "9.1.5-1"


@table(("given", "found", "obstacle"), [
    ("all hosts get one key", job(), InTurn(has(OURS), has(OURS)), ""),
    ("they get different keys", job(), InTurn(has(OURS), has(FOREIGN)), "the hosts get different keys"),
    ("a repair does not need the repository", job(OURS, accepted=True), EngineError("off"), ""),
    ("but a key that is no longer accepted does", job(FOREIGN, accepted=True), EngineError("off"), "off"),
    ("also beside the accepted one", job(BOTH, accepted=True), EngineError("off"), "off"),
])  # fmt: skip
async def test_the_hosts_must_agree_on_the_key(monkeypatch, given, found, obstacle):
    Calls(monkeypatch).skip(repository, probe=found)
    _, _, obstacles = await repository.settle(given.request, [job(name="h1"), job(name="h2")], [])
    assert {each.what.partition(" from")[0] for each in obstacles} == {obstacle} - {""}


@table(("recorded", "on_host", "counts"), [
    ("that of another deployment", "", pgpkey.armored(OURS).encode(), OURS),
    ("the host has none", "", None, ""),
    ("the record comes first", OURS, pgpkey.armored(FOREIGN).encode(), OURS),
])  # fmt: skip
async def test_a_key_on_the_host_counts_as_recorded(monkeypatch, recorded, on_host, counts):
    def replaced(value, **changes):
        return Stub(**vars(value) | changes) if isinstance(value, Stub) else replace(value, **changes)

    monkeypatch.setattr(repository, "replace", replaced)
    found = await repository._with_present_key(job(recorded, on_host=on_host))
    assert found.request.repository.key("valkey", "apt") == counts


@pytest.mark.parametrize("answer", [False, None])
async def test_no_repository_is_added_without_a_yes(monkeypatch, answer):
    calls = Calls(monkeypatch)
    given = job(OURS)
    given.host.run, given.host.write = calls.coroutine("run", Stub(ok=False)), calls.coroutine("write")
    given.ask = None if answer is None else calls.coroutine("ask", answer, noted=False)
    await calls.check(
        repository.install(given), "run test -e; RefusedError the official repository was not added"
    )


@pytest.mark.parametrize(("is_added", "asked"), [(False, "ask; note; "), (True, "")])
async def test_the_series_is_marked_only_after_its_package(monkeypatch, is_added, asked):
    calls = Calls(monkeypatch)
    calls.skip(repository, probe=has(OURS), replace=None)
    calls.skip(repository.files, forget_keys_script="forget", shared_files=["source"])
    calls.stub(repository.package, "install")
    given = job(OURS)
    given.host.run, given.host.write = calls.coroutine("run", Stub(ok=is_added)), calls.coroutine("write")
    given.ask, given.note = calls.coroutine("ask", True), calls.function("note")
    await calls.check(
        repository.install(given), f"run test; {asked}run forget; write; install; run umask; write"
    )


@table(("given", "output", "expected"), [
    ("a new host", job(), "", ""),
    ("the owner has added the repository", job(), "source /etc/apt/own.list", "EngineError h1 has the official"),
    ("another deployment has the same series", job(), "deployment blog ours", ""),
    ("it has another one", job(), "deployment blog other", "EngineError the deployment blog"),
    ("without root", job(root=False), "source /etc/apt/own.list", ""),
])  # fmt: skip
async def test_no_package_of_others_is_replaced(monkeypatch, given, output, expected):
    calls = Calls(monkeypatch)
    calls.skip(repository, _run=output)
    calls.skip(repository.files, record="ours")
    await calls.check(repository._require_room(given), expected)

"""The key ``modules`` as people type it, and as the hosts record it."""

import pytest

from redkeep.errors import SpecError
from redkeep.model.datafiles.loadfailure import load_failure
from redkeep.model.deploymentfile.application import alternative_to
from redkeep.model.deploymentfile.keyvalues import key_values, spec_of
from redkeep.model.deploymentfile.load import load
from redkeep.model.modules.installed import Module


def spec(text, mode="sentinel"):
    return load(f"mode: {mode}\nhosts: [local]\n{text}\n")


@pytest.mark.parametrize(
    ("text", "entries"),
    [
        ("[json, search]", ["json", "search"]),
        ("JSON，Search", ["json", "search"]),
        ("[RedisJSON, time series, bf]", ["json", "timeseries", "bloom"]),
        ("[/opt/x.so]", ["/opt/x.so"]),
        ("{Path: /opt//x.so, args: }", ["/opt/x.so"]),
        ("[{path: /opt/x.so, args: [RATE, 0.010, 5, no, 'a,b']}]", ["/opt/x.so RATE 0.010 5 no a,b"]),
        ("[{path: /opt/x.so, args: LIMIT 10}]", ["/opt/x.so LIMIT 10"]),
        ("[]", []),
    ],
)
def test_spellings_and_their_record(text, entries):
    loaded = spec(f"modules: {text}")
    assert [module.entry() for module in loaded.modules] == entries
    assert spec_of(key_values(loaded), loaded).modules == loaded.modules
    assert ("modules" in key_values(loaded)) == bool(entries)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("modules: [graph]", "unknown module"),
        ("modules: [{path: x.so}]", "absolute path"),
        ("modules: [json, ReJSON]", "listed twice"),
        ('modules: [{path: "/opt/x.so\\nport 1"}]', "cannot save this path"),
        ('modules: [{path: /opt/x.so, args: ["a\\nport 1"]}]', "cannot save this argument"),
        (f"modules: [{{path: /x.so, args: [{'a' * 900}]}}]", "at most 900 bytes"),
        (f"modules: {[f'/{n}.so' for n in range(17)]}", "at most 16"),
        ("modules: [search]\naccounts: {cart: {keys: ['cart:*']}}", "cart could read"),
        ("modules: [json]\nsettings: {aof-use-rdb-preamble: no}", "modules need aof-use-rdb-preamble"),
        ("settings: {loadmodule: /opt/x.so}", "use the key modules"),
    ],
    ids=lambda value: value[:30],
)
def test_refusals(text, words):
    with pytest.raises(SpecError) as refused:
        spec(text)
    assert words in f"{refused.value.what} {refused.value.next}"


def test_a_cluster_takes_json_but_not_search():
    assert spec("modules: [json]", "cluster").modules
    with pytest.raises(SpecError, match="new shard would lack the indexes"):
        spec("modules: [search]", "cluster")


@pytest.mark.parametrize(
    "forged", [{"paths": {"a": "/opt/other.so"}}, {"commands": {"@all": "dw"}}, {"entry": "json x\nport 1"}]
)
def test_a_record_cannot_add_lines_or_rights(forged):
    module = Module("json", "ReJSON", {"a": "/usr/lib/redis/modules/rejson.so"}, {"json.set": "w"})
    assert Module.from_document(module.as_json()) == module
    with pytest.raises(ValueError, match="modules"):
        Module.from_document(module.as_json() | forged)


@pytest.mark.parametrize(
    "error",
    [
        "Internal error in RDB reading offset 0, function at rdb.c:2753 -> The RDB file contains module data I can't load",
        "The RDB file contains AUX module data I can't load: no matching module 'scdtype00'",
        "Unknown command '_FT._CREATEIFNX' reading the append only file appendonly.aof.1.incr.aof",
        "Error reading the append only file appendonly.aof.1.incr.aof, error: unknown command 'JSON.SET', with args",
        "Can't load module from /opt/x.so: server aborting",
    ],
)
def test_a_missing_module_is_not_damage(error):
    failure = load_failure(
        [f"7:M 01 Jan 2027 10:00:00.000 # {text}" for text in (error, "Short read or OOM loading DB.")]
    )
    assert (failure.lacks_module, failure.damaged) == (True, False)


def test_no_advice_puts_a_modules_command_under_allow():
    assert "under `settings`" in alternative_to("FT.CONFIG|SET")

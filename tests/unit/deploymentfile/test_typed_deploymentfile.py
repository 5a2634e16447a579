"""The deployment file as people type it, and as their editors save it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.cli import Redkeep

from redkeep.cli.inputs import load_for_apply, load_spec, with_adopted_key
from redkeep.errors import SpecError
from redkeep.model.deploymentfile.load import load

LOCAL = "mode: cluster\nhosts: [local]\n"
FILE = """\
# 商城的缓存：不要手工修改
name: shop
mode: sentinel   # 哨兵
tls: false
port: 6380
maxmemory: 2GiB
allow_from: [10.0.0.0/16, fd00::/8]
backup:
  to: s3:https://s3.example/bucket
  every: 1h
  keep: {daily: 3}
settings:
  hz: 20
  save: "900 1"
hosts:
  - name: a
    ssh: root@203.0.113.1:2222
    private: 10.0.0.1
  - {name: b, ssh: root@203.0.113.2, private: 10.0.0.2}
  - {name: c, ssh: "root@203.0.113.3"}
"""
FULL_WIDTH = {code: code + 0xFEE0 for code in range(0x21, 0x7F)}


@pytest.mark.parametrize(
    ("usual", "typed"),
    [
        (": ", "："),
        (": ", "： "),
        (": ", ":"),
        (": ", " : "),
        (": ", ":\t"),
        (", ", "，"),
        (", ", "、"),
        ("  ", "\t"),
        ("  ", "\u3000"),
        (" ", "\u00a0"),
        (" ", "\u3000"),
        ("    ssh", "\tssh"),
        ("\n", " \u00a0\u200b\n"),
        ("\n", "\n\t\n"),
        ("- {", "-{"),
        ("- ", "– "),
        ("#", "＃"),
        ("name: shop", "```yaml\nname: shop"),
        ("[10.0.0.0/16, fd00::/8]", "【10。0。0。0/16，fd00::/8】"),
        ("[10.0.0.0/16, fd00::/8]", "10.0.0.0/16, fd00::/8"),
        ("[10.0.0.0/16, fd00::/8]", "\n- 10.0.0.0/16\n- fd00::/8"),
        ("{daily: 3}", "｛daily：３｝"),
        ("to: ", "to:\n    "),
        ('"900 1"', "“900 1”"),
        ('"root@203.0.113.3"', "‘root@203.0.113.3’"),
        ("1:2222", "1：2222"),
        ("mode: sentinel", "Mode: Sentinel"),
        ("mode: sentinel", "mode: sentinel".translate(FULL_WIDTH)),
        ("allow_from", "allow-from"),
        ("hz: 20", "HZ: ２０"),
        *(("false", word) for word in ("no", "Off", "NO", '"false"', "0")),
        *(("6380", word) for word in ('"6380"', "６３８０", "6380.0", "6,380", "' 6380 '")),
        *(("2GiB", word) for word in ("2 gb", "２ＧＢ", "2Gi", "2,0 GB", "2,147,483,648", "2\u00a0GiB")),
        *(("1h", word) for word in ("1H", "1 hour", "60min", "hourly", "1小时", "0h60m")),
    ],
)
def test_another_spelling_gives_the_same_deployment(usual: str, typed: str) -> None:
    assert usual in FILE
    assert load(FILE.replace(usual, typed)).model_dump_json() == load(FILE).model_dump_json()


@pytest.mark.parametrize(
    ("usual", "typed"),
    [
        ("persistence: rdb+aof", "persistence: AOF + RDB"),
        ("eviction: allkeys-lru", "eviction: ALLKEYS_LRU"),
        ("appendfsync: no", "appendfsync: false"),
        ("accept_risk: true", "accept_risk: Yes"),
        ("accept_risk: [one-host]", "accept_risk: One_Host"),
        ("accept_risk: [one-host, eviction]", "accept_risk: one-host，eviction"),
        ("accept_risk: false", "accept_risk: []"),
        ("failover: fast", "failover: Fast"),
        ("failover: 2500", "failover: 2.5s"),
        ("failover: 2500", "failover: '2500'"),
        ("engine: {flavor: redis, version: '8.10'}", "engine: {Flavor: Redis, version: 8.10}"),
        ("settings: {activedefrag: yes, rdb-del-sync-files: no}", "settings: {activedefrag: true, rdb_del_sync_files: Off}"),
        ("settings: {list-max-listpack-size: -2}", "settings:\n  list-max-listpack-size:\n    -2"),
        ("application: {deny: ['@scripting']}", "application: {deny: [@scripting]}"),
        ("suppress: [{rule: a, because: b}]", "suppress: {rule: “a”，subject: *，because: b}"),
    ],
)  # fmt: skip
def test_values_with_one_meaning(usual: str, typed: str) -> None:
    assert load(f"{LOCAL}{typed}\n") == load(f"{LOCAL}{usual}\n")


@pytest.mark.parametrize(
    "text", ["内存：２ＧＢ，“够用”\u3000了", "“yes”", "No", "a:b\u00a0c ＃d", "【临时】mode：x"]
)
@pytest.mark.parametrize(
    "form",
    ["\n\t- rule：a\n\t  because：{}", " [{{rule：a，because：{}}}]", "\n- rule: a\n  because: |-\n\t\t{}"],
)
def test_free_text_stays_as_typed(form: str, text: str) -> None:
    command = f"pass show {text}"
    spec = load(f"{LOCAL}passwords：\n  app：\n    command：{command}\nsuppress:{form.format(text)}\n")
    assert spec.suppress[0].because == text
    assert spec.passwords.app.command == command


def test_anchors_and_merge_keys() -> None:
    spec = load(
        "x-zone: &zone {zone: x/1, network: vpc}\ndefaults: &other {zone: y/1}\nmode: standalone\nname: &name shop\n"
        "hosts:\n- &first {name: *name, <<: *zone}\n- {<<: [*other, *first], name: b}\n"
    )
    assert [(h.name, h.zone, h.network) for h in spec.hosts] == [("shop", "x/1", "vpc"), ("b", "y/1", "vpc")]


BOMB = "x-0: &a0 [x]\n" + "".join(f"x-{n + 1}: &a{n + 1} [{f'*a{n}, ' * 9}]\n" for n in range(12))
MERGE_BOMB = "x-0: &a0 {a: 1}\n" + "".join(
    f"x-{n + 1}: &a{n + 1} {{<<: [{f'*a{n}, ' * 9}]}}\n" for n in range(12)
)


@pytest.mark.parametrize(
    ("text", "where", "words"),
    [
        (BOMB, "", "repeat too many values"),
        (MERGE_BOMB, "", "repeat too many values"),
        ("settings: &s {<<: *s}\n", ":3", "contains itself"),
        ("name: *nothing\n", ":3", "*nothing refers to an anchor that is not defined"),
        ("replica: &n 2\nsentinels: *n\n", ":3: replica", "did you mean replicas?"),
        ("port 7000\nname: a\n", ":3", "as in port: VALUE"),
        ("port: 7000\n---\nname: a\n", ":4", "remove this line"),
        ("port = 7000\n\nname: a\n", ":3", "as in port: VALUE"),
        ("engine:\n  flavor redis\n  source: package\n", ":4", "as in flavor: VALUE"),
        ('name: "shop”\nport: 7000\n', ":3", "” (U+201D)"),
        ("Mode: sentinel\n", ":3", "another spelling of mode"),
        ("\nPort：八十\n", ":4: port", "not a whole number: 八十"),
        ("nmae：shop\n", ":3: nmae", "did you mean name?"),
        ("port: 7.000\n", ":3", "not a whole number: 7.000"),
        ("maxmemory: 1,500GB\n", ":3", "1,500 may mean 1500 or 1.5"),
        ("name: My_Shop\n", ":3", "write my-shop"),
        ("passwords: {app: {command: “pass show a, b”}}\n", ":3", "typographic quotes"),
    ],
)
def test_unclear_input_is_refused_with_its_line_and_the_fix(text: str, where: str, words: str) -> None:
    with pytest.raises(SpecError) as caught:
        load(LOCAL + text)
    assert caught.value.where.startswith(f"redkeep.yaml{where}")
    assert words in str(caught.value)


PIECES = [*"：:，,[]{}【】｝“”\"'#＃-\t\n\u3000 &*|>!@", "mode", "because", "hosts", "a", "<<", ": "]


@given(st.lists(st.sampled_from(PIECES), max_size=30))
def test_any_punctuation_is_read_or_refused(pieces: list[str]) -> None:
    try:
        load("".join(pieces))
    except SpecError as error:
        assert error.where.startswith("redkeep.yaml:")


@pytest.mark.parametrize(
    "encoding", ["utf-8", "utf-8-sig", "gbk", "gb18030", "utf-16", "utf-16-be", "utf-32"]
)
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_files_are_read_and_rewritten_in_their_encoding(encoding: str, line_end: str, tmp_path: Path) -> None:
    file = tmp_path / "redkeep.yaml"
    text = f"{FILE}suppress: [{{rule: a, because: 已经评审}}]\n"
    original = text.replace("\n", line_end).encode(encoding)
    file.write_bytes(original)
    assert load_spec(file) == load(text)
    file.write_bytes(with_adopted_key(file, True))
    assert file.read_bytes().startswith(original)
    assert load_spec(file).adopted
    assert with_adopted_key(file, False).decode(encoding) == f"{text}\n".replace("\n", line_end)


@pytest.mark.parametrize(
    "text",
    [
        f"Adopted：Yes  # old servers\n{LOCAL}",
        f"# adopted: true\n{LOCAL}adopted: 'on'",
        f"{LOCAL}adopted: false\n",
        f"---\n{LOCAL}...\n",
        "  mode: cluster\n  hosts: [local]\n",
        "{mode: cluster, hosts: [local], adopted: true}",
        json.dumps({"mode": "cluster", "hosts": ["local"]}, indent=2),
    ],
)
def test_the_key_adopted_is_added_and_removed(
    text: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("REDKEEP_PASSWORD", "secret")
    file = tmp_path / "redkeep.yaml"
    file.write_text(text)
    file.write_bytes(with_adopted_key(file, True))
    assert load_for_apply(file) == (load(LOCAL), "secret")
    file.write_bytes(with_adopted_key(file, False))
    assert load_spec(file) == load(LOCAL)


def test_redkeep_yml_is_used_if_there_is_no_redkeep_yaml(tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    (tmp_path / "redkeep.yaml.txt").write_text(LOCAL)
    run("plan").error(2, "rename redkeep.yaml.txt to redkeep.yaml")
    (tmp_path / "redkeep.yml").write_text(f"{LOCAL}port: 1\n")
    for command in (["plan"], ["check"], ["backup", "list"], ["migrate", "redis://127.0.0.1:1"]):
        run(*command).error(2, "redkeep.yml:3: port")
    run.write(f"port: 2\n{LOCAL}")
    run("plan").error(2, "redkeep.yaml:1: port")

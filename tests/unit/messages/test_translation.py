"""Marked texts are English for code, and Chinese for the terminal."""

from __future__ import annotations

import copy
import json
import pickle

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redkeep import messages
from redkeep.cli import output, terminal
from redkeep.messages import joined, recognition, tr, tr_in, translation, trn
from redkeep.messages.columns import width, wrap_wide
from redkeep.messages.language import chosen_language
from redkeep.messages.recognition import recognized
from redkeep.messages.translation import translated
from redkeep.model.plan import Step

ENTRIES = {
    "host {host} does not answer": "主机 {host} 无响应",
    "cannot continue: {reason}": "无法继续：{reason}",
    "To see why: redkeep check": "查看原因：redkeep check",
    "{count:,} keys were copied": "已复制 {count:,} 个键",
    "one key was copied": "已复制 {count:,} 个键",
    "connection refused": "连接被拒绝",
    "Writes fail.": "写入会失败。",
    "none": "无",
    "{node} {amount} keys": "{node} 有 {amount} 个键",
    "survival\x04kept": "保留",
    "has {wrong} values": "有 {other} 个值",
}


@pytest.fixture
def chinese(monkeypatch):
    def forget():
        for cached in (recognition._match, recognition._templates):
            cached.cache_clear()
        messages.RECENT.clear()

    for module in (messages, translation, recognition, output):
        monkeypatch.setattr(module, "language", lambda: "zh")
    for module in (translation, recognition):
        monkeypatch.setattr(module, "catalogue", lambda into: ENTRIES)
    forget()
    yield
    forget()


@pytest.mark.parametrize(
    ("environment", "encoding", "expected"),
    [
        ({"LANG": "zh_CN.UTF-8"}, "utf-8", "zh"),
        ({"LANG": "zh_CN.utf8"}, "UTF-8", "zh"),
        ({"LANG": "zh_CN.UTF-8", "LC_CTYPE": "UTF-8"}, "utf-8", "zh"),
        ({"LANG": "zh_CN.UTF-8", "REDKEEP_LANG": "en"}, "utf-8", "en"),
        ({"LANG": "zh_CN.UTF-8", "REDKEEP_LANG": ""}, "utf-8", "zh"),
        ({"LC_ALL": "C", "REDKEEP_LANG": "ZH-cn"}, "utf-8", "zh"),
        ({"LANG": "zh_CN.UTF-8", "REDKEEP_LANG": "fr"}, "utf-8", "en"),
        ({"LANG": "zh_CN"}, "gb2312", "en"),
        ({"LANG": "zh_CN.GBK", "LC_CTYPE": "C.UTF-8"}, "utf-8", "en"),
        ({"REDKEEP_LANG": "zh"}, "ascii", "en"),
    ],
)
def test_choice_of_language(environment, encoding, expected):
    assert chosen_language(environment, encoding) == expected


def test_code_json_and_records_get_english(chinese):
    text = tr("host {host} does not answer", host="a")
    assert text == copy.deepcopy(text) == pickle.loads(pickle.dumps(text)) == "host a does not answer"
    assert json.dumps({text: text}) == '{"host a does not answer": "host a does not answer"}'
    assert translated(text) == "主机 a 无响应"


def test_values_and_joined_texts_are_translated(chinese):
    reason, advice = tr("host {host} does not answer", host="a"), tr("To see why: redkeep check")
    assert translated(tr("cannot continue: {reason}", reason=OSError(reason))) == "无法继续：主机 a 无响应"
    assert translated(f"{reason.capitalize()}. {advice}") == "主机 a 无响应。查看原因：redkeep check"
    assert translated(f"b:1: {reason}; {reason}") == "b:1：主机 a 无响应；主机 a 无响应"
    assert translated(joined(", ", [tr("none"), tr_in("survival", "kept")])) == "无，保留"
    assert translated(trn("one key was copied", "{count:,} keys were copied", 1)) == "已复制 1 个键"


def test_no_space_follows_a_chinese_full_stop(chinese):
    assert translated(tr("Writes fail.") + " Redis 7.0 is old.") == "写入会失败。Redis 7.0 is old."


def test_text_of_users_and_servers_stays(chinese):
    assert translated(tr("none")) + translated(tr("connection refused")) == "无连接被拒绝"
    assert translated(tr("host {host} does not answer", host="none")) == "主机 none 无响应"
    assert translated(tr("host {host} does not answer", host="{host.x}")) == "主机 {host.x} 无响应"
    assert translated(tr("host {host} does not answer", host="深圳")) == "主机 深圳 无响应"
    for text in ("none", "Error on socket for SYNC: Connection refused", "grep 'connection refused' log"):
        assert translated(text) == text


def test_a_text_without_a_usable_translation_appears_in_english(chinese):
    assert translated(tr("is new on {host}", host="a")) == "is new on a"
    assert translated(tr("has {wrong} values", wrong=1)) == "has 1 values"


def test_texts_of_another_process_are_recognized(chinese):
    text = "1,200 keys were copied; cannot continue: host a does not answer\n  redkeep apply"
    assert recognized(text) == text
    assert translated(recognized(text)) == "已复制 1,200 个键；无法继续：主机 a 无响应\n  redkeep apply"
    assert translated(recognized("a:1 5 keys, deleted all keys")) == "a:1 有 5 个键，deleted all keys"
    assert translated(recognized("all keys were copied")) == "all keys were copied"


def test_tables_are_aligned_in_columns(chinese):
    assert output.table([[tr("none"), "a"], ["abc", "b"]]) == "无   a\nabc  b"


def test_a_command_at_the_end_is_not_wrapped(chinese):
    command = "redkeep restore 20261222-193624 --keys 'cart:*' --prefix old: --into other.yaml"
    assert output.wrapped(f"{'很长' * 10}：{command}").splitlines() == [f"{'很长' * 10}：", f"  {command}"]


@given(
    st.lists(
        st.sampled_from(["主机", "无响应，", "键。", "（副本）", " redkeep apply ", " /var/lib/备份 ", "10"])
    )
)
def test_wrapping_keeps_the_text_and_the_width(words):
    text = "".join(words).replace("1010", "10 10")
    lines = wrap_wide(text, 24, "- ", "  ")
    assert "".join("".join(lines).split())[1:] == "".join(text.split())
    assert max(map(width, lines)) <= 24
    assert not any(line.lstrip().startswith(("，", "。", "）")) or line.endswith("（") for line in lines)
    assert sum(line.count("/var/lib/备份") for line in lines) == text.count("/var/lib/备份")


@pytest.mark.parametrize(
    "path", ["/srv/商店缓存项目（生产）/.redkeep/a.rdb", "local:/srv/华南区域/备份（生产）.rdb"]
)
def test_a_path_with_brackets_stays_on_one_line(path):
    for columns in range(20, 60):
        assert any(path in line for line in wrap_wide(f"当前的键已保存到 {path}，请查看", columns))


def test_a_long_command_stays_on_one_line():
    command = "redkeep restart local:24002 local:24100 local:24101 local:24102"
    for filler in range(40):
        assert any(command in line for line in wrap_wide(f"{'节' * filler}可用 {command} 重启它。", 80))


def test_running_steps_are_shown_by_the_title_of_their_stage(monkeypatch):
    steps = [Step("host", "prepare-host", "sz-1"), Step("host", "prepare-host", "sz-2")]
    assert terminal.running_text(steps) == "sz-1 prepare-host, sz-2 prepare-host"
    monkeypatch.setattr(terminal, "language", lambda: "zh")
    assert translation.translated(terminal.running_text(steps), "zh") == "准备主机：sz-1, sz-2"

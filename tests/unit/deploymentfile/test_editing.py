"""Setting keys in a deployment file keeps everything else as typed."""

from __future__ import annotations

import pytest

from redkeep.errors import SpecError
from redkeep.model.deploymentfile.editing import with_entries
from redkeep.model.deploymentfile.load import load

BASE = "mode: standalone\nhosts: [local]\n"
TIMEOUT = (("settings", "timeout"), "300")
EVICTION = (("eviction",), "allkeys-lru")
DENY = (("application", "deny"), "[flushdb, keys]")


@pytest.mark.parametrize(
    ("before", "entry", "after"),
    [
        ("# end\n", TIMEOUT, "settings:\n  timeout: 300\n# end\n"),
        ("port: 7000", EVICTION, "port: 7000\neviction: allkeys-lru\n"),
        ("eviction: noeviction   # 缓存\n", EVICTION, "eviction: allkeys-lru   # 缓存\n"),
        ("eviction： noeviction\n", EVICTION, "eviction： allkeys-lru\n"),
        ("eviction：noeviction\n", EVICTION, "eviction： allkeys-lru\n"),
        ("eviction:  # later\n", EVICTION, "eviction: allkeys-lru  # later\n"),
        (
            "settings:\n    hz: 20 # a\n\n# b\nport: 7000\n",
            TIMEOUT,
            "settings:\n    hz: 20 # a\n    timeout: 300\n\n# b\nport: 7000\n",
        ),
        ("settings:\n\thz: 20\n", TIMEOUT, "settings:\n\thz: 20\n\ttimeout: 300\n"),
        ("settings: {hz: 20}  # a\n", TIMEOUT, "settings: {hz: 20, timeout: 300}  # a\n"),
        ("settings: {}\n", TIMEOUT, "settings: {timeout: 300}\n"),
        ("settings:\n#  hz: 20\nport: 7000\n", TIMEOUT, "settings: {timeout: 300}\n#  hz: 20\nport: 7000\n"),
        ("application: {deny: [flushdb]}\n", DENY, "application: {deny: [flushdb, keys]}\n"),
        (
            "application:\n  deny:\n    - FLUSHDB # a\n",
            DENY,
            'application:\n  deny:\n    - FLUSHDB # a\n    - "keys"\n',
        ),
    ],
)
def test_only_the_entry_changes(before: str, entry: tuple[tuple[str, ...], str], after: str) -> None:
    assert with_entries(BASE + before, "file", [entry]) == BASE + after


def test_file_in_braces_stays_in_braces() -> None:
    text = '{"mode": "standalone", "hosts": ["local"]}'
    assert with_entries(text, "file", [EVICTION]) == f"{text[:-1]}, eviction: allkeys-lru}}"


def test_alias_is_refused_with_the_line_to_add() -> None:
    with pytest.raises(SpecError, match=r"add by hand: settings: \{timeout: 300\}"):
        with_entries(f"{BASE}x-common: &common {{hz: 20}}\nsettings: *common\n", "file", [TIMEOUT])


ACCOUNT = (("accounts", "shop"), '{keys: ["shop:*"]}')
NO_DEFAULT = (("application", "enabled"), "false")


@pytest.mark.parametrize(
    ("before", "entries"),
    [("", [ACCOUNT, NO_DEFAULT]), ("", [NO_DEFAULT, ACCOUNT]), ("accounts: {shop: {}}\n", [NO_DEFAULT])],
)
def test_an_entry_may_need_other_lines(before, entries) -> None:
    spec = load(with_entries(BASE + before, "file", entries))
    assert (list(spec.accounts), spec.application.enabled) == (["shop"], False)


def test_entries_that_make_the_file_invalid_are_refused() -> None:
    with pytest.raises(SpecError, match="it would be invalid"):
        with_entries(BASE, "file", [NO_DEFAULT])

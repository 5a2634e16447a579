"""``application:`` in the deployment file. tests/live/accounts/test_acl_live.py tests the rules on real servers."""

from __future__ import annotations

import pytest

from redkeep.errors import SpecError, UsageError
from redkeep.model.deploymentfile.application import Application
from redkeep.model.deploymentfile.load import load
from redkeep.model.engine.commands import allowed_commands
from redkeep.model.engine.versions import Engine, Version

REDIS_62, REDIS_70 = Engine("redis", Version(6, 2, 14)), Engine("redis", Version(7, 0, 15))
VALKEY_91 = Engine("valkey", Version(9, 1, 2))


def parse_application(text: str) -> Application:
    return load(f"mode: standalone\nhosts: [local]\napplication: {{{text}}}\n").application


@pytest.mark.parametrize(
    ("text", "what", "next"),
    [
        ("allow: [flushbd]", "not a command: flushbd", "did you mean flushdb?"),
        ('deny: ["@scriptin"]', "not a command: @scriptin", "did you mean @scripting?"),
        ("allow: [config]", "refused: with config|get", "change settings in this file"),
        ("allow: [replicaof]", "refused: with replicaof", "run it as the administrator"),
        ("allow: [client]", "refused: with client|pause", "list the individual commands"),
        ('allow: ["@dangerous"]', "refused", "list the individual commands"),
        (
            "allow: [keys], deny: [keys]",
            "keys is also listed under `deny`",
            "remove it from `allow` or from `deny`",
        ),
        ('deny: ["@write"]', "Redkeep needs del, set", "add to allow: del, set"),
    ],
)
def test_invalid_rules_are_refused_with_a_hint(text: str, what: str, next: str) -> None:
    with pytest.raises(SpecError) as caught:
        parse_application(text)
    assert what in caught.value.what
    assert next in caught.value.next


@pytest.mark.parametrize(
    "harmful",
    [
        "acl|setuser",
        "cluster|forget",
        "debug",
        "failover",
        "migrate",
        "module|load",
        "psync",
        "restore-asking",
        "save",
        "script|debug",
    ],
)
def test_dangerous_commands_cannot_be_allowed(harmful: str) -> None:
    with pytest.raises(SpecError, match="refused"):
        parse_application(f'allow: ["{harmful}"]')
    assert harmful not in allowed_commands(Application().rules(VALKEY_91), VALKEY_91)


def test_more_specific_rule_wins() -> None:
    application = parse_application(
        'deny: [client, "@scripting", slowlog], allow: ["CLIENT KILL", eval, "slowlog|get"]'
    )
    permitted = allowed_commands(application.rules(REDIS_70), REDIS_70)
    assert {"client|kill", "eval", "slowlog|get", "flushdb"} <= permitted
    assert not {"client|list", "evalsha", "slowlog|len"} & permitted


def test_commands_of_other_versions_are_left_out() -> None:
    application = parse_application("deny: [hexpire, commandlog]")
    assert not {"-hexpire", "-commandlog"} & {*application.rules(REDIS_70)}
    assert {"-hexpire", "-commandlog"} <= {*application.rules(VALKEY_91)}
    with pytest.raises(UsageError, match="deny individual subcommands"):
        application.rules(REDIS_62)

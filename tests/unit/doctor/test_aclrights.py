"""Reading a user's permissions from ACL LIST."""

from __future__ import annotations

import pytest

from redkeep.doctor.rulehelpers.aclrights import is_harmless, may_run, parse_acl_list


@pytest.mark.parametrize(
    ("rules", "command", "expected"),
    [
        ("+@all", "config", True),
        ("allcommands", "flushall", True),
        ("+@all -@dangerous", "flushall", False),
        ("+@all -@admin", "flushall", True),
        ("+@all -@admin", "config", False),
        ("-@dangerous +@all", "config", True),
        ("+@all -config", "config", False),
        ("-@all +@admin", "config", True),
        ("+@all -@dangerous +config|get", "config", False),
        ("+@all nocommands", "shutdown", False),
        ("+@read +@write", "flushall", True),
        ("+get +set", "debug", False),
        ("", "module", False),
        ("-@all +get (~x* +@all)", "config", True),
        ("+@all -config (~x* -@all +get) (~y* +set)", "config", False),
    ],
)
def test_acl_rules_determine_whether_a_command_is_permitted(rules: str, command: str, expected: bool) -> None:
    (user,) = parse_acl_list([f"user shop on #{'a' * 64} ~* &* {rules}"])
    assert may_run(user, command) is expected


def test_users_are_parsed_and_invalid_lines_are_skipped() -> None:
    default, shop, without_rules = parse_acl_list(
        [
            "user default on nopass ~* &* +@all",
            f"user shop off #{'a' * 64} #{'b' * 64} -@all",
            "user x",
            "user",
            "",
            "?",
        ]
    )
    assert (default.name, default.on, default.nopass, default.digests) == ("default", True, True, ())
    assert (shop.name, shop.on, shop.nopass, len(shop.digests)) == ("shop", False, False, 2)
    assert (without_rules.name, without_rules.on) == ("x", False)


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ("-@all", True),
        ("-@all +ping +info +client|setname", True),
        ("+@all -@all +ping", True),
        ("-@all +ping +get", False),
        ("+@all", False),
        ("allcommands nocommands +ping", True),
        ("-@all +@connection", False),
        ("-@all +ping (~x* +get)", False),
        ("+get -get +ping", True),
    ],
)
def test_user_with_only_harmless_commands_is_recognized(rules: str, expected: bool) -> None:
    (user,) = parse_acl_list([f"user default on nopass {rules}"])
    assert is_harmless(user) is expected

"""Patterns of accounts stay as typed, and a form with two meanings never gives an account more keys."""

import pytest

from redkeep.model.deploymentfile.load import load


@pytest.mark.parametrize(
    ("typed", "patterns"),
    [
        ("shop:*", ("shop:*",)),
        ("shop:*, cart", ("shop:*", "cart")),
        ("shop:*，cart:*", ("shop:*", "cart:*")),
        ('"a,*"', ("a,*",)),
        ("[“商品：*”，a:*]", ("商品：*", "a:*")),
        ("\n      - backup:*\n      - user:[0-9]*", ("backup:*", "user:[0-9]*")),
        ("[a:*, a:*]", ("a:*",)),
        ("[*, a:*]", ("*",)),
        ("[]", ()),
    ],
)
def test_patterns(typed: str, patterns: tuple[str, ...]) -> None:
    account = load(f"mode: standalone\nhosts: [local]\naccounts:\n  shop:\n    keys: {typed}\n").accounts[
        "shop"
    ]
    assert account.keys == account.channel_patterns == patterns

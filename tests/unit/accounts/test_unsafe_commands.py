"""Which versions cost an account commands. tests/live/accounts/test_account_databases.py shows why."""

import pytest

from redkeep.model.deploymentfile.accounts import Account
from redkeep.model.engine.commands import allowed_commands
from redkeep.model.engine.versions import Engine, Version


@pytest.mark.parametrize(
    ("flavor", "version", "account", "denied"),
    [
        ("valkey", "9.1.1", {"database": 0, "allow": ["copy"]}, "copy move"),
        ("valkey", "9.1.2", {"database": 1}, ""),
        ("valkey", "9.1.0", {"keys": ["stream:*", "[a-z]:*", "*:shop"]}, ""),
        ("valkey", "9.1.0", {"keys": ["[R-T]*"]}, "sort xreadgroup"),
        ("redis", "8.8.1", {"keys": ["Stream*"]}, "xreadgroup"),
        ("redis", "8.8.2", {"keys": ["s*"]}, ""),
        ("redis", "7.2.0", {"keys": ["shop:*"]}, "sort_ro"),
        ("redis", "7.0.13", {"keys": ["shop:*"]}, ""),
        ("redis", "7.0.12", {}, ""),
    ],
)
def test_only_affected_accounts_lose_commands(flavor, version, account, denied):
    engine = Engine(flavor, Version.parse(version))
    allowed = allowed_commands(Account(**account).rules(engine), engine)
    assert {"copy", "move", "sort", "sort_ro", "xreadgroup"} - allowed == set(denied.split())

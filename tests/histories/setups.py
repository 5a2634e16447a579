"""The start of a history, and the deployment file: which keys it can have, and how the operator edits them."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

from .catalogue import Setup, in_cluster, in_lab, with_backups

File = dict[str, Any]

#: The programs of ``engine=``. Debian 12 has Redis 7.0, and Debian 13 has Redis 8.0 and Valkey 8.1.
ENGINES: dict[str, File] = {
    "valkey": {"flavor": "valkey", "source": "bundled"},
    "valkey-9.0": {"flavor": "valkey", "source": "bundled", "version": "9.0"},
    "redis": {"flavor": "redis", "source": "bundled"},
    "redis-6.2": {"flavor": "redis", "source": "bundled", "version": "6.2"},
    "redis-binary": {"flavor": "redis", "source": "binary", "path": "/usr/bin/redis-server"},
    "redis-package": {"flavor": "redis", "source": "package"},
    "valkey-package": {"flavor": "valkey", "source": "package"},
}
#: The values of the variables that the files name.
SECRETS = {
    f"SHOP_{role.upper()}": f"{role}-Secret-9f3c2b71d8e64a05" for role in ("app", "admin", "replication")
}
_PASSWORDS = {
    "env": {role: {"env": f"SHOP_{role.upper()}"} for role in ("app", "admin", "replication")},
    "command": {
        role: {"command": f"printenv SHOP_{role.upper()}"} for role in ("app", "admin", "replication")
    },
}
_NETWORKS = ["198.51.100.192/28", "10.77.0.0/24"]


def random_setup(rng: random.Random, place: str = "") -> Setup:
    """Options that are left out keep the default of the deployment file."""

    def one(words: str) -> str:
        return rng.choice(words.split())

    setup = {"place": place or one("local local lab lab lab"), "mode": one("standalone sentinel cluster")}
    if setup["mode"] == "standalone":
        setup["replicas"] = one("0 1 1 2")
    if in_lab(setup):
        setup["system"] = one("bookworm bookworm bookworm trixie bullseye")
        engines = {
            "bookworm": "redis-package redis-package valkey redis",
            "trixie": "redis-package valkey-package",
        }
        setup["engine"] = one(engines.get(setup["system"], "valkey valkey-9.0"))
        setup["hosts"] = str(int(setup.get("replicas", 2)) + 1)
        setup["clouds"] = one("1 1 1 2")
        setup["clients"] = "public" if setup["clouds"] == "2" else one("public private")
    else:
        setup["engine"] = one("valkey valkey valkey-9.0 redis redis redis-6.2 redis-binary")
    optional = {
        "persistence": "- - rdb rdb aof rdb+aof",
        "appendfsync": "- - - always",
        "failover": "- 3000 3000 fast",
        "tls": "- - false false true",
        "backup": "- manual scheduled scheduled",
        "watch": "- - yes",
        "passwords": "- - - - - env command",
        "crash_failover": "- - - false" if in_cluster(setup) else "-",
        "sentinel_auth": "- - - none" if setup["mode"] == "sentinel" else "-",
        "auth": "- - - - - none" if setup.get("clients") == "private" else "-",
        "data_dir": "- - - - all one" if in_lab(setup) else "-",
        "endpoint": "-" if in_cluster(setup) else "- - yes",
        "origin": "- - - - - - release migration" + (" takeover" if _can_take_over(setup) else ""),
    }
    setup |= {key: value for key, words in optional.items() if (value := one(words)) != "-"}
    if "aof" not in setup.get("persistence", "aof"):
        setup.pop("appendfsync", None)
    if setup.get("origin") == "takeover":
        kept = ("place", "mode", "replicas", "system", "engine", "hosts", "clouds", "origin")
        return {key: value for key, value in setup.items() if key in kept} | {
            "clouds": "1",
            "clients": "private",
        }
    if setup.get("origin") == "migration" and in_lab(setup):
        setup["tls"] = "false"
    if "auth" in setup or "origin" in setup:
        setup.pop("passwords", None)
    if setup.get("origin") == "release":
        setup.pop("data_dir", None)
        setup.pop("endpoint", None)
    if "auth" not in setup and "origin" not in setup and (accounts := one("- - - both only")) != "-":
        setup["accounts"] = accounts
    return setup


def poor_setup(rng: random.Random) -> Setup:
    """A new deployment on three small hosts in two clouds, mostly with an append-only file and backups."""
    wanted = {"mode": rng.choice(["standalone", "sentinel", "cluster"]), "hosts": "3", "clouds": "2"}
    setup: Setup = {}
    while not wanted.items() <= setup.items() or "origin" in setup:
        setup = random_setup(rng, "lab")
    usual = {"persistence": "rdb+aof", "backup": "scheduled"} if rng.random() < 0.5 else {}
    return {**setup, **usual, "poor": "yes"}


def _can_take_over(setup: Setup) -> bool:
    return (setup.get("system"), setup["engine"], setup["mode"]) == (
        "bookworm",
        "redis-package",
        "standalone",
    )


def first_file(setup: Setup, place: Any) -> File:
    file: File = {
        "name": place.name,
        "mode": setup["mode"],
        "engine": dict(ENGINES[setup["engine"]]),
        "hosts": [place.entry(host) for host in place.members],
        "accept_risk": True,
        "drills": "allowed",
    }
    for key in ("replicas", "clients", "persistence", "appendfsync", "failover", "auth", "sentinel_auth"):
        if key in setup:
            file[key] = int(setup[key]) if setup[key].isdigit() else setup[key]
    file |= {key: setup[key] == "true" for key in ("tls", "crash_failover") if key in setup}
    if not in_lab(setup):
        file["port"] = place.port
        if setup["mode"] == "sentinel":
            file |= {"sentinel_port": place.sentinel_port, "sentinels": 3}
    if with_backups(setup):
        file["backup"] = {"to": f"{place.store}/1"} | (
            {"every": "1h"} if setup["backup"] == "scheduled" else {}
        )
    if "watch" in setup:
        file["alerts"] = {
            "to": [{"env": "SHOP_ALERTS"}],
            "heartbeat": {"env": "SHOP_HEARTBEAT"},
            "language": "en",
        }
    if "passwords" in setup:
        file["passwords"] = _PASSWORDS[setup["passwords"]]
    if "accounts" in setup:  # the application uses this account
        file["accounts"] = {"shop": {"keys": ["*{t*", "probe*"], "channels": ["readers"]}}
        file["application"] = {"enabled": setup["accounts"] == "both"}
    if "auth" in setup:
        file["allow_from"] = _NETWORKS
    if "endpoint" in setup:
        file["endpoint"] = place.endpoint()
    if setup.get("data_dir") == "all":
        file["data_dir"] = "/srv/data"
    if setup.get("data_dir") == "one":
        file["hosts"][0]["data_dir"] = "/srv/data"
    return file


def _toggle(key: str, value: Any) -> Callable[[File, Any], None]:
    def edit(file: File, place: Any) -> None:
        if file.pop(key, None) != value:
            file[key] = value

    return edit


def _count(key: str, change: int) -> Callable[[File, Any], None]:
    def edit(file: File, place: Any) -> None:
        defaults = {"shards": 3, "replicas": {"cluster": 1, "sentinel": 2, "standalone": 0}[file["mode"]]}
        file[key] = max(file.get(key, defaults[key]) + change, 3 if key == "shards" else 0)

    return edit


def _store(file: File, place: Any) -> None:
    file["backup"]["to"] += "1"


def _retention(file: File, place: Any) -> None:
    file["backup"] |= {"keep": {"hourly": 2, "daily": 1, "weekly": 1}, "environment": ["SHOP_APP"]}


def _engine(file: File, place: Any) -> None:
    """The newest bundled servers would misread the data of the others, so ``apply`` may refuse this."""
    newer = {"valkey": "9.1", "redis": "8.6"}[file["engine"]["flavor"]]
    file["engine"] = {"flavor": file["engine"]["flavor"], "source": "bundled", "version": newer}


def _other_accounts(file: File, place: Any) -> None:
    """Adds accounts that the application does not use, or removes them."""
    others = {
        "reports": {
            "read_only": True,
            "password": {"env": "SHOP_REPLICATION"},
            "password_sha256": ["0" * 64],
        },
        "jobs": {"deny": ["@all"], "allow": ["@list"], "password": {"command": "printenv SHOP_APP"}},
        "former": {"enabled": False},
    }
    accounts = file.get("accounts", {})
    kept = {name: account for name, account in accounts.items() if name not in others}
    file["accounts"] = kept if kept != accounts else kept | others


def _account_database(file: File, place: Any) -> None:
    file["accounts"] = file.get("accounts", {}) | {"cache": {"database": 0}}


def _host_details(file: File, place: Any) -> None:
    for host in file["hosts"]:
        host |= {"network": host["name"][0], "fingerprint": place.lab.ssh.fingerprint(host["name"])}


def _endpoint(file: File, place: Any) -> None:
    if not file.pop("endpoint", None):
        file["endpoint"] = place.endpoint()


def _endpoint_port(file: File, place: Any) -> None:
    file["endpoint"] = place.endpoint() | {"port": file.get("endpoint", place.endpoint())["port"] ^ 1}


def with_endpoint(setup: Setup) -> bool:
    return "endpoint" in setup


def _always(setup: Setup) -> bool:
    return True


#: name -> (for which histories, the edit, the setting that every server has afterwards while the file has the key)
EDITS: dict[
    str, tuple[Callable[[Setup], object], Callable[[File, Any], None], tuple[str, str, str] | None]
] = {
    "hz": (_always, _toggle("settings", {"hz": 20}), ("settings", "hz", "20")),
    "needs-restart": (_always, _toggle("settings", {"tcp-backlog": 128}), ("settings", "tcp-backlog", "128")),
    "maxmemory": (_always, _toggle("maxmemory", "200MiB"), ("maxmemory", "maxmemory", str(200 << 20))),
    "eviction": (
        _always,
        _toggle("eviction", "volatile-ttl"),
        ("eviction", "maxmemory-policy", "volatile-ttl"),
    ),
    "aof": (_always, _toggle("persistence", "rdb+aof"), ("persistence", "appendonly", "yes")),
    "rdb": (_always, _toggle("persistence", "rdb"), ("persistence", "appendonly", "no")),
    "failover": (_always, _toggle("failover", 4000), None),
    "rights": (_always, _toggle("application", {"allow": ["slowlog"], "deny": ["keys"]}), None),
    "accounts": (_always, _other_accounts, None),
    "account-database": (lambda setup: setup["engine"] == "valkey", _account_database, None),
    "suppress": (
        _always,
        _toggle("suppress", [{"rule": "write-safety", "subject": "*", "because": "a cache"}]),
        None,
    ),
    "more-replicas": (_always, _count("replicas", 1), None),
    "fewer-replicas": (_always, _count("replicas", -1), None),
    "more-shards": (in_cluster, _count("shards", 1), None),
    "fewer-shards": (in_cluster, _count("shards", -1), None),
    "engine": (lambda setup: setup.get("origin") != "takeover", _engine, None),
    "store": (with_backups, _store, None),
    "retention": (with_backups, _retention, None),
    "allow-from": (
        lambda setup: in_lab(setup) and "auth" not in setup,
        _toggle("allow_from", _NETWORKS),
        None,
    ),
    "endpoint": (with_endpoint, _endpoint, None),
    "endpoint-port": (with_endpoint, _endpoint_port, None),
    "data-dir": (in_lab, _toggle("data_dir", "/srv/disk"), None),
    "host-details": (in_lab, _host_details, None),
}

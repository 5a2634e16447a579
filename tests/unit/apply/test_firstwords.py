"""A file from a new ``init`` that names an existing deployment."""

import pytest

from redkeep.model.deploymentfile.edit import compare
from redkeep.model.deploymentfile.keyvalues import key_values
from redkeep.model.deploymentfile.load import load
from redkeep.usecases.apply.firstwords import endings, takes_away

HOST = "{name: h1, ssh: root@10.0.0.1}"
BACKUP, ALERTS = "backup: {to: /srv/backups, every: 1h}\n", "alerts: {to: [{env: TO}], from: hosts}\n"


@pytest.mark.parametrize(
    ("applied", "new", "lost", "ended"),
    [
        (BACKUP, BACKUP, [], []),
        ("", BACKUP + ALERTS, [], []),
        ("maxmemory: 1GiB\n", "maxmemory: auto\n", [], []),
        ("allow_from: [10.0.0.7]\n", "allow_from: [10.0.0.7, 10.0.0.8]\n", [], []),
        ("allow_from: [10.0.0.7]\n", "allow_from: [10.0.0.8]\n", ["allow_from"], []),
        ("persistence: none\n", "", ["persistence"], []),
        ("persistence: rdb\n", "", [], []),
        ("settings: {hz: 20}\n", "", ["settings.hz"], []),
        (BACKUP, "", ["backup.every", "backup.to"], ["backups"]),
        (BACKUP, "backup: {to: /srv/backups}\n", ["backup.every"], ["backups"]),
        (ALERTS, "", ["alerts.from"], ["alerts"]),
    ],
)
def test_what_a_new_file_takes_away(applied, new, lost, ended):
    old, spec = (
        load(f"mode: standalone\n{text}hosts: [{HOST}]\n", "redkeep.yaml") for text in (applied, new)
    )
    edit = compare(key_values(old), key_values(spec))
    assert [change.key for change in edit.of_hosts if takes_away(change, spec)] == lost
    assert [word for line in endings(edit) for word in ("backups", "alerts") if word in line] == ended

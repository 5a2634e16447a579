"""A deployment of three hosts whose nodes give the replies of a table. The real ``hostscripts/alerts`` looks at it."""

from tests.bash import call, info

from redkeep.alerts.ledger import parse_look
from redkeep.model.troubles import shell_limits

PRIMARY, REPLICA = "a:6379", "b:6379"
#: A file of the folder has the reply of a node to a command. A second INFO of the primary can differ.
_QUERY = """
exec_query() { cat "$1 ${*:2:2}" 2>/dev/null || cat "$1 $2"; }
sleep() { :; }
"""


def replica_line(host, offset=1000, state="online"):
    return f"ip={host},port=6379,state={state},offset={offset},lag=0"


HEALTHY = {
    "role": "master",
    "used_memory": 1000,
    "maxmemory": 10_000,
    "maxmemory_policy": "noeviction",
    "connected_clients": 20,
    "maxclients": 1000,
    "sync_full": 2,
    "connected_slaves": 2,
    "slave0": replica_line("b"),
    "slave1": replica_line("c"),
    "master_repl_offset": 1000,
}


class Host:
    """Host a. Each ``look`` comes a minute after the last one."""

    def __init__(self, folder):
        self.folder, self.seen, self.now = folder / "replies", "", 1_800_000_000
        self.folder.mkdir()

    def look(self, primary=None, *, later=None, replica=None, priority=100, sentinels=3):
        """Returns the lines with trouble. ``later`` changes the primary's second reply."""
        fields = {name: value for name, value in (HEALTHY | (primary or {})).items() if value is not None}
        replies = {
            "a,6379 INFO": info(**fields),
            "a,6379 INFO replication": info(**fields | (later or {})),
            "a,6379 SETRANGE": "0",
            "a,6379 PUBSUB": f"redkeep:alerts\n0\n__sentinel__:hello\n{sentinels}\n",
            "b,6379 INFO": replica or info(role="slave", slave_priority=priority),
            "c,6379 INFO": info(role="slave", slave_priority=priority),
            **{f"{host},26379 PING": "NOAUTH Authentication required." for host in "abc"},
        }
        for name, text in replies.items():
            (self.folder / name).write_text(text)
        self.now += 60
        nodes = (f"{h}:{p}={s}={h},{p}=|{h},{p}|" for h in "abc" for p, s in ((6379, 0), (26379, "-")))
        settings = {"MODE": "sentinel", "HOST": "a", "NODES": " ".join(nodes), "PROBE_KEYS": "", "TLS_CA": ""}
        settings |= {"GATE_USER": "watch", "SEEN": self.seen, "NOW": self.now, **shell_limits()}
        _, self.seen = call("alerts", _QUERY + "ask_servers", folder=self.folder, **settings)
        assert f"primary 0 {PRIMARY}" in self.seen
        return [" ".join([*each.key, *each.values]) for each in parse_look(self.seen)]

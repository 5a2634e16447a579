"""When ``keep`` knows that a full sync loses nothing."""

import pytest
from tests.bash import call

OWN, REPLICA, OTHER = (letter * 40 for letter in "abc")


def nodes_conf(primary, follows):
    """This node's shard has the given primary, and this node follows ``follows``."""
    flags = "myself,master -" if follows is None else f"myself,slave {follows}"
    lines = {OWN: flags, REPLICA: "master -" if primary == REPLICA else f"slave {OWN}", OTHER: "master -"}
    slots = {primary: "0-99", OTHER: "100-16383"}
    return "".join(
        f"{i} 10.0.0.1:1@2 {text} 0 0 1 connected {slots.get(i, '')}\n" for i, text in lines.items()
    )


@pytest.mark.parametrize(
    ("before", "after", "is_harmless"),
    [
        (nodes_conf(OWN, None), nodes_conf(None, OTHER), True),  # its slots have moved away
        (nodes_conf(OWN, None), nodes_conf(REPLICA, REPLICA), False),  # a failover
        (nodes_conf(REPLICA, REPLICA), nodes_conf(REPLICA, OTHER), True),  # moved as a replica
        (nodes_conf(REPLICA, None), nodes_conf(REPLICA, REPLICA), False),
        (nodes_conf(None, REPLICA), nodes_conf(None, OTHER), False),  # its primary has been replaced
    ],
)
def test_move_to_another_shard_is_no_loss(before, after, is_harmless, tmp_path):
    code = 'load_state; echo "$1" >nodes.conf; remember_shards; echo "$2" >nodes.conf; K_ROLE=master; loses_nothing x'
    assert (call("keep", code, before, after, folder=tmp_path, MODE="cluster")[0] == 0) == is_harmless


@pytest.mark.parametrize(("size_at_last_look", "is_harmless"), [(4, True), (0, False)])
def test_server_without_keys_loses_nothing_unless_it_wrote_since(size_at_last_look, is_harmless, tmp_path):
    (tmp_path / "kept/current/files").mkdir(parents=True)
    (tmp_path / "kept/current/files/appendonly.aof").write_text("data")
    code = 'load_state; K_ROLE=master K_KEYS=no K_SIZES="appendonly.aof=$1"; loses_nothing x'
    assert (call("keep", code, str(size_at_last_look), folder=tmp_path)[0] == 0) == is_harmless

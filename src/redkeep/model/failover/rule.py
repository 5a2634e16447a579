"""The one rule for who may confirm writes, and who may be elected.

The hosts apply it with its twin ``hostscripts/bar/rule.sh``. Both pass the cases of ``tests/unit/failover/test_rule.py``.
Together, its three parts keep the loss of confirmed writes within ``Timing.loss_limit_s``, unless the owner promotes a
server. A cache prefers to run, so it is exempt.
"""

from __future__ import annotations

#: The ``min-replicas-to-write`` with which a host makes its primary refuse writes (``hostscripts/bar/primary.sh``).
NO_MAJORITY = 77


def may_confirm(*, is_cache: bool, has_all_replicas: bool, has_majority: bool, is_replaced: bool) -> bool:
    """Whether a primary may confirm writes. It may not if the others can replace it without its knowledge.

    A promotion ends a replica's link, so a primary with all its replicas would notice. Otherwise most voters must
    answer it, and name it.
    """
    return is_cache or has_all_replicas or (has_majority and not is_replaced)


def may_be_elected(*, is_cache: bool, missing_s: int | None, limit_s: int, is_outdone: bool) -> bool:
    """Whether the voters may elect a copy.

    ``missing_s`` is the time from the copy's last news of its primary to the last news that most voters have of it;
    ``None`` is unknown. ``is_outdone``: a reachable copy is proved newer.
    """
    return not is_outdone and (is_cache or (missing_s is not None and missing_s <= limit_s))


def may_resume(*, is_cache: bool, misses_a_peer: bool, has_witness: bool) -> bool:
    """Whether a former primary may start in that role. An absent server can have been promoted by the owner.

    A witness is a replica or a Sentinel that has run all the time, and so would know of that.
    """
    return is_cache or not misses_a_peer or has_witness

"""Values that ``redkeep explain`` computes: a key's shard, the replica that is promoted, and the number of votes needed."""

from __future__ import annotations

import string
from dataclasses import replace

import pytest

from redkeep.doctor.explain.explain import LANGUAGES
from redkeep.doctor.explain.figures import TOPICS, figures, sentences
from redkeep.doctor.explain.figures.keys import compare_hashing
from redkeep.doctor.explain.figures.shape import DeploymentShape, Figure, ServerSummary, example
from redkeep.model.slots import SlotRange


def figure_named(candidates: tuple[Figure, ...], key: str) -> Figure:
    (figure,) = [f for f in candidates if f.key == key]
    return figure


def sentinel_shape(*replicas: ServerSummary, **changes: object) -> DeploymentShape:
    members = (ServerSummary("p", "h0", "primary", 0, offset=1000), *replicas)
    voters = {"s1": "h0", "s2": "h1", "s3": "h2"}
    shape = DeploymentShape("shop", "sentinel", "seen", members, voters, 1000, quorum=2)
    return replace(shape, **changes)  # type: ignore[arg-type]


def replica(
    name: str, offset: int = 1000, priority: int = 100, *, id: str = "", why_ineligible: str = ""
) -> ServerSummary:
    return ServerSummary(name, "h1", "replica", 0, (), offset, priority, id or name, why_ineligible)


@pytest.mark.parametrize(
    ("replicas", "reason", "successor"),
    [
        ((replica("a"),), "only", "a"),
        ((replica("a"), replica("b", priority=10)), "by-priority", "b"),
        ((replica("a", 900), replica("b", 950)), "by-offset", "b"),
        ((replica("a", id="f"), replica("b", id="e")), "by-run-id", "b"),
        ((replica("a", why_ineligible="replica-priority 0"), replica("b", 1)), "only", "b"),
    ],
)
def test_sentinels_choose_by_priority_then_offset_then_run_id(
    replicas: tuple[ServerSummary, ...], reason: str, successor: str
) -> None:
    computed = figures("election", sentinel_shape(*replicas))
    assert figure_named(computed, f"election.{reason}").values["successor"] == successor


def test_election_figures_say_why_no_replica_can_be_promoted() -> None:
    assert figure_named(figures("election", sentinel_shape()), "election.nobody").values["primary"] == "p"
    excluded = sentinel_shape(replica("a", why_ineligible="replica-priority 0"))
    assert figure_named(figures("election", excluded), "election.all-barred").key
    assert (
        figure_named(figures("election", excluded), "election.barred").values["why"] == "replica-priority 0"
    )
    assert figure_named(
        figures("election", replace(sentinel_shape(replica("a")), mode="standalone")), "election.none"
    ).key


def cluster_shape(offsets: tuple[int, ...], *, no_delay: bool) -> DeploymentShape:
    replicas = [replica(f"r{i}", offset, id=f"{9 - i}") for i, offset in enumerate(offsets)]
    primary = ServerSummary("p", "h0", "primary", 0, (SlotRange(0, 16383),), 1000)
    return replace(
        DeploymentShape("c", "cluster", "seen", (primary, *replicas), {"p": "h0"}, 2000),
        elects_at_once=no_delay,
    )


def test_cluster_replicas_wait_according_to_their_rank() -> None:
    computed = figures("election", cluster_shape((900, 1000, 950), no_delay=False))
    ranks = [f.values for f in computed if f.key == "election.cluster-rank"]
    assert [(r["node"], r["rank"], r["wait"], r["behind"]) for r in ranks] == [
        ("r1", 0, "500-1000", 0),
        ("r2", 1, "1500-2000", 50),
        ("r0", 2, "2500-3000", 100),
    ]
    assert figure_named(computed, "election.cluster-time").values["soonest"] == 2500
    without_delay = figures("election", cluster_shape((900, 1000), no_delay=True))
    assert [f.values["wait"] for f in without_delay if f.key == "election.cluster-rank"] == ["0", "1500-2000"]
    assert figure_named(without_delay, "election.cluster-time").values["soonest"] == 2000


def test_node_id_or_chance_decides_between_replicas_with_equal_offsets() -> None:
    assert (
        figure_named(figures("election", cluster_shape((7, 7), no_delay=True)), "election.by-node-id").values[
            "successor"
        ]
        == "r1"
    )
    assert figure_named(figures("election", cluster_shape((7, 7), no_delay=False)), "election.by-chance").key


def test_quorum_figures_count_the_needed_and_spare_votes() -> None:
    computed = figures("quorum", example())
    assert figure_named(computed, "quorum.cluster").values == {"voters": 3, "needed": 2, "spare": 1}
    assert figure_named(computed, "quorum.one-dead").values["left"] == 2
    assert [f.key for f in computed].count("quorum.host-ok") == 3
    shared_host = replace(example(), voters={"a": "h1", "b": "h1", "c": "h2"})
    assert figure_named(figures("quorum", shared_host), "quorum.host-stops").values["host"] == "h1"
    two_voters = replace(example(), voters={"a": "h1", "b": "h2"})
    assert figure_named(figures("quorum", two_voters), "quorum.one-dead-stops").values == {
        "left": 1,
        "needed": 2,
    }
    assert figure_named(figures("quorum", two_voters), "quorum.even").key
    high_quorum = replace(sentinel_shape(replica("a")), quorum=3)
    assert figure_named(figures("quorum", high_quorum), "quorum.sentinel").values["spare"] == 0


def test_new_shard_takes_its_share_of_the_existing_slots() -> None:
    change = figure_named(figures("slots", example()), "slots.change").values
    assert (change["shards"], change["wanted"], change["slots"]) == (3, 4, 4096)
    members = (
        ServerSummary("a", "h", "primary", 0, (SlotRange(0, 12287),)),
        ServerSummary("b", "h", "primary", 1, (SlotRange(12288, 16000),)),
    )
    uneven = replace(example(), members=members)
    assert figure_named(figures("slots", uneven), "slots.uncovered").values["count"] == 383
    keys = {f.values["key"]: f.values["node"] for f in figures("slots", uneven) if f.key == "slots.key"}
    assert keys == {"user:1000": "a", "{user:1000}.cart": "a", "{user:1000}.orders": "a", "user:1001": "a"}


def test_slots_and_ring_move_fewer_keys_than_modulo_hashing() -> None:
    grown, shrunk = compare_hashing(4, 5), compare_hashing(4, 3)
    assert grown["slots"].moved == pytest.approx(1 / 5, abs=0.02)
    assert grown["ring"].moved == pytest.approx(1 / 5, abs=0.05)
    assert grown["modulo"].moved == pytest.approx(4 / 5, abs=0.02)
    assert shrunk["slots"].moved == pytest.approx(1 / 4, abs=0.02)
    assert grown["slots"].uneven < grown["ring"].uneven
    assert compare_hashing(1, 2)["slots"].moved == pytest.approx(1 / 2, abs=0.02)


def test_lost_writes_come_from_the_last_drill_of_each_fault() -> None:
    def drill_record(fault: str, began: str, lost: int) -> dict[str, object]:
        runs = [{"lost": lost, "acknowledged": 500}]
        return {"fault": fault, "began": began, "runs": runs, "median_window_ms": 80.4}

    drills = [
        drill_record("partition", "1", 9),
        drill_record("primary-kill", "2", 0),
        drill_record("partition", "3", 12),
    ]
    values = [f.values for f in figures("consistency", example(), drills) if f.key == "consistency.drill"]
    assert [(f["fault"], f["lost"], f["window"]) for f in values] == [
        ("primary-kill", 0, "80"),
        ("partition", 12, "80"),
    ]
    observed = replace(example(), source="seen")
    assert figure_named(figures("consistency", observed), "consistency.no-drill").key
    bounded = replace(
        observed, settings={"min-replicas-to-write": "1", "appendonly": "yes", "appendfsync": "always"}
    )
    keys = {f.key for f in figures("consistency", bounded)}
    assert {"consistency.bounded", "consistency.fsync-always"} <= keys


def placeholders(text: str) -> set[str]:
    return {name for _, name, _, _ in string.Formatter().parse(text) if name}


@pytest.mark.parametrize("lang", LANGUAGES)
def test_every_language_has_the_same_sentences_and_placeholders(lang: str) -> None:
    english, translated = sentences("en"), sentences(lang)
    assert translated.keys() == english.keys()
    for key, text in translated.items():
        assert placeholders(text) == placeholders(english[key]), key


def test_every_figure_has_its_sentence() -> None:
    shapes = [
        example(),
        replace(example(), source="seen"),
        cluster_shape((1, 2), no_delay=True),
        sentinel_shape(replica("a"), crash_failover=True),
        replace(sentinel_shape(replica("a")), mode="standalone", voters={}),
        replace(example(), members=(ServerSummary("r", "h", "replica", 0),), voters={}),
    ]
    texts = sentences("en")
    for topic in TOPICS:
        for shape in shapes:
            computed = figures(topic, shape)
            assert computed, (topic, shape)
            for figure in computed:
                assert placeholders(texts[figure.key]) <= figure.values.keys(), figure
                texts[figure.key].format(**figure.values)

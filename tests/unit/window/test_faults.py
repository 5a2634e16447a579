"""A fault at each step of a turn. Two hosts are never stopped at once, and a failed turn stops the round."""

import random
from pathlib import Path

import pytest
from tests.unit.window.host import FIX, OLD
from tests.unit.window.world import simulated

STEPS = ("ask", "install", "restart", "reboot", "finish")


def for_a_time(name, seconds):
    def fault(host):
        setattr(host, name, True)
        host.world.loop.call_later(seconds, setattr, host, name, False)

    return fault


def lose_vote(host):
    host.kill_program()
    host.world.loop.call_later(0.01, Path(host.layout.window_memory).write_text, "")


FAULTS = {
    "killed": lambda host: host.kill_program(),
    "lost vote": lose_vote,
    "reboot": lambda host: host.power_off(20),
    "long power cut": lambda host: host.power_off(700),
    "lost notices": for_a_time("is_mute", 100),
    "cut off": for_a_time("is_cut", 30),
}


def play(folder, step, fault, victim, seed):
    draw = random.Random(f"{step} {fault} {victim} {seed}")
    with simulated(folder, draw.choice(["sentinel", "cluster"])) as world:
        world.make_all_due()
        turn = draw.choice([0, 0, 1, 2])
        world.run(until=lambda: len(world.did("reboot")) >= turn and world.is_at_rest, poll=0.25)
        world.run(until=lambda: world.holder_in(step), poll=0.1)
        holder = world.holder_in(step)
        world.run(draw.uniform(0.01, 1 if step in ("ask", "reboot") else 8))
        world.disturbed = world.now
        FAULTS[fault](
            holder if victim == "holder" else draw.choice([h for h in world.hosts if h is not holder])
        )
        world.run(until=lambda: world.messages)
        world.run(until=lambda: all(node.is_healthy for node in world.nodes) and world.is_at_rest)
        if "was stopped" in world.messages[0]:
            done = len(world.events)
            world.run(150)
            assert world.events[done:] == [], world.story
            assert world.last_round.result == "stopped"
            world.next_window()

        def is_done():
            are_new = all(node.version == FIX and node.is_healthy for node in world.nodes)
            return (
                are_new
                and world.is_at_rest
                and not any(h.wants_reboot or h.is_half_installed for h in world.hosts)
            )

        world.run(until=is_done)


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("step", STEPS)
def test_a_fault_at_each_step(tmp_path, step, fault):
    """The fault hits the holder and a voter in turns, like the squares of a chessboard."""
    play(tmp_path, step, fault, ("holder", "voter")[(STEPS.index(step) + [*FAULTS].index(fault)) % 2], 0)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 9))
def test_more_drawn_faults(tmp_path, seed):
    draw = random.Random(seed)
    play(tmp_path, draw.choice(STEPS), draw.choice([*FAULTS]), draw.choice(["holder", "voter"]), seed)


@pytest.mark.parametrize(("broken", "title"), [({FIX}, "was stopped"), (set(), "has updated a, b, c")])
def test_the_voters_hear_the_end_of_a_long_turn(tmp_path, broken, title):
    with simulated(tmp_path) as world:
        world.set_all(offered=(FIX, OLD), install_s=200)
        world.broken = broken
        world.run(until=lambda: world.holder_in("install"))
        holder = world.holder_in("install")
        ticket = holder.memory.vote
        world.run(until=lambda: holder.memory.vote != ticket)
        world.run(5, until=lambda: all(host.memory.vote != ticket for host in world.hosts))
        assert title in world.message()

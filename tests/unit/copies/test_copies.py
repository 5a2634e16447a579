"""One table of cases for the comparison of copies, in Python (model/copies/comparison.py) and in shell
(hostscripts/lib/copies.sh).
"""

import itertools
import shlex

import pytest
from tests.bash import call, info

from redkeep.model.copies.comparison import best_of, compare, is_better, read_copy

NOW = 1_800_000_000
A, B, C, RANDOM = ("a" * 40, "b" * 40, "c" * 40, "d" * 40)
OPPOSITE = {"newer": "older", "not-older": "not-newer", "equal": "equal", "unknown": "unknown"}


def live(offset, *, keys=100, history=A, down=30, **fields):
    """A replica that has outlived its primary."""
    usual = {"role": "slave", "loading": 0, "server_time_usec": NOW * 10**6, "master_link_status": "down"}
    usual |= {"master_link_down_since_seconds": down, "slave_repl_offset": offset, "master_replid": history}
    usual |= {"master_replid2": "0" * 40, "second_repl_offset": -1}
    return usual | fields | ({"db0": f"keys={keys},expires=0"} if keys else {}), keys, ""


def promoted(offset, fork, *, history=B, **fields):
    return live(offset, history=history, master_replid2=A, second_repl_offset=fork + 1, **fields)


def undescribed(offset=1, history=RANDOM, **fields):
    """A restarted replica without a description: of an earlier release, or of someone else."""
    return live(offset, history=history, **({"down": -1} | fields))


def file(marks, *, last=100, complete=None, offset="-", lineage=f"{A},-,-", stretch=1, user="gate", **fields):
    """A restarted replica whose gate describes its files."""
    times = f"{'-' if complete is None else NOW - complete},{NOW - last}"
    name = (
        f"redkeep-copy,-,{lineage},{offset},{stretch},{times},{''.join('/' + mark for mark in marks.split())}"
    )
    reply, keys, _ = undescribed(**fields)
    return reply, keys, f"id=3 name=app age=1 user=gate\nid=4 name={name} age=1 user={user} redir=-1\n"


JUMPED, BEHIND = ({"server_time_usec": (NOW + seconds) * 10**6} for seconds in (600, -600))
#: name, first, second, order; for "unknown", the first is the better guess
CASES = [
    ("a higher offset", live(9), live(8), "newer"),
    ("the same offset", live(9), live(9), "equal"),
    ("the offset counts, and not the keys", live(9, keys=1), live(8), "newer"),
    ("two snapshots", undescribed(900, A), undescribed(800, A), "newer"),
    ("a power cut after a clean stop", file("4000+35000", keys=1100), file("4000+0", offset=9000), "newer"),
    ("the same number of keys", file("4000+35000"), file("", offset=9000), "newer"),
    ("one write more", file("4000+530"), file("4000+500", offset=9000), "newer"),
    ("a clean stop after a power cut", file("", offset=9000), file("4000+0"), "not-older"),
    ("the same, with more keys", file("", offset=9000, keys=101), file("4000+0"), "newer"),
    ("the same, with a later write", file("9000+0", last=50), file("4000+0"), "newer"),
    ("two power cuts", file("4000+900"), file("4000+800"), "newer"),
    ("at the same moment", file("4000+900"), file("4000+900"), "equal"),
    ("a later note", file("4300+900"), file("4000+800"), "newer"),
    ("an earlier note", file("4000+1101"), file("4300+800"), "newer"),
    ("the stream between the notes can be writes", file("4000+1099", last=90), file("4300+800"), "unknown"),
    ("earlier notes decide that", file("4000+1099 100+1500"), file("4300+800 100+1201"), "newer"),
    ("Redis 6 writes more than it gets", file("4000+1101", stretch=3, last=90), file("4300+800", stretch=3), "unknown"),
    ("a rewrite hides its last writes", file("9000+900"), file("4000+"), "unknown"),
    ("but not those before", file("9000+", keys=101), file("4000+0"), "newer"),
    ("it was in sync long after", file("90000+0", complete=79, keys=101), file("4000+500"), "newer"),
    ("not long enough", file("90000+0", complete=80), file("4000+500"), "unknown"),
    ("a wrong clock does not beat the offsets", file("90000+500", last=900), file("4000+500", complete=100), "not-older"),
    ("a jump proves nothing", file("4000+0", last=150, complete=170), file("3000+", **JUMPED), "unknown"),
    ("nor does it decide a guess", file("4300+700", **JUMPED), file("4000+990", last=150), "unknown"),
    ("a clock that was always behind", file("90000+0", complete=79), file("4000+500", last=700, **BEHIND), "not-older"),
    ("a replica that lagged got its writes later", file("900000+0", last=200), file("4000+500"), "unknown"),
    ("one has outlived the primary", live(9000), file("4000+500"), "unknown"),
    ("it was cut off before", file("4000+500"), live(3000, down=200), "newer"),
    ("offset 1 is unknown", undescribed(keys=1100), undescribed(9000, A), "unknown"),
    ("Redis 6.0 has restarted", undescribed(keys=1100, down=NOW), undescribed(9000, A), "unknown"),
    ("Redis 8 restores an offset of its own", undescribed(50, keys=101), undescribed(9000, A), "unknown"),
    ("which the description replaces", file("4000+900", slave_repl_offset=50), file("4000+800"), "newer"),
    ("an application's name is no description", live(3000), file("4000+500", user="default"), "unknown"),
    ("an empty start", undescribed(), undescribed(keys=0), "newer"),
    ("two empty starts", undescribed(keys=0), undescribed(keys=0), "equal"),
    ("a flush", live(8), live(9, keys=0), "unknown"),
    ("it still loads", file("4000+900", loading=1, keys=0), file("4000+800"), "newer"),
    ("it has followed the successor", promoted(950, 900), live(900), "newer"),
    ("the successor has nothing of its own", promoted(900, 900), live(900), "equal"),
    ("the history has forked", promoted(950, 900), live(990), "unknown"),
    ("a file after a failover", file("950+0", lineage=f"{B},{A},900"), file("800+0", last=200), "newer"),
    ("a file beyond the fork", file("950+900", lineage=f"{B},{A},900"), file("800+200"), "unknown"),
    ("two successors", promoted(950, 900, down=5), promoted(990, 900, history=C), "unknown"),
    ("the primary has restarted between", file("50+0", lineage=f"{B},-,-"), file("90000+0", last=900), "unknown"),
]  # fmt: skip


def copy(server):
    reply, keys, clients = server
    fields = {name: str(value) for name, value in reply.items()}
    return read_copy(fields, keys, int(fields["slave_repl_offset"]), clients)


def in_shell(folder, code, servers):
    """Runs the code with the array C of copies."""
    reads = (
        f"parse_copy {shlex.quote(info(**reply))} {shlex.quote(clients)}" for reply, _, clients in servers
    )
    (folder / "code").write_text("C=()\n" + "".join(f'{read}; C+=("$VALUE")\n' for read in reads) + code)
    return call("crashed", ". ./code", folder=folder)[1].splitlines()


@pytest.mark.parametrize(("first", "second", "order"), [pytest.param(*c[1:], id=c[0]) for c in CASES])
def test_in_python(first, second, order):
    first, second = copy(first), copy(second)
    assert (compare(first, second), compare(second, first)) == (order, OPPOSITE[order])
    assert (is_better(first, second), is_better(second, first)) == (order != "equal", False)


def test_in_shell(tmp_path):
    code = """judge() { compare_copies "$1" "$2"; echo -n "$VALUE "; is_better "$1" "$2"; echo -n "$? "; }
        for ((i = 0; i < ${#C[@]}; i += 2)); do judge "${C[i]}" "${C[i + 1]}"; judge "${C[i + 1]}" "${C[i]}"; echo; done"""
    lines = in_shell(tmp_path, code, [server for case in CASES for server in case[1:3]])
    assert {case[0]: line.split() for case, line in zip(CASES, lines, strict=True)} == {
        name: [order, str(int(order == "equal")), OPPOSITE[order], "1"] for name, _, _, order in CASES
    }


def test_both_agree_on_all_other_pairs(tmp_path):
    servers = [case[1 + i % 2] for i, case in enumerate(CASES)]
    code = """for one in "${C[@]}"; do for other in "${C[@]}"; do
        compare_copies "$one" "$other"; echo -n "$VALUE "; is_better "$one" "$other"; echo $?; done; done"""
    pairs = itertools.product(map(copy, servers), repeat=2)
    assert in_shell(tmp_path, code, servers) == [f"{compare(*p)} {int(not is_better(*p))}" for p in pairs]


def test_a_guess_never_chooses_a_copy_that_is_known_to_be_older(tmp_path):
    """The first is a better guess than the second, and the third than the first."""
    servers = [file("50+0", lineage=f"{B},-,-", last=50), file("4000+900"), file("4000+800", last=10)]
    code = 'forget_copies; for i in 0 1 2; do consider_copy $i "${C[i]}"; done; echo $BEST'
    assert (best_of(enumerate(map(copy, servers))), in_shell(tmp_path, code, servers)) == (0, ["0"])

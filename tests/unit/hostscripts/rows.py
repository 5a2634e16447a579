"""Runs all rows of a table in one shell, each in its own subshell and folder. That is cheaper than a test for each."""

import shlex

from tests.bash import call
from tests.unit.gate.gateworld import NOW, ONE, OWN, SENTINELS, TWO
from tests.unit.kept.keepworld import write

#: A reply is the file ADDRESS-COMMAND-WORD or ADDRESS-COMMAND. A command that changes something is printed, and brings
#: the files of the folder after-COMMAND. A wait lasts a second, and the row ends after LIMIT seconds.
_WORLD = r"""
unset SECONDS; SECONDS=0
say() { echo "$*" >&7; }
sleep() { if ((++SECONDS > LIMIT)); then say waits; exit 99; fi; }
sleep_for() { sleep; }
sync() { :; }
own_server_listens() { :; }
query() {
    local file text='Connection refused'
    case $2-${3-} in
        INFO-* | CLUSTER-NODES | SENTINEL-MASTER | SENTINEL-CKQUORUM | CONFIG-GET | CLIENT-LIST | SCRIPT-EXISTS) ;;
        *) say "$*"; text=+OK; if [ -d "after-$2" ]; then cp "after-$2"/* .; fi ;;
    esac
    for file in "$1-$2" "$1-$2-${3-}"; do if [ -e "$file" ]; then IFS= read -r -d '' text <"$file"; fi; done
    printf '%s\n' "$text"
}
query_all() { local each; REPLIES=(); for each in "${TARGETS[@]}"; do REPLIES+=("$(query "$each" "$@")"); done; }
ask_own() { query 127.0.0.1,6379 "${@:2}"; }
"""
_USUAL = {"ADDRESS": "10.0.0.1", "PORT": 6379, "ALIASES": "", "PEERS": f"{ONE} {TWO}", "PRIMARY_NAME": "main"}
_USUAL |= {"SENTINELS": " ".join(SENTINELS), "LOCAL_SERVER": OWN, "MODE": "sentinel", "PERSISTENCE": "aof"}
_USUAL |= {"WAIT_PEERS": 5, "REDKEEP_TEST_NOW": NOW, "NODE": ".", "BASE": ".", "LIMIT": 20, "DO": ""}
_NAMES = {OWN: "own", ONE: "one", TWO: "two"} | {address: f"s{i}" for i, address in enumerate(SENTINELS)}


def check(folder, program, code, usual, rows):
    """A row has a name, its changes to ``usual``, and a result: whether ``code`` succeeds, or its lines, joined by "; ".

    A name of capitals is a variable, and any other name a file. The variable DO has code that runs first.
    """
    text = _WORLD
    for i, (_, changes, _) in enumerate(rows):
        given = {name: value for name, value in (_USUAL | usual | changes).items() if value is not None}
        variables = {name: value for name, value in given.items() if name.isidentifier() and name.isupper()}
        (folder / str(i)).mkdir()
        write(folder / str(i), {name: value for name, value in given.items() if name not in variables})
        settings = " ".join(f"{name}={shlex.quote(str(value))}" for name, value in variables.items())
        text += f'(cd {i} || exit; {settings}; eval "$DO"; row) 7>&1; echo "@@$?@@"\n'
    (folder / "rows").write_text(f"row() {{\n{code}\n}}\n{text}")
    parts = call(program, ". ./rows", folder=folder)[1].split("@@")
    wrong = []
    for (name, _, expected), output, status in zip(rows, parts[:-1:2], parts[1::2], strict=True):
        result = "; ".join(
            " ".join(_NAMES.get(w, w) for w in line.split()) for line in output.strip().splitlines()
        )
        if (result := status == "0" if isinstance(expected, bool) else result) != expected:
            wrong.append(f"{name}: {result!r} instead of {expected!r}")
    assert not wrong, "\n".join(wrong)

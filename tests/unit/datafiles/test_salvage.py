"""The verdicts and the cuts of the whole script ``salvage``. Only the engine's checker is a stand-in."""

import os
import subprocess

from tests.unit.gate.gateworld import BASE, INCR, MANIFEST, NOW, SET, table
from tests.unit.kept.keepworld import contents, records, write

from redkeep.hostscripts import script

#: A file is damaged from its first "?" or zero on.
CHECKER = r"""#!/bin/bash
if [[ $1 == --version || $1 == /dev/fd/* ]]; then exit; fi
if [ ! -e "$1" ]; then exit 1; fi
if [[ $1 == *.manifest ]]; then set -- $(awk '{ print "appendonlydir/" $2 }' "$1"); fi
for file; do
    if [ ! -e "$file" ]; then exit 1; fi
    if grep -qaP '[?\0]' "$file"; then
        if [[ $file != *.rdb ]]; then echo "AOF analyzed: size=$(stat -c %s "$file"), ok_up_to=0"; fi
        exit 1
    fi
done
"""
LATER = INCR.replace(".1.", ".2.")
GOOD = f"#TS:{NOW}\r\n{SET}"
SXT, MULTI, EXEC = SET.replace("SET", "SXT"), "*1\r\n$5\r\nMULTI\r\n", "*1\r\n$4\r\nEXEC\r\n"
OLDER, NEWER = {"dump.rdb": ("saved", 300)}, {"dump.rdb": ("saved", 50)}


def aof(*commands, base="base"):
    parts = dict(zip((INCR, LATER), commands, strict=False))
    lines = [f"file {BASE[14:]} seq 1 type b\n", *(f"file {name[14:]} seq 1 type i\n" for name in parts)]
    return {MANIFEST: "".join(lines), BASE: (base, 200)} | {k: v for k, v in parts.items() if v is not None}


def salvage(tmp_path, files, action="cut", uses_aof="yes", name="", before=""):
    write(tmp_path, {"server": CHECKER} | {f"data/{file}": text for file, text in files.items()})
    (tmp_path / "server").chmod(0o755)
    data, text = tmp_path / "data", "sync() { :; }; sleep() { :; }\n" + before + script("salvage")
    original = contents(data)
    done = subprocess.run(
        ["bash", "-c", text, "salvage", action, data, tmp_path / "server", uses_aof, "Bad", name],
        capture_output=True,
        text=True,
        env=os.environ | {"REDKEEP_TEST_NOW": str(NOW)},
    )
    left = {k: v for k, v in contents(data).items() if not k.startswith(("kept/", "server.log"))}
    return done, original, left


@table(
    ("files", "options", "verdict", "expected"),
    [
        ("intact", aof(GOOD), {}, "intact", None),
        ("only a look", aof(GOOD + "??"), {"action": "look"}, f"cut 2 49 {NOW}", None),
        ("garbage", aof(GOOD + "??" + SET) | NEWER, {}, f"cut 29 76 {NOW}", aof(GOOD) | NEWER),
        ("garbage in an earlier file", aof(GOOD + "??", SET), {}, f"cut 29 76 {NOW}", aof(GOOD, "")),
        ("a hole", aof(GOOD + "\0\0" + SET, SET), {}, f"gaps 2 103 {NOW}", aof(GOOD + SET, SET)),
        ("a hole, then garbage", aof(GOOD + "\0" + SET + "??"), {}, f"cut 2 77 {NOW}", aof(GOOD + SET)),
        ("a damaged name", aof(GOOD + SXT + SET, SET), {"name": "SXT"}, f"cut 81 128 {NOW}", aof(GOOD, "")),
        ("in a transaction", aof(GOOD + MULTI + SXT + EXEC), {"name": "SXT"}, f"cut 56 103 {NOW}", aof(GOOD)),
        (
            "after a transaction",
            aof(GOOD + MULTI + EXEC + SXT),
            {"name": "SXT"},
            f"cut 27 103 {NOW}",
            aof(GOOD + MULTI + EXEC),
        ),
        ("a real command", aof(GOOD + SXT + SXT), {"name": "SXT"}, "repeated", None),
        ("the name is not there", aof(GOOD), {"name": "SXT"}, "intact", None),
        (
            "a damaged base",
            aof(GOOD, base="?") | OLDER,
            {},
            f"snapshot {NOW - 300}",
            OLDER | {"appendonly.aof": "saved"},
        ),
        (
            "the base is newer",
            aof(None) | OLDER,
            {},
            f"snapshot {NOW - 200}",
            OLDER | {"appendonly.aof": "base"},
        ),
        (
            "the snapshot is newer",
            aof(None) | NEWER,
            {},
            f"snapshot {NOW - 50}",
            NEWER | {"appendonly.aof": "saved"},
        ),
        (
            "no command is usable",
            {"appendonly.aof": "??"} | OLDER,
            {},
            f"snapshot {NOW - 300}",
            OLDER | {"appendonly.aof": "saved"},
        ),
        ("nothing is usable", aof(GOOD, base="?") | {"dump.rdb": "?"}, {}, "empty", {}),
        ("a base of Valkey", aof(GOOD, base="VALKEY"), {}, "intact", None),
        (
            "with garbage after it",
            aof(GOOD + "??", GOOD, base="VALKEY"),
            {"action": "look"},
            f"cut 45 94 {NOW}",
            None,
        ),
        ("that base is damaged", aof(GOOD, base="VALKEY?"), {"action": "look"}, "empty", None),
        (
            "a base without its append-only file",
            aof(GOOD),
            {"uses_aof": "no", "action": "look"},
            "empty",
            None,
        ),
        ("an intact snapshot", aof("??") | OLDER, {"uses_aof": "no"}, "intact", None),
        ("a damaged snapshot", {"dump.rdb": "?"}, {"uses_aof": "no"}, "empty", {}),
    ],
)
def test_salvage_keeps_all_files_and_cuts_only_the_damage(files, options, verdict, expected, tmp_path):
    done, original, left = salvage(tmp_path, files, **options)
    assert (done.returncode, done.stdout.splitlines()[0]) == (0, verdict), done.stderr
    if expected is None:
        assert (left, records(tmp_path / "data")) == (original, [])
        return
    assert left == {name: text[0] if isinstance(text, tuple) else text for name, text in expected.items()}
    kept = contents(tmp_path / "data/kept" / done.stdout.split()[-1])
    assert "reason=damaged" in kept.pop("record")
    assert kept == original


@table(
    ("before",),
    [
        ("the files cannot be kept", "cp() { false; }; "),
        ("the record cannot be written", 'printf() { [[ $* != *format=1* ]] && builtin printf "$@"; }; '),
        ("the checker refuses every file", "sed -i 's/ || $1 == .dev.fd..//' \"$3\"; "),
        ("the checker cannot run", 'chmod -x "$3"; '),
    ],
)
def test_salvage_changes_nothing_after_a_failure(before, tmp_path):
    done, original, left = salvage(tmp_path, {"dump.rdb": "?"}, uses_aof="no", before=before)
    assert (done.returncode != 0, left) == (True, original)


NO_SYNC = 'sync() { [ "$1" != salvage.new ]; }; '


@table(("files", "before"), [
    ("a cut is not synced", aof(GOOD + "??"), NO_SYNC),
    ("a snapshot is not synced", aof(GOOD, base="?") | OLDER, NO_SYNC),
    ("the later file is not replaced", aof(GOOD + "??", SET), f'mv() {{ [ "${{3-}}" != {LATER} ] && command mv "$@"; }}; '),
])  # fmt: skip
def test_the_damaged_file_stays_until_all_else_is_on_the_disk(files, before, tmp_path):
    done, original, left = salvage(tmp_path, files, before=before)
    left.pop("salvage.new")
    assert (done.returncode != 0, left) == (True, original)

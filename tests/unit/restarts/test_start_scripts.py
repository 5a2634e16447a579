"""The scripts that start and stop a server, that take the operator's lock, and that open the window for updates."""

from tests.unit.gate.gateworld import NOW
from tests.unit.hostscripts.rows import check

from redkeep.hostscripts import script

#: A program that prints its name, and fails if it is in FAILING. Calls in the background print nothing.
PROGRAM = """#!/bin/sh
case $1 in --after | --started) exit ;; --*) echo "${0##*/} $1" ;; *) echo "${0##*/}" ;; esac
case $FAILING in *"${0##*/}"*) exit 1 ;; esac
"""
#: The row ends at the wait with the number WAITS: with THEN=stop as after SIGTERM. A process lives for LIVES looks.
SUPERVISOR = """
chmod +x gate keep crashed switchover server; export FAILING; SUPERVISOR_STARTS=$PWD/6379 waits=0 looks=0
sleep() { if [ $1 != 0.1 ]; then say sleep $1; fi; }
kill() { case $1 in -0) ((looks++ < LIVES)) ;; -*) say kill $1 ;; esac; }
wait() { builtin wait $1; local status=$?; if ((++waits == WAITS)); then $THEN; fi; return $status; }
set -- 6379 "$PWD/server"
"""


def whole(folder, name, stand_ins, usual, rows, proc="/proc/"):
    """Like ``check``, for a script without a main function. The last line of a result is its exit status."""
    text = script(name).replace("/proc/", proc)
    check(folder, "lib/clock", f"({stand_ins}\n{text}\n) </dev/null; echo $?", usual, rows)


def test_the_supervisor_starts_a_server_only_through_its_gate(tmp_path):
    usual = dict.fromkeys(("gate", "keep", "crashed", "switchover", "server"), PROGRAM)
    usual |= {"6379/data/file": "", "FAILING": "", "THEN": "exit 0", "WAITS": 3, "LIVES": 0}
    restore, stop = {"6379/data/restore.rdb": ""}, {"THEN": "stop", "WAITS": 2}
    crash, stopping = "gate; server; crashed; keep; sleep 1; 0", "keep --stopping; kill -TERM"
    whole(tmp_path, "supervise", SUPERVISOR, usual, [
        ("a clean exit", {}, "gate; server; keep; sleep 1; 0"),
        ("the gate refuses", {"FAILING": "gate", "WAITS": 4}, "gate; sleep 1; gate; sleep 2; 0"),
        ("a crash", {"FAILING": "server"}, crash),
        ("a restore waits", restore, "gate; server; keep; gate; 0"),
        ("a crash during a restore", restore | {"FAILING": "server"}, crash),
        ("a server still runs", {"6379/data/server.pid": "self", "LIVES": 1, "WAITS": 2}, "sleep 0.2; gate; 0"),
        ("its number was reused", {"DO": "echo $$ >6379/data/server.pid", "LIVES": 1, "WAITS": 1}, "gate; 0"),
        ("a stop", stop | {"LIVES": 199}, f"gate; server; switchover; {stopping}; keep; 0"),
        ("the server hangs", stop | {"LIVES": 200}, f"gate; server; switchover; {stopping}; kill -KILL; keep; 0"),
        ("a stop in the gate", stop | {"WAITS": 1}, f"gate; {stopping}; keep; 0"),
        ("a stop between two starts", stop | {"WAITS": 3}, "gate; server; keep; sleep 1; keep --stopping; keep; 0"),
    ])  # fmt: skip


def test_a_node_has_only_one_supervisor(tmp_path):
    stand_ins = "setsid() { say detaches; }; trap wait EXIT; set -- 6379 server"
    whole(tmp_path, "supervise", stand_ins, {"6379/data/supervisor.lock": ""}, [
        ("the first", {}, "detaches; 0"),
        ("a second", {"DO": "exec 6<6379/data/supervisor.lock; flock 6"}, "1"),
    ])  # fmt: skip


def test_a_stop_without_systemd_succeeds_only_once_the_supervisor_has_ended(tmp_path):
    stand_ins = """sleep() { :; }; kill() { if [ $1 = -0 ]; then ((looks++ < LIVES)); else say kill $1; fi; }
        set -- ./data/supervisor.pid"""
    whole(tmp_path, "nodes/stopsupervised", stand_ins, {"data/supervisor.pid": "self\n"}, [
        ("after the longest switchover", {"LIVES": 3900}, "kill -TERM; 0"),
        ("it hangs", {"LIVES": 3902}, "kill -TERM; 1"),
        ("it has ended before", {"data/supervisor.pid": "none\n"}, "0"),
    ])  # fmt: skip


def test_only_a_stopped_node_is_edited(tmp_path):
    usual = {"STOP": "echo stop", "EDIT": "echo edit", "START": "echo start"}
    whole(tmp_path, "nodes/editstopped", "", usual, [
        ("all succeed", {}, "stop; edit; start; 0"),
        ("the stop fails", {"STOP": "exit 3"}, "start; 3"),
        ("the edit fails", {"EDIT": "exit 4"}, "stop; start; 4"),
        ("the start fails", {"START": "exit 5"}, "stop; edit; 5"),
        ("the connection breaks", {"STOP": "kill -HUP $$"}, "edit; start; 0"),
    ])  # fmt: skip


def test_only_an_enabled_unit_is_started(tmp_path):
    stand_ins = (
        'systemctl() { say $1; if [ $1 = show ]; then echo UnitFileState=$STATE; fi; [ $1 != "$FAILS" ]; }'
    )
    tried = "enable; reset-failed; start"
    whole(tmp_path, "nodes/start", stand_ins, {"STATE": "enabled", "FAILS": ""}, [
        ("a new unit", {}, f"{tried}; show; 0"),
        ("it cannot be enabled", {"FAILS": "enable"}, "enable; 1"),
        ("systemd has its old state", {"STATE": "disabled"}, f"{tried}; show; daemon-reload; start; 0"),
        ("it does not start", {"FAILS": "start"}, f"{tried}; daemon-reload; start; 1"),
    ])  # fmt: skip


def test_only_a_backup_gives_way_to_another_command(tmp_path):
    """Process 7 holds the lock. Process 8 is a backup's script, and 9 one of its programs."""
    stand_ins = """kill() { say kill "$@"; flock -u 6; }; trap 'echo $(<lock)' EXIT; exec 6<lock; $HOLD
        mkdir -p proc/{7,8,9}/fd; ln lock proc/7/fd/9; for p in $RUN; do ln backup/running-8 proc/$p/fd/8; done"""
    usual = {"FOLDER": ".", "LOCK": "lock", "HOLDER": "me", "STOPS_BACKUPS": "yes", "HOLD": "", "RUN": ""}
    usual |= {"lock": "you", "backup/running-8": ""}
    backup = {"HOLD": "flock 6", "lock": "you (backup)"}
    whole(tmp_path, "lock", stand_ins, usual, [
        ("free", {}, "locked; me; 0"),
        ("held", {"HOLD": "flock 6", "RUN": "8 9"}, "held you; you; 4"),
        ("by a backup", backup, "kill -USR1 7; locked; me; 0"),
        ("which may go on", backup | {"STOPS_BACKUPS": ""}, "held you (backup); you (backup); 4"),
        ("a backup works on this host", {"RUN": "8 9"}, "kill -USR1 8; kill 9; locked; me; 0"),
        ("and may go on", {"RUN": "8 9", "STOPS_BACKUPS": ""}, "locked; me; 0"),
        ("a repair stops a manual backup", backup | {"STOPS_BACKUPS": "manual", "RUN": "8"},
         "kill -USR1 7; kill -USR1 8; locked; me; 0"),
        ("but no scheduled one", {"RUN": "8 9", "STOPS_BACKUPS": "manual"}, "locked; me; 0"),
        ("no folder", {"FOLDER": "lock/folder"}, "you; 3"),
    ], proc="proc/")  # fmt: skip


def test_when_the_timer_of_the_window_runs_its_program(tmp_path):
    usual = {"alerts/recipients": "", "alerts/python": "#!/bin/sh\necho runs", "DO": "chmod +x alerts/python"}
    usual |= {"window/settings": "ASLEEP=asleep STAMP=a", "6379/data/gate.waits": "majority\n"}
    whole(tmp_path, "window", "BASH_ARGV0=./bin/window", usual, [
        ("usually", {}, "runs; 0"),
        ("no alert could be sent", {"alerts/recipients": None}, "0"),
        ("no Python", {"DO": ""}, "0"),
        ("taken down", {"taken-down": ""}, "0"),
        ("a copy of a host", {"6379/data/gate.waits": "address\n"}, "0"),
        ("nothing is to do now", {"asleep": f"a {NOW} {NOW + 1}\n"}, "0"),
        ("that time is over", {"asleep": f"a {NOW - 1} {NOW}\n"}, "runs; 0"),
        ("the clock was set back", {"asleep": f"a {NOW + 1} {NOW + 2}\n"}, "runs; 0"),
        ("other settings", {"asleep": f"b {NOW} {NOW + 1}\n"}, "runs; 0"),
    ])  # fmt: skip


def test_a_repair_of_the_start_opens_only_folders_of_redkeep(tmp_path):
    stand_ins = 'chmod() { say chmod "$@"; }; chown() { say chown "$@"; $OWNS; }'
    whole(tmp_path, "setup/startagain", stand_ins, dict.fromkeys(("BARRED", "FOREIGN", "UNITS", "SERVER_USER"), ""), [
        ("its own", {"BARRED": "/opt/redkeep/a"}, "chmod a+rx /opt/redkeep/a; chmod a+rx /opt/redkeep; 0"),
        ("the owner's", {"BARRED": "/home/a/b"}, "chmod a+rx /home/a/b; 0"),
        ("a data folder", {"FOREIGN": "d", "OWNS": "true"}, "chown -R -P -h : d/; chmod -R u+rwX d/; 0"),
        ("it cannot be given back", {"FOREIGN": "d", "OWNS": "false"}, "chown -R -P -h : d/; 1"),
    ])  # fmt: skip


def test_what_a_host_reports_before_a_reboot(tmp_path):
    """Only the units in ACTIVE run. The Docker commands in FAILS fail. The host has no Podman."""
    stand_ins = """systemctl() { [[ $2 == is-active && " $ACTIVE " == *" $3 "* ]]; }; command() { false; }
        timeout() { [[ $FAILS != *$5* ]] && echo "$5"; }; busctl() { echo shutdown; }
        ls() { :; }; find() { :; }; uptime_seconds() { :; }"""
    code = f"({stand_ins}\n{script('facts/upkeep').replace('/proc/', 'proc/')}\n) | grep -vE '^@|{NOW}'"
    usual = dict.fromkeys(("PROGRAM", "ACTIVE", "FAILS"), "") | {"NOTE": "none", "TENANTS": "yes"}
    docker, engine = {"ACTIVE": "docker.service"}, "engine docker docker.service"
    check(tmp_path, "lib/clock", code.replace("$PROXIES", "proxies"), usual | {"OWN_UNITS": "a b"}, [
        ("nothing runs", {}, ""),
        ("the distribution's server", {"ACTIVE": "b"}, "b"),
        ("a program forbids a shutdown", {"ACTIVE": "systemd-logind.service"}, "shutdown"),
        ("containers", docker, f"{engine}; container"),
        ("they cannot be listed", docker | {"FAILS": "ps"}, f"{engine}; unknown docker"),
        ("they cannot be inspected", docker | {"FAILS": "container"}, f"{engine}; unknown docker"),
        ("no reboot is planned", docker | {"TENANTS": ""}, ""),
    ])  # fmt: skip

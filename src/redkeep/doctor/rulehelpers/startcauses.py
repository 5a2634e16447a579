"""The errors with which a server refuses to start, each with its advice. Of two equal matches, the first counts."""

from __future__ import annotations

import shlex

from redkeep.doctor.rulehelpers import startcommands as commands
from redkeep.doctor.rulehelpers.startcommands import MakeCommands
from redkeep.doctor.rulehelpers.unitfaults import drop_in_command
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.datafiles.loadfailure import MODULE_DATA

_START_EMPTY = tr(
    "If it has a replica, promote that first, or the replica loses its keys too. These commands keep the file, and "
    "start the server without keys. redkeep rescue redis reads what is left in the file:"
)


def known_causes() -> tuple[tuple[str, str, MakeCommands | None], ...]:
    """Each known cause: its pattern in the log, the advice, and the function for the commands to run before the restart."""
    return (
        (
            r"most hosts do not answer, and may have elected another primary",  # hostscripts/gate/main.sh
            tr(
                "start the other hosts, and this server starts by itself. If they will never return, {status} shows "
                "the command to run. To retry now:",
                status=Run("status"),
            ),
            None,
        ),
        (
            r"Can't open the log file: .*",
            tr("give the server write access to its log:"),
            commands.allow_log_writes,
        ),
        (
            r">>> 'dir .*'\n.*",
            tr("give the server access to this folder (or correct the setting `dir`, if the path is wrong):"),
            lambda log, groups: commands.chown_commands(log, commands.data_folder(log), create=True),
        ),
        (
            r">>> 'user .*'\n.*Duplicate user found.*",
            tr(
                "this user is declared twice. CONFIG REWRITE copies the users of the command line, and of included "
                "files, into the configuration file. Remove the lines of all such users there, then:"
            ),
            None,
        ),
        (
            r">>> '(?!user |sentinel auth-pass )\S+ .*\s#.*'\n.*|.*listening socket #.*",
            tr("a comment must have a line of its own. Remove the comments behind settings:"),
            commands.drop_trailing_comments,
        ),
        (
            r">>> '.*'\nsentinel directive while not in sentinel mode",
            tr("this is the file of a Sentinel. Add --sentinel to the command that starts it, then:"),
            None,
        ),
        (
            r"(?i)>>> 'sentinel \S+ (\S+) .*'\nNo such (?:master|primary) with specified name.*",
            tr("this line needs the name that the line `sentinel monitor` has, and must come after it:"),
            commands.follow_monitored_name,
        ),
        (
            r"(?:>>> '.*'\n)?(?:replicaof|slaveof) directive not allowed in cluster mode",
            tr(
                "a Cluster gets its replicas by CLUSTER REPLICATE. Remove the line `replicaof`, or for a plain "
                "replica the line `cluster-enabled yes`. Then:"
            ),
            None,
        ),
        (
            r"at line (\d+)\n>>> '(\S*).*'\n.*",
            tr("correct this line of its configuration file (any command shown here comments it out):"),
            commands.comment_out_commands,
        ),
        (
            r"can't open config file '(.*)': Permission denied",
            tr("let the server's user read the file:"),
            lambda log, groups: commands.chown_commands(log, log.config_file),
        ),
        (
            r"(?:can't open config file|Error loading ACLs, opening file) '.*': No such file.*",
            tr("this file is missing. Put it back, or correct the setting or the unit that names it. Then:"),
            None,
        ),
        (
            r"Error loading ACLs, opening file '(/.*)': Permission denied.*",
            tr("let the server's user read the file:"),
            lambda log, groups: commands.chown_commands(log, groups[0]),
        ),
        (
            r"because of ACL errors: (/\S+):\d+ should start with user keyword.*",
            tr("each line of an ACL file must begin with `user`. It allows no comments, so remove these:"),
            lambda log, groups: (f"sed -i.before '/^[[:space:]]*#/d' {shlex.quote(groups[0])}",),
        ),
        (
            r"Configuring \w+ with users defined in \S+ and at the same setting an ACL file path is invalid",
            tr("move the lines `user` from its configuration file into the ACL file, then:"),
            None,
        ),
        (
            r"[Ss]entinel config file (\S+) is not writable: Read-only file system.*",
            tr("systemd does not let the Sentinel write its configuration file (ProtectSystem). Allow that:"),
            lambda log, groups: (commands.allow_write_command(log.unit, log.config_file.rpartition("/")[0]),),
        ),
        (
            r"[Ss]entinel config file (\S+) is not writable: .*",
            tr("a Sentinel needs write access to its configuration file and folder:"),
            lambda log, groups: (
                *commands.chown_commands(log, log.config_file.rpartition("/")[0]),
                *commands.chown_commands(log, log.config_file),
            ),
        ),
        (
            # The errors of damage match the same line, or follow it.
            rf"(?:{MODULE_DATA}).*(?:\n(?!.*oO0OoO0OoO0Oo).*)*",
            tr(
                "its files have data of a module that it does not load. Add that module's line `loadmodule` to "
                "its configuration, then:"
            ),
            None,
        ),
        (
            r"Unknown command '[\w-]+' reading the append only file.*"
            r"|Error reading the append only file \S+, error: unknown command '[\w-]+'",
            tr(
                "its append-only file has a command that this server does not have. Start the version that wrote "
                "the file, with the same modules and the same lines `rename-command`:"
            ),
            None,
        ),
        (
            r"(?:Invalid AOF manifest|Found an empty AOF manifest|Unable to obtain the AOF file .*No such file"
            r"|The (?:AOF|append log) file \S+ doesn't exist).*",
            tr(
                "the manifest does not list the append-only files that are in its folder. Put the right manifest "
                "or the missing file back. Otherwise redkeep rescue redis reads the files that are left. Then:"
            ),
            None,
        ),
        (
            r"FATAL: Data file was created with a \w+ server configured to handle more than 1 databases.*"
            r"|You can't have keys in a DB different than DB 0 when in Cluster mode.*",
            tr(
                "its files have keys outside database 0, which is the only one of a Cluster node, and of `databases 1`. "
                "Start it without that setting, and move or delete those keys:"
            ),
            None,
        ),
        (
            r"FATAL: Data file was created with a \w+ server configured to handle more than (\d+) databases.*",
            tr("its files have keys in a database with a higher number. Raise the setting `databases`:"),
            commands.raise_databases,
        ),
        (
            r"(?:Bad file format|Unexpected end of file|Unknown command '.*') reading the append only file ?(\S*).*",
            tr(
                "its append-only file is damaged. Keep a copy, and truncate the file at the damage. All writes after that "
                "point are lost"
            ),
            commands.repair_aof,
        ),
        (
            r"== CRITICAL ==.*AOF-loading-client: '-NOPERM.*(?=(?:\n.*)*?\n.*panicked)",
            tr(
                "it replays its append-only file as the user default, who may not run these commands. Give that "
                "user the rights. If it is switched off, it stays off:"
            ),
            commands.let_default_replay,
        ),
        (
            r"Failed to configure LOCALE.*",
            tr("the host lacks the locale that LANG or LC_ALL names. Let the server do without it:"),
            lambda log, groups: (
                () if log.container else (drop_in_command(log.unit, "locale", "Environment=LC_ALL=C"),)
            ),
        ),
        (
            r"Failed to (?:load|configure CA) .*Permission denied.*\n.*Failed to configure TLS.*",
            tr(
                "its user may not read its TLS files, or its unit hides them (ProtectHome). Give it copies, and "
                "repeat that after each renewal:"
            ),
            commands.copy_tls_files,
        ),
        (
            r"(?:Failed to (?:load|configure CA) |No tls-\S+ configured|Either tls-ca-cert-file).*"
            r"\n.*Failed to configure TLS.*",
            tr(
                "tls-cert-file, tls-key-file and tls-ca-cert-file must name files in PEM format, and the key must "
                "belong to the certificate. A key with a password also needs tls-key-file-pass. Then:"
            ),
            None,
        ),
        (
            r".*(?:No space left on device|cannot be repaired; is the disk full).*",  # also gate/mend.sh
            tr("its disk is full. Free some space (df -h; du -xah / | sort -h | tail), then:"),
            None,
        ),
        (
            r".*: Read-only file system.*",
            tr(
                "systemd does not let the server write there (ProtectSystem). Allow writes to its data folder:"
            ),
            commands.allow_data_writes,
        ),
        (
            r"/run/systemd/unit-root(/[^:\s]+): No such file or directory",
            tr("its systemd unit refers to a folder that no longer exists:"),
            lambda log, groups: commands.chown_commands(log, groups[0], create=True),
        ),
        (
            r"Unrecoverable error: corrupted cluster config file.*",
            tr(
                "its nodes.conf is damaged. Keep a copy, and start with the intact lines. The node gets the "
                "rest from the Cluster:"
            ),
            commands.repair_nodes_conf,
        ),
        (
            r"Can't resolve (?:instance|master) hostname.*",
            tr("by default, a Sentinel accepts only IP addresses. Allow host names:"),
            lambda log, groups: (
                f"sed -i '1i sentinel resolve-hostnames yes' {shlex.quote(log.config_file)}",
            ),
        ),
        (
            r".*:(\d{4,5}): bind: Permission denied",
            tr("SELinux does not let the server use this port. Allow the port:"),
            lambda log, groups: (f"semanage port -a -t redis_port_t -p tcp {groups[0]}",),
        ),
        (
            r".*pening Unix socket: bind: (?:Permission denied|No such file or directory).*",
            tr(
                "the folder of its setting `unixsocket` must exist, and the server's user must be able to write there:"
            ),
            commands.allow_socket,
        ),
        (
            r".*: Permission denied.*",
            tr("let the server's user write into its data folder, and set the SELinux label if needed:"),
            lambda log, groups: (
                *commands.chown_commands(log, commands.data_folder(log)),
                *commands.selinux_label_commands(commands.data_folder(log)),
            ),
        ),
        (
            r".*socket (\S+?):?\d*: bind: Cannot assign requested address",
            tr("this host has no such address (any more). To start the server without this address:"),
            commands.make_bind_optional,
        ),
        (
            r".*:(\d+): (?:bind|listen): Address already in use",
            tr("another program uses this port. Find the program and stop it:"),
            lambda log, groups: (f"ss -ltnp 'sport = :{groups[0]}'",),
        ),
        (
            # The general "Fatal error loading the DB" follows, and must not count as the last match.
            r"Can't handle RDB format version \d+(?:\n.*(?:Fatal error|Error reading the RDB).*)*",
            tr("its data was written by a newer server. Install that version again, then:"),
            None,
        ),
        (
            r".*(?:Unknown RDB encoding type|Can't handle foreign type or opcode) \d+.*(?:\n.*Fatal error.*)*",
            tr(
                "its snapshot has a record that this server does not know. Start the engine and version that wrote it. "
                "redkeep rescue redis names that version, and reads the keys that it can:"
            ),
            None,
        ),
        (
            r"(?:Wrong signature|Short read or OOM|Internal error in RDB|Wrong RDB checksum) .*(?:\n.*Fatal error .*)?",
            tr("its snapshot is damaged. {advice}", advice=_START_EMPTY),
            commands.move_snapshot_away,
        ),
        (
            r"Module '[^'\n]+' loaded from (\S+)\n(?:(?!.*oO0OoO0OoO0Oo).*\n)*?.*Can't load module from \1:.*",
            tr(
                "it loads this module twice: CONFIG REWRITE has copied the modules of its command line, or of an "
                "included file, into its configuration file. Remove those lines `loadmodule` there:"
            ),
            commands.drop_copied_modules,
        ),
        (
            r"Can't load module from (\S+?):.*",
            tr("it cannot load this module. To start without it, and without other missing modules:"),
            commands.drop_missing_modules,
        ),
    )

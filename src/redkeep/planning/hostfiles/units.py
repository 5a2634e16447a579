"""The system files of a host, as text: systemd units, kernel settings and log rotation."""

from __future__ import annotations

from dataclasses import replace

from redkeep.hostscripts import LAUNCHER
from redkeep.model.values import Value
from redkeep.planning.hostfiles import iptables
from redkeep.planning.hostfiles.layout import Layout, NodePaths

#: The first systemd with all that our units use: ``ExecStartPre=+``, ``ProtectSystem=strict`` and ``$SERVICE_RESULT``.
FULL_SYSTEMD = 232
#: The first systemd whose tmpfiles.d lines can ignore errors.
_TMPFILES_WITH_DASH = 240
#: The first systemd that by default stops a unit when the kernel kills one of its processes, such as a saving child.
_WITH_OOM_POLICY, _OOM_POLICY = 243, "OOMPolicy=continue\n"
#: The first systemd that reads ``UTC`` in a timer's calendar (its NEWS, "Changes with 228").
_WITH_UTC = 228
#: RHEL 8, with systemd 239, takes real-time priority from all services once a unit has a processor weight.
_WITH_WEIGHTS = 240
#: Beside the default of 100. hostscripts/lib/priority.sh has it too.
LOW_CPU_WEIGHT = 2
#: The monotonic schedule of an older systemd is this much slower than its calendar, so it is usually never due.
_FALLBACK_DELAY_S = 10


class HostSystem(Value):
    """What the units of one host depend on."""

    systemd_version: int = _TMPFILES_WITH_DASH
    #: the folders outside the deployment's folder in which servers have or will have their data
    data_folders: tuple[str, ...] = ()
    #: the services of the tunnels to other hosts (``planning/network/tunnels.py``)
    tunnel_units: tuple[str, ...] = ()

    def has_data_in(self, *parents: str) -> bool:
        return any(f"{folder}/".startswith(parents) for folder in self.data_folders)

    @property
    def is_old(self) -> bool:
        """Whether the host gets the units for systemd 219, which CentOS 7 has."""
        return self.systemd_version < FULL_SYSTEMD

    def schedule(self, minutes: int, second: int) -> str:
        """Returns the lines of a timer that elapses at this second, every ``minutes`` minutes.

        A calendar in local time leaves out the hour that repeats when the clocks go back.
        """
        # systemd 219 reads a time without a second as every second.
        calendar = f"OnCalendar=*:{'*' if minutes == 1 else f'0/{minutes}'}:{second:02}"
        if self.systemd_version >= _WITH_UTC:
            return f"{calendar} UTC"
        seconds = minutes * 60 + _FALLBACK_DELAY_S
        return f"{calendar}\nOnActiveSec={seconds}\nOnUnitActiveSec={seconds}"

    @property
    def background_lines(self) -> str:
        """For a service that yields to the owner's programs.

        Nice counts only within a control group, and a weight only among siblings. Containers, services and logins are in
        different slices, so this service stands beside those.
        """
        weight = (
            f"Slice=-.slice\nCPUWeight={LOW_CPU_WEIGHT}\n" if self.systemd_version >= _WITH_WEIGHTS else ""
        )
        return f"Nice=15\nIOSchedulingClass=idle\n{weight}"

    def scheduled_if_exists(self, path: str) -> str:
        """Returns the condition for the service of a ``schedule``.

        OnUnitActiveSec counts from the service's last start. After a failed condition it would be due without a pause.
        """
        return f"ConditionPathExists={path}\n" if self.systemd_version >= _WITH_UTC else ""


CURRENT_SYSTEM = HostSystem()

#: The limit on open files. A server needs one for each client (``maxclients``, by default 10,000), and 32 more.
OPEN_FILES = 65536

#: The limit of each part of a stop. A primary waits up to five minutes for a replica (``switchover/drain.sh``).
STOP_SECONDS = 360

#: Maximum number of pending connections. 4096 is the default since Linux 5.4. A server needs 511 (tcp-backlog).
SOMAXCONN = 4096


def sysctl_file(backlog: int) -> str:
    """Returns the sysctl file. ``backlog`` is the host's current somaxconn, which is never lowered."""
    return f"""\
# Written by Redkeep. Lets a server fork for a snapshot when memory is nearly full, and queues bursts of connections.
vm.overcommit_memory = 1
net.core.somaxconn = {max(backlog, SOMAXCONN)}
"""


def tmpfiles_file(system: HostSystem = CURRENT_SYSTEM) -> str:
    action = "w-" if system.systemd_version >= _TMPFILES_WITH_DASH else "w"
    return f"""\
# Written by Redkeep. With huge pages, each write after a fork copies 2 MiB, which costs latency and memory.
{action} /sys/kernel/mm/transparent_hugepage/enabled - - - - madvise
"""


#: Groups of system calls that no server needs. @resources is allowed, because ``server-cpulist`` needs it.
DENIED_CALLS = (
    "@clock @cpu-emulation @debug @keyring @module @mount @obsolete @privileged @raw-io @reboot @swap"
)

#: Kernel setting -> acceptable values, for the settings written above.
KERNEL_WANTED = {
    "vm.overcommit_memory": ("1",),
    "transparent_hugepage": ("madvise", "never"),
}


def start_command(server: str, paths: NodePaths) -> tuple[str, ...]:
    if paths.sentinel:
        return (server, paths.own_config, "--sentinel")
    return (server, paths.own_config, "--include", paths.managed, "--include", paths.start_config)


def node_unit(
    layout: Layout,
    paths: NodePaths,
    server: str,
    title: str,
    *,
    gated: bool = False,
    system: HostSystem = CURRENT_SYSTEM,
) -> str:
    """Returns a node's sandboxed systemd unit. A server's unit also runs scripts at start and stop (see gate.py).

    A Sentinel passes the gate only if it is ``gated``.
    """
    hook_before_start = later_hooks = ""
    as_root = LAUNCHER if system.is_old else f"+{LAUNCHER}"
    if gated or not paths.sentinel:
        hook_before_start = f"ExecStartPre={as_root} {layout.gate} {paths.folder}\n"
    if not paths.sentinel:
        # An old systemd does not tell the script how the server ended, so the script asks about this unit.
        ask = "CRASHED_UNIT=%n " if system.is_old else ""
        later_hooks = f"ExecStartPost={as_root} sh -c '{layout.gate} --after {paths.folder} &'\n"
        later_hooks += f"ExecStartPost={as_root} sh -c '{layout.keep} --started {paths.folder} &'\n"
        later_hooks += f"ExecStop=-{as_root} {layout.switchover} {paths.folder}\n"
        later_hooks += f"ExecStop=-{as_root} {layout.keep} --stopping {paths.folder}\n"
        later_hooks += f"ExecStopPost=-{as_root} {ask}{layout.crashed} {paths.folder}\n"
        later_hooks += f"ExecStopPost=-{as_root} {layout.keep} {paths.folder}\n"
    else:  # without a Sentinel, its host gets no events
        later_hooks = f"ExecStopPost=-{LAUNCHER} {layout.notify_script}\n"
    start_limit = "" if system.is_old else "StartLimitIntervalSec=0\n"
    if paths.sentinel:
        system = replace(system, data_folders=())
    # At boot, a disk with the option nofail might be mounted later than services start.
    mounts = "".join(f"RequiresMountsFor={folder}\n" for folder in system.data_folders)
    return f"""\
# Written by Redkeep.
[Unit]
Description={title}
After={" ".join(("network-online.target", *system.tunnel_units))}
Wants=network-online.target
{mounts}{start_limit}# This file is written last. During a takeover, the old service uses the port until then.
ConditionPathExists={paths.own_config}

[Service]
Type=simple
User={layout.user}
Group={layout.user}
UMask=0077
WorkingDirectory={paths.data}
SyslogIdentifier={server.rpartition("/")[2]}
{hook_before_start}ExecStart={LAUNCHER} {" ".join(start_command(server, paths))}
{later_hooks}Restart=always
RestartSec=1
# The start gate may wait for other servers, and loading the data may take long.
TimeoutStartSec={"0" if system.is_old else "infinity"}
TimeoutStopSec={120 if paths.sentinel else STOP_SECONDS}
LimitNOFILE={OPEN_FILES}
OOMScoreAdjust=-500
{_OOM_POLICY if system.systemd_version >= _WITH_OOM_POLICY else ""}\
ProtectHome={"false" if system.has_data_in("/home/", "/root/") else "true"}
PrivateTmp={"false" if system.has_data_in("/tmp/", "/var/tmp/") else "true"}
PrivateDevices=true
{_OLD_SANDBOX if system.is_old else _SANDBOX.format(data=paths.data)}
[Install]
WantedBy=multi-user.target
"""


#: Without NoNewPrivileges and the filters that need it: with it, SELinux on CentOS 7 can leave the server in the
#: domain of systemd, where it may not read its files.
_OLD_SANDBOX = """\
StartLimitInterval=0
# The scripts run as root, and only the server runs as the user.
PermissionsStartOnly=true
ProtectSystem=full
CapabilityBoundingSet=
"""


_SANDBOX = f"""\
NoNewPrivileges=true
ProtectSystem=strict
ReadWritePaths={{data}}
ProtectKernelTunables=true
ProtectKernelModules=true
ProtectControlGroups=true
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX
RestrictNamespaces=true
RestrictRealtime=true
RestrictSUIDSGID=true
LockPersonality=true
MemoryDenyWriteExecute=true
ProtectProc=invisible
ProtectClock=true
ProtectHostname=true
ProtectKernelLogs=true
RemoveIPC=true
CapabilityBoundingSet=
SystemCallArchitectures=native
# A deny list, because an allow list needs @system-service, which systemd before 239 lacks.
SystemCallFilter=~{DENIED_CALLS}
SystemCallErrorNumber=EPERM
"""


def trial_sandbox(user: str, program: str) -> list[str]:
    """Returns the properties of a server's unit for a trial server, which has no data folder."""
    # On a new host, a trial runs as nobody, whose IPC objects are not ours. Its program can be a temporary copy.
    lines = [
        line for line in _SANDBOX.splitlines() if not line.startswith(("#", "ReadWritePaths", "RemoveIPC"))
    ]
    lines += ["PrivateTmp=true"] * (not program.startswith(("/tmp/", "/var/tmp/")))
    return [f"User={user}", f"LimitNOFILE={OPEN_FILES}", "ProtectHome=true", "PrivateDevices=true", *lines]


def keep_units(
    layout: Layout, system: HostSystem = CURRENT_SYSTEM, *, alerts: bool = False, events: bool = False
) -> dict[str, str]:
    """Returns path -> text of the timer and the services that run ``hostscripts/keep`` and ``alerts`` every minute.

    With ``events``, they also start the units of ``events.py``: at a boot, and again if one has stopped.
    """
    event_units = f"Wants={layout.events_path} {layout.events_timer}\n" if events else ""
    timer = f"""\
# Written by Redkeep.
[Unit]
Description=Kept copies of {layout.name} (Redkeep)
{event_units}
[Timer]
{system.schedule(1, 30)}
AccuracySec=5

[Install]
WantedBy=timers.target
"""
    quiet = (
        "# Leaves the start and end of each run out of the journal.\nSyslogLevel=notice\nLogLevelMax=notice\n"
    )
    wants = f"Wants={layout.alerts_service}\n" if alerts else ""
    service = f"""\
# Written by Redkeep.
[Unit]
Description=Kept copies of {layout.name} (Redkeep)
{system.scheduled_if_exists(layout.keep)}{wants}{event_units}
[Service]
Type=oneshot
ExecStart={LAUNCHER} {layout.keep}
ExecStopPost={LAUNCHER} {layout.keep} --ended %n
SyslogIdentifier=keep
TimeoutStartSec=300
{"" if system.is_old else quiet}"""
    alerts_service = f"""\
# Written by Redkeep. {layout.keep_timer} starts it.
[Unit]
Description=Alerts of {layout.name} (Redkeep)
ConditionPathExists={layout.alerts_script}

[Service]
Type=oneshot
ExecStart={LAUNCHER} {layout.alerts_script}
SyslogIdentifier=alerts
TimeoutStartSec=300
OOMScoreAdjust=500
{"" if system.is_old else quiet}"""
    texts = {layout.keep_timer_file: timer, layout.keep_service_file: service}
    return texts | {layout.alerts_service_file: alerts_service} if alerts else texts


def released_unit(unit: str, paths: NodePaths, *, restart_seconds: int) -> str:
    """Returns the unit without Redkeep's scripts and files, for ``redkeep release``."""
    dropped = (
        "#",
        "Condition",
        "ExecStartPre=",
        "ExecStartPost=",
        "ExecStop",
        "RestartSec=",
        "ReadWritePaths=",
    )
    lines = [line for line in unit.splitlines() if not line.startswith(dropped)]
    service = f"[Service]\nRestartSec={restart_seconds}"
    if "\nReadWritePaths=" in unit:  # the data folder can be a link to another disk
        service += f"\nReadWritePaths={paths.folder} {paths.data}"
    text = "\n".join(lines).strip().replace("[Service]", service)
    return (
        text.replace(f" --include {paths.managed}", "").replace(f" --include {paths.start_config}", "") + "\n"
    )


def firewall_unit(layout: Layout, nft: str = "/usr/sbin/nft") -> str:
    """Returns the unit that loads the deployment's nftables table or iptables chains at boot, before any server listens.

    The unit records the rules as nftables prints them. ``hostscripts/facts/host.sh`` compares the table with that record.
    """
    load, show, unload = _firewall_commands(layout, nft)
    record = f"{LAUNCHER} sh -c '{{ sha256sum {layout.firewall} && {show}; }} >{layout.firewall_as_loaded}'"
    order = (
        "Before=network-pre.target\nWants=network-pre.target\nDefaultDependencies=no\n"
        "After=local-fs.target nftables.service"
        if layout.packet_filter == "nft"
        # These services flush all of iptables when they start.
        else "Before=network.target\n"
        "After=iptables.service ip6tables.service firewalld.service netfilter-persistent.service"
    )
    return f"""\
# Written by Redkeep.
[Unit]
Description=Firewall of {layout.name} (Redkeep)
{order}

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart={load}
ExecStartPost={record}
ExecReload={load}
ExecReload={record}
ExecStop=-{unload}

[Install]
WantedBy=multi-user.target
"""


def firewall_drop_in(layout: Layout, nft: str = "/usr/sbin/nft") -> str:
    """Returns an addition to nftables.service or iptables.service, which flush all tables at start, reload and stop.

    A dependency of our unit cannot do this: systemd does not start a unit again that is active already.
    """
    load = f"-{_firewall_commands(layout, nft)[0]}"
    return f"""\
# Written by Redkeep. Loads the firewall of {layout.name} again after this service has flushed all rules.
[Service]
ExecStartPost={load}
ExecReload={load}
ExecStopPost={load}
"""


def _firewall_commands(layout: Layout, nft: str) -> tuple[str, ...]:
    """Returns the commands that load, list and unload the rules."""
    if layout.packet_filter != "nft":
        return tuple(iptables.command(action, layout.firewall) for action in ("load", "list", "unload"))
    table = f"table inet {nftables_table_name(layout.name)}"
    return (
        f"{LAUNCHER} {nft} -f {layout.firewall}",
        f"{nft} -s list {table}",
        f"{LAUNCHER} {nft} delete {table}",
    )


def nftables_table_name(name: str) -> str:
    return "redkeep_" + name.replace("-", "_")

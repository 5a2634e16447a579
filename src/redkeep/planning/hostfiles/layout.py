"""The paths of a deployment on a host.

BASE                        /var/lib/redkeep/<deployment>; without root ~/.local/share/redkeep/<deployment>
  identity                  says which deployment this folder belongs to
  bin/gate                  the start gate: delays a start that could lose data
  bin/switchover, crashed   the scripts that run before a server stops, and after it has crashed
  bin/keep                  keeps a server's files when a full sync replaces them, in 6379/data/kept
  bin/alerts, alerts/       looks for trouble and sends messages; its settings and the recipients' URLs
  bin/window, window/       installs fixes in the window of the key `updates`; its settings, record and log
  bin/supervise             the supervisor for hosts without systemd
  series                    the series that the server's package should have, such as 7.0
  tls/                      the CA's certificate, the host's certificate and key
  6379/conf/                Redkeep's files: managed.conf, users.acl, gate.env, modules.conf
  6379/data/                the server's files: node.conf, nodes.conf, dump.rdb, appendonlydir
                            with data_dir, a link to DATA_DIR/<deployment>/6379/data (planning/datafiles/datadisk.py)
  sentinel-26379/...        the same for a Sentinel, whose data/sentinel.conf Redkeep writes only once
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import replace

from redkeep.model.values import Value

#: The longest name that useradd accepts.
_USER_NAME_LIMIT = 32

ROOT_BASE = "/var/lib/redkeep"
#: The one system user of all deployments that were created with format 0 (``state/format0.py``).
SHARED_USER = "redkeep"


def service_user(name: str) -> str:
    """Returns the deployment's own system user. A compromised server then cannot read other deployments' data."""
    user = f"redkeep-{name}"
    if len(user) <= _USER_NAME_LIMIT:
        return user
    digest = hashlib.sha256(name.encode()).hexdigest()[:8]
    return f"{user[: _USER_NAME_LIMIT - len(digest) - 1]}-{digest}"


#: Matches ``NodePaths.own_config`` under any base folder.
_OWN_CONFIG = re.compile(r".*/([^/]+)/(?:sentinel-)?\d+/data/(?:node|sentinel)\.conf")


def deployment_of(config_file: str) -> str:
    """Returns the name of the deployment that this file belongs to. Empty if Redkeep did not create the server."""
    match = _OWN_CONFIG.fullmatch(config_file)
    return match[1] if match else ""


class _Path:
    """A descriptor that builds a path from the instance's fields, such as ``{base}/identity``."""

    def __init__(self, pattern: str) -> None:
        self._pattern = pattern

    def __get__(self, instance: object, owner: type) -> str:
        return self._pattern.format_map(vars(instance))


class NodePaths(Value):
    """The files of one server or Sentinel."""

    folder: str
    unit: str
    sentinel: bool

    conf = _Path("{folder}/conf")
    data = _Path("{folder}/data")
    managed = _Path("{folder}/conf/managed.conf")
    acl = _Path("{folder}/conf/users.acl")
    gate_env = _Path("{folder}/conf/gate.env")
    modules = _Path("{folder}/conf/modules.conf")
    #: Settings for one start, and the mark of such a start (``hostscripts/resume/``).
    start_config = _Path("{folder}/data/start.conf")
    resumes = _Path("{folder}/data/gate.resumes")
    #: The node's saved Cluster state. Exists from its first start.
    nodes_conf = _Path("{folder}/data/nodes.conf")
    unit_file = _Path("/etc/systemd/system/{unit}")

    @property
    def name(self) -> str:
        """The name of the folder: ``6379`` or ``sentinel-26379``."""
        return self.folder.rpartition("/")[2]

    @property
    def own_config(self) -> str:
        """The configuration file that the server starts with and rewrites. If it exists, the node has been set up."""
        return f"{self.data}/sentinel.conf" if self.sentinel else f"{self.data}/node.conf"

    @property
    def files(self) -> tuple[str, ...]:
        """The node's files that Redkeep writes and checks for changes."""
        return (self.managed, self.acl, self.gate_env, self.modules, self.unit_file)


class Layout(Value):
    base: str
    name: str
    #: The user that owns the data and runs the servers; empty: the current user.
    user: str = "redkeep"
    #: The program that enforces ``allow_from`` on the host: nft or iptables.
    packet_filter: str = "nft"

    identity = _Path("{base}/identity")
    #: A damaged identity that the operator has renamed, as ``state/hostrecords.py`` advises.
    damaged_identity = _Path("{base}/identity.damaged")
    gate = _Path("{base}/bin/gate")
    switchover = _Path("{base}/bin/switchover")
    crashed = _Path("{base}/bin/crashed")
    keep = _Path("{base}/bin/keep")
    events_script = _Path("{base}/bin/events")
    notify_script = _Path("{base}/bin/notify")
    events_path = _Path("redkeep-{name}-events.path")
    events_timer = _Path("redkeep-{name}-events.timer")
    events_service = _Path("redkeep-{name}-events.service")
    events_path_file = _Path("/etc/systemd/system/redkeep-{name}-events.path")
    events_timer_file = _Path("/etc/systemd/system/redkeep-{name}-events.timer")
    events_service_file = _Path("/etc/systemd/system/redkeep-{name}-events.service")
    keep_timed_out = _Path("{base}/keep-timed-out")
    keep_timer = _Path("redkeep-{name}-keep.timer")
    keep_timer_file = _Path("/etc/systemd/system/redkeep-{name}-keep.timer")
    keep_service_file = _Path("/etc/systemd/system/redkeep-{name}-keep.service")
    backup_script = _Path("{base}/bin/backup")
    backup_settings = _Path("{base}/backup/settings")
    backup_owner = _Path("{base}/backup/owner")
    #: The section ``backup`` as it was applied last. A change of it is a step of the plan.
    backup_section = _Path("{base}/backup/section.json")
    backup_credentials = _Path("{base}/backup/credentials")
    #: Exist once a backup in the present store is verified, and while the last attempt has failed.
    backup_proved = _Path("{base}/backup/proved")
    backup_problem = _Path("{base}/backup/problem-due")
    backup_writes_problem = _Path("{base}/backup/problem-writes")
    alerts_script = _Path("{base}/bin/alerts")
    alerts_settings = _Path("{base}/alerts/settings")
    #: The secret URLs (``alerts/recipients.py``).
    alerts_recipients = _Path("{base}/alerts/recipients")
    alerts_heartbeat = _Path("{base}/alerts/heartbeat")
    alerts_python = _Path("{base}/alerts/python")
    #: Exists while this host's last attempt to send has failed.
    alerts_failing = _Path("{base}/alerts/failing")
    alerts_service = _Path("redkeep-{name}-alerts.service")
    alerts_service_file = _Path("/etc/systemd/system/redkeep-{name}-alerts.service")
    window_script = _Path("{base}/bin/window")
    window_settings = _Path("{base}/window/settings")
    window_memory = _Path("{base}/window/memory.json")
    window_log = _Path("{base}/window/log")
    #: How the last round has ended (``model/window/lastround.py``).
    window_last = _Path("{base}/window/last.json")
    #: What ran before the last reboot, until all of it runs again (``hosts/facts/upkeep.py``).
    before_reboot = _Path("{base}/before-reboot")
    #: Exists while this host cannot read the makers' list of releases.
    window_unread = _Path("{base}/window/unread")
    #: Says why the window's last refresh of the package lists has failed.
    window_doubt = _Path("{base}/window/doubt")
    #: Says between which times the timer has nothing to do.
    window_asleep = _Path("/run/redkeep-{name}-window")
    window_timer = _Path("redkeep-{name}-window.timer")
    window_timer_file = _Path("/etc/systemd/system/redkeep-{name}-window.timer")
    window_service = _Path("redkeep-{name}-window.service")
    window_service_file = _Path("/etc/systemd/system/redkeep-{name}-window.service")
    #: The variables of the key ``http_proxy``, readable only by root.
    http_proxy = _Path("{base}/http-proxy")
    #: See ``planning/memory/reserve.py``.
    memory_reserve = _Path("{base}/memory-reserve")
    #: See ``hostfiles/series.py``. apt ignores a file with another extension than .pref, and no name has a dot.
    #: The first file that has a pin for a version counts.
    series_record = _Path("{base}/series")
    series_hold = _Path("/etc/apt/preferences.d/00-redkeep-{name}")
    #: Exists while the deployment needs the files of ``RepositoryPaths``.
    repository_record = _Path("{base}/repository")
    supervise = _Path("{base}/bin/supervise")
    ca = _Path("{base}/tls/ca.crt")
    certificate = _Path("{base}/tls/node.crt")
    key = _Path("{base}/tls/node.key")
    #: All passwords, readable only by root. Used for recovery if the local state (``.redkeep/``) is lost.
    secrets = _Path("{base}/secrets.json")
    #: What an interrupted command was asked to do, readable only by root; see ``state/unfinished.py``.
    unfinished = _Path("{base}/unfinished.json")
    #: Exists from the start of a restore that this host leads, or from the loss of its leader,
    #: until a command has shown its end (``run/jobs/``).
    unseen_restore = _Path("{base}/jobs/restore/unseen")
    #: Exist after a restore that a host has missed; see ``hostscripts/outdated.sh``.
    outdated = _Path("{base}/outdated")
    outdated_script = _Path("{base}/bin/outdated")
    outdated_unit = _Path("redkeep-{name}-outdated.service")
    #: Holds a Unix time. Until then, crashed.sh allows repeated failovers in a shard, which ``redkeep drill`` needs.
    drill_until = _Path("{base}/drill-until")
    #: Exists while the whole deployment is being stopped. Servers then stop without a switchover.
    taken_down = _Path("{base}/taken-down")
    firewall = _Path("{base}/firewall.{packet_filter}")
    firewall_unit = _Path("redkeep-{name}-firewall.service")
    firewall_unit_file = _Path("/etc/systemd/system/redkeep-{name}-firewall.service")
    firewall_as_loaded = _Path("/run/redkeep-{name}-firewall")
    #: What Redkeep has opened in the owner's firewall: a list for firewalld, a comment in ufw, a chain in iptables.
    ports_record = _Path("{base}/ports.firewalld")
    ports_comment = _Path("redkeep-{name}")
    ports_script = _Path("{base}/ports.iptables")
    ports_unit = _Path("redkeep-{name}-ports.service")
    #: Releases before 0.5.0 wrote it. ``hostscripts/keep/logs.sh`` bounds the logs.
    logrotate = _Path("/etc/logrotate.d/redkeep-{name}")
    sysctl = _Path("/etc/sysctl.d/90-redkeep.conf")
    tmpfiles = _Path("/etc/tmpfiles.d/redkeep.conf")
    needrestart = _Path("/etc/needrestart/conf.d/90-redkeep-services.conf")

    @property
    def firewall_drop_in(self) -> str:
        """Makes nftables.service or iptables.service load the rules again whenever it has flushed them."""
        service = "nftables" if self.packet_filter == "nft" else "iptables"
        return f"/etc/systemd/system/{service}.service.d/redkeep-{self.name}.conf"

    @property
    def with_iptables(self) -> Layout:
        return replace(self, packet_filter="iptables")

    @property
    def files(self) -> tuple[str, ...]:
        """The host's files that Redkeep writes and checks for changes."""
        return (
            *(self.identity, self.secrets, self.ca, self.certificate, self.key),
            *(self.gate, self.switchover, self.crashed, self.supervise),
            *(self.keep, self.keep_timer_file, self.keep_service_file),
            *(self.events_script, self.notify_script, *self.event_unit_files),
            *(self.alerts_script, self.alerts_settings, self.alerts_service_file),
            *(self.window_script, self.window_settings, self.window_timer_file, self.window_service_file),
            *(self.sysctl, self.tmpfiles, self.needrestart, self.backup_section),
            *(self.memory_reserve, self.series_record, self.series_hold, self.repository_record),
            *(path for each in RepositoryPaths.all() for path in each.files),
            *self.filter_files,
        )

    @property
    def event_unit_files(self) -> tuple[str, ...]:
        return self.events_path_file, self.events_timer_file, self.events_service_file

    @property
    def filter_files(self) -> tuple[str, ...]:
        return (
            *(self.firewall, self.firewall_unit_file, self.firewall_drop_in),
            *(self.with_iptables.firewall, self.with_iptables.firewall_drop_in),
        )

    @property
    def backup_timers(self) -> tuple[str, str]:
        """The timers for snapshots and for new writes, which ``backup/timer.py`` installs."""
        return f"redkeep-{self.name}-backup.timer", f"redkeep-{self.name}-backup-writes.timer"

    def node(self, port: int, *, sentinel: bool) -> NodePaths:
        folder = f"sentinel-{port}" if sentinel else str(port)
        return NodePaths(f"{self.base}/{folder}", f"redkeep-{self.name}-{folder}.service", sentinel)


class RepositoryPaths(Value):
    """The files of the makers' repository (``hostfiles/repository.py``). No deployment's name has an underscore."""

    flavor: str

    key = _Path("/usr/share/keyrings/redkeep-{flavor}.asc")
    apt_source = _Path("/etc/apt/sources.list.d/redkeep-{flavor}.list")
    apt_pins = _Path("/etc/apt/preferences.d/00-redkeep_{flavor}")
    dnf_source = _Path("/etc/yum.repos.d/redkeep-{flavor}.repo")
    #: Has the series, once its package is installed. hostscripts/lib/support.sh reads it too.
    installed = _Path("/opt/redkeep/engines/repository-{flavor}")

    @classmethod
    def all(cls) -> tuple[RepositoryPaths, ...]:
        return cls("valkey"), cls("redis")

    @property
    def files(self) -> tuple[str, ...]:
        """In the order of their removal."""
        return self.installed, self.apt_source, self.dnf_source, self.apt_pins, self.key


class ProxyLayout(Value):
    """The files of the proxy on an application host. They are outside BASE, because that host need not have nodes."""

    folder: str
    name: str
    #: the user that runs the proxy; empty without systemd, where that is the current user
    user: str

    config = _Path("{folder}/haproxy.cfg")
    ca = _Path("{folder}/ca.crt")
    old_ca = _Path("{folder}/old-ca.crt")
    old_certificate = _Path("{folder}/old-client.pem")
    unit = _Path("redkeep-{name}-endpoint.service")
    unit_file = _Path("/etc/systemd/system/redkeep-{name}-endpoint.service")

    @classmethod
    def of(cls, name: str, parent: str, *, systemd: bool) -> ProxyLayout:
        # No deployment has an underscore in its name, so no deployment's servers have this user.
        return cls(f"{parent}-endpoint/{name}", name, service_user(f"{name}_proxy") if systemd else "")

    @property
    def files(self) -> tuple[str, ...]:
        return self.config, self.ca, self.old_ca, self.old_certificate, self.unit_file

    @property
    def firewalls(self) -> Layout:
        """The files and units for the proxy's filter and ports. No deployment has a dot in its name."""
        return Layout(self.folder, f"{self.name}.proxy", self.user)

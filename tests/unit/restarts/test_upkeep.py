"""Which services and containers count for a reboot, and which of them would not start after it."""

import json
import subprocess

from tests.unit.gate.gateworld import table

from redkeep.hosts.facts.upkeep import parse_upkeep
from redkeep.hostscripts import script

USUAL = "LoadState=loaded ActiveState=active SubState=running Type=simple Restart=no Result=success"
PACKAGED, OWN = "FragmentPath=/usr/lib/systemd/system/x", "FragmentPath=/etc/systemd/system/x"
ON = "UnitFileState=enabled WantedBy=multi-user.target"
ENDED = "ActiveState=inactive SubState=dead"
ENGINE = f"docker.service {ON}"
OTHERS = ("app.target", "sound.target WantedBy=card.device", "off.socket", f"on.socket {ON}")


def read(*units, containers=(), proxies=(), note=(), links=()):
    lines = ["@boot", "now", "@default", "graphical.target", "@note", *note, "@links", *links]
    lines += ["@clock", "1000.50 1799143200", "@units"]  # 2027-01-05 10:00 UTC
    for name, *words in map(str.split, units):
        properties = dict(word.replace("~", " ").split("=") for word in (*USUAL.split(), *words))
        lines += [f"Id={name}", *map("=".join, properties.items()), ""]
    lines += ["@containers", "engine docker docker.service", *containers, "@proxies", *proxies, "@end"]
    return parse_upkeep("\n".join(lines), "shop")


def verdict(upkeep, name):
    return next((f"{each.state} {each.cure}".strip() for each in upkeep.tenants if each.name == name), None)


@table(("unit", "expected"), [
    ("enabled", f"mysql.service {ON}", "running"),
    ("by netplan", "systemd-networkd.service UnitFileState=enabled-runtime WantedBy=multi-user.target", "running"),
    ("an init script", "bt.service UnitFileState=generated WantedBy=multi-user.target", "running"),
    ("of the system", f"dbus.service UnitFileState=static {PACKAGED} WantedBy=multi-user.target", "running"),
    ("wanted by an enabled one", "containerd.service UnitFileState=disabled WantedBy=docker.service", "running"),
    ("started by hand", "nginx.service UnitFileState=disabled", "running systemctl enable nginx.service"),
    ("without [Install]", f"app.service UnitFileState=static {OWN}", "running give app.service"),
    ("masked", "app.service LoadState=masked UnitFileState=masked", "running systemctl unmask app.service"),
    ("its file is gone", "app.service LoadState=not-found UnitFileState= WantedBy=multi-user.target",
     "running give app.service"),
    ("ExecStart is misspelled", f"app.service {ON} LoadState=bad-setting Type=oneshot",
     "running correct the unit file of app.service (see systemctl status app.service), and run systemctl daemon-reload"),
    ("transient", "app.service Transient=yes Restart=always UnitFileState=transient", "running give app.service"),
    ("failed", f"mysql.service {ON} ActiveState=failed SubState=failed", "down"),
    ("ended", f"mysql.service {ON} {ENDED}", "down"),
    ("starting", f"mysql.service {ON} ActiveState=activating SubState=start", "starting"),
    ("crashing", f"mysql.service {ON} ActiveState=activating SubState=auto-restart", "down"),
    ("waiting for its socket", f"snapd.service {ON} TriggeredBy=snapd.socket {ENDED}", "idle"),
    ("a misspelled target", "app.service UnitFileState=enabled", "running give app.service"),
    ("a target of the owner", "app.service UnitFileState=enabled WantedBy=app.target", "running give app.service"),
    ("the default target", "app.service UnitFileState=enabled WantedBy=graphical.target", "running"),
    ("a target of a device", "app.service UnitFileState=enabled WantedBy=sound.target", "running"),
    ("until the next boot", f"app.service UnitFileState=enabled-runtime WantedBy=multi-user.target {OWN}",
     "running systemctl enable app.service"),
    ("a file in memory", f"app.service {ON} FragmentPath=/run/systemd/system/x", "running give app.service"),
    ("an init script by hand", "bt.service UnitFileState=generated", "running systemctl enable bt.service"),
    ("its socket by hand", f"app.service UnitFileState=static {OWN} TriggeredBy=off.socket",
     "running systemctl enable off.socket"),
    ("its socket at boot", f"app.service UnitFileState=static {OWN} TriggeredBy=on.socket", None),
    ("a connection", f"on@0-1.2.3.4:22.service UnitFileState=static {OWN}", None),
    ("the helper of a job", f"helper.service UnitFileState=static {OWN} WantedBy=report.service", None),
    ("a login", f"user@1000.service UnitFileState=static {OWN}", None),
    ("a console", "serial-getty@ttyS0.service UnitFileState=disabled", None),
    ("by its socket", "ssh.service UnitFileState=disabled TriggeredBy=ssh.socket", None),
    ("by its timer", f"report.service UnitFileState=static {OWN} TriggeredBy=report.timer", None),
    ("by D-Bus", "upower.service UnitFileState=disabled BusName=org.freedesktop.UPower", None),
    ("by a device", f"qemu-guest-agent.service UnitFileState=static {PACKAGED}", None),
    ("a job", f"cloud-final.service {ON} Type=oneshot", None),
    ("systemd-run", "run-r1.service Transient=yes UnitFileState=transient", None),
])  # fmt: skip
def test_services(unit, expected):
    found = verdict(read(ENGINE, *OTHERS, unit), unit.split()[0])
    assert (found and found.partition(" a unit file")[0]) == expected


@table(("link", "expected"), [
    ("wanted", "multi-user.target.wants/app.service", "running"),
    ("required", "docker.service.requires/app.service", "running"),
    ("a misspelled target", "multiuser.target.wants/app.service", "running give"),
    ("another unit", "multi-user.target.wants/other.service", "running give"),
])  # fmt: skip
def test_a_link_counts_before_systemd_has_read_it(link, expected):
    found = verdict(
        read(ENGINE, "multi-user.target", f"app.service UnitFileState=enabled {OWN}", links=[link]),
        "app.service",
    )
    assert found.partition(" app.service")[0] == expected


def container(status="running", health=None, started="2027-01-01T00:00:00Z", **changes):
    state = {"Status": status, "StartedAt": started, "Health": health and {"Status": health}}
    usual = {
        "name": "/app",
        "state": state,
        "policy": "no",
        "removes": False,
        "attached": False,
        "labels": None,
    }
    return json.dumps(usual | changes)


@table(("line", "engine", "expected"), [
    ("always", container(policy="always"), ENGINE, "running"),
    ("unless stopped", container(policy="unless-stopped"), ENGINE, "running"),
    ("on failure", container(policy="on-failure"), ENGINE, "running docker update --restart unless-stopped app"),
    ("in Compose", container(labels={"com.docker.compose.service": "web"}, attached=True), ENGINE, "running add `restart"),
    ("Docker waits for its socket", container(policy="always"),
     "docker.service UnitFileState=disabled TriggeredBy=docker.socket", "running systemctl enable docker.service"),
    ("detached, with --rm", container(removes=True), ENGINE, "running start app again"),
    ("a unit runs it", container(), f"app.service {ON} ExecStart=docker~run~--name~app~image", "running"),
    ("a disabled one", container(), "app.service ExecStart=docker~run~--name~app~image", "running docker update"),
    ("a unit runs Compose", container(labels={"com.docker.compose.project.working_dir": "/srv/app"}),
     f"shop.service {ON} Type=oneshot WorkingDirectory=/srv/app ExecStart=docker~compose~up~-d", "running"),
    ("crashing", container("restarting", policy="always"), ENGINE, "down"),
    ("docker run --rm -it", container(removes=True, attached=True), ENGINE, None),
    ("compose run", container(labels={"com.docker.compose.oneoff": "True"}), ENGINE, None),
    ("a task of Swarm", container(labels={"com.docker.swarm.task.id": "1"}), ENGINE, None),
])  # fmt: skip
def test_containers(line, engine, expected):
    found = verdict(read(engine, containers=[line]), "app")
    assert (found and found[: len(expected or "")], found == "running") == (expected, expected == "running")


def test_a_container_that_was_healthy_must_be_healthy_again():
    before = read(
        ENGINE,
        containers=[container(health="healthy", policy="always")],
        proxies=["shop no-primary", "blog stopped"],
    )
    note = ["format 1", "earlier", *(" ".join(each.key) for each in before.to_note)]
    assert note[2:] == ["service docker.service", "proxy shop", "container app", "health app"]
    after = read(
        ENGINE, containers=[container(health="unhealthy", policy="always")], proxies=["shop "], note=note
    )
    assert after.still_missing == "the container app"


@table(("microseconds", "started", "missing"), [
    ("for a minute", 940_000_000, "2027-01-05T09:59:00.123456789Z", ""),
    ("for seconds", 995_000_000, "2027-01-05T09:59:55.123456789Z", "app.service, the container app"),
    ("since the script began", 1001_000_000, "2027-01-05T18:00:01.5+08:00", "app.service, the container app"),
    ("by another clock", 99999_000_000, "2027-01-05T18:00:00Z", ""),
    ("for an unknown time", "", "soon", ""),
])  # fmt: skip
def test_what_has_only_just_started_has_not_returned(microseconds, started, missing):
    upkeep = read(
        ENGINE,
        f"app.service {ON} ActiveEnterTimestampMonotonic={microseconds}",
        containers=[container(started=started, policy="always")],
        note=["format 1", "earlier", "service app.service", "container app"],
    )
    assert upkeep.still_missing == missing


def test_only_the_note_of_an_earlier_boot_counts():
    found = [
        read(ENGINE, note=["format 1", boot, "service mysql.service"]).missing for boot in ("now", "earlier")
    ]
    assert [[each.name for each in missing] for missing in found] == [[], ["mysql.service"]]


def test_a_list_that_cannot_be_read_is_not_empty():
    upkeep = read(ENGINE, containers=["unknown docker"], note=["format 1", "earlier", "container app"])
    assert (upkeep.doubt, upkeep.still_missing) == ("docker does not answer", "the container app")


@table(("lock", "file", "is_installing"), [
    ("apt", "POSIX ADVISORY WRITE", "/var/lib/dpkg/lock-frontend", True),
    ("dpkg", "POSIX ADVISORY WRITE", "/var/lib/dpkg/lock", True),
    ("rpm", "POSIX ADVISORY WRITE", "/usr/lib/sysimage/rpm/.rpm.lock", True),
    ("a query of rpm", "POSIX ADVISORY READ", "/var/lib/rpm/.rpm.lock", False),
    ("a database", "POSIX ADVISORY WRITE", "/var/lib/mysql/ibdata1", False),
])  # fmt: skip
def test_the_lock_of_a_package_manager_is_a_running_installation(lock, file, is_installing, tmp_path):
    """A folder stands in for /proc, because the servers of other tests would see a real lock."""
    (tmp_path / "7/fd").mkdir(parents=True)
    (tmp_path / "7/fd/3").symlink_to(file)
    (tmp_path / "locks").write_text(f"1: {lock} 7 fe:00:1 0 EOF\n")
    text = "PROGRAM= OWN_UNITS= TENANTS=\n" + script("facts/upkeep").replace("/proc/", f"{tmp_path}/")
    output = subprocess.run(["sh", "-c", text], capture_output=True, text=True, timeout=60).stdout
    assert parse_upkeep(output, "shop").is_installing == is_installing

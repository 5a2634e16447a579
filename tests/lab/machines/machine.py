"""One host: a disk (an overlay in memory), and a systemd that boots on it with systemd-nspawn."""

from __future__ import annotations

import os
import secrets
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from tests.lab.errors import LabError, output_of
from tests.lab.facts import Host

from . import hardware
from .cgroups import Group
from .namespaces import within_lab
from .ssh import Ssh

KERNEL_FILES = {
    "/proc/sys/vm/overcommit_memory": "0\n",
    "/proc/sys/vm/swappiness": "60\n",
    "/sys/kernel/mm/transparent_hugepage/enabled": "always [madvise] never\n",
}
"""Settings that belong to the kernel of the outer machine. Each host has plain files in their place, so that
Redkeep can write them. Writing them has no effect on the kernel."""

_KERNEL_FILES_AT = "/usr/lib/lab-kernel"
"""On the host's own disk, because systemd-nspawn resolves the sources of mounts below /proc after it changes root."""

_BOOT = """
for group in $LAB_GROUPS; do echo 0 > $group/cgroup.procs || exit 1; done
mount -t tmpfs tmpfs /tmp
while :; do
    systemd-nspawn "$@"
    [ $? -eq 133 ] || exit
done
"""
"""systemd-nspawn leaves directories in /tmp when it is killed, so it gets its own /tmp. Status 133 means reboot.

The shell stays in the host's group. So with cgroup v2, systemd-nspawn cannot pass controllers on to the host, and the
host has none, as with v1."""

#: systemd runs these at boot and at each reload, and they find nothing to do in a container. Masked to save CPU time.
_UNUSED_GENERATORS = (
    *("cryptsetup", "integritysetup", "veritysetup", "gpt-auto", "hibernate-resume"),
    *("debug", "getty", "rc-local", "run", "system-update"),
)

_NSPAWN_SETTINGS = {
    "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1",  # required by newer systemd, supported by older
    "SYSTEMD_NSPAWN_API_VFS_WRITABLE": "network",  # /proc/sys/net is the host's own
    "SYSTEMD_NSPAWN_LOCK": "0",
}


class Machine:
    """Powers one host on and off, and runs commands in it without SSH. ``keeper`` is the PID of keeper.py."""

    def __init__(
        self,
        host: Host,
        keeper: int,
        group: Group,
        console: Path,
        *,
        real_disk: bool,
        memory: int,
        slow_disk: bool,
    ) -> None:
        """``memory``, in bytes, needs a ``group`` with the controller memory, and ``slow_disk`` one with io."""
        self._real_disk, self._memory, self._slow_disk = real_disk, memory, slow_disk
        self._mount_root: list[str] = []
        self.host = host
        self.console = console
        self._keeper = keeper
        self.group = group
        self._disk = f"/run/hosts/{host.name}"
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def root(self) -> Path:
        """The host's file system, seen from outside. It is also available while the host is off."""
        return Path(f"/proc/{self._keeper}/root{self._disk}/root")

    @property
    def is_on(self) -> bool:
        """Whether the host has power. It might still be booting."""
        return self._process is not None and self._process.poll() is None

    @property
    def init_pid(self) -> int | None:
        """The PID of the host's systemd outside the container, or None if the host is off or has only just started."""
        try:
            pids = (self.group.unified / "payload/init.scope/cgroup.procs").read_text().split()
        except OSError:
            return None
        return int(pids[0]) if pids else None

    def make_disk(self, lower: Sequence[Path], ssh: Ssh) -> None:
        """Mounts an empty overlay over the image, and adds the host name and SSH keys as a cloud would."""
        directories = [f"{self._disk}/{name}" for name in ("up", "work", "root")]
        make = hardware.MAKE_EXT4 if self._real_disk else 'mount -t tmpfs -o mode=0755,size=90% tmpfs "$1"'
        script = f'mkdir "$1" && {make} && shift && mkdir "$@"'
        output_of(within_lab(self._keeper, "sh", "-c", script, "sh", self._disk, *directories))
        if self._slow_disk:
            (self.root.parent / "neighbour").write_bytes(bytes(hardware.SLOW_DISK_BYTES))
        self._lower = lower
        self._mount_overlay("up", "work")
        self._set_up(ssh)

    def _mount_overlay(self, upper: str, work: str) -> None:
        layers, self._upper = ":".join(map(str, self._lower)), f"{self._disk}/{upper}"
        options = f"lowerdir={layers},upperdir={self._upper},workdir={self._disk}/{work}"
        self._mount_root = ["mount", "-t", "overlay", "overlay", "-o", options, f"{self._disk}/root"]
        output_of(within_lab(self._keeper, *self._mount_root))

    def take_image(self) -> str:
        """Copies the disk as it is at one instant, and returns the copy's path in the lab."""
        image, was_on = f"/run/hosts/image-{secrets.token_hex(4)}", self.is_on
        if was_on:
            self.freeze(True)
        output_of(within_lab(self._keeper, "cp", "-a", self._upper, image))
        if was_on:
            self.freeze(False)
        return image

    def replace_disk(self, image: str | None, ssh: Ssh) -> None:
        """Gives a host that is off the disk of ``take_image``, or a new system. It keeps its name and its SSH key."""
        # New folders, because the mount namespaces of other hosts can still hold the old overlay.
        upper, work = (f"{name}-{secrets.token_hex(4)}" for name in ("up", "work"))
        fill = 'cp -a "$4" "$2"' if image else 'mkdir "$2"'
        script = f'cd "$1" && umount -l root && mkdir "$3" && {fill}'
        output_of(within_lab(self._keeper, "sh", "-c", script, "sh", self._disk, upper, work, image or ""))
        self._mount_overlay(upper, work)
        if image:
            self._write_name()
            self.install_host_key(ssh)
        else:
            self._set_up(ssh)

    def _write_name(self) -> None:
        (self.root / "etc/hostname").write_text(f"{self.host.name}\n")
        with (self.root / "etc/hosts").open("a") as names:
            names.write(f"127.0.1.1 {self.host.name}\n")

    def _set_up(self, ssh: Ssh) -> None:
        self._write_name()
        for home in ("root", "home/ops", "home/nosudo"):
            self._authorize_keys(self.root / home, ssh.authorized_keys)
        self.install_host_key(ssh)
        generators = self.root / "etc/systemd/system-generators"
        generators.mkdir(exist_ok=True)
        for name in _UNUSED_GENERATORS:
            (generators / f"systemd-{name}-generator").symlink_to(os.devnull)
        kernel = self.root / _KERNEL_FILES_AT.lstrip("/")
        kernel.mkdir()
        for path, content in KERNEL_FILES.items():
            (kernel / Path(path).name).write_text(content)
        (kernel / "meminfo").write_text(hardware.meminfo(self._memory, 0))
        if self._real_disk:
            output_of(within_lab(self._keeper, "sync", "-f", self._disk))

    def write_meminfo(self) -> None:
        used = self.group.memory_used()
        with (self.root / _KERNEL_FILES_AT.lstrip("/") / "meminfo").open("r+") as file:
            file.write(hardware.meminfo(self._memory, used))

    def cut_disk(self) -> None:
        """Kills the host. Its disk keeps only what was synced."""
        self.freeze(True)
        hardware.drop_unsynced(self.root.parent)
        self.kill()
        # A copy is mounted, because the mount namespaces of other hosts can still hold the stopped file system.
        copy = 'umount -l "$1/root" "$1" && cp --sparse=always "$1.img" "$1.new" && mv "$1.new" "$1.img"'
        output_of(within_lab(self._keeper, "sh", "-c", f"{copy} && {hardware.MOUNT_EXT4}", "sh", self._disk))
        output_of(within_lab(self._keeper, *self._mount_root))

    def stall_disk(self) -> None:
        """Queues the writes of one second. The limit itself never changes, so a killed lab has nothing to undo."""
        if not self._slow_disk:
            raise LabError("only a poor lab has slow disks")
        write = f"dd if=/dev/zero bs={hardware.SLOW_DISK_BYTES} count=1 oflag=direct conv=notrunc,nocreat"
        script = f'echo 0 >"$1/cgroup.procs" && exec {write} of="$2/neighbour"'
        output_of(within_lab(self._keeper, "sh", "-c", script, "sh", str(self.group.disk_only), self._disk))

    def mount_shared(self, path: str) -> None:
        """Mounts the disk that all hosts of the lab share."""
        script = """
set -e
mkdir -p /run/shared "$1"
mountpoint -q /run/shared || mount -t tmpfs -o "size=$2" tmpfs /run/shared
mount --bind /run/shared "$1"
"""
        size = "1G" if self._slow_disk else "64M"  # a poor lab has more data
        output_of(within_lab(self._keeper, "sh", "-c", script, "sh", f"{self._disk}/root{path}", size))

    def processor_seconds(self, groups: str) -> float:
        files = (self.group.unified / "payload").glob(f"{groups}/cpu.stat")
        return sum(int(file.read_text().split()[1]) for file in files) / 1e6

    def set_full(self, full: bool) -> None:
        """Leaves no free space on the host's disk, or gives it back. This works while the host is off too."""
        fill = """
mount -o "remount,size=$(($(df -k --output=used "$1" | tail -n 1) + 4096))k" "$1" || exit 1
cat /dev/zero >"$1/filler" 2>/dev/null; true
"""
        free = 'rm -f "$1/filler" && mount -o remount,size=90% "$1"'
        if self._real_disk:
            fill = 'fallocate -l 8G "$1/filler"; cat /dev/zero >>"$1/filler"; sync "$1/filler"; true'
            free = 'rm -f "$1/filler" && sync "$1"'
        output_of(within_lab(self._keeper, "sh", "-c", fill if full else free, "sh", self._disk))

    def install_host_key(self, ssh: Ssh) -> None:
        """Installs the current host key for sshd. It applies to new connections."""
        key = ssh.host_key(self.host.name)
        for source, mode in ((key, 0o600), (key.with_suffix(".pub"), 0o644)):
            target = self.root / "etc/ssh" / ("ssh_host_ed25519_key" + source.suffix)
            target.write_bytes(source.read_bytes())
            target.chmod(mode)

    def boot(self) -> None:
        """Powers the host on. ``wait_ready`` waits for the boot to finish."""
        self.group.create()
        nspawn = ["--quiet", "--boot", "--keep-unit", "--register=no", f"--machine={self.host.name}"]
        nspawn += [f"--directory={self._disk}/root", f"--network-namespace-path=/run/netns/{self.host.name}"]
        nspawn += ["--console=pipe", "--capability=CAP_NET_ADMIN", "--resolv-conf=off", "--timezone=off"]
        nspawn += ["--link-journal=no"]
        if (self.root / "usr/sbin/runc").exists():  # Docker needs these calls
            nspawn.append("--system-call-filter=@keyring bpf")
        for path in KERNEL_FILES:
            prefix = "" if path.startswith("/proc/") else f"{self._disk}/root"
            nspawn.append(f"--bind={prefix}{_KERNEL_FILES_AT}/{Path(path).name}:{path}")
        if self._memory:
            self.group.limit_memory(self._memory - hardware.KERNEL_BYTES)
            nspawn.append(f"--bind={_KERNEL_FILES_AT}/meminfo:/proc/meminfo")
        if self._slow_disk:
            self.group.limit_writes(self.root.parent.stat().st_dev, hardware.SLOW_DISK_BYTES)
        nspawn += ["systemd.unit=multi-user.target"]
        with self.console.open("ab") as console:
            self._process = subprocess.Popen(
                within_lab(self._keeper, "unshare", "--mount", "sh", "-c", _BOOT, "boot", *nspawn),
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                env={
                    **os.environ,
                    **_NSPAWN_SETTINGS,
                    "LAB_GROUPS": " ".join(map(str, self.group.directories)),
                },
            )

    def wait_ready(self, deadline: float) -> None:
        """Waits until sshd listens and ordinary users can log in.

        Inspects the host from outside, because newer sshd versions penalize clients that connect and send nothing.
        """
        while not self._is_ready():
            if not self.is_on or time.monotonic() > deadline:
                tail = self.console.read_text(errors="replace")[-2000:]
                raise LabError(f"{self.host.name} did not boot. Console output:\n{tail}")
            time.sleep(0.02)

    def _is_ready(self) -> bool:
        pid = self.init_pid
        if pid is None:
            return False
        run = Path(f"/proc/{pid}/root/run")
        try:
            # sshd writes its PID file once it listens.
            return (run / "sshd.pid").exists() and not (run / "nologin").exists()
        except OSError:
            return False

    def kill(self) -> None:
        """Kills all processes of the host at once, and waits until they are gone."""
        if self._process is None:
            return
        self._write_cgroup("cgroup.kill", "1")
        self._process.wait(60)
        deadline = time.monotonic() + 60
        while "populated 1" in (self.group.unified / "cgroup.events").read_text():
            if time.monotonic() > deadline:
                raise LabError(f"{self.host.name} cannot be killed")
            time.sleep(0.005)
        self._process = None
        # A killed cgroup also kills processes that newer systemd starts directly in its children, so use new groups.
        self.group.remove()

    def reap(self) -> None:
        """Collects the exit status of the host's process after the lab has ended, to leave no zombie."""
        if self._process is not None:
            self._process.wait(60)

    def freeze(self, frozen: bool) -> None:
        """Freezes or resumes all processes of the host. The kernel still accepts connections for them."""
        self._write_cgroup("cgroup.freeze", "1" if frozen else "0")
        deadline = time.monotonic() + 60
        while f"frozen {int(frozen)}" not in (self.group.unified / "cgroup.events").read_text():
            if time.monotonic() > deadline:
                raise LabError(f"{self.host.name} does not freeze or thaw")
            time.sleep(0.005)

    def command(self, *argv: str) -> list[str]:
        """Returns a command line that runs inside the host, even if its network or sshd is down."""
        pid = self.init_pid
        if pid is None:
            raise LabError(f"{self.host.name} is off")
        nsenter = ["nsenter", "--target", str(pid), "--all", "--", "env", "-i"]
        search_path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        return [*nsenter, search_path, "HOME=/root", "LANG=C.UTF-8", *argv]

    def beside(self, *argv: str) -> list[str]:
        """Returns a command line that runs a program of this machine in the host's root folder, even if the host is off."""
        return within_lab(self._keeper, "env", f"--chdir={self._disk}/root", *argv)

    def _write_cgroup(self, control: str, value: str) -> None:
        (self.group.unified / control).write_text(value)

    def _authorize_keys(self, home: Path, keys: str) -> None:
        owner = home.stat()
        directory, file = home / ".ssh", home / ".ssh/authorized_keys"
        directory.mkdir(mode=0o700, exist_ok=True)
        file.write_text(keys)
        file.chmod(0o600)
        for path in (directory, file):
            os.chown(path, owner.st_uid, owner.st_gid)

"""A host with a kernel of its own, for memory pressure and SELinux: Debian testing's user-mode-linux.

lab = fresh_lab({"a11": "forky"}, layers=["kernel", "mariadb"])
with own_kernel(lab, "a11", tmp_path) as run:      # the same disk, keys and addresses, so Site works
    run("a11", "cat /proc/pressure/memory")        # over SSH, in place of lab.exec
"""

import os
import signal
import subprocess
from contextlib import contextmanager

from tests.lab.errors import LabError, output_of
from tests.lab.facts import PRIVATE_NETS
from tests.lab.site import eventually

_NETWORK_UNIT = """
[Unit]
Before=network.target network-online.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=ip address add {private}/24 dev vec0
ExecStart=ip link set vec0 up
ExecStart=ip route add default via {gateway}
[Install]
WantedBy=multi-user.target
"""
_PREPARE = """
set -e
systemctl enable -q own-network.service
systemctl mask -q serial-getty@.service getty@.service
mkdir -p /usr/lib/modules && cp -a /usr/lib/uml/modules/* /usr/lib/modules
rm /usr/sbin/nft # this kernel lacks the family inet
"""
#: The guest drops frames that are larger than the MTU.
_CABLE = """
address flush dev eth0
tuntap add tap0 mode tap
link add br0 type bridge
link set eth0 master br0
link set tap0 gso_max_segs 1 master br0 up
link set br0 up
"""
#: The kernel is a program that needs the libraries of its distribution. ``$1`` is a copy of the host's files.
_BOOT = 'mount --rbind /dev "$1/dev" && mount -t tmpfs shm "$1/dev/shm" && mount -t proc proc "$1/proc" && chroot "$@"'
_LABEL = """
mount -t proc proc "$1/proc"
chroot "$1" sh -ec 'umount /proc; setfiles -F -m /etc/selinux/default/contexts/files/file_contexts /'
"""


@contextmanager
def own_kernel(lab, name, folder, *, megabytes=1024):
    """Ends the host's container, and boots its disk. With the layer "selinux", the policy is enforcing."""
    host, root = lab[name], folder / f"{name}-root"
    unit = _NETWORK_UNIT.format(private=host.private, gateway=f"{PRIVATE_NETS[host.cloud]}.1")
    (lab.root_of(name) / "etc/systemd/system/own-network.service").write_text(unit)
    lab.exec(name, _PREPARE)
    lab.crash(name)
    output_of(["cp", "-a", f"{lab.root_of(name)}/.", str(root)], timeout=600)
    isolated = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "sh", "-c"]
    if (root / "etc/selinux/default").exists():
        output_of([*isolated, _LABEL, "sh", str(root)], timeout=600)
    disk = folder / f"{name}.img"
    output_of(
        ["mke2fs", "-qF", "-t", "ext4", "-E", "lazy_itable_init=0", "-d", str(root), str(disk), "12G"],
        timeout=600,
    )
    disk = disk.rename(root / "disk")
    lab.run(["ip", "-batch", "-"], name, input=_CABLE.lstrip(), check=True)
    lab.run(["ip", "neigh", "flush", "all"], f"rt{host.cloud}", check=True)
    kernel = ["linux.uml", f"mem={megabytes}M", "seccomp=on", "ubd0=/disk", "root=/dev/ubda", "rw"]
    kernel += ["con=null", "con0=null,fd:1", "ssl=null", "vec0:transport=tap,ifname=tap0", "net.ifnames=0"]
    console = folder / f"{name}.console"

    def run(_, command, *, timeout=300, check=True):
        shared = ["-oControlMaster=auto", "-oControlPersist=600", f"-oControlPath={lab.directory}/{name}.ssh"]
        result = lab.run(
            ["ssh", "-oConnectTimeout=60", "-F", lab.ssh.config, *shared, name, command],
            timeout=timeout,
            input="",
        )
        if check and result.returncode:
            raise LabError(
                f"{name}: {command}\n{result.stdout}{result.stderr}{console.read_text(errors='replace')[-2000:]}"
            )
        return result

    # Its switches between processes are much cheaper on one processor.
    start = ["taskset", "-c", str(max(os.sched_getaffinity(0))), "setpriv", "--pdeathsig", "KILL"]
    with console.open("wb") as log:
        guest = lab.popen(
            [*start, *isolated, _BOOT, "sh", root, *kernel],
            name,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env={"PATH": os.environ["PATH"], "TMPDIR": "/dev/shm", "HOME": "/root"},
            start_new_session=True,
        )
    try:
        eventually(lambda: run(name, "systemctl is-system-running --wait | grep -E 'running|degraded'"), 300)
        yield run
    finally:
        lab.run(["ssh", "-S", f"{lab.directory}/{name}.ssh", "-O", "exit", name])
        os.killpg(guest.pid, signal.SIGKILL)
        guest.wait()
        output_of(["rm", "-rf", str(root)], timeout=300)

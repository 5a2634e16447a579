"""What a container lacks: a disk that loses what was not synced, a slow disk, and a limit on memory."""

import fcntl
import os
import random
import shutil
import struct
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.lab.errors import LabError

from . import cgroups

#: ``$1`` is the mount point. The image is a file in the lab's memory.
MOUNT_EXT4 = 'mount -o loop,noinit_itable "$1.img" "$1"'
MAKE_EXT4 = (
    f'truncate -s 8G "$1.img" && mkfs.ext4 -q -m 0 -E lazy_journal_init=1,nodiscard "$1.img" && {MOUNT_EXT4}'
)
#: What the kernel of a virtual machine with 1 GB takes from MemTotal.
KERNEL_BYTES = 130 << 20
#: What a slow disk writes in a second.
SLOW_DISK_BYTES = 20 << 20
#: The mean time between two stalls of one slow disk.
_STALL_EVERY_S = 20
_EXT4_IOC_SHUTDOWN, _NO_LOG_FLUSH = 0x8004587D, 2


def why_no_real_disks():
    if not shutil.which("mkfs.ext4"):
        return "mkfs.ext4 is not installed"
    if not os.access("/dev/loop-control", os.W_OK) or "ext4" not in Path("/proc/filesystems").read_text():
        return "this kernel offers no ext4 on loop devices"
    return ""


def drop_unsynced(mount_point: Path):
    """Stops the file system at once. It writes nothing any more, not even its journal."""
    descriptor = os.open(mount_point, os.O_RDONLY)
    try:
        device = os.fstat(descriptor).st_dev
        image = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file").read_text()
        if not image.strip().endswith(f"hosts/{mount_point.name}.img"):
            raise LabError(f"{mount_point} is not a disk of the lab")
        fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))
    finally:
        os.close(descriptor)


def meminfo(total, used):
    """All versions have the same length, so that one can overwrite the other while a program reads."""
    free = max(0, total - KERNEL_BYTES - used)
    rows = {"MemTotal": total, "MemFree": free, "MemAvailable": free, "SwapTotal": 0, "SwapFree": 0}
    return "".join(f"{name}: {size >> 10:10} kB\n" for name, size in rows.items())


@contextmanager
def _in_background(work):
    ended = threading.Event()
    thread = threading.Thread(target=work, args=[ended], daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def reporting_memory(machines):
    """Keeps each host's /proc/meminfo equal to what its control group uses."""

    def report(ended):
        while not ended.wait(0.1):
            for machine in machines:
                with suppress(OSError):  # the host is off
                    machine.write_meminfo()

    return _in_background(report)


def stalling_disks(machines):
    """Stalls one disk after another at random times, as other customers of a cloud do."""

    def stall(ended):
        while not ended.wait(random.uniform(0, 2 * _STALL_EVERY_S / len(machines))):
            with suppress(LabError):  # the host is off
                random.choice(machines).stall_disk()

    return _in_background(stall)


#: The MemTotal of a virtual machine with 1 GB.
ONE_GB = 973 << 20
#: The smallest witness. The lab leaves its programs less than a real kernel of that size would.
QUARTER_GB = 256 << 20


def best_available():
    """The options of ``Lab`` for hosts of 1 GB with real disks, as far as this kernel offers them."""
    if reason := why_no_real_disks():
        print(f"the hosts' disks lose nothing: {reason}")
        return {}
    if reason := cgroups.why_missing("memory"):
        print(f"the hosts have no memory limit: {reason}")
        return {"real_disks": True}
    return {"memory": ONE_GB}

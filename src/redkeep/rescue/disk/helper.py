"""The helper program: mounts and reads the old host's disks. ``helperhost.py`` sends this source code to a helper host.

The program needs root, standard tools, and Python 3.6 (as in CentOS 8), so do not use newer syntax here.

It leaves nothing behind, even if it is killed: the mounts are in a private mount namespace, and loop devices disappear
with their mounts. It calls chroot on the directory of the mounts, so symbolic links on a disk cannot point to the
helper host's files. It never executes a file from a disk.

The program prints the partitions as a JSON line, then serves the requests of ``HelperConnection``:
- A request is a JSON line ``[function, arguments]``.
- A reply is a line with a length, followed by that number of compressed bytes. These bytes contain a JSON line and then
  raw data.
- Paths are sent as Latin-1, which preserves every byte.
"""

import errno
import fcntl
import json
import os
import signal
import stat
import struct
import subprocess
import sys
import tempfile
import zlib
from contextlib import contextmanager, suppress
from typing import Any, Callable, Dict, Iterator, List, Tuple

#: Exit after this many seconds without a request, because a lost connection may go unnoticed.
IDLE_SECONDS = 3600
#: ``list_directories`` adds no more directories to a reply that already has this number of entries.
MAX_ENTRIES = 20_000
#: The first bytes of a disk image -> the name of its format in qemu-img.
IMAGE_FORMATS = {b"QFI\xfb": "qcow2", b"KDMV": "vmdk", b"vhdxfile": "vhdx", b"conectix": "vpc"}
#: A listing includes each file's first bytes, to detect the file type. In these directories, those bytes are not read.
PROGRAM_DIRS = tuple(b"/usr/lib /usr/share /usr/src /snap/ /var/lib/docker/overlay2/ /proc/ /sys/".split())
HEADER_BYTES = 32
SECTOR_BYTES = 512
#: Flags for traversing a directory. O_PATH and O_NOATIME are missing on macOS, where Redkeep also imports this file.
DIRECTORY_FLAGS = os.O_DIRECTORY | os.O_NOFOLLOW | getattr(os, "O_PATH", os.O_RDONLY)
NOATIME = getattr(os, "O_NOATIME", 0)
#: The ioctl number that reads an inode's flags (ioctl_iflags(2)).
FS_IOC_GETFLAGS = 0x80086601
#: Partitions that the kernel cannot mount directly: the type that blkid reports -> the kind in Redkeep's reports.
UNMOUNTABLE_KINDS = {"crypto_LUKS": "luks", "LVM2_member": "lvm", "linux_raid_member": "raid"}
#: Program -> the package that installs it.
PACKAGES = {"qemu-img": "qemu-utils (or qemu-img)", "pvs": "lvm2", "dmsetup": "lvm2"}

#: The result of a request: a value for JSON, and raw bytes.
Reply = Tuple[Any, bytes]


class HelperError(Exception):
    pass


def run(*command: str, stdin: str = "") -> str:
    program = command[0]
    try:
        process = subprocess.run(
            command, input=stdin.encode(), stdout=subprocess.PIPE, stderr=subprocess.PIPE
        )
    except FileNotFoundError:
        raise HelperError(
            f"{program} is missing on that host: install {PACKAGES.get(program, 'it')}"
        ) from None
    if process.returncode:
        lines = process.stderr.decode(errors="replace").strip().splitlines() or ["it failed"]
        raise HelperError(f"{program}: {lines[0]}")
    return process.stdout.decode(errors="replace")


class Disks:
    """Finds and mounts partitions. Each partition is a dictionary with the fields of ``Partition`` in ``source.py``."""

    def __init__(self, mount_dir: str) -> None:
        self.mount_dir = mount_dir
        self.partitions: List[Dict[str, Any]] = []
        self.loop_devices: List[str] = []
        self.mapper_devices: List[str] = []
        self.physical_volumes: List[str] = []

    def add(self, disk_index: int, path: str) -> None:
        """Adds a directory, device or image. ``disk_index`` is its position in the user's list, from 0."""
        if os.path.isdir(path):
            self._mount({"name": str(disk_index), "kind": "directory"}, "--rbind", path)
            return
        if stat.S_ISBLK(os.stat(path).st_mode):
            device = path
            mount_points = run("lsblk", "--noheadings", "--output", "MOUNTPOINT", path).split()
            if mount_points:
                raise HelperError(
                    f"{path} is mounted on that host. Use its mount point instead: {mount_points[0]}"
                )
        else:
            device = self._attach_image(path)
        prefix = "" if disk_index == 0 else os.path.basename(path) + "-"
        partition_table = ""
        with suppress(HelperError):
            partition_table = run("partx", "--raw", "--noheadings", "--output", "NR,START,SECTORS", device)
        for line in partition_table.splitlines():
            number, first_sector, sectors = map(int, line.split())
            if sectors > 2:  # a smaller one is an extended partition, which has no file system
                begin = first_sector * SECTOR_BYTES
                part = {
                    "name": f"{prefix}{number}",
                    "begin_bytes": begin,
                    "disk": disk_index,
                    "number": str(number),
                }
                self._probe(part, self._attach_loop(device, begin, sectors * SECTOR_BYTES))
        if not partition_table:
            self._probe({"name": prefix.rstrip("-") or "disk", "disk": disk_index}, device)

    def _attach_image(self, path: str) -> str:
        """Returns a loop device for an image. If the format is not raw, the device has a raw copy in /var/tmp."""
        with open(path, "rb") as file:
            header = file.read(8)
        for magic, image_format in IMAGE_FORMATS.items():
            if not header.startswith(magic):
                continue
            info = json.loads(run("qemu-img", "info", "-f", image_format, "--output=json", path))
            data = info.get("format-specific", {}).get("data", {})
            other_files = any(extent.get("filename") != path for extent in data.get("extents", ()))
            # Refuse an image that refers to other files. An intruder can write such a header to a raw disk, to make
            # qemu-img read a file of the helper host.
            if info.get("backing-filename") or data.get("data-file") or other_files:
                raise HelperError(
                    f"{path} has a backing file: first merge the two files with qemu-img convert"
                )
            return self._attach_copy("qemu-img", "convert", "-f", image_format, "-O", "raw", path)
        return self._attach_loop(path, read_only=True)

    def _attach_copy(self, *command: str) -> str:
        """Runs ``command`` with a temporary file as its last argument, and returns a loop device for that file.

        The file is then unlinked, so it disappears with the device.
        """
        descriptor, copy = tempfile.mkstemp(prefix="redkeep-rescue-", dir="/var/tmp")
        os.close(descriptor)
        try:
            run(*command, copy)
            return self._attach_loop(copy)
        finally:
            os.unlink(copy)

    def _attach_loop(self, path: str, begin: int = 0, size: int = 0, read_only: bool = False) -> str:
        """Returns a new loop device for a byte range. If ``size`` is 0, the range extends to the end."""
        if stat.S_ISBLK(os.stat(path).st_mode) and run("blockdev", "--getro", path).strip() == "1":
            read_only = True
        options = ["--read-only"] if read_only else []
        options += ["--offset", str(begin), "--sizelimit", str(size)]
        self.loop_devices.append(run("losetup", "--find", "--show", *options, path).strip())
        return self.loop_devices[-1]

    def _probe(self, part: Dict[str, Any], device: str) -> None:
        """Adds a partition, and mounts it if it has a file system."""
        part["size_bytes"] = int(run("blockdev", "--getsize64", device))
        lines = []
        with suppress(HelperError):
            lines = run("blkid", "--probe", "--output", "export", device).splitlines()
        info = dict(line.replace("\\", "").split("=", 1) for line in lines if "=" in line)
        kind = info.get("TYPE", "")
        part.update(
            kind=UNMOUNTABLE_KINDS.get(kind, kind), uuid=info.get("UUID", ""), label=info.get("LABEL", "")
        )
        if part["kind"] == "lvm":
            self.physical_volumes.append(device)
        if kind in ("", "swap", *UNMOUNTABLE_KINDS):
            self.partitions.append(part)
        else:
            self._mount(part, "--types", kind, device)

    def _mount(self, part: Dict[str, Any], *source: str) -> None:
        """Mounts a partition read-only. ``source`` holds arguments for mount(8), and ends with the device.

        The kernel must write to the device to replay a journal. If the device is read-only, a copy is mounted instead.
        """
        self.partitions.append(part)
        root = f"/{len(self.partitions)}"  # its path after the chroot
        mount_point = self.mount_dir + root
        os.mkdir(mount_point)
        # XFS refuses a second file system with the same UUID, and the helper host might use the same cloud image.
        options = "ro,noexec,nodev,nosuid" + (",nouuid" if part["kind"] == "xfs" else "")
        try:
            try:
                run("mount", "--options", options, *source, mount_point)
            except HelperError as error:
                if "read-only" not in str(error):
                    raise
                copy = self._attach_copy("cp", "--sparse=always", source[-1])
                run("mount", "--options", options, *source[:-1], copy, mount_point)
            part["root"] = root
        except HelperError as error:
            part["note"] = str(error)

    def add_logical_volumes(self) -> None:
        """Adds the LVM volumes of all disks.

        The volume group is not activated, because the helper host might have a group of the same name. Instead, each
        volume gets a device that is built from its ranges on the physical volumes.
        """
        if not self.physical_volumes:
            return
        filters = [f"a|^{device}$|" for device in self.physical_volumes] + ["r|.*|"]
        config = "devices { use_devicesfile=0 filter=" + json.dumps(filters) + " }"
        fields = "pv_name,pe_start,pvseg_start,pvseg_size,seg_start,segtype"
        fields += ",vg_name,vg_uuid,vg_extent_size,lv_name,lv_uuid,lv_size"
        pvs = ["pvs", "--config", config, "--segments", "--reportformat", "json"]
        report = json.loads(run(*pvs, "--units", "b", "--nosuffix", "--options", fields))
        volumes: Dict[Tuple[str, str], List[Dict[str, str]]] = {}
        for segment in report["report"][0]["pvseg"]:
            if segment["lv_name"]:
                volumes.setdefault((segment["vg_name"], segment["lv_name"]), []).append(segment)
        for (group, name), segments in volumes.items():
            volume_id = segments[0]["vg_uuid"] + segments[0]["lv_uuid"]
            part = {"name": f"{group}/{name}", "volume": volume_id.replace("-", "")}
            try:
                self._probe(part, self._create_volume_device(segments))
            except HelperError as error:
                size = int(segments[0]["lv_size"])
                self.partitions.append(dict(part, kind="", size_bytes=size, note=str(error)))

    def _create_volume_device(self, segments: List[Dict[str, str]]) -> str:
        if any(segment["pv_name"] == "[unknown]" for segment in segments):
            raise HelperError("disks of the volume group are missing: list all of them, separated by commas")
        if any(segment["segtype"] != "linear" for segment in segments):
            kind, command = segments[0]["segtype"], f"vgchange --activate y {segments[0]['vg_name']}"
            raise HelperError(f"{kind} volume: run {command} on that host, then use the volume's device")
        table = ""
        for segment in sorted(segments, key=lambda segment: int(segment["seg_start"])):
            extent_bytes = int(segment["vg_extent_size"])
            begin = int(segment["pe_start"]) + int(segment["pvseg_start"]) * extent_bytes
            size, device = int(segment["pvseg_size"]) * extent_bytes, segment["pv_name"]
            if len(segments) == 1:
                return self._attach_loop(device, begin, size)
            first_sector = int(segment["seg_start"]) // SECTOR_BYTES
            table += f"{first_sector} {size // SECTOR_BYTES} linear {device} {begin // SECTOR_BYTES}\n"
        name = f"redkeep-rescue-{os.getpid()}-{len(self.mapper_devices)}"
        self.mapper_devices.append(name)
        run("dmsetup", "create", name, stdin=table)
        return f"/dev/mapper/{name}"

    def release(self) -> None:
        """Marks the devices for removal. The kernel removes each one when it is no longer in use."""
        for name in self.mapper_devices:
            subprocess.call(["dmsetup", "remove", "--deferred", name], stderr=subprocess.DEVNULL)
        for loop in self.loop_devices:
            subprocess.call(["losetup", "--detach", loop], stderr=subprocess.DEVNULL)


@contextmanager
def open_nofollow(path: bytes) -> Iterator[int]:
    """Follows no symbolic link, even in parents: a forged directory can list one name as both a directory and a link."""
    *parents, last = path.strip(b"/").split(b"/")
    flags = os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_NOCTTY
    directory = os.open("/", DIRECTORY_FLAGS)
    try:
        for name in parents:
            subdirectory = os.open(name, DIRECTORY_FLAGS, dir_fd=directory)
            os.close(directory)
            directory = subdirectory
        try:
            file = os.open(last or b".", flags | NOATIME, dir_fd=directory)
        except PermissionError:  # only the owner may use O_NOATIME
            file = os.open(last or b".", flags, dir_fd=directory)
    finally:
        os.close(directory)
    try:
        yield file
    finally:
        os.close(file)


@contextmanager
def open_regular(path: str) -> Iterator[int]:
    with open_nofollow(path.encode("latin-1")) as file:
        if not stat.S_ISREG(os.fstat(file).st_mode):
            raise OSError(errno.EINVAL, "not a regular file")
        yield file


def list_directories(path: str, root_length: int) -> Reply:
    """Lists a directory, and as many directories below it as fit into one reply, depth first.

    Returns ``[path, entries, error or None]`` for each directory. The first ``root_length`` bytes of ``path`` are the
    mount point of the file system.
    """
    listings: List[Any] = []
    entry_count, pending = 0, [path.encode("latin-1")]
    while pending and entry_count < MAX_ENTRIES:
        directory = pending.pop()
        entries, subdirectories, failure = [], [], None
        try:
            with open_nofollow(directory) as descriptor:
                for name in map(os.fsencode, os.listdir(descriptor)):
                    path_on_disk = directory[root_length:] + b"/" + name
                    with_header = not path_on_disk.startswith(PROGRAM_DIRS)
                    mode, *details = describe_entry(descriptor, name, with_header)
                    entries.append([name.decode("latin-1"), mode, *details])
                    if stat.S_ISDIR(mode) and path_on_disk not in (b"/proc", b"/sys"):
                        subdirectories.append(directory + b"/" + name)
        except OSError as error:
            failure = [error.errno, error.strerror]
        listings.append([directory.decode("latin-1"), entries, failure])
        entry_count += len(entries) + 1
        pending += sorted(subdirectories, reverse=True)
    return listings, b""


def describe_entry(directory: int, name: bytes, with_header: bool) -> Tuple[Any, ...]:
    """Returns the mode, UID, GID, size, mtime, device and inode, then the link's target or the file's first bytes.

    The mode is 0 if the inode is unreadable.
    """
    try:
        info = os.stat(name, dir_fd=directory, follow_symlinks=False)
    except OSError:
        return 0, 0, 0, 0, 0, 0, 0, ""
    link_or_header = b""
    with suppress(OSError):  # reading the file later reports the error
        if stat.S_ISLNK(info.st_mode):
            link_or_header = os.readlink(name, dir_fd=directory)
        elif with_header and stat.S_ISREG(info.st_mode) and info.st_size:
            noatime = NOATIME if os.geteuid() in (0, info.st_uid) else 0
            file = os.open(name, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW | noatime, dir_fd=directory)
            try:
                link_or_header = os.pread(file, HEADER_BYTES, 0)
            finally:
                os.close(file)
    numbers = (info.st_mode, info.st_uid, info.st_gid, info.st_size, int(info.st_mtime))
    return (*numbers, info.st_dev, info.st_ino, link_or_header.decode("latin-1"))


def read(ranges: List[Tuple[str, int, int]]) -> Reply:
    """Reads ranges given as (path, offset, length). Returns the length or the error of each, and all their data."""
    lengths: List[Any] = []
    pieces = []
    for path, offset, length in ranges:
        data = b""
        try:
            with open_regular(path) as file:
                while len(data) < length:
                    more = os.pread(file, length - len(data), offset + len(data))
                    if not more:
                        break
                    data += more
        except OSError as error:
            lengths.append([error.errno, error.strerror])
        else:
            lengths.append(len(data))
            pieces.append(data)
    return lengths, b"".join(pieces)


def data_segments(path: str) -> Reply:
    """Returns the offset and length of each part of a sparse file that is not a hole."""
    ranges, end = [], 0
    with open_regular(path) as file:
        size = os.fstat(file).st_size
        while end < size:
            try:
                begin = os.lseek(file, end, os.SEEK_DATA)
            except OSError:  # ENXIO: the rest is a hole
                break
            end = min(size, os.lseek(file, begin, os.SEEK_HOLE))
            if end <= begin:
                break
            ranges.append([begin, end - begin])
    return ranges, b""


def inode_flags(path: str) -> Reply:
    """Returns a file's chattr(1) attributes, such as "immutable", as a bit mask."""
    with open_nofollow(path.encode("latin-1")) as file:
        return struct.unpack("I", fcntl.ioctl(file, FS_IOC_GETFLAGS, bytes(8))[:4])[0], b""


FUNCTIONS: Dict[str, Callable[..., Reply]] = {
    function.__name__: function for function in (list_directories, read, data_segments, inode_flags)
}


def packed(data: bytes) -> bytes:
    """Returns a zlib stream. It is compressed only if a sample shrinks, because zlib is slowest on data that does not."""
    sample = b"".join(data[begin : begin + 2048] for begin in range(0, len(data), 128 << 10))
    shrinks = len(zlib.compress(sample, 1)) < 0.9 * len(sample)
    return zlib.compress(data, 1 if shrinks else 0)


def serve() -> None:
    while True:
        signal.alarm(IDLE_SECONDS)
        line = sys.stdin.buffer.readline()
        if not line:
            return
        name, arguments = json.loads(line)
        try:
            document, data = FUNCTIONS[name](*arguments)
        except OSError as error:
            document, data = {"errno": error.errno, "reason": error.strerror}, b""
        reply = packed(json.dumps(document).encode() + b"\n" + data)
        sys.stdout.buffer.write(b"%d\n" % len(reply) + reply)
        sys.stdout.buffer.flush()


def main(mount_dir: str, *paths: str) -> None:
    run("mount", "-t", "tmpfs", "tmpfs", mount_dir)
    disks = Disks(mount_dir)
    try:
        for disk_index, path in enumerate(paths):
            disks.add(disk_index, os.path.realpath(path))
        disks.add_logical_volumes()
        reply: Dict[str, Any] = {"partitions": disks.partitions}
    except (HelperError, OSError) as error:
        reply = {"error": str(error)}
    finally:
        disks.release()
    os.chroot(mount_dir)
    os.chdir("/")
    print(json.dumps(reply), flush=True)
    if "error" not in reply:
        serve()


if __name__ == "__main__":
    os.environ["LC_ALL"] = "C"
    os.environ["PATH"] = "/usr/sbin:/usr/bin:/sbin:/bin"
    main(*sys.argv[1:])

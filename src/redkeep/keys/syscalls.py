"""A system call filter for database servers that read hostile data. It denies calls that only kernel attacks need.

``program`` returns classic BPF for ``bwrap --seccomp`` and prctl(2); see seccomp(2).
"""

from __future__ import annotations

import errno
import platform
import struct

#: Architecture -> its column in ``_DENIED``, and its AUDIT_ARCH value (linux/audit.h).
_MACHINES = {"x86_64": (1, 0xC000003E), "aarch64": (2, 0xC00000B7)}
#: Name, number on x86_64, number on aarch64 (asm/unistd.h).
_DENIED = """
ptrace 101 117, process_vm_readv 310 270, process_vm_writev 311 271, pidfd_getfd 438 438, kcmp 312 272,
mount 165 40, umount2 166 39, pivot_root 155 41, chroot 161 51, unshare 272 97, setns 308 268, open_tree 428 428,
move_mount 429 429, fsopen 430 430, fsconfig 431 431, fsmount 432 432, fspick 433 433, mount_setattr 442 442,
open_by_handle_at 304 265, add_key 248 217, request_key 249 218, keyctl 250 219, bpf 321 280, userfaultfd 323 282,
perf_event_open 298 241, io_uring_setup 425 425, init_module 175 105, finit_module 313 273, delete_module 176 106,
kexec_load 246 104, kexec_file_load 320 294, reboot 169 142, acct 163 89, syslog 103 116, swapon 167 224,
swapoff 168 225, quotactl 179 60"""
_NAMESPACES = 0x7E020000  # CLONE_NEW*
_UNIX, _INET, _INET6 = 1, 2, 10  # socket families
_TIOCSTI, _TIOCLINUX = 0x5412, 0x541C  # these inject input into the controlling terminal
_LOAD, _EQUAL, _AT_LEAST, _ANY_BIT, _RETURN = 0x20, 0x15, 0x35, 0x45, 0x06  # linux/filter.h


def program() -> bytes:
    """Returns the filter, or no bytes on an unsupported architecture."""
    if platform.machine() not in _MACHINES:
        return b""
    column, machine = _MACHINES[platform.machine()]

    def step(code: int, value: int, yes: int = 0, no: int = 0) -> bytes:
        return struct.pack("=HBBI", code, yes, no, value)

    def when(test: int, value: int, *then: bytes) -> bytes:
        steps = b"".join(then)
        return step(test, value, no=len(steps) // 8) + steps

    def call(numbers: str, *then: bytes) -> bytes:
        return when(_EQUAL, int(numbers.split()[column]), *then)

    def answer(error: int) -> bytes:
        return step(_RETURN, 0x50000 | error)

    allowed, refused = step(_RETURN, 0x7FFF0000), answer(errno.EPERM)
    first, second = step(_LOAD, 16), step(_LOAD, 24)  # load an argument of the call (struct seccomp_data)
    allow_families = [when(_EQUAL, family, allowed) for family in (_UNIX, _INET, _INET6)]
    refuse_injection = [when(_EQUAL, request, refused) for request in (_TIOCSTI, _TIOCLINUX)]
    return b"".join(
        [
            *(step(_LOAD, 4), step(_EQUAL, machine, yes=1), refused, step(_LOAD, 0)),
            when(_AT_LEAST, 1 << 30, refused),  # other numbers for the same calls (x32)
            *(call(numbers, refused) for numbers in _DENIED.split(",")),
            # seccomp cannot inspect the flags of clone3. On ENOSYS the C library falls back to clone.
            call("clone3 435 435", answer(errno.ENOSYS)),
            call("clone 56 220", first, when(_ANY_BIT, _NAMESPACES, refused), allowed),
            call("socket 41 198", first, *allow_families, refused),
            call("ioctl 16 29", second, *refuse_injection, allowed),
            allowed,
        ]
    )

"""A system call filter for servers that load untrusted data. It denies calls that only an attacker would need.

``program`` returns the filter as classic BPF code, for ``bwrap --seccomp`` and prctl(2); see seccomp(2).
"""

from __future__ import annotations

import errno
import platform
import struct

#: Architecture -> its column in ``_DENIED``, and its AUDIT_ARCH value (linux/audit.h).
_ARCHITECTURES = {"x86_64": (1, 0xC000003E), "aarch64": (2, 0xC00000B7)}
#: The denied system calls. Each has its name, its number on x86_64, and its number on aarch64 (asm/unistd.h).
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
_RETURN_ERRNO, _RETURN_ALLOW = 0x50000, 0x7FFF0000  # linux/seccomp.h


def program() -> bytes:
    """Returns the filter, or no bytes on an unsupported architecture."""
    if platform.machine() not in _ARCHITECTURES:
        return b""
    column, architecture = _ARCHITECTURES[platform.machine()]

    def instruction(code: int, value: int, skip_if_true: int = 0, skip_if_false: int = 0) -> bytes:
        return struct.pack("=HBBI", code, skip_if_true, skip_if_false, value)

    def when(test: int, value: int, *then: bytes) -> bytes:
        """Runs the instructions ``then`` only if ``test`` is true for the last loaded number and ``value``."""
        body = b"".join(then)
        return instruction(test, value, skip_if_false=len(body) // 8) + body

    def on_call(call: str, *then: bytes) -> bytes:
        """Runs the instructions ``then`` for one system call. ``call`` has the format of an entry in ``_DENIED``."""
        return when(_EQUAL, int(call.split()[column]), *then)

    allow = instruction(_RETURN, _RETURN_ALLOW)
    deny = instruction(_RETURN, _RETURN_ERRNO | errno.EPERM)
    # The offsets are those of struct seccomp_data.
    load_call_number, load_architecture = instruction(_LOAD, 0), instruction(_LOAD, 4)
    load_argument_1, load_argument_2 = instruction(_LOAD, 16), instruction(_LOAD, 24)
    allow_families = [when(_EQUAL, family, allow) for family in (_UNIX, _INET, _INET6)]
    deny_injection = [when(_EQUAL, request, deny) for request in (_TIOCSTI, _TIOCLINUX)]
    return b"".join(
        [
            load_architecture,
            instruction(_EQUAL, architecture, skip_if_true=1),
            deny,
            load_call_number,
            when(_AT_LEAST, 1 << 30, deny),  # the x32 ABI offers the same calls under these higher numbers
            *(on_call(call, deny) for call in _DENIED.split(",")),
            # seccomp cannot inspect the flags of clone3. On ENOSYS the C library falls back to clone.
            on_call("clone3 435 435", instruction(_RETURN, _RETURN_ERRNO | errno.ENOSYS)),
            on_call("clone 56 220", load_argument_1, when(_ANY_BIT, _NAMESPACES, deny), allow),
            on_call("socket 41 198", load_argument_1, *allow_families, deny),
            on_call("ioctl 16 29", load_argument_2, *deny_injection, allow),
            allow,
        ]
    )

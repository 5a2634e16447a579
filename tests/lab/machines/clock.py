"""Clock skew. All hosts share the kernel's clock, so a preloaded library adds an offset in each program."""

from __future__ import annotations

import hashlib
import shlex
import struct
from pathlib import Path

from tests.lab.images.bases import base_of, layer_of, run_over
from tests.lab.images.cache import built_once
from tests.lab.images.recipe import DISTRIBUTIONS

_SOURCE = Path(__file__).with_name("clock.c")
_LIBRARY, _OFFSET, _PRELOAD = "usr/lib/lab-clock.so", "usr/lib/lab-clock.offset", "etc/ld.so.preload"


def set_clock(root: Path, seconds: float) -> None:
    """Sets the clock offset of the host with this root directory.

    The first call affects only programs that start afterwards. Later calls affect those programs immediately.
    """
    library, offset, preload = (root / name for name in (_LIBRARY, _OFFSET, _PRELOAD))
    if not preload.exists():
        offset.write_bytes(bytes(8))
        library.write_bytes(_build_library().read_bytes())
        library.chmod(0o755)
        preload.write_text(f"/{_LIBRARY}\n")
    with offset.open("r+b", buffering=0) as mapped:  # never truncate the file: programs have it mapped
        mapped.write(struct.pack("q", round(seconds * 1e9)))


def _build_library() -> Path:
    """Builds with the oldest distribution's compiler and libc, so that every distribution can load the result."""
    oldest_distribution = next(iter(DISTRIBUTIONS))
    layer, base = layer_of(oldest_distribution, "builder"), base_of(oldest_distribution)
    digest = hashlib.sha256(_SOURCE.read_bytes() + layer.name.encode()).hexdigest()

    def build(into: Path) -> None:
        compiler = [
            "gcc",
            "-shared",
            "-fPIC",
            "-O2",
            f'-DOFFSET_FILE="/{_OFFSET}"',
            "-x",
            "c",
            "-",
            "-o",
            "/tmp/it",
        ]
        script = f"""
chroot /mnt/root {shlex.join(compiler)} < {shlex.quote(str(_SOURCE))}
cp /mnt/up/tmp/it {shlex.quote(str(into / "clock.so"))}
"""
        run_over([layer, base], script)

    return built_once(f"clock-{digest[:12]}", build) / "clock.so"

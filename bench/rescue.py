"""Compares the speed of ``rescue extract`` with cp from a loop mount, for 1 GB of small files in a disk image.

The goal for reading, hashing and writing is 60 % of the rate of cp, which does not hash. The final verification is
timed separately, and so is inspecting 100,000 files. Needs root for the loop mount.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

GOAL = 0.60
COMMAND = (sys.executable, "-m", "redkeep")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size", type=int, default=1000, help="MB of small files")
    parser.add_argument("--files", type=int, default=100_000, help="number of files to inspect")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument(
        "--where", default="/dev/shm", help="work folder (default: in memory, to exclude disk load)"
    )
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if os.geteuid() != 0:
        print("not root: no loop mount to compare with", file=sys.stderr)
        return 2
    with tempfile.TemporaryDirectory(prefix="redkeep-bench-", dir=options.where) as directory:
        result = compare(Path(directory), options.size, options.rounds) | time_inspect(
            Path(directory), options.files
        )
    if options.json:
        print(json.dumps(result, indent=2))
    else:
        for name, value in result.items():
            print(f"{name:32} {value}")
    print(
        f"goal {GOAL:.0%} of cp: {'reached' if result['share_of_cp'] >= GOAL else 'MISSED'}", file=sys.stderr
    )
    return 0 if result["share_of_cp"] >= GOAL else 3  # make bench tells this from a failure


def compare(folder: Path, size_mb: int, rounds: int) -> dict[str, float]:
    """Returns the medians of alternating rounds. The image is in the page cache for both tools."""
    image, mount = folder / "disk.img", folder / "mount"
    mount.mkdir()
    files = create_image(image, mount, size_mb)
    cp_times, extract_times, total_times = [], [], []
    for _ in range(rounds):
        with mounted(image, mount):
            cp_times.append(time_command("cp", "-r", mount / "data", folder / "copy"))
        shutil.rmtree(folder / "copy")
        began = time.monotonic()
        extract_times.append(time_extract(image, folder / "bundle"))
        total_times.append(time.monotonic() - began)
        shutil.rmtree(folder / "bundle")
    image.unlink()
    cp, extract, total = (sorted(values)[rounds // 2] for values in (cp_times, extract_times, total_times))
    return {
        "files": files,
        "cp_seconds": round(cp, 2),
        "cp_mb_per_second": round(size_mb / cp, 1),
        "extract_seconds": round(extract, 2),
        "extract_mb_per_second": round(size_mb / extract, 1),
        "share_of_cp": round(cp / extract, 2),
        "whole_command_seconds": round(total, 2),
    }


def create_image(image: Path, mount: Path, size_mb: int) -> int:
    """Writes an ext4 image with files of 4 to 40 KB, 500 per directory. Returns the number of files."""
    with image.open("wb") as file:
        file.truncate(size_mb * 1_400_000 + (64 << 20))
    subprocess.run(["mke2fs", "-q", "-F", "-t", "ext4", image], check=True)
    noise, rng = os.urandom(1 << 20), random.Random(7)
    bytes_left, count = size_mb * 1_000_000, 0
    with mounted(image, mount, "rw"):
        while bytes_left > 0:
            length = min(bytes_left, rng.randint(4_000, 40_000))
            directory = mount / f"data/{count // 500}"
            directory.mkdir(parents=True, exist_ok=True)
            begin = rng.randrange(len(noise) - length)
            (directory / f"picture-{count}.jpg").write_bytes(noise[begin : begin + length])
            bytes_left, count = bytes_left - length, count + 1
    return count


def time_extract(image: Path, bundle: Path) -> float:
    """Returns the seconds until everything is written, excluding Python's startup and the verification."""
    command = [*COMMAND, "rescue", "extract", str(image), str(bundle), "--mount", "--only", "/data", "--json"]
    result = subprocess.run(command, capture_output=True, text=True, check=True)
    document = json.loads(result.stdout)
    assert document["complete"]
    return float(document["seconds"] - document["verify_seconds"])


def time_inspect(folder: Path, files: int) -> dict[str, float]:
    top = folder / "many"
    for i in range(files):
        if i % 500 == 0:
            (top / f"srv/{i // 500}").mkdir(parents=True)
        (top / f"srv/{i // 500}/{i}").touch()
    began = time.monotonic()
    subprocess.run([*COMMAND, "rescue", "inspect", top, "--json"], check=True, capture_output=True)
    return {"inspect_files": files, "inspect_seconds": round(time.monotonic() - began, 2)}


@contextmanager
def mounted(image: Path, folder: Path, mount_options: str = "ro,noload") -> Iterator[None]:
    subprocess.run(["mount", "-o", f"loop,{mount_options}", image, folder], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", folder], check=True)


def time_command(*command: str | Path) -> float:
    began = time.monotonic()
    subprocess.run(command, check=True)
    return time.monotonic() - began


if __name__ == "__main__":
    sys.exit(main())

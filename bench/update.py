"""Measures the longest pause of writes during `redkeep update`, and during switchovers of the same deployment.

    python -m bench.update [--mode sentinel]

Three lab hosts (tests/lab) run a flawed package with TLS, and their repository gets a fixed one. redis-py writes to each
shard every 2 ms. A new client then reads every acknowledged write.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from pathlib import Path

from tests.lab import Lab
from tests.lab.images.repackaged import FIXED, offer_flawed, outdated_processes, publish
from tests.lab.site import Site, eventually
from tests.live.writer import Writer

from redkeep.model.slots import hash_tag

HOSTS = ["a11", "a12", "a13"]


def measure(site: Site, *commands: list[str]) -> str:
    tags = [hash_tag(slot) for slot in (0, 8000, 16000)]
    with site.lab.inside("cli"):
        with Writer(lambda: eventually(site.client), tags) as writer:
            began = time.monotonic()
            for words in commands:
                site.run(*words, "--yes").ok()
            seconds = time.monotonic() - began
            writer.wait_for_writes()
        lost = len(writer.lost())
    return (
        f"{seconds:.0f} s, longest pause {writer.longest_gap():.2f} s, {lost} of {writer.count()} writes lost"
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mode", choices=["sentinel", "cluster"], action="append")
    for mode in parser.parse_args().mode or ["sentinel", "cluster"]:
        with tempfile.TemporaryDirectory() as folder, Lab(HOSTS) as lab:
            site = Site.at(lab, Path(folder))
            offer_flawed(lab, HOSTS)
            site.write(
                f"mode: {mode}\ntls: true\nclients: public\naccept_risk: true\nengine: {{source: package}}"
            )
            site.apply()
            site.access()
            publish(lab, HOSTS, FIXED)
            print(f"{mode:9} update      {measure(site, ['update'])}", flush=True)
            assert not any(outdated_processes(lab, host) for host in HOSTS)
            replicas = {n["primary"]: n["name"] for n in site.status()["nodes"] if n["role"] == "replica"}
            switchovers = (["switchover", "--to", name] for name in replicas.values())
            print(f"{mode:9} switchover  {measure(site, *switchovers)}", flush=True)


if __name__ == "__main__":
    main()

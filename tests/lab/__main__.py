"""``python -m tests.lab prepare`` builds the images. ``python -m tests.lab [--poor] a11 a12=trixie`` starts a lab."""

from __future__ import annotations

import os
import sys

from tests.lab.images.bases import prepare
from tests.lab.images.recipe import DEFAULT_DISTRIBUTION, DISTRIBUTIONS

from . import Lab


def main(arguments: list[str]) -> None:
    if arguments == ["prepare"]:
        prepare(DISTRIBUTIONS)
        return
    poor, arguments = "--poor" in arguments, [word for word in arguments if word != "--poor"]
    if not arguments:
        sys.exit(__doc__)
    hosts = {word.partition("=")[0]: word.partition("=")[2] or DEFAULT_DISTRIBUTION for word in arguments}
    with Lab(hosts, poor=poor) as lab:
        for host in lab.hosts.values():
            print(f"{host.name}  {host.distribution:9} private {host.private:12} public {host.public}")
        print(
            f"This shell is on the lab's internet: ssh -F {lab.ssh.config} {arguments[0].partition('=')[0]}"
        )
        lab.run([os.environ.get("SHELL", "bash")], timeout=None, capture_output=False)


if __name__ == "__main__":
    main(sys.argv[1:])

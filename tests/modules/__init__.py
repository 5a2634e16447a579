"""Modules for tests: Debian's RediSearch, and ``notes.c``, which stands in for the makers' other modules."""

import subprocess
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

FOLDER = "/usr/lib/redis/modules"
JSON, BLOOM, SEARCH = (f"{FOLDER}/{name}.so" for name in ("rejson", "redisbloom", "redisearch"))


@cache
def built(name="note", version=1, engine="Redis"):
    """Returns the file of a module with commands such as NOTE.SET. With ``engine="Valkey"``, only Valkey loads it."""
    texts = {"NAME": name, "PREFIX": name.upper(), "TYPE": f"{name:-<9}"}
    options = [f'-D{key}="{text}"' for key, text in texts.items()]
    options += [f"-DVERSION={version}", f"-DON_LOAD={engine}Module_OnLoad"]
    with TemporaryDirectory() as folder:
        file, source = Path(folder, "module.so"), Path(__file__).with_name("notes.c")
        subprocess.run(["gcc", "-shared", "-fPIC", *options, source, "-o", file], check=True)
        return file.read_bytes()


def install(lab, path, content=None, hosts=()):
    """Puts a file on these hosts, or on all, as a package does. The default is RediSearch for its path, else ``built()``."""
    content = content or (Path(SEARCH).read_bytes() if path == SEARCH else built())
    for host in hosts or lab.hosts:
        (lab.root_of(host) / "opt/module.new").write_bytes(content)
        lab.exec(
            host,
            f"install -D -m 755 /opt/module.new {path}.new && mv {path}.new {path} && rm /opt/module.new",
        )

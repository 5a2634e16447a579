"""The files of a container image like the official ones of Redis and Valkey, made without a registry."""

import io
import re
import shutil
import subprocess
import tarfile
from functools import cache
from pathlib import Path

#: The official images are built with protected mode off.
_ENTRYPOINT = """#!/bin/sh
case $1 in -* | *.conf) set -- {name} "$@" ;; esac
exec "$@"
"""
_SERVER = """#!/bin/bash
file=()
case ${{1--}} in -*) ;; *) file=("$1") && shift ;; esac
export LD_LIBRARY_PATH=/opt/lib
exec -a {name} /opt/bin/{name} "${{file[@]}}" --protected-mode no "$@"
"""


def _libraries(program):
    output = subprocess.run(["ldd", program], capture_output=True, text=True, check=True).stdout
    return re.findall(r"(/\S+) \(0x", output)


@cache
def server_image(program):
    """Returns a tar archive with the server, its client if there is one, and a shell."""
    name, flavor = Path(program).name, Path(program).name.partition("-")[0]
    tools = [shutil.which(tool) for tool in ("bash", "cat", "sleep", "grep", "env")]
    servers = [path for path in (Path(program), Path(program).with_name(f"{flavor}-cli")) if path.exists()]
    files = {f"bin/{Path(tool).name}": tool for tool in tools} | {"bin/sh": tools[0]}
    files |= {f"opt/bin/{path.name}": path for path in servers}
    for library in (each for path in (*tools, *servers) for each in _libraries(path)):
        is_of_system = library.startswith(("/lib", "/usr/lib"))
        files[library.lstrip("/") if is_of_system else f"opt/lib/{Path(library).name}"] = library
    contents = {path: Path(source).read_bytes() for path, source in files.items()}
    contents["bin/entrypoint"] = _ENTRYPOINT.format(name=name).encode()
    for other in {"redis", flavor}:
        contents[f"bin/{other}-server"] = _SERVER.format(name=name).encode()
        contents[f"bin/{other}-cli"] = (
            f'#!/bin/sh\nLD_LIBRARY_PATH=/opt/lib exec /opt/bin/{flavor}-cli "$@"\n'.encode()
        )
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for folder in sorted({parent for path in contents for parent in Path(path).parents}):
            entry = tarfile.TarInfo(str(folder))
            entry.type, entry.mode = tarfile.DIRTYPE, 0o755
            tar.addfile(entry)
        for path, content in contents.items():
            entry = tarfile.TarInfo(path)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
    return archive.getvalue()

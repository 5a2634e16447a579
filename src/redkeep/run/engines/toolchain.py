"""Checks that a host has a compiler, make and headers, and installs missing ones after confirmation."""

from __future__ import annotations

import re

from redkeep.errors import EngineError
from redkeep.hosts.base import Host
from redkeep.model.topology import HostFacts
from redkeep.model.values import Value
from redkeep.run.engines.archive import Sources
from redkeep.run.engines.common import Ask, Notify
from redkeep.run.engines.package import install_packages, manager, where

#: Valkey and Redis 6.0 and later need C11 with <stdatomic.h> (Redis's src/Makefile tests the same include).
_OLDEST_GCC = (4, 9)

_SCRIPT = """\
export LC_ALL=C
cc=
for c in cc gcc clang; do if command -v $c >/dev/null; then cc=$c; break; fi; done
command -v make >/dev/null && make=yes || make=
cxx=
for c in c++ g++ clang++; do if command -v $c >/dev/null; then cxx=$c; break; fi; done
echo "cc=$cc"; echo "make=$make"; echo "c++=$cxx"
[ -n "$cc" ] || exit 0
echo "version=$($cc --version 2>&1 | head -n 1)"
t=$(mktemp -d)
trap 'rm -rf "$t"' EXIT
printf '#include <stdatomic.h>\\n#include <stdio.h>\\n_Atomic int x;\\nint main(void){return atomic_load(&x);}\\n' >"$t/a.c"
$cc -std=c11 -o "$t/a" "$t/a.c" >"$t/out" 2>&1 && echo c11=yes
grep -m 1 error "$t/out" | sed 's/^/error=/'
printf '#include <openssl/ssl.h>\\n' | $cc -E - >/dev/null 2>&1 && echo openssl=yes
exit 0
"""


class Toolchain(Value):
    """The compiler's name, and whether OpenSSL's headers are installed."""

    cc: str
    tls: bool


async def prepare(host: Host, facts: HostFacts, sources: Sources, note: Notify, ask: Ask | None) -> Toolchain:
    """Installs missing tools if ``ask`` confirms. Raises ``EngineError`` if a required tool is still missing."""
    needed = ["cc", "make", *(["c++"] if sources.cplusplus else [])]
    detected, missing = await _detect(host, facts, sources, needed)
    tool = manager(facts)
    packages = tool.tools([*missing, "openssl"]) if tool else ()
    command = tool.command(packages) if tool else "the distribution's package manager"
    if tool and ask and facts.root and (missing or not detected.get("openssl")):
        what = ", ".join([*missing, "openssl"])
        if await ask(f"{host.name} lacks {what} to build {sources.engine}: {command}?"):
            note(f"installing {' '.join(packages)}")
            await install_packages(host, facts, tool, packages)
            detected, missing = await _detect(host, facts, sources, needed)
    if missing:
        names = {"cc": "a C compiler", "c++": "a C++ compiler"}
        what = " and ".join(names.get(name, name) for name in missing)
        if detected.get("cc") and "cc" in missing:
            what = (
                f"a working C compiler ({detected['cc']}: {detected.get('error', 'it cannot compile C11')})"
            )
        raise EngineError(
            f"{sources.engine} cannot be built there: {what} is missing",
            where=where(host, facts),
            next=f"install it: {command}; or use source: package or bundled, which need no compiler",
        )
    if not detected.get("openssl"):
        note(f"{host.name} has no OpenSSL headers: {sources.engine} is built without TLS")
    return Toolchain(detected["cc"], tls=bool(detected.get("openssl")))


async def _detect(
    host: Host, facts: HostFacts, sources: Sources, needed: list[str]
) -> tuple[dict[str, str], list[str]]:
    """Returns the detected tools and the missing ones. Raises ``EngineError`` if the compiler is too old."""
    result = await host.run(_SCRIPT, check=False)
    detected = dict(line.split("=", 1) for line in result.stdout.splitlines() if "=" in line)
    version = re.search(
        r"\b(?:gcc|cc)\b.*?(\d+)\.(\d+)(?:\.\d+)?", detected.get("version", ""), re.IGNORECASE
    )
    if version and (int(version[1]), int(version[2])) < _OLDEST_GCC:
        raise EngineError(
            f"the compiler is too old for {sources.engine}: {detected['version']}; it needs C11 atomics, gcc 4.9 or later",
            where=where(host, facts),
            next="install gcc 5 or later as cc; or use source: package or bundled, which need no compiler",
        )
    # without c11: a compiler without the C library's headers
    return detected, [
        name for name in needed if not detected.get(name) or (name == "cc" and not detected.get("c11"))
    ]

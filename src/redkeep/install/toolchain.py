"""Checks that a host has a compiler, make and headers, and installs missing ones after confirmation."""

from __future__ import annotations

import re

from redkeep.errors import EngineError
from redkeep.hostscripts import invocation
from redkeep.install.archive import SourceArchive
from redkeep.install.installation import Installation
from redkeep.install.package import install_build_tools, package_manager
from redkeep.model.values import Value

#: Valkey and Redis 6.0 and later need C11 with <stdatomic.h> (Redis's src/Makefile tests the same include).
_OLDEST_GCC = (4, 9)


class Toolchain(Value):
    """The compiler's name, and whether OpenSSL's headers are installed."""

    cc: str
    tls: bool


async def prepare_toolchain(installation: Installation, archive: SourceArchive) -> Toolchain:
    """Installs missing tools if the operator approves. Raises ``EngineError`` if a required tool is still missing."""
    detected, missing = await _detect(installation, archive)
    host, manager = installation.host.name, package_manager(installation.facts)
    packages = manager.packages_for_tools([*missing, "openssl"]) if manager else ()
    command = manager.install_command(packages) if manager else "the distribution's package manager"
    if manager and installation.ask and installation.facts.root and (missing or not detected.get("openssl")):
        what = ", ".join([*missing, "openssl"])
        if await installation.ask(f"{host} needs {what} to build {archive.engine}. Run {command}?"):
            installation.note(f"installing {' '.join(packages)}")
            await install_build_tools(installation, manager, packages)
            detected, missing = await _detect(installation, archive)
    if missing:
        names = {"cc": "a C compiler", "c++": "a C++ compiler", "tclsh": "tclsh (for `run_tests`)"}
        what = " and ".join(names.get(name, name) for name in missing)
        if detected.get("cc") and "cc" in missing:
            reason = detected.get("error", "it cannot compile C11")
            what = f"a working C compiler ({detected['cc']}: {reason})"
        raise EngineError(
            f"{archive.engine} cannot be built on this host: {what} is missing",
            where=installation.where,
            next=f"install it: {command}; or use `source: package` or `source: bundled`, which need no compiler",
        )
    if not detected.get("openssl"):
        installation.note(f"{host} has no OpenSSL headers: {archive.engine} is built without TLS")
    return Toolchain(detected["cc"], tls=bool(detected.get("openssl")))


async def _detect(installation: Installation, archive: SourceArchive) -> tuple[dict[str, str], list[str]]:
    """Returns the output of ``toolchain.sh`` as a dictionary, and the names of the missing tools.

    Raises ``EngineError`` if the compiler is too old.
    """
    result = await installation.host.run(invocation("install/toolchain"), check=False)
    detected = dict(line.split("=", 1) for line in result.stdout.splitlines() if "=" in line)
    version = re.search(r"(?i)\b(?:gcc|cc)\b.*?(\d+)\.(\d+)", detected.get("version", ""))
    if version and (int(version[1]), int(version[2])) < _OLDEST_GCC:
        raise EngineError(
            f"the compiler is too old for {archive.engine}: {detected['version']}; it needs C11 atomics, gcc 4.9 or later",
            where=installation.where,
            next="install gcc 5 or later as cc; or use `source: package` or `source: bundled`, which need no compiler",
        )
    # a compiler without the C library's headers also fails the C11 test
    missing = [] if detected.get("c11") else ["cc"]
    others = ["make", "c++"] if archive.needs_cplusplus else ["make"]
    others += ["tclsh"] if installation.request.run_tests else []
    return detected, missing + [name for name in others if not detected.get(name)]

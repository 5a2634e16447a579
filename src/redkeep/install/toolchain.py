"""Checks that a host has a compiler, make and headers, and installs missing ones after confirmation."""

from __future__ import annotations

import re

from redkeep.errors import EngineError
from redkeep.hostscripts import invocation
from redkeep.install.installation import Installation
from redkeep.install.package import available_versions, install_packages, package_manager
from redkeep.messages import joined, tr
from redkeep.model.engine.versions import Engine
from redkeep.model.values import Value

#: Valkey and Redis 6.0 and later need C11 with <stdatomic.h> (Redis's src/Makefile tests the same include).
_OLDEST_GCC = (4, 9)
_WITHOUT_COMPILER = tr("use `source: package` or `source: bundled`, which need no compiler")


class Toolchain(Value):
    """The compiler's name, and whether OpenSSL's headers are installed."""

    cc: str
    tls: bool


async def prepare_toolchain(installation: Installation, engine: Engine, *, cplusplus: bool) -> Toolchain:
    """Installs missing tools if the operator approves. Raises ``EngineError`` if a required tool is still missing."""
    detected, missing = await _detect(installation, engine, cplusplus=cplusplus)
    host, manager = installation.host.name, package_manager(installation.facts)
    if manager and installation.ask and installation.facts.root and (missing or not detected.get("openssl")):
        names = list(dict.fromkeys([*missing, "openssl"]))
        packages = manager.packages_for_tools(names)
        command = manager.install_command(packages)
        if await installation.ask(
            tr(
                "{host} needs {names} to build {engine}. Run {command}?",
                host=host,
                names=", ".join(names),
                engine=engine,
                command=command,
            )
        ):
            installation.note(tr("installing {packages}", packages=" ".join(packages)))
            await install_packages(installation, manager, packages)
            detected, missing = await _detect(installation, engine, cplusplus=cplusplus)
    if missing:
        raise _missing_error(installation, engine, detected, missing)
    if not detected.get("openssl"):
        installation.note(
            tr("{host} has no OpenSSL headers: {engine} is built without TLS", host=host, engine=engine)
        )
    return Toolchain(detected["cc"], tls=bool(detected.get("openssl")))


async def packages_to_install(installation: Installation, engine: Engine) -> tuple[str, ...]:
    """Returns the packages that ``prepare_toolchain`` would install. Raises its errors, but changes nothing."""
    detected, missing = await _detect(installation, engine, cplusplus=False)
    manager = package_manager(installation.facts)
    if not missing:
        return ()
    if manager is None or not installation.facts.root:
        raise _missing_error(installation, engine, detected, missing)
    package = manager.packages_for_tools(missing[:1])[-1]
    for refresh in (False, True):
        versions, error = await available_versions(
            installation, manager, package, refresh=refresh, read_only=True
        )
        if versions:
            if package == "gcc":
                _require_c11(installation, engine, f"gcc {versions[0].rpartition(':')[2]}")
            return manager.packages_for_tools([*missing, "openssl"])
    raise EngineError(
        tr(
            "{engine} needs {package} for its build, which could not be installed: {reason}",
            engine=engine,
            package=package,
            reason=error or tr("there is no such package"),
        ),
        where=installation.where,
        next=tr("repair the host's repositories; or {alternative}", alternative=_WITHOUT_COMPILER),
    )


def _missing_error(
    installation: Installation, engine: Engine, detected: dict[str, str], missing: list[str]
) -> EngineError:
    names = {
        "cc": tr("a C compiler"),
        "c++": tr("a C++ compiler"),
        "tclsh": tr("tclsh (for `run_tests`)"),
        "openssl": tr("OpenSSL's development package"),
    }
    what = joined(tr(" and "), (names.get(name, name) for name in missing))
    if detected.get("cc") and "cc" in missing:
        what = tr(
            "a working C compiler ({compiler}: {reason})",
            compiler=detected["cc"],
            reason=detected.get("error", tr("it cannot compile C11")),
        )
    manager = package_manager(installation.facts)
    command = tr("the distribution's package manager")
    if manager:
        command = manager.install_command(manager.packages_for_tools([*missing, "openssl"]))
    return EngineError(
        tr("{engine} cannot be built on this host: {what} is missing", engine=engine, what=what),
        where=installation.where,
        next=tr("install it: {command}; or {alternative}", command=command, alternative=_WITHOUT_COMPILER),
    )


def _require_c11(installation: Installation, engine: Engine, compiler: str) -> None:
    version = re.search(r"(?i)\b(?:gcc|cc)\b.*?(\d+)\.(\d+)", compiler)
    if version and (int(version[1]), int(version[2])) < _OLDEST_GCC:
        raise EngineError(
            tr(
                "the compiler is too old for {engine}: {compiler}; it needs C11 atomics, gcc 4.9 or later",
                engine=engine,
                compiler=compiler,
            ),
            where=installation.where,
            next=tr("install gcc 5 or later as cc; or {alternative}", alternative=_WITHOUT_COMPILER),
        )


async def _detect(
    installation: Installation, engine: Engine, *, cplusplus: bool
) -> tuple[dict[str, str], list[str]]:
    """Returns the output of ``toolchain.sh`` as a dictionary, and the names of the missing tools.

    Raises ``EngineError`` if the compiler is too old.
    """
    result = await installation.host.run(invocation("install/toolchain"), check=False)
    detected = dict(line.split("=", 1) for line in result.stdout.splitlines() if "=" in line)
    _require_c11(installation, engine, detected.get("version", ""))
    # a compiler without the C library's headers also fails the C11 test
    missing = [] if detected.get("c11") else ["cc"]
    others = ["make", "c++"] if cplusplus else ["make"]
    others += ["tclsh"] if installation.request.run_tests else []
    # The plan has promised TLS for an official archive, so its build must not go without.
    others += ["openssl"] if installation.request.is_official else []
    return detected, missing + [name for name in others if not detected.get(name)]

"""Scripts that find and install a server package on Debian, Ubuntu and their derivatives."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence

from redkeep.hosts.shell import fill_script
from redkeep.install.installation import ABSENT

#: A folder that exists only during an installation. It holds the original policy-rc.d and the units to disable afterwards.
_STATE_DIR = "/var/lib/redkeep-apt"
_POLICY = "/usr/sbin/policy-rc.d"

#: After an interrupted installation, this script reports "not installed". Redkeep then resumes the installation.
EXIT_IF_INTERRUPTED = f"[ ! -e {_STATE_DIR} ] || exit {ABSENT}\n"

_PREAMBLE = """\
set -eu
export LC_ALL=C DEBIAN_FRONTEND=noninteractive
trap 'exit 130' HUP INT TERM
"""

#: Updates the package lists, with retries. apt waits for dpkg's lock by itself, but not for the lock of the package
#: lists, which unattended-upgrades can hold for a long time.
_REFRESH = """\
log=$(mktemp)
tries=0
until apt-get update -q >"$log" 2>&1; do
  tries=$((tries + 1))
  grep -q 'Could not get lock' "$log" && [ $tries -lt 60 ] || { grep '^[EW]:' "$log" >&2 || true; break; }
  sleep 2
done
rm -f "$log"
"""

#: Installs the packages. A temporary policy-rc.d keeps them from starting their service, and does not affect other
#: services. New units are then disabled, and stay disabled after upgrades. If systemd is not running,
#: deb-systemd-helper disables them. Output goes to a file, so that a lost SSH session does not break a running dpkg.
_INSTALL = """\
new_policy() {
  cat >POLICY.new <<'END'
#!/bin/sh
# Redkeep installs a server package: the package must not start its service. This file is temporary.
case $1 in redis-server*|redis-sentinel*|valkey-server*|valkey-sentinel*) exit 101 ;; esac
[ ! -x STATE/original ] || exec STATE/original "$@"
exit 0
END
  chmod 755 POLICY.new
  mv -f POLICY.new POLICY
}
finish() {
  status=$?
  [ -d /run/systemd/system ] || export SYSTEMD_OFFLINE=1
  while read -r unit; do
    systemctl disable "$unit" >/dev/null 2>&1 || deb-systemd-helper disable "$unit" >/dev/null 2>&1 || true
    [ ! -e "/etc/init.d/${unit%.service}" ] || update-rc.d "${unit%.service}" disable >/dev/null 2>&1 || true
  done <STATE/units
  if [ -e STATE/original ]; then cp -p STATE/original POLICY.new && mv -f POLICY.new POLICY; else rm -f POLICY; fi
  rm -rf STATE
  [ $status = 0 ] || tail -n 40 "$log"
  rm -f "$log"
}
log=$(mktemp)
if [ ! -e STATE ]; then
  rm -rf STATE.new
  mkdir -m 755 STATE.new
  [ ! -e POLICY ] || cp -p POLICY STATE.new/original
  for unit in UNITS; do [ -e "/lib/systemd/system/$unit" ] || echo "$unit"; done >STATE.new/units
  mv -T STATE.new STATE
fi
trap finish EXIT
new_policy
[ -z "$(ls /var/lib/dpkg/updates)" ] || dpkg --configure -a >>"$log" 2>&1
install() {
  apt-get install -y -q --no-install-recommends -o DPkg::Lock::Timeout=600 -o Dpkg::Use-Pty=0 \\
    -o Dpkg::Options::=--force-confold PACKAGES >>"$log" 2>&1 </dev/null
}
# Outdated package lists might refer to files that the mirror has deleted. If so, update the lists and try again.
install || { grep -q 'Failed to fetch' "$log" && (REFRESH) >>"$log" 2>&1 && install; }
"""


class Apt:
    def packages(self, flavor: str) -> tuple[str, ...]:
        return f"{flavor}-server", f"{flavor}-tools"

    def units(self, flavor: str) -> tuple[str, ...]:
        return f"{flavor}-server.service", f"{flavor}-sentinel.service"

    def versions_script(self, package: str, *, refresh: bool) -> str:
        """Returns a script that lists the available versions. ``refresh`` updates the package lists first."""
        name = shlex.quote(package)
        return f"{_PREAMBLE}{_REFRESH if refresh else ''}apt-cache policy {name}; apt-cache madison {name}"

    def parse_versions(self, output: str) -> tuple[str, ...]:
        """Returns the available versions. The first is the one that apt would install by default."""
        candidate = re.findall(r"^ *Candidate: (\d\S*)", output, re.MULTILINE)
        others = re.findall(r"^ *\S+ \| (\d\S*) \|", output, re.MULTILINE)
        return tuple(dict.fromkeys(candidate + others))

    def install_script(self, packages: Sequence[str], version: str | None, units: Sequence[str]) -> str:
        """Returns the installation script. If the script fails, it prints the end of its log."""
        wanted = [f"{package}={version}" if version else package for package in packages]
        return _PREAMBLE + fill_script(
            _INSTALL,
            PACKAGES=shlex.join(wanted),
            UNITS=shlex.join(units),
            STATE=_STATE_DIR,
            POLICY=_POLICY,
            REFRESH=_REFRESH,
        )

    def packages_for_tools(self, names: Sequence[str]) -> tuple[str, ...]:
        """Returns the packages with these build tools, and the packages that every build needs."""
        known = {"cc": "gcc", "c++": "g++", "make": "make", "openssl": "libssl-dev", "tclsh": "tcl"}
        return tuple(dict.fromkeys(["libc6-dev", "pkg-config", *(known[name] for name in names)]))

    def install_command(self, packages: Sequence[str]) -> str:
        """Returns the installation command to show to the user."""
        return f"apt-get install -y {' '.join(packages)}"

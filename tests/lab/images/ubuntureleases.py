"""What the lab's Ubuntu hosts take from the real releases: identity, updater, and the packages of the servers.

The versions are those of packages.ubuntu.com in January 2027. ubuntuarchive.py builds the packages.
"""

from __future__ import annotations

from dataclasses import dataclass

MAINTAINER = "Ubuntu Developers <ubuntu-devel-discuss@lists.ubuntu.com>"
COMPONENTS = ("main", "restricted", "universe", "multiverse")
#: What each pocket adds to the codename.
RELEASE, UPDATES, SECURITY = POCKETS = ("", "-updates", "-security")
#: distro-info-data has the real /usr/share/distro-info/ubuntu.csv.
PACKAGES = ("unattended-upgrades", "needrestart", "distro-info-data", "lsb-release")


@dataclass(frozen=True, slots=True)
class Server:
    """Ubuntu's packages of Redis or Valkey."""

    component: str
    #: pocket -> version, the newest last
    versions: dict[str, str]
    #: the lab's distribution whose packages are repackaged
    made_from: str


@dataclass(frozen=True, slots=True)
class Release:
    #: with the point release, such as 24.04.3
    version: str
    name: str
    #: by flavor
    servers: dict[str, Server]

    @property
    def number(self) -> str:
        return self.version[:5]

    @property
    def codename(self) -> str:
        return self.name.split()[0].lower()


RELEASES = {
    "ubuntu22": Release(
        "22.04.5",
        "Jammy Jellyfish",
        {
            "redis": Server(
                "universe", {RELEASE: "5:6.0.16-1ubuntu1", SECURITY: "5:6.0.16-1ubuntu1.2"}, "bullseye"
            )
        },
    ),
    "ubuntu24": Release(
        "24.04.3",
        "Noble Numbat",
        {
            "redis": Server(
                "universe", {RELEASE: "5:7.0.15-1build2", UPDATES: "5:7.0.15-1ubuntu0.24.04.4"}, "bookworm"
            ),
            "valkey": Server(
                "universe",
                {SECURITY: "7.2.12+dfsg1-0ubuntu0.1", UPDATES: "7.2.13+dfsg1-0ubuntu0.1"},
                "trixie",
            ),
        },
    ),
    "ubuntu26": Release(
        "26.04.1",
        "Resolute Raccoon",
        {
            "redis": Server("universe", {RELEASE: "5:8.0.5-1", UPDATES: "5:8.0.5-1ubuntu0.1"}, "forky"),
            "valkey": Server("main", {RELEASE: "9.0.3-0ubuntu2", UPDATES: "9.0.4-0ubuntu0.2"}, "forky"),
        },
    ),
}

_UPDATER = """
cat >/etc/apt/apt.conf.d/20auto-upgrades <<'END'
APT::Periodic::Update-Package-Lists "1";
APT::Periodic::Unattended-Upgrade "1";
END
cat >/etc/apt/apt.conf.d/50unattended-upgrades <<'END'
Unattended-Upgrade::Allowed-Origins {
	"${distro_id}:${distro_codename}";
	"${distro_id}:${distro_codename}-security";
	"${distro_id}ESMApps:${distro_codename}-apps-security";
	"${distro_id}ESM:${distro_codename}-infra-security";
};
Unattended-Upgrade::Package-Blacklist {
};
END
"""

#: Ubuntu patches needrestart to restart services after apt. Debian's needs this setting, which conf.d can override.
_RESTART_SERVICES = """
sed -i 's/^#\\($nrconf{restart} = \\).*/\\1"a";/' /etc/needrestart/needrestart.conf
grep -q '^$nrconf{restart}' /etc/needrestart/needrestart.conf
"""


def system_script(release: Release, url: str) -> str:
    """Returns the script that makes a Debian with ``PACKAGES`` look like this release. ``url`` is its archive."""
    codename, components, is_jammy = release.codename, " ".join(COMPONENTS), release.codename == "jammy"
    script = f"""
cat >/usr/lib/os-release <<END
PRETTY_NAME="Ubuntu {release.version} LTS"
NAME="Ubuntu"
VERSION_ID="{release.number}"
VERSION="{release.version} LTS ({release.name})"
VERSION_CODENAME={codename}
ID=ubuntu
ID_LIKE=debian
HOME_URL="https://www.ubuntu.com/"
SUPPORT_URL="https://help.ubuntu.com/"
BUG_REPORT_URL="https://bugs.launchpad.net/ubuntu/"
PRIVACY_POLICY_URL="https://www.ubuntu.com/legal/terms-and-policies/privacy-policy"
UBUNTU_CODENAME={codename}
END
cat >/etc/lsb-release <<END
DISTRIB_ID=Ubuntu
DISTRIB_RELEASE={release.number}
DISTRIB_CODENAME={codename}
DISTRIB_DESCRIPTION="Ubuntu {release.version} LTS"
END
{_UPDATER}"""
    if is_jammy:
        lines = "".join(f"deb [trusted=yes] {url} {codename}{pocket} {components}\n" for pocket in POCKETS)
        return f"{script}cat >/etc/apt/sources.list <<END\n{lines}END\n"
    entries = "\n".join(
        f"Types: deb\nURIs: {url}\nSuites: {suites}\nComponents: {components}\nTrusted: yes\n"
        for suites in (f"{codename} {codename}{UPDATES}", f"{codename}{SECURITY}")
    )
    return f"""{script}{_RESTART_SERVICES}
echo LOGO=ubuntu-logo >>/usr/lib/os-release
echo '# The sources are in /etc/apt/sources.list.d/ubuntu.sources.' >/etc/apt/sources.list
cat >/etc/apt/sources.list.d/ubuntu.sources <<END
{entries}END
"""

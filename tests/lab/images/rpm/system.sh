# Makes Debian 12 look like Rocky Linux 8 to a program that installs packages: dnf and rpm instead of apt and dpkg.
# The kernel, systemd and the C library stay Debian's, and there is no SELinux. URL is the repository.
rm -f /usr/bin/apt /usr/bin/apt-* /usr/bin/dpkg /usr/bin/dpkg-query /etc/debian_version /etc/os-release
ln -sf bash /usr/bin/sh
ln -sf dnf /usr/bin/yum
cat >/usr/lib/os-release <<END
NAME="Rocky Linux"
VERSION="8.10 (Green Obsidian)"
ID="rocky"
ID_LIKE="rhel centos fedora"
VERSION_ID="8.10"
PLATFORM_ID="platform:el8"
PRETTY_NAME="Rocky Linux 8.10 (Green Obsidian)"
END
ln -s ../usr/lib/os-release /etc/os-release
echo 'Rocky Linux release 8.10 (Green Obsidian)' >/etc/redhat-release
echo 'disable *' >/usr/lib/systemd/system-preset/99-default-disable.preset
# The first boot applies the presets.
printf 'enable ssh.service\n' >/usr/lib/systemd/system-preset/80-lab.preset

mkdir -p /etc/rpm /etc/yum.repos.d /etc/dnf
echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
printf '[main]\ngpgcheck=1\nbest=True\nskip_if_unavailable=False\n' >/etc/dnf/dnf.conf
printf '[appstream]\nname=AppStream\nbaseurl=%s\ngpgcheck=0\n' "$URL" >/etc/yum.repos.d/appstream.repo

# rpm does not see Debian's packages, so one package declares what the base image has.
cat >/tmp/release.spec <<END
Name: rocky-release
Version: 8.10
Release: 1.el8
Summary: The base system
License: MIT
Vendor: Rocky
BuildArch: noarch
Provides: /bin/sh curl shadow-utils system-release system-release(releasever) = 8
%description
The base system.
%files
END
rpmbuild --quiet -bb --define '_topdir /tmp/rpm' /tmp/release.spec
rpm -i /tmp/rpm/RPMS/noarch/*.rpm
rm -rf /tmp/rpm /tmp/release.spec

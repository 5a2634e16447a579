# Has the name, the release, the main paths and the units of Valkey's own package, and like that one no Vendor.
# makerspackages.py defines "server", and puts the programs into /build/bin.
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w1.gzdio

Name: valkey
Version: %{server}
Release: 1.1.el8
Summary: Persistent key-value database
License: BSD-3-Clause
URL: https://valkey.io
AutoReqProv: no
Requires: logrotate
Requires(pre): shadow-utils

%description
A key-value database.

%install
cd %{buildroot}
mkdir -p usr/bin usr/lib/systemd/system etc/valkey etc/sysctl.d var/lib/valkey/default var/log/valkey/default
cp -a /build/bin/. usr/bin
for name in sentinel check-aof check-rdb; do ln -s valkey-server usr/bin/valkey-$name; done
printf 'bind 127.0.0.1\nport 6379\ndir /var/lib/valkey/default\n' >etc/valkey/default.conf
printf 'port 26379\ndir /tmp\n' >etc/valkey/sentinel-default.conf
printf 'net.core.somaxconn=512\nvm.overcommit_memory=1\n' >etc/sysctl.d/00-valkey.conf
units() {
    printf '[Unit]\nDescription=All instances of %%s\n' "$1" >"usr/lib/systemd/system/$1.target"
    printf '[Unit]\nPartOf=%%s.target\n[Service]\nExecStart=%%s\nUser=valkey\n[Install]\nWantedBy=multi-user.target\n' \
        "$@" >"usr/lib/systemd/system/$1@.service"
}
units valkey '/usr/bin/valkey-server /etc/valkey/%%i.conf'
units valkey-sentinel '/usr/bin/valkey-sentinel /etc/valkey/sentinel-%%i.conf'

%pre
getent passwd valkey >/dev/null || useradd -r -U -d /var/lib/valkey -s /sbin/nologin valkey

%files
/usr/bin/valkey-*
/usr/lib/systemd/system/valkey*
%config(noreplace) /etc/sysctl.d/00-valkey.conf
%dir /etc/valkey
%attr(0640, root, valkey) %config(noreplace) /etc/valkey/default.conf
%attr(0660, root, valkey) %config(noreplace) /etc/valkey/sentinel-default.conf
%attr(0750, valkey, valkey) /var/lib/valkey
%attr(0750, valkey, valkey) /var/log/valkey

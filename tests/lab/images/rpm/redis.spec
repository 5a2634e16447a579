# Has the paths, the user and the units of the RHEL family's package. repository.sh defines "server" and "stream".
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w1.gzdio

Name: redis
Version: %{server}
Release: 1.module+el8.10.0+%{stream}
Summary: A key-value database
License: BSD
Vendor: Rocky
AutoReqProv: no
Requires(pre): shadow-utils

%description
A key-value database.

%install
cd %{buildroot}
mkdir -p usr/bin usr/lib/systemd/system etc var/lib/redis var/log/redis
cp -a /build/stream-%{stream}/. usr/bin
printf 'bind 127.0.0.1\nport 6379\ndir /var/lib/redis\nlogfile /var/log/redis/redis.log\n' >etc/redis.conf
printf 'port 26379\ndir /tmp\nlogfile /var/log/redis/sentinel.log\n' >etc/redis-sentinel.conf
unit() {
    printf '[Service]\nExecStart=/usr/bin/%%s /etc/%%s.conf\nUser=redis\n[Install]\nWantedBy=multi-user.target\n' "$@"
}
unit redis-server redis >usr/lib/systemd/system/redis.service
unit redis-sentinel redis-sentinel >usr/lib/systemd/system/redis-sentinel.service

%pre
getent passwd redis >/dev/null || useradd -r -U -d /var/lib/redis -s /sbin/nologin redis

%files
/usr/bin/redis-*
/usr/lib/systemd/system/redis*.service
%attr(0640, redis, root) %config(noreplace) /etc/redis*.conf
%dir %attr(0750, redis, redis) /var/lib/redis
%dir %attr(0750, redis, redis) /var/log/redis

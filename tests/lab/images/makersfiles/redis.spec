# Has the name, the main paths and the units of Redis's own package, and like that one a Packager and no Vendor.
# makerspackages.py defines "server", and puts the programs into /build/bin.
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w1.gzdio

Name: redis
Version: %{server}
Release: 1
Summary: Redis is an in-memory database that persists on disk
License: AGPLv3
URL: https://redis.io/
Packager: Redis Labs <redis@redis.io>
AutoReqProv: no
Provides: redis-server redis-tools redis-cli

%description
A key-value database.

%install
cd %{buildroot}
mkdir -p usr/bin usr/lib/systemd/system etc/redis/sentinel var/lib/redis var/log/redis
cp -a /build/bin/. usr/bin
for name in sentinel check-aof check-rdb; do ln -s redis-server usr/bin/redis-$name; done
printf 'bind 127.0.0.1\nport 6379\ndir /var/lib/redis\n' >etc/redis/redis.conf
printf 'port 26379\ndir /tmp\n' >etc/redis/sentinel/sentinel.conf
unit() {
    printf '[Service]\nExecStart=/usr/bin/%%s /etc/redis/%%s.conf\nUser=redis\n[Install]\nWantedBy=multi-user.target\n' "$@"
}
unit redis-server redis >usr/lib/systemd/system/redis.service
unit redis-sentinel sentinel/sentinel >usr/lib/systemd/system/redis-sentinel.service

%pre
getent passwd redis >/dev/null || useradd -r -U -d /var/lib/redis -s /sbin/nologin redis

%post
if [ "$1" = 1 ]; then systemctl enable redis.service >/dev/null 2>&1 || true; fi

%files
/usr/bin/redis-*
/usr/lib/systemd/system/redis*.service
%defattr(0640, redis, redis, 0750)
%config(noreplace) /etc/redis
/var/lib/redis
/var/log/redis

"""A repository whose Redis is of a newer series, as the makers' own repository has one.

It is the Redis 7.0 of `bookworm`, which reports the version 7.1. With 7.2, Redkeep would use commands that it lacks.
"""

OLD, NEW = "7.0", "7.1"

_BUILD = r"""
set -e
apt-get update -q && mkdir -p /srv/series && cd /srv/series
apt-get download -q redis-server redis-tools
for package in redis-server redis-tools; do
    dpkg-deb -R "$package"_*.deb "$package" && rm "$package"_*.deb "$package/DEBIAN/md5sums"
    old=$(sed -n 's/^Version: //p' "$package/DEBIAN/control")
    for version in 7.1.15-1 7.0.15-99; do
        rm -rf tree && cp -a "$package" tree
        sed -i "s/$old/5:$version/" tree/DEBIAN/control
        if [ $package = redis-tools ]; then LC_ALL=C sed -i "s/7\.0\.15/${version%-*}/g" tree/usr/bin/redis-*; fi
        deb=$package-$version.deb
        dpkg-deb -Znone -b tree $deb
        dpkg-deb -f $deb >>Packages
        printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' $deb $(stat -c %s $deb) $(sha256sum <$deb | cut -c -64) >>Packages
    done
done
echo 'deb [trusted=yes] copy:/srv/series ./' >/etc/apt/sources.list.d/series.list
apt-get update -q
"""

APT = "DEBIAN_FRONTEND=noninteractive apt-get -qy"
#: What an owner types who wants that version, in spite of any priority.
INSTALL_NEW = f"{APT} install redis-server=5:7.1.15-1 redis-tools=5:7.1.15-1"


def offer_other_series(lab, hosts):
    """Afterwards, the hosts' package lists offer 7.1.15-1, and the fix 7.0.15-99."""
    for host in hosts:
        lab.exec(host, _BUILD)


def installed(lab, host):
    return lab.exec(host, "dpkg-query -W -f '${Version}' redis-tools").stdout.partition(":")[2]

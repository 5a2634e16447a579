# The series of the server's package, and whether the distribution's own server uses that package. Part of host.sh;
# model/updates/hostseries.py reads the lines.

has_own_server() { # FLAVOR
    for link in /etc/systemd/system/*.wants/"$1"-server*.service /etc/systemd/system/*.wants/"$1"-sentinel*.service; do
        if [ -e "$link" ]; then return 0; fi
    done
    [ -n "$(systemctl list-units --no-legend --state=active,activating,reloading "$1-server*.service" "$1-sentinel*.service")" ]
}

echo @series; if [ $manager = systemd ]; then
    if [ -e "$BASE/series" ]; then printf 'recorded '; show "$BASE/series"; fi
    if [ -d /etc/apt ]; then
        grep -shE '^[^#]*https?://' --exclude='redkeep-*' /etc/apt/sources.list /etc/apt/sources.list.d/* /etc/apt/mirrors/* |
            sed -E 's,^[^#]*https?://([^/@ ]*@)?([^/: ]*).*,site \2,'
    fi
    for flavor in redis valkey; do
        if [ ! -x "/usr/bin/$flavor-server" ]; then continue; fi
        if [ -n "$started" ]; then echo "installed $flavor $(first_line "/usr/bin/$flavor-server" --version)"; fi
        if [ -d /etc/apt ] && has_own_server $flavor; then echo "shared $flavor"; fi
    done
fi 2>/dev/null

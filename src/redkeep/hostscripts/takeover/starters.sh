#!/bin/sh
# Prints the files that might start a server at boot, for planning/takeover/starters.py. Changes nothing.
# "@file PATH" begins a file, and "|" each of its lines. "@server PID" is a server that is not one of Redkeep's services.
# The arguments are configuration files. "@included PATH" says that another file includes one of them.
export LC_ALL=C
program='(redis|valkey)-(server|sentinel)'

boot_files() {
    for file in /etc/rc.local /etc/rc.d/rc.local /etc/crontab /etc/cron.d/* /var/spool/cron/* /var/spool/cron/crontabs/* \
        /etc/init.d/* /etc/systemd/system/*.service /lib/systemd/system/redis*.service /lib/systemd/system/valkey*.service; do
        case $file in */redkeep-*) ;; *) [ ! -f "$file" ] || echo "$file" ;; esac
    done
}

# Reads paths, and prints the small files that these files name.
named_files() {
    tr '\n' '\0' | xargs -0 -r grep -shIv '^[[:space:]]*#' | grep -oE '/[[:alnum:]_./-]+' | sort -u | while read -r file; do
        case $file in /proc/* | /sys/* | /dev/* | *.conf | *.log | *.out | */redkeep/*) ;; *) [ ! -f "$file" ] || echo "$file" ;; esac
    done | tr '\n' '\0' | xargs -0 -r sh -c 'exec find -L "$@" -maxdepth 0 -size -64k' sh
}

{ boot_files; boot_files | grep -v /init.d/ | named_files; } | tr '\n' '\0' | xargs -0 -r grep -slIE "$program" |
    tr '\n' '\0' | xargs -0 -r -n 1 readlink -f | sort -u | while read -r file; do
    echo "@file $file"
    sed 's/^/|/' "$file"
    echo
done
grep -slE '^(redis|valkey)-(server|sentinel)' /proc/[0-9]*/comm | while read -r file; do
    # After a failed replacement, the old server runs in the control group of the takeover's unit.
    grep -sv '/redkeep-takeover-' "${file%/comm}/cgroup" | grep -q '/redkeep-' || echo "@server ${file%/comm}"
done

# The files of other servers: beside the given ones, in the usual folders, in a server's folder, or named at boot.
other_configs() {
    {
        printf '%s\n' /etc/redis* /etc/valkey* /usr/local/etc
        for file; do echo "${file%/*}"; done
        grep -slE '^(redis|valkey)-server' /proc/[0-9]*/comm | sed 's,comm$,cwd,'
        boot_files | tr '\n' '\0' | xargs -0 -r grep -shIE "$program|CONF" | grep -oE '/[[:alnum:]_./-]+\.conf'
    } | sort -u | while read -r place; do timeout 5 find -H "$place" -xdev -maxdepth 3 -name '*.conf' -xtype f; done 2>/dev/null
}
other_configs "$@" | tr '\n' '\0' | xargs -0 -r grep -shiIE '^[[:space:]]*include[[:space:]]' | tr -d "\"'\r" | sort -u |
    while read -r _ pattern; do
        for file; do
            # A relative name depends on the other server's folder, so it might mean this file.
            case $pattern in /*) full=$pattern ;; *) full=${file%/*}/${pattern##*/} ;; esac
            for included in $full; do
                # shellcheck disable=SC3013 # dash has -ef
                if [ "$included" -ef "$file" ]; then echo "@included $file"; fi
            done
        done
    done

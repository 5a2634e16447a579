# shellcheck shell=sh
# The beginning of the scripts that use apt.
set -eu
# needrestart would restart services after an installation, on all hosts at once.
export LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
trap 'exit 130' HUP INT TERM

# Updates the package lists, with retries. apt waits for dpkg's lock by itself, but not for the lock of the package
# lists, which unattended-upgrades can hold for a long time.
refresh() { # OPTION...
    refresh_log=$(mktemp)
    tries=0
    until apt-get "$@" update -q >"$refresh_log" 2>&1; do
        echo "E: apt-get update ended with status $?" >>"$refresh_log" # a killed apt says nothing
        tries=$((tries + 1))
        if ! grep -q 'Could not get lock' "$refresh_log" || [ $tries -ge 60 ]; then break; fi
        sleep 2
    done
    grep '^[EW]:' "$refresh_log" >&2 || true # an unreachable mirror is only a warning for apt
    rm -f "$refresh_log"
}

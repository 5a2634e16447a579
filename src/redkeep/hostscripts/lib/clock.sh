# ---------------------------------------------------------------- the time
# Scripts read the wall clock only here. Tests set it with the variable REDKEEP_TEST_NOW.

# now [exact]: prints the Unix time in seconds, or "exact" with six decimals. Bash before 5.0, and sh, start date.
now() {
    # shellcheck disable=SC3028 # it is empty in other shells
    set -- "${1-}" "${REDKEEP_TEST_NOW:+$REDKEEP_TEST_NOW.000000}" "${EPOCHREALTIME:-}"
    set -- "$1" "${2:-${3:-$(date +%s.%6N)}}"
    echo "${2%[.,]*}${1:+.${2##*[.,]}}"
}

# utc FORMAT [UNIX_TIME]: prints that time, or the present one, in a format of date.
# shellcheck disable=SC2329 # not every program uses it
utc() { date -u -d "@${2:-$(now)}" "+$1"; }

# changed_within SECONDS FILE: true if the file exists, and is not older than that.
# shellcheck disable=SC2329 # not every program uses it
changed_within() { [ -e "$2" ] && [ $(($(now) - $(stat -c %Y "$2" 2>/dev/null || echo 0))) -lt "$1" ]; }

# uptime_seconds: prints the seconds since the host's boot. Unlike the wall clock and bash's SECONDS, they never jump.
# Tests set them with REDKEEP_TEST_UPTIME.
# shellcheck disable=SC2329 # not every program uses it
uptime_seconds() (
    read -r up _ </proc/uptime
    echo "${REDKEEP_TEST_UPTIME:-${up%.*}}"
)

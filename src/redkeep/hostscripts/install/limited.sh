# shellcheck shell=sh
# A query of the package lists gets the memory that is available, less 64 MiB, but at least 256 MiB. dnf can ask for more
# than a small host has.
#include lib/expendable.sh
available_kb=$(sed -n 's/^MemAvailable: *\([0-9]*\) kB/\1/p' /proc/meminfo)
if [ -n "$available_kb" ]; then
    # shellcheck disable=SC3045 # dash, bash and BusyBox have -d
    ulimit -d $((available_kb > 327680 ? available_kb - 65536 : 262144)) 2>/dev/null || true # a lower hard limit stays
fi

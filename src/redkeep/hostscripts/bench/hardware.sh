#!/bin/sh
# Prints six lines: the CPU model, the number of vCPUs, the threads of the first core, the memory in KiB, the clock
# source, and the CPU time counters. ARM hosts report no CPU model, so the architecture replaces it.
sys=/sys/devices/system
{ sed -n 's/^model name[^:]*: //p' /proc/cpuinfo; uname -m; } | head -n 1
getconf _NPROCESSORS_ONLN
cat $sys/cpu/cpu0/topology/thread_siblings_list || echo
sed -n 's/^MemTotal: *\([0-9]*\).*/\1/p' /proc/meminfo
cat $sys/clocksource/clocksource0/current_clocksource || echo
head -n 1 /proc/stat

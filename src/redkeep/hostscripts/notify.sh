#!/bin/sh
# A Sentinel runs this script in its data folder at each of its events, and its unit runs it after a stop. The file makes
# systemd start events.sh, which may read the servers' settings. A Sentinel repeats a script that fails.
true >event
exit 0

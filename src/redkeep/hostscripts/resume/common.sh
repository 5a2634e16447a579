# ---------------------------------------------------------------- a planned restart that sends only the missed writes
# An append-only file has no replication offset, so a server that loads it needs a full sync. A snapshot has one. So:
# 1. keep --stopping makes the server save a snapshot when it stops (keep.sh).
# 2. The gate lets it start from that snapshot, with `appendonly no` (gate.sh). The append-only file stays as it is.
# 3. keep --started, or else the timer, turns the append-only file on, and the server writes a new one (keep.sh).
#
# Until then, a replica is in the same state as after a full sync. A primary listens only on HIDDEN, so it accepts no write
# that its file would lack. After any failure, the next start loads the append-only file. Files in the data folder:
#   gate.saves    the run ID of the process for which step 1 is done
#   gate.saved    the same after step 2: the old append-only file is whole, and the backup can store its end
#   gate.resumes  "replica" or "primary", from step 2 to the end of step 3
#   start.conf    the settings of step 2, or empty; the server reads it last
HIDDEN=127.254.0.1
# Saving and rewriting make a primary's restart longer. planning/replication/synccost.py has the same limit.
# shellcheck disable=SC2034 # only keep.sh uses it
MAX_PRIMARY_BYTES=$((1 << 30))

resumes_as() { [ -e gate.resumes ] && [ "$(<gate.resumes)" = "$1" ]; }

has_free_bytes() { [ $(($(stat -f -c '%a * %S' .))) -gt $(($1 + $1 / 10 + (8 << 20))) ]; }

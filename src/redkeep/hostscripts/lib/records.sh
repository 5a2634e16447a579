# ---------------------------------------------------------------- records.sh: this host's unfinished.json
# state/unfinished.py writes one key on each line, so the indentation gives a key's depth. Needs BASE, and root.

# The record of hosts that are behind has a key "restore" too.
restore_is_unfinished() { [[ $(sed '/^    "behind": /,/^    }/d' "$BASE/unfinished.json" 2>/dev/null) == *'"restore": '* ]]; }

# Prints the number of changes of the record that have reached this host.
record_generation() { sed -n 's/^  "generation": \([0-9]*\).*/\1/p' "$BASE/unfinished.json" 2>/dev/null | grep . || echo 0; }

# is_behind HOST: true until redkeep apply has brought that host up to date, or has removed it (model/state/missedchanges.py).
is_behind() { [[ $(sed -n '/^    "behind": /,/^    }/p' "$BASE/unfinished.json") == *"\"$1\": {"* ]]; }

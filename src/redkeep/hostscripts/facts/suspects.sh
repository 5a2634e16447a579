# suspects.sh BASE NODE...: prints the nodes whose append-only file must be rewritten. Runs as the servers' user.
#include aof/suspect.sh

base=$1
shift
for node; do
    if cd "$base/$node/data" 2>/dev/null && aof_is_suspect; then echo "$node"; fi
done

# shellcheck shell=sh
# When memory runs out, the kernel kills this script and its programs before a server.
{ echo 1000 >/proc/self/oom_score_adj; } 2>/dev/null || true

#!/bin/sh
# Runs iperf3 on PORT and sockperf on ADDRESS and the next port, until standard input is closed.
iperf3 -s -p "$PORT" >/dev/null 2>&1 &
first=$!
sockperf server --tcp -i "$ADDRESS" -p $((PORT + 1)) >/dev/null 2>&1 &
second=$!
trap 'kill $first $second' EXIT
trap exit HUP INT TERM
sleep 1
echo started
cat

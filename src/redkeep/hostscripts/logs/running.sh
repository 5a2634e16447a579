#!/bin/sh
# Prints the end of each log file in the arguments, after a line with the variable MARK and the path.
#include logs/tail.sh

for f; do readable "$f" && { echo "$MARK$f"; last_lines "$f"; }; done
exit 0

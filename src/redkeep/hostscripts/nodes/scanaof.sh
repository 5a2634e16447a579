#!/bin/sh
# Reads the append-only file in the folder DATA. Prints "database N" for each database that it selects, and "command NAME"
# for each command inside a transaction that matches the pattern COMMANDS. Changes nothing. Other variable: SERVER_USER.
#include lib/asuser.sh
#include lib/priority.sh
#include aof/layout.sh

cd "$DATA" 2>/dev/null || exit 0
for file in $AOF_TEXTS; do
    [ ! -f "$file" ] || set -- "$@" "$DATA/$file"
done
[ $# != 0 ] || exit 0
lower_priority
# A command's name comes two lines after the number of its words, and two lines before its first argument.
# shellcheck disable=SC2016
{ as_user "$SERVER_USER" grep -ahixE -C 2 "(select${COMMANDS:+|multi|exec|$COMMANDS})." "$@"; [ $? != 2 ] || echo @failed; } |
    cut -b 1-40 | tr -d '\r\0' | awk -v commands="^($COMMANDS)$" '
        { word = tolower($0); is_name = before_last ~ /^\*[0-9]+$/ && last ~ /^\$[0-9]+$/ }
        NR == argument && word ~ /^[0-9]+$/ { found["database " word] }
        is_name && word == "select" { argument = NR + 2 }
        is_name && (word == "multi" || word == "exec") { inside = word == "multi" }
        is_name && inside && word != "" && word ~ commands { found["command " word] }
        { before_last = last; last = word }
        END { for (line in found) print line; exit last == "@failed" }'

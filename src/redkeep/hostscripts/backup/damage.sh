# ---------------------------------------------------------------- a chain ends before a failed write
# The commands after a hole can lack acknowledged writes. The file "hole" in the chain's folder says that it has ended.
#include aof/holes.sh

# offset_of_hole FOLDER START END: prints the offset of the first hole in these bytes of the chain, if they have one.
offset_of_hole() {
    local line
    if [ "$2" = "$3" ]; then return; fi
    line=$(commands_between "$@" | line_of_hole)
    if [ -n "$line" ]; then echo $(($2 + $(commands_between "$@" 2>/dev/null | head -n $((line - 1)) | wc -c))); fi
}

# last_whole_second FOLDER END: prints the second before that of the last command before the offset END.
last_whole_second() {
    local stamp
    stamp=$(flushes_between "$1" "$(<"$1/sent")" "$2" | sed -n 's/^stamp //p')
    echo $((stamp > 0 ? stamp - 1 : 0))
}

# check_intact NODE_FOLDER FOLDER: fails if the chain has ended at a hole. The rewrite begins the next chain.
check_intact() {
    if [ ! -e "$2/hole" ]; then return; fi
    "$BASE/bin/keep" --damaged "$1"
    record_failure "a write to the append-only file of $HOST:$PORT has failed; later writes are stored after its rewrite"
}

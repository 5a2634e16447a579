# ---------------------------------------------------------------- deciding

log() { echo "gate: $*" >&2; }

# STARTS_AS is the role that the server is going to have. SUCCESSOR is its primary, if that is known. SET_ASIDE is true
# once it is safe to start without files that cannot be loaded, because that primary answers.
STARTS_AS=primary SUCCESSOR='' SET_ASIDE=false

# allow_start WHY: lets the server start, and exits.
allow_start() {
    log "$*; starting"
    rm -f gate.waits gate.full start-anyway
    stop_voter
    keep_snapshot
    forget_folder
    $WAS_PRIMARY || forget_position
    choose_snapshot
    note_copy
    bar_replica
    note_stop
    if ! (keep_files $STARTS_AS); then
        log "the files in $PWD could not be kept; is the disk full?"
        if [[ $STARTS_AS == primary && $PERSISTENCE != none && -e gate.boot && -z $LOAD_ERROR ]] && ! $LOST_NOTHING; then
            touch kept/current/unrecorded # see record_late in keep/look.sh
        fi
    fi
    record_start
    rm -f gate.differs
    remove_leftovers all
    exit 0
}

# forget_folder: CONFIG REWRITE saves the data folder with its links resolved. After the data has moved, the server would
# fail at that line, before it reads the right one in managed.conf.
forget_folder() {
    grep -qs '^dir ' node.conf && ! grep -qxF "dir \"$(pwd -P)\"" node.conf || return
    sed '/^dir /d' node.conf >node.conf.gate && chmod --reference=node.conf node.conf.gate || return
    sync node.conf.gate 2>/dev/null
    mv -f node.conf.gate node.conf
}

record_start() {
    local size=0 state
    [ ! -e server.log ] || size=$(stat -c %s server.log)
    state="$BOOT $PERSISTENCE $size"
    if [ ! -e gate.fsync ] || [ "$(<gate.fsync)" != "$APPENDFSYNC" ]; then
        echo "$APPENDFSYNC" >gate.fsync
        if [ "$APPENDFSYNC" = always ]; then sync gate.fsync 2>/dev/null; fi
    fi
    # The file's modification time records the last start.
    [ -e gate.boot ] && [ "$(<gate.boot)" = "$state" ] && touch gate.boot && return
    echo "$state" >gate.boot
    # Sync it: without this file, the next start could pass the gate as a first start.
    sync gate.boot 2>/dev/null
}

# follow HOST PORT WHY: starts the server as a replica of HOST:PORT.
follow() {
    write_role "$1" "$2"
    STARTS_AS=replica SUCCESSOR=$1,$2 SET_ASIDE=true
    allow_start "$1:$2 $3: following it"
}

# write_role [HOST PORT]: sets or clears replicaof in node.conf. While a primary recovers newer writes (gate.returns),
# applications must not read its old data. The file is replaced atomically: if a full disk left it empty, this node
# would start as a primary with old data.
write_role() {
    local line text=
    while IFS= read -r line || [ -n "$line" ]; do
        [[ ${line,,} =~ ^[[:space:]]*(replicaof|slaveof|replica-serve-stale-data|$BAR_MARK)[[:space:]] ]] || text+=$line$'\n'
    done <node.conf
    [ $# = 0 ] || { read_link_port "$2" && text+="replicaof $1 $VALUE"$'\n'; }
    [ ! -e gate.returns ] || text+="replica-serve-stale-data no"$'\n'
    if ! { printf '%s' "$text" >node.conf.gate && chmod --reference=node.conf node.conf.gate; } 2>/dev/null; then
        rm -f node.conf.gate
        delay_start 10 "node.conf cannot be written; is the disk full?"
        exit 1 # the gate is started again
    fi
    sync node.conf.gate 2>/dev/null
    mv -f node.conf.gate node.conf
}

# start_as_replica WHY: starts a node that was a replica of SUCCESSOR already.
start_as_replica() {
    local info
    STARTS_AS=replica
    if [ -n "$LOAD_ERROR" ] && [ -n "$SUCCESSOR" ]; then
        # An empty replica could be promoted. So it stays down until there is a primary to copy from.
        info=$(query "$SUCCESSOR" INFO)
        { field_is role master "$info" || field_is master_link_status up "$info"; } && field_is loading 0 "$info" &&
            [[ $info != *$'/voter.conf\n'* ]] && SET_ASIDE=true
        # take_back makes that replica a primary only once this server runs.
        [ ! -e gate.returns ] || ! has_keys "$info" || SET_ASIDE=true
    fi
    allow_start "$*"
}

sleep_for() {
    sleep "$1" &
    wait $! # unlike a foreground command, a signal interrupts `wait` at once
}

LAST_LOGGED=-10
# delay_start SECONDS WHY...: waits, and logs the reason at most once in 10 s. Calls allow_start if start-anyway exists.
delay_start() {
    local seconds=$1
    shift
    if [ $((SECONDS - LAST_LOGGED)) -ge 10 ]; then
        LAST_LOGGED=$SECONDS
        log "waiting: $*"
    fi
    sleep_for "$seconds"
    if [ -e start-anyway ]; then
        rm -f start-anyway
        allow_start "the operator asked for it (start-anyway), although: $*"
    fi
}

may_wait_longer() { [ "$SECONDS" -lt "$WAIT_PEERS" ]; }

# read_peers: reads INFO from all TARGETS, and fences those in gate.fences that are primaries. Adds to INFORMED_HOSTS. Sets:
#   AHEAD                the replica that is furthest ahead; empty if none is
#   NEW_PRIMARY          a peer that is a primary with keys or replicas, or that the operator has promoted
#   FOLLOWED_BY_PEER     another primary that a peer replicates from, which this host might be unable to reach
#   SILENT               the peers that did not answer, with the reason
#   ABSENT               not empty if a peer is silent or stopped
#   STILL_FOLLOWED       true if a replica has run since before our stop, and still follows this node
read_peers() {
    local i info
    AHEAD='' NEW_PRIMARY='' FOLLOWED_BY_PEER='' SILENT='' ABSENT='' STILL_FOLLOWED=false
    forget_copies
    [ ${#TARGETS[@]} -gt 0 ] || return
    query_all INFO
    for i in "${!TARGETS[@]}"; do
        info=${REPLIES[i]}
        if replicates_from_self "$info"; then
            INFORMED_HOSTS+=" ${TARGETS[i]%,*} "
            if ! was_never_linked "$info"; then STILL_FOLLOWED=true; fi
        elif is_fenced "${TARGETS[i]}" && was_promoted_later "${TARGETS[i]}" "$info"; then
            rm -f gate.fences
        elif is_fenced "${TARGETS[i]}"; then
            [ "$(field role "$info")" = master ] || continue
            # If this node was down for a long time, the operator might have made the fenced server the primary.
            while [ -e gate.fences ] && [ "$(field connected_slaves "$info")" != 0 ] &&
                [ $(($(now) - $(stat -c %Y gate.fences))) -gt 600 ]; do
                delay_start 0.2 "${TARGETS[i]/,/:} accepts writes and has replicas, and this node has writes of its own." \
                    "To keep that server as the primary: rm $PWD/gate.fences, $ANYWAY"
            done
            [ ! -e gate.fences ] || set_primary "${TARGETS[i]}" 127.0.0.1 1
            continue
        fi
        read_field role "$info" || ABSENT=yes
        if field_is role slave "$info" && ! was_never_linked "$info"; then OUTLIVED=true; fi
        if is_silent "$info"; then
            note_bad_certificate "${TARGETS[i]}" "$info"
            SILENT+="${SILENT:+, }${TARGETS[i]/,/:} (${info%%$'\n'*})"
        elif [ "$(field role "$info")" = master ]; then
            # A node that was just added is a primary too, but it is empty and has no replica. Without Sentinels,
            # nothing else would join two empty primaries.
            if has_keys "$info" || ! field_is connected_slaves 0 "$info" || [ "$MODE,$EMPTY" = standalone,true ] ||
                { [ "$MODE" = standalone ] && has_script "${TARGETS[i]}" "$(promotion_mark "$info")"; }; then
                NEW_PRIMARY=${TARGETS[i]}
            fi
        elif [ "$MODE,$(field master_link_status "$info")" = standalone,up ] &&
            ! replicates_from_self "$info"; then
            FOLLOWED_BY_PEER=$(field master_host "$info"),$(field master_port "$info")
        elif is_ahead "${TARGETS[i]}" "$info"; then
            mark_maybe_ahead "${TARGETS[i]}"
            consider_replica "${TARGETS[i]}" "$info" && AHEAD=$BEST
        fi
    done
    [ -n "$FOLLOWED_BY_PEER" ] || return
    case $(field role "$(query "$FOLLOWED_BY_PEER" INFO replication)") in
        master) NEW_PRIMARY=$FOLLOWED_BY_PEER ;;
        slave) FOLLOWED_BY_PEER='' ;;
    esac
}


# ---------------------------------------------------------------- after a start, without Sentinels

# take_back: a primary copies the newer writes of its replica (gate.returns) and then takes its role back, since
# applications use its address. At most one server accepts writes, even if either one restarts at any point:
# 1. This node has started as a replica. The other server is fenced, and stays fenced if it restarts.
# 2. The other server becomes the primary, and this node copies its data.
# 3. The other server is fenced again.
# 4. When this node has every byte, it becomes the primary, and the other server its replica.
# tests/unit/failover/test_role_change_model.py checks this.
take_back() {
    local me=127.0.0.1,$PORT other own_info other_info fenced=''
    exec 4<gate.returns
    flock 4 # a take_back from before the last restart might still run
    while [ -e gate.returns ]; do
        read_replicas
        ! yield_to_deputy "$other" "$other_info" || return
        own_info=$(query "$me" INFO)
        case $(field role "$own_info") in
            master) become_primary && return ;; # become_primary was interrupted, or redkeep apply was faster
            slave) ;;
            *) is_silent "$own_info" || [ "$SECONDS" -lt 10 ] || return ;; # the server stopped; resume after its next start
        esac
        case $(field role "$own_info"),$(field role "$other_info"),$(field master_host "$other_info"),$(field master_port "$other_info") in
            slave,master,*)
                if has_script "$other" "$(promotion_mark "$other_info")"; then
                    log "the operator has promoted ${other/,/:}: following it"
                    rm -f gate.returns
                    return
                fi
                if [ "$(field master_link_status "$own_info")" = up ]; then
                    fenced=$SECONDS
                    query "$other" REPLICAOF 127.0.0.1 1 >/dev/null
                    continue
                fi
                ;;
            slave,slave,127.0.0.1,1)
                if has_all_writes "$own_info" "$other_info"; then
                    become_primary
                elif [ "$other" != "$FURTHEST" ]; then # the other server has restarted with an older copy
                    echo "$FURTHEST" >gate.returns
                    set_primary "$me" "${FURTHEST%,*}" "${FURTHEST##*,}"
                elif [ -z "$fenced" ] || [ $((SECONDS - fenced)) -gt 3 ]; then
                    fenced=
                    query "$other" REPLICAOF NO ONE >/dev/null
                fi
                ;;
            slave,slave,*) # its link to this node can be up: it is dead and unnoticed, or the two follow each other
                if replicates_from_self "$other_info" || ! field_is master_link_status up "$other_info"; then
                    set_primary "$other" 127.0.0.1 1
                fi
                ;;
        esac
        sleep_for 0.1
    done
}

# promotion_mark INFO: prints an empty script. In the cache of that server, it says that the operator has promoted it.
promotion_mark() { printf -- '-- redkeep: promoted by the operator to %s' "$(field master_replid "$1")"; }

# read_replicas: sets `other` and `other_info` (the server that we copy from, and its INFO), and FURTHEST (the peer with
# the newest data). If a third server is already the primary, makes this node its replica permanently and exits.
read_replicas() {
    local i copy
    other=$(<gate.returns) other_info='' FURTHEST=$other
    set_targets "$PEERS"
    query_all INFO
    for i in "${!TARGETS[@]}"; do [ "${TARGETS[i]}" != "$other" ] || other_info=${REPLIES[i]}; done
    forget_copies
    consider_replica "$other" "$other_info"
    for i in "${!TARGETS[@]}"; do
        [ "${TARGETS[i]}" != "$other" ] && ! is_outdated "${TARGETS[i]}" || continue
        if [ "$(field role "${REPLIES[i]}")" = master ]; then
            set_primary "$me" "${TARGETS[i]%,*}" "${TARGETS[i]##*,}"
            rm -f gate.returns
            exit
        fi
        # The other server had the newest data. If it has restarted, only a proof that it has lost some counts.
        read_copy "${TARGETS[i]}" "${REPLIES[i]}"
        copy=$VALUE
        compare_copies "$copy" "${CONSIDERED[0]}"
        if [ "$VALUE" = newer ] && consider_copy "${TARGETS[i]}" "$copy"; then FURTHEST=$BEST; fi
    done
}

# become_primary: makes this node the primary again. If this is interrupted, the next start completes it.
become_primary() {
    local i
    query "$me" CLIENT PAUSE 1000 WRITE >/dev/null # until the new roles are in the files
    set_primary "$me" NO ONE
    for i in "${!TARGETS[@]}"; do
        [ "$(field role "${REPLIES[i]}")" != slave ] || set_primary "${TARGETS[i]}" "$ADDRESS" "$PORT"
    done
    rm -f gate.returns
    query "$me" CLIENT UNPAUSE >/dev/null
    log "this node has the newer writes, and is the primary again"
}

# set_primary HOST,PORT PRIMARY_HOST PRIMARY_PORT: runs REPLICAOF on that server, and saves its role.
set_primary() {
    query "$1" REPLICAOF "$2" "$3" >/dev/null
    query "$1" CONFIG REWRITE >/dev/null
}

# has_all_writes OWN_INFO OTHER_INFO: true if the two INFO replies show that we have every write of the other server.
# If the replication IDs are equal, our offset must be at least as high. (It is higher if the other server restarted
# with an older snapshot.) If they differ, the other server has restarted and sends nothing more. Then it is enough
# that we have synced once since our start.
has_all_writes() {
    local down own_id own_offset
    own_id=$(field master_replid "$1") && read_field master_replid "$2" || return 1
    if [ "$own_id" = "$VALUE" ]; then
        field_is loading 0 "$1" && own_offset=$(number_field master_repl_offset "$1") &&
            read_number master_repl_offset "$2" && [ "$own_offset" -ge "$VALUE" ]
        return
    fi
    down=$(number_field master_link_down_since_seconds "$1")
    # A link that was never up shows as -1, or as the time since 1970 (Redis 6.0).
    [ "$(field master_link_status "$1")" = up ] || { [ -n "$down" ] && [ "$down" -lt 1000000000 ]; }
}

# abort_stuck_failover: aborts a switchover (FAILOVER TO) whose candidate has died.
# The timeout of FAILOVER TO stops applying once the old primary has become a replica. If the candidate dies at that
# moment, no server accepts writes until the failover is aborted. Redkeep (run/steps/failover/switchover.py) might have
# exited by then, so this host aborts it: at once if the candidate refuses connections, otherwise after 30 s.
abort_stuck_failover() {
    local info since=0
    sleep_for 5
    while [ "$SECONDS" -lt 600 ]; do
        info=$(query "127.0.0.1,$PORT" INFO replication)
        if is_silent "$info"; then
            since=$SECONDS # this server is slow itself
        else
            [ "$(field master_failover_state "$info")" = failover-in-progress ] || return
            info=$(query "$(field master_host "$info"),$(field master_port "$info")" PING)
            if [ $((SECONDS - since)) -ge 30 ] || [[ $info == *"Connection refused"* ]]; then
                query "127.0.0.1,$PORT" FAILOVER ABORT >/dev/null
            fi
        fi
        sleep_for 1
    done
}

# fence_others: the operator promoted this server because the former primary was unreachable. That server might still
# run, and would accept writes again when the network recovers. So fence it as soon as it answers.
# It keeps its data until redkeep apply attaches it to this node, which ends the fence. gate.fences
# lists the unreachable servers, so that later starts of this node also treat their data as older.
fence_others() {
    local i left=1 unreachable='' own_info
    if [ "${1-}" = anew ] || [ ! -e gate.fences ]; then
        set_targets "$PEERS"
        query_all INFO replication
        for i in "${!TARGETS[@]}"; do [ "$(field role "${REPLIES[i]}")" = slave ] || unreachable+=" ${TARGETS[i]}"; done
        [ -n "$unreachable" ] || { rm -f gate.fences && return; }
        echo "$unreachable" >gate.fences.new && sync gate.fences.new && mv gate.fences.new gate.fences
    fi
    while [ "$left" -gt 0 ]; do
        set_targets "$(<gate.fences)"
        left=0
        query_all INFO replication
        # Check our own role last: in a switchover, this node becomes a replica before another becomes the primary.
        own_info=$(query "127.0.0.1,$PORT" INFO replication)
        case $(field role "$own_info") in
            master) touch -c gate.fences ;; # for read_peers: when this node was last the primary
            slave) rm -f gate.fences && return ;;
            *) is_silent "$own_info" || [ "$SECONDS" -lt 10 ] || return ;; # the server stopped; resume after its next start
        esac
        for i in "${!TARGETS[@]}"; do
            replicates_from_self "${REPLIES[i]}" && continue
            ((left++))
            [ "$(field role "${REPLIES[i]}"),$(field role "$own_info")" != master,master ] || set_primary "${TARGETS[i]}" 127.0.0.1 1
        done
        sleep_for 1
    done
    rm -f gate.fences # from now on, any of those servers may become the primary
    end_lost_primary
}

# was_promoted_later ADDRESS INFO: true if the operator has promoted that server, and it has started after our stop.
was_promoted_later() {
    field_is role master "$2" && read_number uptime_in_seconds "$2" && ! changed_within "$VALUE" gate.fences &&
        has_script "$1" "$(promotion_mark "$2")"
}

is_fenced() { [ -e gate.fences ] && [[ " $(<gate.fences) " == *" $1 "* ]]; }


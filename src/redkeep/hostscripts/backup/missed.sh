# ---------------------------------------------------------------- a host that was away must not store its old keys

# note_restore GENERATION running|ended: records in the store that a restore runs without some hosts (outdated.sh).
note_restore() {
    echo "$1 $2" >"$TEMP/restored"
    store_file "$TEMP/restored" "$INSTALLATION.restored" || store_failed
}

# missed_restore: prints "running" or "ended" if this host has had no part in that restore, nor in a later change.
# Prints "unknown" if the store does not tell.
missed_restore() {
    local record generation stage TRIES=2
    [ -n "$PEERS" ] || return 0
    if ! record=$(optional_record "$INSTALLATION.restored"); then
        echo unknown
        return
    fi
    read -r generation stage <<<"$record"
    ! is_number "$generation" || [ "$generation" -le "$(record_generation)" ] || echo "$stage"
}

# is_replaced_primary INFO: true for a primary that most servers do not follow, if this host has missed a restore. Only
# standalone mode needs this, because it has no votes.
is_replaced_primary() {
    set_targets "$PEERS"
    [ "$MODE" = standalone ] && [ $((2 * $(grep -c state=online <<<"$1") + 1)) -le ${#TARGETS[@]} ] || return
    case $(missed_restore) in
        unknown) (store_failed) || exit 2 ;;
        '') return 1 ;;
    esac
}


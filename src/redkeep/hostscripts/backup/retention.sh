# ---------------------------------------------------------------- which backups and chains are old
# These functions only decide; prune.sh reads and deletes. BACKUPS are lines SECOND ID STATE (describe_backups).
# No age is measured by the clock alone. It ends at the "present", which is the time of a backup (confirmed_second).

# Days for which manual backups and safety backups are kept.
UNSCHEDULED_DAYS=7

# confirmed_second NOW <BACKUPS: prints the time of the newest full backup that is not in the future, and that follows
# another one by at most an interval and a day. So a backup that was stored after a jump of the clock ages nothing.
confirmed_second() {
    local now=$1 limit=$1 second state later='' confirmed=''
    while read -r second _ state; do
        if [ "$state" != full ] || [ -n "$confirmed" ]; then continue; fi
        # If this clock is the wrong one, the backup that it has just dated must not replace one of that period.
        if [ "$second" -gt "$now" ]; then limit=$((now - EVERY)); fi
        if [ "$second" -gt "$limit" ]; then continue; fi
        if [ -n "$later" ] && [ $((later - second)) -le $((EVERY + DAY)) ]; then confirmed=$later; fi
        later=$second
    done
    echo "$confirmed"
}

# has_later_days COUNT SECOND PRESENT TIMES: whether the Unix TIMES up to PRESENT are on COUNT days after that of SECOND.
has_later_days() {
    local time seen=()
    for time in $4; do
        if [ $((time / DAY)) -gt $(($2 / DAY)) ] && [ "$time" -le "$3" ]; then seen[time / DAY]=1; fi
    done
    [ ${#seen[@]} -ge "$1" ]
}

# expired_backups PRESENT <BACKUPS: prints the IDs of those to delete. These stay:
# - all from PRESENT on, and those in the state "unknown"
# - the newest full backup of each of the last KEEP_HOURLY hours, KEEP_DAILY days and KEEP_WEEKLY weeks that have one
# - any other than a full one for a day, or for its interval. Until then, the hosts can take or verify it again.
# - an unscheduled one for a week, and until seven later days have a full backup; or KEEP_DAILY, if that is less
expired_backups() {
    local present=$1 second id state age unit is_kept periods times='' last=('' '' '') begun
    local left=("$KEEP_HOURLY" "$KEEP_DAILY" "$KEEP_WEEKLY") days=$((KEEP_DAILY < UNSCHEDULED_DAYS ? KEEP_DAILY : UNSCHEDULED_DAYS))
    while read -r second id state; do
        age=$((present - second)) is_kept=false
        if [ $age -lt 0 ] || [ "$state" = unknown ]; then continue; fi
        if [ "$state" = full ]; then
            times+=" $second"
            periods=($((second / 3600)) $((second / DAY)) $(((second / DAY + 3) / 7))) # the day 0 was a Thursday
            for unit in 0 1 2; do
                if [ "${periods[unit]}" != "${last[unit]}" ] && [ "${left[unit]}" -gt 0 ]; then
                    last[unit]=${periods[unit]} left[unit]=$((left[unit] - 1)) is_kept=true
                fi
            done
        elif [ $age -le $((EVERY > DAY ? EVERY : DAY)) ]; then
            is_kept=true
        fi
        if $is_kept || [ $age = 0 ] || ! is_id "$id"; then continue; fi
        if ! begun=$(id_time "$id" 2>/dev/null); then continue; fi
        if [ $((begun % EVERY)) != 0 ]; then
            if [ $age -le $((UNSCHEDULED_DAYS * DAY)) ] || ! has_later_days $days "$second" "$present" "$times"; then continue; fi
        fi
        echo "$id"
    done
}

# is_expired_chain END PRESENT TIMES: whether a chain whose last second is END has none of the last KEEP_DAILY days, both
# by PRESENT and by the days on which data was stored. TIMES are those of the full backups and of the chains.
is_expired_chain() { [ "$1" -lt $(($2 - KEEP_DAILY * DAY)) ] && has_later_days "$KEEP_DAILY" "$1" "$2" "$3"; }

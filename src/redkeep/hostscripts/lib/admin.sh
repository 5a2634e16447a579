# ---------------------------------------------------------------- settings of our own server

# ask_own HOST COMMAND...: like query, as the admin, to our own server at a loopback address. The hooks' user may not read
# or change settings, because its password also goes to other hosts.
ask_own() (
    if [ -z "${ADMIN_PASSWORD-}" ] || ! own_server_listens; then return 1; fi
    CLI_OPTIONS+=(--user redkeep)
    GATE_USER=redkeep GATE_PASSWORD=$ADMIN_PASSWORD QUERY_SECONDS=20 query "$1,$PORT" "${@:2}"
)

# set_own HOST NAME VALUE...: runs CONFIG SET there. Redis 6 takes only one setting at a time.
set_own() { succeeded "$(ask_own "$1" CONFIG SET "${@:2}")"; }

# admin_can_log_in: true if the server will accept the admin's password after its next start.
admin_can_log_in() {
    local hash
    hash=$(printf '%s' "${ADMIN_PASSWORD-}" | sha256sum)
    grep -qs "^user redkeep .*#${hash%% *}" "$NODE/conf/users.acl"
}

# managed_value NAME: prints a setting of managed.conf.
managed_value() { sed -n "s/^$1 \"\\?\\([^\"]*\\)\"\\?\$/\\1/p" "$NODE/conf/managed.conf" | tail -n 1; }

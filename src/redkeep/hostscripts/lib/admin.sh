# ---------------------------------------------------------------- settings of our own server

# set_own HOST NAME VALUE...: runs CONFIG SET on our own server, at a loopback address. The hooks' user may not, because
# its password also goes to other hosts. Redis 6 takes only one setting at a time.
set_own() (
    if [ -z "${ADMIN_PASSWORD-}" ] || ! own_server_listens; then return 1; fi
    CLI_OPTIONS+=(--user redkeep)
    succeeded "$(GATE_USER=redkeep GATE_PASSWORD=$ADMIN_PASSWORD QUERY_SECONDS=20 query "$1,$PORT" CONFIG SET "${@:2}")"
)

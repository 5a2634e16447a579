# ---------------------------------------------------------------- modules
# The receipt of a server with modules has the format 2, and "modules": "NAME=VERSION ...". backup/modules.py reads it.
#include lib/modules.sh

# modules_in INFO: prints NAME=VERSION for each module of the open node, on one line. Leaves out BUILT_IN of
# model/modules/installed.py. Without the key "modules", it prints nothing: an engine can have built-in modules that we do not know.
modules_in() {
    if [ -z "$(module_lines "$BASE/$PORT")" ]; then return 0; fi
    sed -n 's/^module:name=\([^,]*\),ver=\(-\{0,1\}[0-9]\{1,10\}\).*/\1,\2/p' <<<"$1" | sed '/^\(vectorset\|lua\),/d' |
        tr -c 'A-Za-z0-9_.,\n-' _ | tr , = | sort | paste -sd ' '
}

# record_modules RECEIPT INFO: adds the server's modules, if it has any.
record_modules() {
    local modules
    read_field run_id "$2" || fail "$HOST:$PORT does not report its modules"
    modules=$(modules_in "$2") || exit
    if [ -n "$modules" ]; then sed -i "s/\"version\": 1}\$/\"modules\": \"$modules\", \"version\": 2}/" "$1" || exit; fi
}

recorded_modules() { sed -n 's/.*"modules": *"\([A-Za-z0-9_.= -]*\)".*/\1/p' "$1"; }

# temporary_modules NODE_FOLDER: prints the lines for a temporary server, unless that would run as root.
temporary_modules() { if [ "$EUID" != 0 ] || [ -n "$SERVICE_USER" ]; then module_lines "$1"; fi; }

# node_with_most_modules: prints its folder. While modules are added, the servers of a host differ.
node_with_most_modules() {
    local file
    for file in "$BASE"/[0-9]*/conf/gate.env; do
        echo "$(module_lines "${file%/*/*}" | wc -l) ${file%/*/*}"
    done | sort -n | tail -n 1 | cut -d ' ' -f 2-
}

# loaded_modules: prints the names of the modules that the last temporary server has loaded, one on each line.
loaded_modules() { sed -n "s/.* Module '\(.*\)' loaded from .*/\1/p" "$TEMP/server.log" | tr -c 'A-Za-z0-9_.\n-' _; }

# lacked_modules MODULES: prints the names of those that the last temporary server has not loaded, on one line.
lacked_modules() { tr ' ' '\n' <<<"$1" | sed -n 's/=.*//p' | grep -vxFf <(loaded_modules) | paste -sd ' '; }

# is_short_of_memory: whether load_keys has stopped its server before the first key.
is_short_of_memory() { [ -e "$TEMP/no-memory" ]; }

# module_obstacle MODULES: after load_keys, prints why a snapshot with these modules gets no proof.
module_obstacle() {
    local lacked
    lacked=$(lacked_modules "$1")
    if [ -n "$lacked" ]; then
        echo "it needs the module $lacked, which a temporary server on $HOST cannot load"
    elif is_short_of_memory; then
        echo "only a server can verify the data of modules, and $HOST has no free memory for a second copy of the keys"
    elif [ -z "$KEYS$LOAD_ERROR" ]; then
        echo "the temporary server with its modules has ended: $(tail -n 1 "$TEMP/server.log" | tr -cd ' -~')"
    fi
}

# masking_command: prints an append-only file that replaces each value of a module with the name of its type. Equal
# values can have different digests. The inner keys of RediSearch 1 depend on its garbage collector, and are deleted.
masking_command() {
    local script="
local plain = {string = 1, list = 1, set = 1, zset = 1, hash = 1, stream = 1, array = 1, vectorset = 1, none = 1}
local inner = {ft_invidx = 1, ft_tagidx = 1, numericdx = 1}
for database in string.gmatch(redis.call('INFO', 'keyspace'), 'db(%d+):') do
  redis.call('SELECT', database)
  local cursor = '0'
  repeat
    local page = redis.call('SCAN', cursor, 'COUNT', 1000)
    cursor = page[1]
    for _, key in ipairs(page[2]) do
      local kind = redis.call('TYPE', key).ok
      if inner[kind] then redis.call('DEL', key) elseif not plain[kind] then redis.call('SET', key, kind, 'KEEPTTL') end
    end
  until cursor == '0'
end"
    # shellcheck disable=SC2016 # $ is part of the protocol
    printf '*3\r\n$4\r\nEVAL\r\n$%d\r\n%s\r\n$1\r\n0\r\n' ${#script} "$script"
}


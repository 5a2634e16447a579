# ---------------------------------------------------------------- summaries of keys, for redkeep keys

# Prints a Lua script that measures every key, and returns one line of JSON (backup/summaries.py reads it): the sums for
# each shape of names, and the largest keys. No value is read. Names are percent-encoded.
# signature and shape_of follow model/keys/patterns.py; tests/live/keys/test_keys_command.py compares the results.
summary_script() {
    cat <<'LUA'
local known, words, known_count, cache, cached, rows, largest, databases = {}, {}, 0, {}, 0, {}, {}, {}
local hex = function(n) return string.rep('%x', n) end
local uuid = '%f[%w]' .. table.concat({hex(8), hex(4), hex(4), hex(4), hex(12)}, '%-')
local long_hex = '%f[%w]' .. hex(8) .. '+'
local function signature(key)
  if #key >= 36 then key = key:gsub(uuid, '00') end
  return (key:gsub(long_hex, '00'):gsub('%d%d+', '00'))
end
local function folded_word(word)
  local letters, digits, rest = word:match('^(%a*)(%d+)(.*)$')
  if not digits or (letters == 'v' and #digits == 1 and rest == '') then return word end
  return (rest ~= '' or not letters:find('%X')) and '*' or letters .. '*'
end
local function shape_of(signed, size)
  local name, shape, position = signed:sub(1, 200):gsub('^\172\237%z\5t..', '*'), '', 1
  if (name:gsub('%c%a%a%a+%c', '')):find('[%c\192\193\245-\255]') then name = (name:match('^[ -~]*:') or '') .. '*'
  elseif #signed > 200 then name = name .. '*' end
  name = name:gsub('%w+', folded_word)
  local separators = name:find(':', 1, true) and '[:|/{}#]' or '[|/{}#_. %-]'
  for _ = 1, 8 do
    if known_count >= 20000 then break end
    local at = name:find(separators, position) or #name + 1
    local word, separator = name:sub(position, at - 1), name:sub(at, at)
    if not known[shape .. word .. separator] then
      local place = shape .. '\0' .. separator
      if ((words[place] or 0) < 200 and known_count < 10000) or size >= 1048576 then words[place] = (words[place] or 0) + 1
      else word = '*' end
      if not known[shape .. word .. separator] then known_count = known_count + 1 end
      known[shape .. word .. separator] = true
    end
    shape, position = shape .. word .. separator, at + 1
    if separator == '' then return shape end
  end
  return shape .. '*'
end
local function quoted(text)
  return '"' .. text:gsub('[^%w:*._/{}|#@=-]', function(c) return string.format('%%%02X', c:byte()) end) .. '"'
end
local lengths = {list = 'LLEN', hash = 'HLEN', set = 'SCARD', zset = 'ZCARD', stream = 'XLEN'}
local function count(database, key, expires)
  local size = redis.call('MEMORY', 'USAGE', key, 'SAMPLES', '0')
  if not size then return end
  local signed, forever = signature(key), expires == '0' or redis.call('PTTL', key) == -1
  local row = cache[signed]
  if not row then
    local shape = shape_of(signed, size)
    row = rows[shape] or {0, 0, 0, 0, redis.call('TYPE', key).ok}
    rows[shape] = row
    if #signed <= 200 and cached < 50000 then cache[signed], cached = row, cached + 1 end
  end
  row[1], row[2] = row[1] + 1, row[2] + size
  if forever then row[3], row[4] = row[3] + 1, row[4] + size end
  if #largest < 20 or size > largest[20][1] then
    local kind = redis.call('TYPE', key).ok
    local elements = lengths[kind] and redis.call(lengths[kind], key) or 0
    largest[math.min(#largest + 1, 20)] = {size, string.format('[%s,%s,%.0f,%s,%.0f,%s]',
      quoted(key:sub(1, 1001)), quoted(kind), size, database, elements, tostring(not forever))}
    table.sort(largest, function(a, b) return a[1] > b[1] end)
  end
end
for database, keys, expires in redis.call('INFO', 'keyspace'):gmatch('db(%d+):keys=(%d+),expires=(%d+)') do
  redis.call('SELECT', database)
  databases[#databases + 1] = '[' .. database .. ',' .. keys .. ']'
  local cursor = '0'
  repeat
    local page = redis.call('SCAN', cursor, 'COUNT', '1000')
    for _, key in ipairs(page[2]) do count(database, key, expires) end
    cursor = page[1]
  until cursor == '0'
end
local shapes = {}
for shape, row in pairs(rows) do
  shapes[#shapes + 1] = string.format('[%s,%s,%.0f,%.0f,%.0f,%.0f]', quoted(shape), quoted(row[5]), unpack(row))
end
for i, key in ipairs(largest) do largest[i] = key[2] end
return '{"version":1,"databases":[' .. table.concat(databases, ',') .. '],"shapes":[' .. table.concat(shapes, ',') ..
  '],"largest":[' .. table.concat(largest, ',') .. ']}'
LUA
}

# summarize ID NAME KEYS EXPIRED: stores the summary of the snapshot that prove has loaded into its stopped temporary
# server. The caller ignores failures: a backup is good without a summary.
# A late load lacks the keys that have expired, and would show a growth that never was. So it stores nothing if there
# are such keys, and an existing summary is kept.
summarize() {
    local cli taken seconds=$((60 + $3 / 10000)) tries=100
    # shellcheck disable=SC2207 # a list of words
    cli=(env -i PATH="$PATH" $(as_service) "$CLI" -s "$TEMP/server/own/socket")
    taken=$(date -d "$(sed -n 's/.*"time": *"\([^"]*\).*/\1/p' "$TEMP/receipt")" +%s)
    [ "$4" = 0 ] || [ $(($(now) - taken)) -lt 3600 ] || return
    [ -n "$CLI" ] && [ -z "$(store lsf "backup:$1/$2.summary.gz")" ] || return
    # After loading, some versions open the pipe again, and wait until it has a writer.
    exec 9<>"$TEMP/server/dump.rdb"
    kill -CONT "$SERVER_PID"
    until [ "$(timeout 10 "${cli[@]}" PING)" = PONG ]; do
        [ $((tries--)) -gt 0 ] && kill -0 "$SERVER_PID" && sleep 0.1 || return
    done
    timeout $seconds "${cli[@]}" EVAL "$(summary_script)" 0 | head -c 8000000 >"$TEMP/summary"
    grep -q '^{"version":1,.*}$' "$TEMP/summary" && gzip "$TEMP/summary" &&
        TRIES=2 store_file "$TEMP/summary.gz" "$1/$2.summary.gz"
}

# summaries ID...: prints one line for each summary of these backups: ID/NAME, a space, and the JSON.
summaries() {
    local id file options=()
    for id; do options+=(--include "/$id/*.summary.gz"); done
    [ $# != 0 ] && mkdir "$TEMP/summaries" || return
    # A file that cannot be read is left out, like one that does not exist.
    TRIES=2 store copy backup: "$TEMP/summaries" "${options[@]}" --transfers 16 --checkers 16 --no-update-dir-modtime
    find "$TEMP/summaries" -name '*.summary.gz' -printf '%P\n' | while IFS= read -r file; do
        printf '%s %s\n' "${file%.summary.gz}" "$(gzip -dc "$TEMP/summaries/$file" 2>/dev/null | head -c 8000000 | tr -cd '!-~')"
    done
}


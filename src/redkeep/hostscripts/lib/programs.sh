# ---------------------------------------------------------------- who holds this host's memory

# read_programs [PROC]: prints these lines, in KiB. model/memory/otherprograms.py reads them.
#   total KB, available KB    from /proc/meminfo
#   passing KB                at most this is held by saves, backups and jobs
#   servers SUM LARGEST       the servers and Sentinels of all deployments, without the children that save
#   others KB                 all other programs, without Redkeep's passing work
#   program NAME KB           the three largest of those
# The sum over processes counts pages twice that a parent shares with its children. What the kernel misses counts
# Redkeep's work too, and in a container the whole machine. So the lower one is taken.
# KERNEL_KB is what the kernel itself needs.
read_programs() {
    printf '%s\n' "${1:-/proc}"/[0-9]* | awk -v meminfo="${1:-/proc}/meminfo" -v kernel="$KERNEL_KB" '
        function contents(file,    line, text) {
            while ((getline line <file) > 0) text = text line "\n"
            close(file)
            return "\n" text
        }
        function field(text, name) {
            if (!match(text, "\n" name ":[^\n]*")) return ""
            text = substr(text, RSTART + length(name) + 2, RLENGTH - length(name) - 2)
            sub(/^[ \t]+/, "", text)
            return text
        }
        {
            status = contents($0 "/status")
            own = field(status, status ~ /\nRssAnon:/ ? "RssAnon" : "VmRSS") + 0
            if (!own) next
            group = contents($0 "/cgroup")
            if (group ~ /\/redkeep-[^\/\n]*-[0-9]+\.service\n/) {
                if (field(status, "PPid") != 1) { passing += own; next }
                servers += own
                if (own > largest) largest = own
            } else if (group !~ /\/redkeep-[^\/\n]*\.service\n/ && (group ~ /kubepods/ || contents($0 "/oom_score_adj") != "\n1000\n")) {
                name = field(status, "Name")
                gsub(/[^A-Za-z0-9_.+-]/, "_", name)
                if (name == "") name = "_"
                mapped = field(status, "RssShmem") - shared[name]
                if (mapped > 0) { shared[name] += mapped; own += mapped }
                held[name] += own
                sum += own
            } else {
                passing += own
            }
        }
        END {
            text = contents(meminfo)
            total = field(text, "MemTotal") + 0
            available = text ~ /\nMemAvailable:/ ? field(text, "MemAvailable") + 0 : field(text, "MemFree") + field(text, "Cached")
            missed = total - available - servers - kernel
            others = missed < 0 ? 0 : missed < sum ? missed : sum
            printf "total %.0f\navailable %.0f\nservers %.0f %.0f\nothers %.0f\n", total, available, servers, largest, others
            printf "passing %.0f\n", passing
            for (place = 1; place <= 3; place++) {
                first = ""
                for (name in held) if (first == "" || held[name] > held[first]) first = name
                if (first == "") break
                printf "program %s %.0f\n", first, held[first] < others ? held[first] : others
                delete held[first]
            }
        }'
}

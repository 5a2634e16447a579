# The module files that the servers' next start loads. Part of host.sh.
#include lib/modules.sh
#include lib/modulefault.sh

echo @modulefiles; for f in "$BASE"/[0-9]*/conf/modules.conf; do
    if [ ! -e "$f" ]; then continue; fi
    module_lines "${f%/conf/*}" | while read -r _ file _; do echo "$file - $(module_fault "$file")"; done
done 2>/dev/null
# The maps of a process show neither a file that was overwritten in place, nor a link that leads to another file.
echo @changedmodules; for f in "$BASE"/[0-9]*/conf/modules.conf; do
    n=${f%/conf/*}
    if [ ! -e "$f" ]; then continue; fi
    case " $running " in *" ${n##*/} "*) ;; *) continue ;; esac
    module_lines "$n" | while read -r _ file _; do
        if ! as_user "$SERVER_USER" timeout 5 grep -qF "loadmodule $file" "$n/data/node.conf"; then continue; fi
        if [ "$(find "$file" "$(readlink -e "$file")" -maxdepth 0 -newer "$n/data/gate.boot" -cnewer "$n/data/gate.boot")" ]; then
            echo "${n##*/} ${file##*/}"
        fi
    done
done 2>/dev/null

# ---------------------------------------------------------------- modules
#include lib/modules.sh

# write_modules: makes node.conf load exactly the modules of conf/modules.conf. The server cannot include that file:
# CONFIG REWRITE copies its lines into node.conf, and a second load of a module ends the start.
write_modules() {
    local wanted present pattern='^[[:space:]]*loadmodule[[:space:]]'
    if [ ! -r "$NODE/conf/modules.conf" ]; then return; fi
    wanted=$(module_lines "$NODE") present=$(grep -aiE "$pattern" node.conf)
    if [ "$wanted" = "$present" ]; then return; fi
    if { { printf '%s' "${wanted:+$wanted$'\n'}" && sed -E "/$pattern/Id" node.conf; } >node.conf.gate &&
        chmod --reference=node.conf node.conf.gate; } 2>/dev/null; then
        sync node.conf.gate 2>/dev/null
        mv -f node.conf.gate node.conf
        return
    fi
    rm -f node.conf.gate
    # CONFIG REWRITE has its own order, which is no reason to stay down.
    if [ "$(sort <<<"$wanted")" != "$(sort <<<"$present")" ]; then
        log "waiting: node.conf cannot be written; is the disk full?"
        sleep_for 10
        exit 1 # the gate is started again
    fi
}

# lacked_module SIZE: true if the last SIZE bytes of the log show that a module was missing. The files are then intact.
# model/datafiles/loadfailure.py has the same errors.
lacked_module() {
    tail -c "$1" server.log | grep -qaE "The RDB file contains (AUX )?module data I can't load|Unknown command '[[:alnum:]_]{2,}\.[[:alnum:]_.]+'"
}

# drop_module_data: a replica that has run a module of its own cannot load its files without it, and copies its primary.
drop_module_data() {
    if [ ! -e gate.unloads ]; then return; fi
    rm -f gate.unloads
    if ! $WAS_PRIMARY; then LOAD_ERROR="they have data of a module that the deployment lacks" EMPTY=true DISK_COMPLETE=false; fi
}


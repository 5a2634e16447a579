# shellcheck shell=sh
# A server for a deployment's data is SERVER of conf/gate.env plus the lines of conf/modules.conf (model/modules/installed.py).

# module_lines NODE_FOLDER: prints the lines that the configuration of such a server needs. Never give them to root.
module_lines() { grep -s '^loadmodule ' "$1/conf/modules.conf" || :; }

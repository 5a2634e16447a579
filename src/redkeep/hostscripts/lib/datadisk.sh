# shellcheck shell=sh
# With data_dir, a server's folder NODE/data is a link to DATA_DIR/NAME/PORT/data, and the file NODE/disk has the mount
# point of that disk. Root owns NODE and DATA_DIR/NAME/PORT. planning/datafiles/datadisk.py decides where the data belongs.

is_on_data_disk() { [ -L "$1/data" ] && [ -f "$1/disk" ]; } # NODE

# Succeeds, and sets "disk" to the mount point, if the server's data disk is not mounted.
disk_is_missing() { # NODE
    is_on_data_disk "$1" && read -r disk <"$1/disk" && ! mountpoint -q "$disk"
}

# Prints the mount point of the file system that has PATH, or will have it. PATH has no links in it.
mount_point_of() { # PATH
    while [ "$1" ] && ! mountpoint -q "$1" 2>/dev/null; do set -- "${1%/*}"; done
    echo "${1:-/}"
}

# Prints the folder on the data disk that belongs to the server: DATA_DIR/NAME/PORT.
folder_on_disk() { # NODE
    set -- "$(readlink "$1/data")"
    echo "${1%/data}"
}

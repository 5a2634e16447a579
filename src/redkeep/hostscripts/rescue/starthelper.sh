#!/bin/sh
# Runs HELPER, the text of helper.py, on the devices, images or directories in the arguments. It needs Python 3.6. Red Hat
# systems may have only platform-python: that is Python 3.6 in version 8, but Python 2.7 in version 7.
python=$(command -v python3 || command -v /usr/libexec/platform-python)
if ! "$python" -I -c 'import sys; sys.exit(sys.version_info < (3, 6))' 2>/dev/null; then
    echo '{"error": "that host has no Python 3.6 or later", "next": "install the package python3 there"}'
    exit
fi
# This directory holds only mount points, in a private namespace.
top=$(mktemp -d) && unshare --mount --propagation private "$python" -I -c "$HELPER" "$top" "$@"
rmdir "$top"
